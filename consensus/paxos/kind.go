package paxos

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// Name is the engine's name in a consensus.Spec.
const Name = "paxos"

// Parameters of the engine, in Spec.Params.
const (
	paramCopies    = "copies"    // acceptors that store a write. Default: a majority
	paramZones     = "zones"     // zones that these acceptors span. Default 1
	paramAcceptors = "acceptors" // "all" (default): members and log servers; or "servers"
	paramPrefer    = "prefer"    // names of the members that should lead, separated by commas
)

// Kind declares the engine.
func Kind() engine.Kind {
	return engine.Kind{
		Name: Name, Faults: consensus.CrashFaults, Params: []string{paramAcceptors, paramCopies, paramPrefer, paramZones},
		New:   func(env engine.Env) (engine.Engine, error) { return leader.NewEngine(env, NewDriver), nil },
		Serve: serve, Quorums: quorums,
		Validate: func(s consensus.Spec) error {
			_, err := preferred(s)
			return err
		},
		Unapplied: unapplied, MissingBefore: missingBefore, Export: exportVotes, Import: importVotes,
	}
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: engine %s: %s", consensus.ErrInvalid, Name, fmt.Sprintf(format, args...))
}

// quorums is engine.Kind.Quorums.
func quorums(s consensus.Spec) (q consensus.Quorums, err error) {
	acceptors := s.Nodes()
	switch value, set := s.Params[paramAcceptors]; {
	case value == "servers" && len(s.Servers) == 0:
		return q, invalid("%s=servers, but there are no log servers", paramAcceptors)
	case value == "servers":
		q.ServersOnly, acceptors = true, s.Servers
	case value != "all" && set:
		return q, invalid("%s=%.32q: want all or servers", paramAcceptors, value)
	}
	if q.Copies, err = count(s, paramCopies, len(acceptors)/2+1, len(acceptors), "the number of acceptors"); err != nil {
		return q, err
	}
	if q.Zones, err = count(s, paramZones, 1, q.Copies, "the number of copies"); err != nil || q.Zones == 1 {
		return consensus.Quorums{Copies: q.Copies, ServersOnly: q.ServersOnly}, err
	}
	if i := slices.IndexFunc(s.Nodes(), func(m consensus.Member) bool { return m.Zone == "" }); i >= 0 {
		return q, invalid("%s=%d, but %v has no zone", paramZones, q.Zones, s.Nodes()[i])
	}
	zones := map[string]bool{}
	for _, m := range acceptors {
		zones[m.Zone] = true
	}
	_, err = count(s, paramZones, 1, len(zones), "the number of the acceptors' zones")
	return q, err
}

// count returns a parameter that is a number from 1 to limit, or its default.
func count(s consensus.Spec, name string, byDefault, limit int, limitIs string) (int, error) {
	value, set := s.Params[name]
	if !set {
		return byDefault, nil
	}
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 || n > limit {
		return 0, invalid("%s=%.32s: want a number from 1 to %d, %s", name, value, limit, limitIs)
	}
	return n, nil
}

// preferred returns the places of the members in the parameter prefer, in its order.
func preferred(s consensus.Spec) (places []int, err error) {
	names, set := s.Params[paramPrefer]
	if !set {
		return nil, nil
	}
	for name := range strings.SplitSeq(names, ",") {
		place := slices.IndexFunc(s.Members, func(m consensus.Member) bool { return m.Name == name })
		if place < 0 || slices.Contains(places, place) {
			return nil, invalid("%s: %.64q is no member, or is named twice; name the next members that should lead with --param prefer=NAMES, or none with --param prefer=", paramPrefer, name)
		}
		places = append(places, place)
	}
	return places, nil
}

// serve is engine.Kind.Serve.
func serve(env engine.Env, store *store.Store, area consensus.Epoch, seg consensus.Segment) (engine.LogServer, error) {
	key := env.NodeKey.Public().(ed25519.PublicKey)
	i := slices.IndexFunc(seg.Spec.Servers, func(m consensus.Member) bool { return key.Equal(m.NodeKey) })
	if i < 0 {
		return nil, fmt.Errorf("%w: no log server of epoch %d has the key %x", consensus.ErrNotMember, seg.Epoch, []byte(key))
	}
	return startServer(store, area, seg, leader.Options{Self: seg.Spec.Servers[i].ID, Now: env.Now, Transport: env.Transport, Registerer: env.Registerer})
}

// startServer starts the log server opts.Self of a segment, with its votes in store.EngineArea(area).
func startServer(store *store.Store, area consensus.Epoch, seg consensus.Segment, opts leader.Options) (engine.LogServer, error) {
	r, err := leader.Run(store, seg, nil, opts, func(opts leader.Options, nonce uint64) (leader.Driver, error) {
		return NewServerDriver(store, area, seg, opts, nonce)
	})
	if err != nil {
		return nil, fmt.Errorf("serve epoch %d: %w", seg.Epoch, err)
	}
	return server{r, store, area, seg.Identity}, nil
}

// A server is an engine.LogServer.
type server struct {
	*leader.Runner
	store    *store.Store
	area     consensus.Epoch
	identity consensus.Digest
}

func (s server) Status() engine.ServerStatus { return s.DriverStatus().Stored }

func (s server) Remove() error {
	err := s.Close()
	disk, opened := leader.OpenDisk(s.store, Name, s.area, s.identity)
	if opened != nil {
		return errors.Join(err, opened)
	}
	return errors.Join(err, disk.Remove())
}
