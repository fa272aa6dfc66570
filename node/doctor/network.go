package doctor

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/offline"
)

// maxClockOff is the difference between two clocks from which an engine's leader warns too.
const maxClockOff = time.Second

// checkHost checks the system that keeps a member's log.
func (e *exam) checkHost(ctx context.Context, seg consensus.Segment) {
	if _, member := seg.Spec.Member(e.self.NodeKey); !member || !seg.Spec.Quorums.Hosted {
		return
	}
	advice := "check the backing store, and its [[host]] in " + e.Home.Config()
	sound, frames, err := offline.CheckHosted(ctx, e.Options, seg)
	if err != nil {
		e.add(problem, "host", advice, "%v", err)
	} else if e.status.Loglet.Problem != "" {
		e.add(problem, "host", advice, "%s", e.status.Loglet.Problem)
	}
	e.otherwise("host", "%s answers, and no unsafe setting is visible; read %d of its %d frames", seg.Spec.Engine, sound, frames)
}

// checkPorts checks that the ports for clients answer, or that a stopped node could open them.
func (e *exam) checkPorts(ctx context.Context) {
	var open []string
	for _, name := range e.Config.Ports() {
		address := e.Config.Port(name).Listen
		if address == "" || strings.HasSuffix(address, ":0") {
			continue
		}
		if open = append(open, name+" at "+address); !e.running {
			e.occupy(name+".listen", address)()
		} else if err := node.Knock(ctx, address); err != nil {
			e.add(problem, "ports", "restart the node if the setting has changed", "%s.listen does not answer: %v", name, err)
		}
	}
	e.otherwise("ports", "%s", cmp.Or(strings.Join(open, ", "), "none has a fixed address"))
}

// occupy listens on an address until release is called. Only a running node may have taken it.
func (e *exam) occupy(setting, address string) (release func()) {
	l, err := net.Listen("tcp", address)
	if err == nil {
		return func() { l.Close() }
	}
	if !e.running {
		e.add(problem, "ports", "stop the program on that port, or set "+setting+" to a free address of this machine", "the node cannot listen: %v", err)
	}
	return func() {}
}

// checkNetwork checks the connections from and to all nodes that order, and their clocks.
func (e *exam) checkNetwork(ctx context.Context, segments []consensus.Segment) error {
	key, err := home.ReadKey(e.Home.NodeKey())
	if err != nil {
		return err
	}
	scout, segments, err := node.Scout(ctx, e.Options, key, segments)
	if err != nil {
		return err
	}
	defer scout.Close()
	e.spec = segments[len(segments)-1].Spec
	var named bool
	if e.self, named = e.spec.Find(key.Public().(ed25519.PublicKey)); !named {
		e.add(warning, "peers", "admit it with --add or --add-observer of `ledgerd log reconfigure`; if it has been admitted before, check that node.key is its own file", "epoch %d does not name this node, so no member dials it", len(segments))
	}
	if own := e.addresses(e.self); own != nil {
		if !e.running {
			defer e.occupy("peer.listen", cmp.Or(e.Config.Peer.Listen, own[0]))()
		}
		copy(own[1:], e.Config.Peer.EngineAddresses()[e.spec.Engine])
		for _, address := range own[1:] {
			defer e.occupy("peer.engine_listen", address)()
		}
	}
	e.visitAll(ctx, scout)
	e.checkFailover(ctx, scout, key.Public().(ed25519.PublicKey), segments)
	return nil
}

// failoverSettings belong to a port whose clients know only the nodes that the port names.
type failoverSettings interface {
	// Failover returns the other members that the port at an address names now, and what to do if there is none.
	Failover(ctx context.Context, env *apps.Env, listen string) (members []string, advice string)
}

// checkFailover asks the members what the node's ports would ask them.
func (e *exam) checkFailover(ctx context.Context, scout *peer.Node, key ed25519.PublicKey, segments []consensus.Segment) {
	for _, name := range e.Config.Ports() {
		settings, ok := e.Config.Settings(name).(failoverSettings)
		listen := e.Config.Port(name).Listen
		if !ok || listen == "" || !e.spec.Runs(name) || len(e.spec.Members) < 2 {
			continue
		}
		members, advice := settings.Failover(ctx, &apps.Env{
			NodeKey: key, Segments: func() []consensus.Segment { return segments },
			Dial: func(ctx context.Context, to consensus.Member) (net.Conn, error) { return scout.Tunnel(ctx, to, name) },
		}, listen)
		if len(members) == 0 {
			e.add(warning, "failover", advice, "%s names no other node to its clients, so some of them do not move on if this node fails", name)
		} else {
			e.add(fine, "failover", "", "%s also names %s to its clients", name, strings.Join(members, ", "))
		}
	}
}

func (e *exam) addresses(m consensus.Member) []string {
	return node.Addresses(e.Program.Catalog(), e.spec, m.NodeKey)
}

func (e *exam) visitAll(ctx context.Context, scout *peer.Node) {
	others := slices.DeleteFunc(e.spec.Nodes(), func(m consensus.Member) bool { return m.ID == e.self.ID })
	reports, clocks := make([]Report, len(others)), make([]*time.Duration, len(others))
	var visiting sync.WaitGroup
	for i, m := range others {
		visiting.Go(func() { reports[i], clocks[i] = e.visit(ctx, scout, m) })
	}
	visiting.Wait()
	e.Report = append(e.Report, slices.Concat(reports...)...)
	e.checkClocks(others, clocks)
}

// visit checks both directions between this node and another one. ahead is nil without an answer.
func (e *exam) visit(ctx context.Context, scout *peer.Node, m consensus.Member) (r Report, ahead *time.Duration) {
	const out = "start that node, or let the firewalls pass this machine to that address; if all members have moved, set peer.bootstrap"
	if err := node.Knock(ctx, m.PeerAddress); err != nil {
		r.add(problem, "peers", out, "this machine does not reach %v: %v", m, err)
		return r, nil
	}
	if _, member := e.spec.Member(m.NodeKey); !member {
		r.otherwise("peers", "this machine reaches the log server %v; the way back is not checked", m)
		return r, nil
	}
	seen, err := node.Probe(ctx, scout, m)
	if slow, ok := errors.AsType[net.Error](err); ok && slow.Timeout() {
		r.add(problem, "peers", "look at that node's process and machine", "%v at %s accepts connections, but does not answer", m, m.PeerAddress)
		return r, nil
	} else if err != nil {
		r.add(problem, "peers", "compare the fingerprints and the programs' versions, and check with `ledgerd log segments` there that this node is admitted; "+
			"if that member has new keys, add its KEY@HOST:PORT to peer.bootstrap here",
			"%v at %s refuses this node: %v", m, m.PeerAddress, err)
		return r, nil
	}
	if _, member := e.spec.Member(e.self.NodeKey); member {
		if err := knockAny(ctx, e.addresses(m)[1:]); err != nil {
			r.add(problem, "peers", out, "this machine does not reach the engine of %v: %v", m, err)
		}
	}
	for _, address := range e.addresses(e.self) {
		if reason, dialled := seen.Dials[address]; reason != "" || !dialled {
			r.add(problem, "peers", "let the firewalls pass that member to this address, and check peer.listen and peer.engine_listen",
				"%v does not reach this node at %s: %.200q", m, address, cmp.Or(reason, "its log lacks the address"))
		}
	}
	if e.self.PeerAddress == "" {
		r.otherwise("peers", "this node reaches %v", m)
	}
	r.otherwise("peers", "this node and %v reach each other", m)
	return r, &seen.Ahead
}

// knockAny returns an error if none of an engine's addresses answers. An engine need not use all at
// a time.
func knockAny(ctx context.Context, addresses []string) (all error) {
	for _, address := range addresses {
		err := node.Knock(ctx, address)
		if err == nil {
			return nil
		}
		all = errors.Join(all, err)
	}
	return all
}

// checkClocks blames this machine if its clock differs from most of the others.
func (r *Report) checkClocks(others []consensus.Member, ahead []*time.Duration) {
	var off []string
	compared := 0
	for i, d := range ahead {
		if d == nil {
			continue
		}
		if compared++; d.Abs() > maxClockOff {
			off = append(off, others[i].String()+" by "+d.Round(time.Millisecond).String())
		}
	}
	switch {
	case len(others) == 0:
	case compared == 0:
		r.add(warning, "clock", "run the checks again when a member answers", "not compared")
	case 2*len(off) > compared:
		r.add(problem, "clock", "set this machine's clock, and keep it right with NTP", "most clocks differ from this one: %s", strings.Join(off, ", "))
	case len(off) > 0:
		r.add(warning, "clock", "ask these members to set their clocks", "some clocks differ from this one: %s", strings.Join(off, ", "))
	default:
		r.add(fine, "clock", "", "within %v of %d members", maxClockOff, compared)
	}
}
