package logserver

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node"
	"ledgerd/node/scrub"
	"ledgerd/rpc/listen"
)

// A Server is an open log server.
type Server struct {
	opts       node.Options
	logger     *slog.Logger
	registry   *prometheus.Registry
	checkpoint consensus.Checkpoint
	key        ed25519.PrivateKey
	disk       *serverStore
	directory  *peer.Directory
	node       *peer.Node // nil if the server only reads its disk
	peers      *peer.Peers
	operator   *listen.Port          // nil without an address
	wake       chan struct{}         // holds a token if the history may have changed
	damaged    atomic.Pointer[error] // what a tunnel has found in the store
	closers    []func() error

	// change serialises the changes of disk and state, including their fsyncs.
	change sync.Mutex
	state  atomic.Pointer[state]

	// Only the goroutine of watch uses these.
	begun consensus.Digest // identity of the last segment that is known to have begun
	peak  uint64           // most bytes held since the last compaction
}

// A state is what a server knows at one moment. It is never modified.
type state struct {
	history
	parts []part
	asked []consensus.Segment // outside of the history; its members are being asked whether it has begun
}

func (st *state) part(identity consensus.Digest) (part, bool) {
	if i := slices.IndexFunc(st.parts, func(p part) bool { return p.seg.Identity == identity }); i >= 0 {
		return st.parts[i], true
	}
	return part{}, false
}

func (st *state) without(seg consensus.Segment) []part {
	return slices.DeleteFunc(slices.Clone(st.parts), func(p part) bool { return p.seg.Identity == seg.Identity })
}

// over reports whether a segment has ended, or another one has taken its epoch.
func (st *state) over(seg consensus.Segment) bool {
	return seg.Epoch <= st.last().Epoch && seg.Identity != st.last().Identity
}

// prepared returns the segments of the requests that may still be sealed.
func (st *state) prepared() (all []consensus.Segment) {
	for _, p := range st.parts {
		if p.seg.Epoch > st.last().Epoch {
			all = append(all, p.seg)
		}
	}
	return all
}

// held returns the sum of all parts' slots.
func (st *state) held() (sum engine.ServerStatus) {
	for _, p := range st.parts {
		status := p.Status()
		sum.Slots, sum.Bytes = sum.Slots+status.Slots, sum.Bytes+status.Bytes
	}
	return sum
}

// Serve runs the log server in opts.Home until ctx ends, and calls started once the server listens.
// Of opts it uses Program, Config (config.ForServer), Genesis, Home, Version, Fatal and Logger, which
// are all required. After a storage failure it calls opts.Fatal, as a node does.
//
// Errors: consensus.ErrNotMember if the data directory is lost or incomplete, consensus.ErrCorrupt if it
// is damaged, and as of node.Open.
func Serve(ctx context.Context, opts node.Options, started func(*Server)) error {
	damage := new(store.Damage)
	err := serve(ctx, opts, damage, started)
	if !errors.Is(err, consensus.ErrCorrupt) || !damage.NeedsReset() {
		return err
	}
	return serve(ctx, opts, damage, started) // resets the store; after more damage, the disk needs the operator
}

func serve(ctx context.Context, opts node.Options, damage *store.Damage, started func(*Server)) error {
	return with(ctx, opts, damage, func(s *Server) error {
		scrubber, err := scrub.New(scrub.Options{
			Stores: func(context.Context) map[string]scrub.Store {
				return map[string]scrub.Store{"log": s.disk.store.Checks}
			},
			Rate: func() int64 { return opts.Config.Now().Node.ScrubRate }, File: opts.Home.ScrubFile(), Log: damage, Logger: s.logger, Registerer: s.registry,
		})
		if err == nil {
			err = s.listen(ctx)
		}
		if err != nil {
			return err
		}
		opts.Config.OnReload(func() {
			s.change.Lock()
			defer s.change.Unlock()
			s.directory.Set(s.view(s.now()))
			wait.Notify(s.wake)
		})
		started(s)
		g, running := errgroup.WithContext(ctx)
		g.Go(func() error { return s.watch(running) })
		g.Go(func() error { scrubber.Run(running); return nil })
		if s.operator != nil {
			g.Go(func() error { return node.ServeOperator(running, s.operator, s.registry, s.registry.Gather, s.ready) })
		}
		if err := g.Wait(); ctx.Err() == nil || !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
}

// with opens a server without its listeners, calls use, and closes the server. If damage is already known,
// it resets the store first.
func with(ctx context.Context, opts node.Options, damage *store.Damage, use func(*Server) error) error {
	s := &Server{opts: opts, logger: opts.Logger, registry: node.NewRegistry(opts), directory: peer.NewDirectory(), wake: make(chan struct{}, 1)}
	err := disk.Guarded(func() error {
		if err := s.open(ctx, damage); err != nil {
			return err
		}
		return use(s)
	})
	if errors.Is(err, consensus.ErrFailed) { // closing could wait for the disk for ever
		return err
	}
	if errors.Is(err, consensus.ErrNotMember) || errors.Is(err, consensus.ErrCorrupt) {
		err = lost(opts.Home, opts.Config.Node.Name, err)
	}
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, disk.Guarded(f))
	}
	return err
}

// open opens the home and the parts, which stay offline.
func (s *Server) open(ctx context.Context, damage *store.Damage) error {
	lock, err := s.opts.Home.Open()
	if err != nil {
		return err
	}
	s.closers = append(s.closers, lock.Close)
	if err := s.opts.Home.Protect(); err != nil {
		s.opts.Logger.Warn("cannot close a directory of the home to other users", "err", err)
	}
	if damage.NeedsReset() {
		if err := resetDisk(ctx, s.opts, damage); err != nil {
			return err
		}
	}
	if s.disk, s.key, err = openDisk(ctx, s.opts, damage, virtual.SyncTimes(metric.NewSet(s.registry, "log"))); err != nil {
		return err
	}
	s.closers = append(s.closers, s.disk.close)
	c, err := s.disk.history()
	if err != nil {
		return err
	}
	s.checkpoint, _ = consensus.ParseCheckpoint(s.opts.Config.Peer.Checkpoint) // the config is valid; "" gives none
	if err := s.checkpoint.Verify(c.segments); err != nil {
		return err
	}
	s.state.Store(new(state))
	s.publish(func(st *state) { st.history = c })
	s.closers = append(s.closers, s.closeParts)
	parts, err := s.disk.parts()
	for _, seg := range parts {
		err = errors.Join(err, s.start(seg))
	}
	return err
}

func (s *Server) closeParts() (err error) {
	for _, p := range s.now().parts {
		err = errors.Join(err, p.Close())
	}
	return err
}

// listen opens the ports, and connects the live parts.
func (s *Server) listen(ctx context.Context) (err error) {
	c := s.opts.Config
	s.node, err = peer.Listen(peer.Options{
		Key: s.key, Network: s.opts.Genesis.ID, Roster: roster{s.directory, s.wake}, Address: c.Peer.Listen, ShareBytes: c.PeerShare(),
		VerifyEnd: s.opts.Program.Catalog().VerifyEnd, Logger: s.logger.With("part", "peer"), Registerer: s.registry,
	})
	if err != nil {
		return fmt.Errorf("%w on %s (peer.listen): %w", listen.ErrListen, c.Peer.Listen, err)
	}
	s.closers = append(s.closers, s.node.Close)
	s.peers = s.node.Peers(s.known)
	if err := s.matchSegments(); err != nil {
		return err
	}
	s.node.Serve(service{s})
	s.node.ServeTunnels(s.serveTunnel)
	set := metric.NewSet(s.registry, "logserver")
	set.GaugeFunc("slots", "Slots that this server stores, because too few members hold them.", func() float64 { return float64(s.now().held().Slots) })
	set.GaugeFunc("slot_bytes", "Bytes of the values in these slots.", func() float64 { return float64(s.now().held().Bytes) })
	set.GaugeFunc("segments", "Segments for which this server stores votes: the last, ended and requested ones.", func() float64 { return float64(len(s.now().parts)) })
	set.GaugeFunc("epoch", "Epoch of the last segment that this server knows.", func() float64 { return float64(s.now().last().Epoch) })
	if err := set.Err(); err != nil || c.Metrics.Listen == "" {
		return err
	}
	if s.operator, err = listen.New(nil, s.logger.With("part", "ports"), s.registry).Open(ctx, "metrics", c.Metrics.Options, c.Metrics.HTTPOptions); err == nil {
		s.closers = append(s.closers, s.operator.Close)
	}
	return err
}

// String returns the server's addresses: peer=HOST:PORT, and metrics=URL if it has an operator's port.
func (s *Server) String() string {
	text := "peer=" + s.node.Addr().String()
	if s.operator == nil {
		return text
	}
	scheme := "http"
	if secure, _ := s.operator.TLS(); secure {
		scheme = "https"
	}
	return fmt.Sprintf("%s metrics=%s://%v", text, scheme, s.operator.Addr())
}

func (s *Server) now() *state { return s.state.Load() }

// publish changes the state, and the roster with it. The caller holds change.
func (s *Server) publish(change func(*state)) {
	st := *s.now()
	change(&st)
	s.state.Store(&st)
	s.directory.Set(s.view(&st))
}

func (s *Server) view(st *state) peer.View {
	c := s.opts.Config.Now().Peer
	return peer.View{Segments: st.segments, Prepared: append(st.prepared(), st.asked...), Observers: c.ObserverKeys(), Bootstrap: c.BootstrapNodes()}
}

// known returns the nodes that the server asks for the segments. It leaves out banned nodes, because
// the call of an unknown node would wake the server again.
func (s *Server) known() []consensus.Member {
	return slices.DeleteFunc(s.view(s.now()).Known(), func(m consensus.Member) bool { return !s.directory.Rights(m.NodeKey).MayRead() })
}

// A roster wakes the server when an unknown node calls, because it may be a member of a later segment.
type roster struct {
	*peer.Directory
	wake chan<- struct{}
}

func (r roster) Rights(key ed25519.PublicKey) peer.Rights {
	rights := r.Directory.Rights(key)
	if !rights.MayRead() {
		wait.Notify(r.wake)
	}
	return rights
}

// Pauses between two rounds of questions to the members. The pause doubles from minPause on.
const (
	minPause   = 100 * time.Millisecond
	maxPause   = time.Second
	sparePause = 30 * time.Second // without a part; the members log each call of an unknown node
)

// watch follows the segments and removes old parts, until ctx ends or a part fails.
func (s *Server) watch(ctx context.Context) error {
	said := ""
	for pause := minPause; ctx.Err() == nil; {
		for _, step := range []func(context.Context) error{s.stopped, s.learn, s.release, s.reclaim} {
			if err := step(ctx); err != nil {
				return err
			}
		}
		if notice := s.notice(); notice != said {
			if said = notice; notice != "" {
				s.logger.Warn(notice)
			}
		}
		limit := maxPause
		if len(s.now().parts) == 0 {
			limit = sparePause
		}
		_ = wait.Sleep(ctx, minPause) // also if unknown nodes call all the time
		select {
		case <-s.wake:
			pause = minPause
		case <-time.After(min(pause, limit) - minPause):
			pause = min(2*pause, limit)
		case <-ctx.Done():
		}
	}
	return nil
}

// stopped returns the error of a part that has stopped by itself, or whose slots are damaged.
func (s *Server) stopped(ctx context.Context) error {
	if err := s.disk.store.Repair(ctx, nil); err != nil { // succeeds if the damaged table is no longer in use
		return err
	}
	if err := s.damaged.Load(); err != nil {
		return *err
	}
	for _, p := range s.now().parts {
		switch err := p.Stopped(); {
		case errors.Is(err, consensus.ErrCorrupt), errors.Is(err, consensus.ErrFailed):
			return fmt.Errorf("epoch %d: %w", p.seg.Epoch, err)
		case err != nil:
			return fmt.Errorf("epoch %d: %w: %w", p.seg.Epoch, consensus.ErrEngineFailed, err)
		}
	}
	return nil
}

// notice says why the server has no part in the last segment, and what to do; "" if it has one.
func (s *Server) notice() string {
	st := s.now()
	last, name := st.last(), s.opts.Config.Node.Name
	_, has := st.part(last.Identity)
	unread := slices.IndexFunc(st.parts, func(p part) bool { return s.unread(st, p) })
	switch needed := slices.ContainsFunc(st.parts, func(p part) bool { return st.over(p.seg) }); {
	case has && s.disk.store.Fenced(last):
		return name + " has lost its slots by damage, and counts again when enough members hold them"
	case has:
		return ""
	case unread >= 0:
		p := st.parts[unread]
		return fmt.Sprintf("%s has %d slots of epoch %d, and a recovery has gone on without this server; keep its data unless that recovery has read them, because they may have acknowledged writes (`ledgerd log recover status --epoch %[3]d` shows further entries)",
			name, p.Status().Slots, p.seg.Epoch)
	case s.serves(last):
		return fmt.Sprintf("%s has removed its votes of epoch %d, and serves again from the next reconfiguration on", name, last.Epoch)
	case !slices.ContainsFunc(st.segments, s.serves):
		flag := "--add-server"
		if slices.ContainsFunc(last.Spec.Servers, func(m consensus.Member) bool { return m.Name == name }) {
			flag = "--replace" // the name is taken by the key of its former disk
		}
		return fmt.Sprintf("%s is not a log server of epoch %d; `ledgerd log reconfigure %s` with the line in %s adds it", name, last.Epoch, flag, s.opts.Home.Card())
	case !needed:
		return name + " was removed from the network, and may be turned off"
	case last.Spec.MembersSuffice():
		return name + " was removed from the network; keep it running until enough members hold its slots"
	}
	return name + " was removed from the network, but the members are too few to replace its copies of earlier entries; back up a member before you turn it off"
}

// ready returns why the server does not help to order the log, or nil.
func (s *Server) ready(_ context.Context, app string) error {
	st := s.now()
	switch p, has := st.part(st.last().Identity); {
	case app != "":
		return errors.New("a log server has no applications")
	case !has, s.disk.store.Fenced(p.seg):
		return errors.New(s.notice())
	case p.Status().Leader == 0:
		return fmt.Errorf("no leader of epoch %d is heard", p.seg.Epoch)
	}
	return nil
}
