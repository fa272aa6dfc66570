package raft_test

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

// A village is a network of nodes with whole logs, and reconfigures it.
type village struct {
	testing.TB
	ctx    context.Context
	net    *logtest.Network
	admin  ed25519.PrivateKey
	spec   consensus.Spec // of the first segment
	nodes  []*villager
	epoch  consensus.Epoch // the last epoch that reconfigure has begun
	remedy string          // advice to the operator of a member that must not order
	// lie is a recovery that one peer reports to every node, in addition to the truth.
	lie    *consensus.SignedRecovery
	window int // dedup window of the logs; 0: the default
	// grace is how long a reconfiguration waits for the remaining next members after a quorum is
	// ready. Later ones may not vote, and observe.
	grace time.Duration
	// awaitNew makes a reconfiguration wait for new members even after the grace.
	awaitNew bool
	// limit is how long a reconfiguration waits for a quorum. Like grace and awaitNew, a node reads it
	// when it starts.
	limit time.Duration
}

type villager struct {
	village *village
	id      uint64
	key     ed25519.PrivateKey
	disk    vfs.FS

	// head is the state hash of the node's application after an LSN; nil: it has none.
	head     func(log *virtual.Log, lsn consensus.LSN) consensus.Digest
	sound    func() bool // false: the application has no state hash yet
	diverged chan error  // holds the reason if the node must stop
	// admits changes the answers to Peers.Admit that the node gets. nil: no change.
	admits func(store.Admission, error) error

	mu  sync.Mutex
	log *virtual.Log // nil while the node is off
}

func key(name string, n int) ed25519.PrivateKey {
	seed := sha256.Sum256(fmt.Append(nil, name, n))
	return ed25519.NewKeyFromSeed(seed[:])
}

// newVillage makes a village whose first members are on.
func newVillage(t testing.TB, nodes int, members ...uint64) *village {
	return newVillageWindow(t, 0, nodes, members...)
}

func newVillageWindow(t testing.TB, window, nodes int, members ...uint64) *village {
	ctx, cancel := context.WithTimeout(context.Background(), 2*testenv.Timeout)
	t.Cleanup(cancel)
	v := &village{TB: t, ctx: ctx, net: logtest.NewNetwork(1), admin: key("administrator", 0), epoch: 1, window: window, grace: 100 * time.Millisecond, limit: testenv.Timeout, remedy: "ask an administrator"}
	t.Cleanup(v.net.Close)
	for i := range nodes {
		v.nodes = append(v.nodes, &villager{village: v, id: uint64(i) + 1, key: key("node", i), disk: vfs.NewCrashableMem(), diverged: make(chan error, 1)})
	}
	v.spec = v.specOf(raft.Name, members...)
	for _, n := range v.nodes {
		n.init(slices.Contains(members, n.id))
	}
	t.Cleanup(func() {
		for _, n := range v.nodes {
			n.stop()
		}
	})
	return v
}

func (v *village) specOf(engine string, members ...uint64) consensus.Spec {
	s := consensus.Spec{Engine: engine, Admins: []ed25519.PublicKey{v.admin.Public().(ed25519.PublicKey)}, Threshold: 1}
	for _, id := range members {
		s.Members = append(s.Members, consensus.Member{ID: id, NodeKey: v.nodes[id-1].key.Public().(ed25519.PublicKey)})
	}
	return s
}

// init makes a home. The disk of a member may vote.
func (n *villager) init(member bool) {
	store, err := store.Open(n.village.ctx, store.Options{FS: n.disk, Dir: "log", NetworkID: testNetwork, Genesis: n.village.spec, Window: n.village.window})
	require.NoError(n.village, err)
	if member {
		require.NoError(n.village, store.AllowVoting(1))
	}
	require.NoError(n.village, store.Close())
}

func (n *villager) start() {
	require.NoError(n.village, n.open(), "node %d", n.id)
}

func (n *villager) open() error {
	v := n.village
	log, err := virtual.Open(v.ctx, virtual.Options{
		Application: n.application(),
		Reports:     virtual.ReportOptions{Every: 16, Idle: 100 * time.Millisecond},
		OnHalt:      n.stray,
		Remedy:      func(consensus.Segment, consensus.Member) string { return v.remedy },

		FS: n.disk, Dir: "log", NetworkID: testNetwork, Genesis: v.spec, Window: v.window,
		Engines: map[string]engine.Engine{
			raft.Name:  memberEngine{n},
			local.Name: memberEngine{n},
		},
		Observe:  observer.Engine(observer.Options{Peers: n, CheckInterval: 100 * time.Millisecond}),
		Self:     n.key,
		Peers:    n,
		Switcher: virtual.SwitcherOptions{AskAfter: 200 * time.Millisecond, AskEvery: 200 * time.Millisecond},
		Attempt:  virtual.AttemptOptions{Grace: v.grace, AwaitNew: v.awaitNew, Timeout: v.limit, Connect: 200 * time.Millisecond},
		OnFatal:  func(err error) { v.Errorf("node %d: %v", n.id, err) },
	})
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.log = log
	return nil
}

// stray is called when the node must stop.
func (n *villager) stray(err error) {
	select {
	case n.diverged <- err:
	default:
	}
}

func (n *villager) application() (a virtual.Application) {
	if n.head != nil {
		a.StateHash = func(lsn consensus.LSN) (consensus.Digest, error) {
			log, err := n.on()
			if err != nil || n.sound != nil && !n.sound() {
				return consensus.Digest{}, consensus.ErrUnwritten
			}
			return n.head(log, lsn), nil
		}
	}
	return a
}

func (n *villager) stop() {
	n.mu.Lock()
	log := n.log
	n.log = nil
	n.mu.Unlock()
	if log != nil {
		require.NoError(n.village, log.Close())
	}
}

func (n *villager) on() (*virtual.Log, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.log == nil {
		return nil, errors.New("node is off")
	}
	return n.log, nil
}

// memberEngine is raft or local, with this node's id in the segment.
type memberEngine struct{ n *villager }

func (e memberEngine) Open(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	self, ok := seg.Spec.Member(e.n.key.Public().(ed25519.PublicKey))
	if !ok {
		return nil, consensus.ErrNotMember
	}
	if seg.Spec.Engine == local.Name {
		return local.Engine(local.Options{}).Open(ctx, s, seg)
	}
	o := quick()
	o.Self, o.Transport, o.Fetcher = self.ID, e.n.village.net, e.n
	return newEngine(o).Open(ctx, s, seg)
}

func (memberEngine) Prepare(context.Context, *store.Store, consensus.Segment) error { return nil }

// Reach returns the members that are on and connected to this one in both directions.
func (e memberEngine) Reach(seg consensus.Segment) []engine.Link {
	v, links := e.n.village, make([]engine.Link, len(seg.Spec.Members))
	for i, m := range seg.Spec.Members {
		links[i] = engine.Link{Member: m, Address: fmt.Sprintf("house %d", m.ID)}
		_, _, off := v.by(m)
		cut := v.net.IsCut(e.n.id, m.ID) || v.net.IsCut(m.ID, e.n.id)
		if links[i].Up = off == nil && !cut; cut {
			links[i].Err = "the line is cut"
		} else if off != nil {
			links[i].Err = off.Error()
		}
	}
	return links
}

// by returns the node of a member, which is on.
func (v *village) by(m consensus.Member) (*villager, *virtual.Log, error) {
	for _, n := range v.nodes {
		if n.is(m) {
			log, err := n.on()
			return n, log, err
		}
	}
	return nil, nil, errors.New("no such node")
}

// still reports whether log is the node's current log. Nobody hears a node that has crashed.
func (n *villager) still(log *virtual.Log) error {
	if now, err := n.on(); err != nil || now != log {
		return errors.New("the node went off meanwhile")
	}
	return nil
}

// SegmentEnds implements virtual.Peers.
func (n *villager) SegmentEnds(ctx context.Context, seg consensus.Segment) (ends []consensus.SegmentEnd, err error) {
	err = errors.New("nobody answers")
	for _, other := range n.village.nodes {
		log, off := other.on()
		if other == n || off != nil {
			continue
		}
		end, ended, told := log.SegmentEnd(ctx, seg.Epoch)
		if told = errors.Join(told, other.still(log)); told != nil {
			continue
		}
		if err = nil; ended && !slices.ContainsFunc(ends, func(e consensus.SegmentEnd) bool { return (e.Recovery == nil) == (end.Recovery == nil) }) {
			ends = append(ends, end)
			err = end.Verify(seg)
		}
	}
	if lie := n.village.lie; lie != nil && lie.Epoch == seg.Epoch+1 {
		ends, err = append(ends, consensus.SegmentEnd{Recovery: lie}), nil
	}
	return ends, err
}

// StartAttestation implements virtual.Peers.
func (n *villager) StartAttestation(ctx context.Context, m consensus.Member, seg consensus.Segment) (consensus.StartAttestation, error) {
	other, log, err := n.village.by(m)
	if err != nil {
		return consensus.StartAttestation{}, err
	}
	attestation, err := log.StartAttestation(ctx, seg.Epoch)
	return attestation, errors.Join(err, other.still(log))
}

// Prepare implements virtual.Peers.
func (n *villager) Prepare(ctx context.Context, m consensus.Member, p consensus.Prepare) (consensus.Ready, error) {
	other, log, err := n.village.by(m)
	if err != nil {
		return consensus.Ready{}, err
	}
	ready, err := log.Prepare(ctx, p)
	return ready, errors.Join(err, other.still(log))
}

// Admit implements virtual.Peers.
func (n *villager) Admit(ctx context.Context, m consensus.Member, a store.Admission) error {
	other, log, err := n.village.by(m)
	if err != nil {
		return err
	}
	err = log.Admit(ctx, n.key.Public().(ed25519.PublicKey), a)
	if err = errors.Join(err, other.still(log)); n.admits != nil {
		err = n.admits(a, err)
	}
	return err
}

// Status implements virtual.Peers.
func (n *villager) Status(_ context.Context, m consensus.Member) (consensus.Status, error) {
	other, log, err := n.village.by(m)
	if err != nil {
		return consensus.Status{}, err
	}
	return log.Status(), other.still(log)
}

func (n *villager) is(m consensus.Member) bool {
	return n.key.Public().(ed25519.PublicKey).Equal(m.NodeKey)
}

// Known implements observer.Peers.
func (n *villager) Known([]consensus.Member) (all []consensus.Member) {
	for _, other := range n.village.nodes {
		if other != n {
			all = append(all, consensus.Member{ID: other.id, NodeKey: other.key.Public().(ed25519.PublicKey)})
		}
	}
	return all
}

// Follow implements observer.Peers.
func (n *villager) Follow(ctx context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error {
	other, log, err := n.village.by(m)
	for err == nil {
		var entries []consensus.Entry
		entries, err = log.Follow(ctx, from, 0)
		if err = errors.Join(err, other.still(log)); err == nil {
			from += consensus.LSN(len(entries))
			err = take(entries)
		}
	}
	return err
}

// Append implements observer.Peers.
func (n *villager) Append(ctx context.Context, among []consensus.Member, r consensus.Record) (lsn consensus.LSN, err error) {
	err = errors.New("nobody is there")
	for _, m := range among {
		other, log, off := n.village.by(m)
		// Observers accept no records from others, because two of them could forward a record to
		// each other for ever.
		if off != nil || n.is(m) || log.Status().Role == consensus.Observes.String() {
			continue
		}
		lsn, err = log.Append(ctx, r)
		if err = errors.Join(err, other.still(log)); err == nil {
			return lsn, nil
		}
		err = fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
	}
	return 0, err
}

// Tail implements observer.Peers.
func (n *villager) Tail(ctx context.Context, among []consensus.Member, c consensus.Consistency) (lsn consensus.LSN, digest consensus.Digest, err error) {
	err = errors.New("nobody is there")
	for _, m := range among {
		if other, log, off := n.village.by(m); off == nil && !n.is(m) && log.Status().Role != consensus.Observes.String() {
			lsn, err = log.Tail(ctx, c)
			if err = errors.Join(err, other.still(log)); err == nil {
				return lsn, digest, nil
			}
		}
	}
	return 0, digest, err
}

// Fetch implements engine.Fetcher.
func (n *villager) Fetch(ctx context.Context, _ uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	for _, other := range n.village.nodes {
		if log, err := other.on(); err == nil && other != n && log.Status().Tail >= end {
			entries, err := log.Follow(ctx, from, int(end-from))
			return entries, errors.Join(err, other.still(log))
		}
	}
	return nil, errors.New("nobody has it")
}

func (v *village) request(epoch consensus.Epoch, spec consensus.Spec) (consensus.Request, []consensus.Signature) {
	q := consensus.Request{NetworkID: testNetwork, Epoch: epoch, Spec: spec, NotAfter: 1 << 30}
	return q, []consensus.Signature{q.Sign(v.admin)}
}

// A writer appends without a pause, through one node after the other, and records the acknowledged
// appends.
type writer struct {
	acked  []consensus.RecordID
	done   chan struct{}
	end    context.CancelFunc
	enough atomic.Bool
}

func (v *village) write(session uint64, nodes ...uint64) *writer {
	ctx, cancel := context.WithCancel(v.ctx)
	w := &writer{done: make(chan struct{}), end: cancel}
	go func() {
		defer close(w.done)
		for seq := uint64(1); ctx.Err() == nil && !w.enough.Load(); seq++ {
			bare := consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: seq}}
			r := bare
			for i := int(seq); ctx.Err() == nil; i++ {
				log, err := v.nodes[nodes[i%len(nodes)]-1].on()
				if err != nil {
					continue
				}
				r = log.Stamp(r) // only once, because another stamp makes it another record
				_, err = log.Append(ctx, r)
				if err == nil {
					w.acked = append(w.acked, r.ID)
					break
				}
				if errors.Is(err, consensus.ErrExpired) && !errors.Is(err, consensus.ErrUnknownFate) {
					r = bare // surely not in the log
				}
			}
		}
	}()
	return w
}

func (w *writer) stop() []consensus.RecordID {
	w.end()
	<-w.done
	return w.acked
}

// finish waits for the last append.
func (w *writer) finish() []consensus.RecordID {
	w.enough.Store(true)
	<-w.done
	return w.stop()
}

// check checks that the logs of nodes are equal and verified, and hold every acknowledged record
// once.
func (v *village) check(acked []consensus.RecordID, nodes ...uint64) {
	v.Helper()
	first, err := v.nodes[nodes[0]-1].on()
	require.NoError(v, err)
	tail, err := first.Tail(v.ctx, consensus.Consistent)
	require.NoError(v, err)
	want, err := first.Read(v.ctx, 1, tail)
	require.NoError(v, err)
	count := map[consensus.RecordID]int{}
	prev := consensus.Digest(testNetwork)
	for _, e := range want {
		require.NoError(v, e.Verify(prev))
		prev = e.Digest
		count[e.Record.ID]++
	}
	for _, id := range acked {
		require.Equal(v, 1, count[id], "acknowledged record %v", id)
	}
	for _, id := range nodes[1:] {
		log, err := v.nodes[id-1].on()
		require.NoError(v, err)
		require.Eventually(v, func() bool { return log.Status().Tail >= tail }, testenv.Timeout, time.Millisecond, "node %d catches up", id)
		got, err := log.Read(v.ctx, 1, tail)
		require.NoError(v, err)
		require.Equal(v, want, got, "node %d", id)
	}
}

// reconfigure completes a request for the next epoch through a node.
func (v *village) reconfigure(by uint64, spec consensus.Spec) virtual.Progress {
	v.Helper()
	log, err := v.nodes[by-1].on()
	require.NoError(v, err)
	require.Eventually(v, func() bool { return log.Status().Epoch == v.epoch }, testenv.Timeout, time.Millisecond, "node %d learns of epoch %d", by, v.epoch)
	v.epoch++
	q, sigs := v.request(v.epoch, spec)
	p, err := log.Reconfigure(v.ctx, q, sigs, nil)
	require.NoError(v, err)
	require.Equal(v, virtual.Complete, p.Stage)
	v.Logf("epoch %d, %s of %d: base %d, ready %v, gap %v", q.Epoch, spec.Engine, len(spec.Members), p.Base, p.Ready, p.Gap)
	return p
}

// TestReconfigure moves a log under load through segments with different members and engines, each
// time through another node. Nodes that are not members observe.
func TestReconfigure(t *testing.T) {
	v := newVillage(t, 6, 1, 2, 3)
	for _, n := range v.nodes {
		n.start()
	}
	w := v.write(7, 1, 2, 3, 4, 5, 6)
	for i, step := range []struct {
		engine  string
		members []uint64
	}{
		{raft.Name, []uint64{1, 2, 3}},
		{raft.Name, []uint64{1, 2, 3, 4, 5}},
		{raft.Name, []uint64{4, 5, 6}},
		{local.Name, []uint64{6}},
		{local.Name, []uint64{2}},
		{raft.Name, []uint64{3}},
		{raft.Name, []uint64{1, 2, 3}},
		{raft.Name, []uint64{3, 2, 1}},
	} {
		p := v.reconfigure(uint64(i*5%6)+1, v.specOf(step.engine, step.members...))
		require.NotZero(t, p.Base)
	}
	acked := w.stop()
	v.check(acked, 1, 2, 3, 4, 5, 6)
	for _, n := range v.nodes {
		log, err := n.on()
		require.NoError(t, err)
		require.Len(t, log.Segments(), 9)
		role := map[bool]string{true: "orders", false: "observes"}[n.id <= 3]
		require.Eventually(t, func() bool { return log.Status().Role == role }, testenv.Timeout, time.Millisecond, "node %d", n.id)
	}
	for _, n := range v.nodes { // everything is stored, too
		n.stop()
	}
	for _, n := range v.nodes {
		n.start()
	}
	v.check(acked, 1, 2, 3, 4, 5, 6)
}

// TestReconfigureWithoutOne: a reconfiguration removes a member that is down. The member restarts
// after its last segment and the next segment have both ended.
func TestReconfigureWithoutOne(t *testing.T) {
	v := newVillage(t, 4, 1, 2, 3)
	v.awaitNew = true // the quorum needs the vote of node 4 while node 1 is down
	for _, n := range v.nodes {
		n.start()
	}
	w := v.write(7, 1, 2, 4)
	v.nodes[2].stop()
	v.reconfigure(1, v.specOf(raft.Name, 1, 2, 3)) // a quorum is ready
	v.reconfigure(4, v.specOf(raft.Name, 1, 2, 4))
	v.nodes[0].stop()
	v.reconfigure(2, v.specOf(raft.Name, 1, 2, 4))
	v.nodes[0].start()
	v.nodes[2].start()
	acked := w.stop()
	v.check(acked, 1, 2, 3, 4)
	// The node never lost its disk, so it may be a member again.
	v.reconfigure(3, v.specOf(raft.Name, 2, 3, 4))
	log, err := v.nodes[2].on()
	require.NoError(t, err)
	// A request completes with a quorum, so this member may still be behind.
	require.Eventually(t, func() bool { return log.Status().Role == "orders" }, testenv.Timeout, time.Millisecond)
}

// TestWipedDisk: a member whose disk was lost does not vote. It observes until a reconfiguration
// makes it a member again.
func TestWipedDisk(t *testing.T) {
	v := newVillage(t, 3, 1, 2, 3)
	v.grace = testenv.Timeout
	for _, n := range v.nodes {
		n.start()
	}
	w := v.write(7, 1, 2)
	v.reconfigure(1, v.specOf(raft.Name, 1, 2, 3))
	v.nodes[2].stop()
	v.nodes[2].disk = vfs.NewCrashableMem()
	v.nodes[2].start()
	log, err := v.nodes[2].on()
	require.NoError(t, err)
	require.Eventually(t, func() bool { return log.Status().Epoch == 2 }, testenv.Timeout, time.Millisecond)
	require.Eventually(t, func() bool { return log.Status().Role == "observes" }, testenv.Timeout, time.Millisecond)
	v.reconfigure(1, v.specOf(raft.Name, 1, 2, 3))
	require.Eventually(t, func() bool { return log.Status().Role == "orders" }, testenv.Timeout, time.Millisecond)
	v.check(w.stop(), 1, 2, 3)
}

// TestRefusedRequests: requests that are unauthorised, impossible or for another epoch change
// nothing.
func TestRefusedRequests(t *testing.T) { synctest.Test(t, testRefusedRequests) }

func testRefusedRequests(t *testing.T) {
	v := newVillage(t, 3, 1, 2, 3)
	v.limit = 2 * time.Second
	for _, n := range v.nodes {
		n.start()
	}
	log, err := v.nodes[0].on()
	require.NoError(t, err)
	stranger := key("stranger", 0)
	good := v.specOf(raft.Name, 1, 2, 3)
	for name, change := range map[string]func(*consensus.Request, *[]consensus.Signature){
		"unsigned":      func(_ *consensus.Request, s *[]consensus.Signature) { *s = nil },
		"by a stranger": func(q *consensus.Request, s *[]consensus.Signature) { *s = []consensus.Signature{q.Sign(stranger)} },
		"this epoch": func(q *consensus.Request, s *[]consensus.Signature) {
			q.Epoch = 1
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
		"epoch after next": func(q *consensus.Request, s *[]consensus.Signature) {
			q.Epoch = 3
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
		"another network": func(q *consensus.Request, s *[]consensus.Signature) {
			q.NetworkID[0]++
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
		"expired": func(q *consensus.Request, s *[]consensus.Signature) {
			q.Expires = 1
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
		"an unknown engine": func(q *consensus.Request, s *[]consensus.Signature) {
			q.Spec.Engine = "pigeon"
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
		"nobody to order it": func(q *consensus.Request, s *[]consensus.Signature) {
			q.Spec.Members = nil
			*s = []consensus.Signature{q.Sign(v.admin)}
		},
	} {
		q, sigs := v.request(2, good)
		change(&q, &sigs)
		_, err := log.Reconfigure(v.ctx, q, sigs, nil)
		require.ErrorIs(t, err, consensus.ErrInvalid, name)
	}
	require.Len(t, log.Segments(), 1)

	// Two of three members of the next segment are off: nobody seals.
	impatient := v.specOf(raft.Name, 1, 2, 3)
	impatient.Members = append(impatient.Members, consensus.Member{ID: 8, NodeKey: key("off", 8).Public().(ed25519.PublicKey)},
		consensus.Member{ID: 9, NodeKey: key("off", 9).Public().(ed25519.PublicKey)}, consensus.Member{ID: 10, NodeKey: key("off", 10).Public().(ed25519.PublicKey)})
	q, sigs := v.request(2, impatient)
	_, err = log.Reconfigure(v.ctx, q, sigs, nil)
	require.ErrorIs(t, err, consensus.ErrUnreachable)
	require.ErrorContains(t, err, "epoch 2 needs 4 of 6 members; ready and connected: none")
	require.ErrorContains(t, err, "member 1: prepare epoch 2: members do not reach each other: the epoch needs 4 of 6 members; this node is not connected to member 8 at house 8")
	require.Len(t, log.Segments(), 1)

	// An abandoned preparation prevents nothing.
	v.reconfigure(2, good)
	_, err = log.Reconfigure(v.ctx, q, sigs, nil)
	require.ErrorIs(t, err, virtual.ErrSuperseded)
}

// TestRacingRequests: several requests compete for the same epoch. Exactly one request is sealed,
// and the others fail. A repetition of the sealed request succeeds at once.
func TestRacingRequests(t *testing.T) {
	v := newVillage(t, 3, 1, 2, 3)
	for _, n := range v.nodes {
		n.start()
	}
	for epoch := consensus.Epoch(2); epoch < 6; epoch++ {
		var wait sync.WaitGroup
		errs := make([]error, 6)
		for i := range errs {
			spec := v.specOf(raft.Name, 1, 2, 3)
			// Two nodes ask for each request.
			spec.Params = map[string]string{"request": fmt.Sprint(i % 3)}
			q, sigs := v.request(epoch, spec)
			log, err := v.nodes[(i/3+i)%3].on()
			require.NoError(t, err)
			wait.Go(func() { _, errs[i] = log.Reconfigure(v.ctx, q, sigs, nil) })
		}
		wait.Wait()
		won := 0
		for i, err := range errs {
			if err == nil {
				won++
			} else {
				require.ErrorIs(t, err, virtual.ErrSuperseded, "request %d", i)
			}
		}
		require.Equal(t, 2, won, "%v", errs)
	}
	v.check(nil, 1, 2, 3)
}

// honest returns the state of an application that agrees with the log.
func honest(log *virtual.Log, lsn consensus.LSN) consensus.Digest {
	d, err := log.DigestAt(context.Background(), lsn)
	if err != nil {
		return consensus.Digest{}
	}
	return d
}

// TestLyingPeer: a member makes only false reports. The others name it, and nobody stops.
func TestLyingPeer(t *testing.T) {
	v := newVillage(t, 4, 1, 2, 3, 4)
	const byzantine = 3
	for _, n := range v.nodes {
		// The Byzantine member makes only the reports below, because an honest one would withdraw the lie.
		if n.id != byzantine {
			n.head = honest
		}
		n.start()
	}
	log, err := v.nodes[byzantine-1].on()
	require.NoError(t, err)
	w := v.write(7, 1, 2, 3, 4)
	for seq := uint64(1); seq <= 20; seq++ {
		at := log.Status().Tail - 1
		claim := consensus.SignStateReport(v.nodes[byzantine-1].key, log.Segments()[0], byzantine, at, consensus.Digest{byte(seq), 0xff})
		_, err := log.Append(v.ctx, claim.Record())
		require.NoError(t, err)
		forged := consensus.SignStateReport(v.nodes[0].key, log.Segments()[0], byzantine, at, consensus.Digest{1})
		_, err = log.Append(v.ctx, forged.Record())
		require.ErrorIs(t, err, consensus.ErrInvalid, "nobody can lie for another")
		if seq == 10 { // a report about the past is not held against the others
			v.reconfigure(1, v.specOf(raft.Name, 1, 2, 3, 4))
			// A request completes with a quorum, so the Byzantine member may still be behind.
			require.Eventually(t, func() bool { return len(log.Segments()) == 2 }, testenv.Timeout, time.Millisecond)
			claim = consensus.SignStateReport(v.nodes[byzantine-1].key, log.Segments()[1], byzantine, at, consensus.Digest{0xee})
			_, err = log.Append(v.ctx, claim.Record())
			require.NoError(t, err)
			for _, n := range v.nodes[:2] {
				log, err := n.on()
				require.NoError(t, err)
				require.Eventually(t, func() bool { return log.Status().Dissent[byzantine] != 0 }, testenv.Timeout, time.Millisecond, "node %d names the liar", n.id)
				require.Len(t, log.Status().Dissent, 1)
			}
			break
		}
	}
	v.check(w.stop(), 1, 2, 3, 4)
	for _, n := range v.nodes {
		require.Empty(t, n.diverged, "node %d", n.id)
	}
}

// TestDivergence: a node whose application has another history than the majority's stops. The
// others go on, and name the node.
func TestDivergence(t *testing.T) {
	v := newVillage(t, 4, 1, 2, 3, 4)
	const wrong = 2
	// The others report only after the wrong node has, because a node that has stopped reports nothing.
	var claimed atomic.Bool
	for _, n := range v.nodes {
		n.head, n.sound = honest, claimed.Load
		if n.id == wrong {
			n.sound = nil
			n.head = func(log *virtual.Log, lsn consensus.LSN) consensus.Digest {
				d := honest(log, lsn)
				if lsn > 20 { // from some block on
					d[0]++
				}
				return d
			}
		}
		n.start()
	}
	w := v.write(7, 1, 3, 4)
	other, err := v.nodes[0].on()
	require.NoError(t, err)
	for next := consensus.LSN(1); !claimed.Load(); next++ {
		entries, err := other.Follow(v.ctx, next, 0)
		require.NoError(t, err)
		for _, e := range entries {
			if c, ok := consensus.ReportOf(other.Segments()[0], e); ok && c.Report.At > 20 {
				claimed.Store(true)
			}
			next = e.LSN
		}
	}
	select {
	case err := <-v.nodes[wrong-1].diverged:
		require.ErrorIs(t, err, consensus.ErrDiverged)
		require.ErrorContains(t, err, "3 of 4 members")
	case <-v.ctx.Done():
		t.Fatal("it does not notice")
	}
	log, err := v.nodes[wrong-1].on()
	require.NoError(t, err)
	_, err = log.Append(v.ctx, consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 1}})
	require.ErrorIs(t, err, consensus.ErrDiverged)
	v.nodes[wrong-1].stop()
	v.check(w.stop(), 1, 3, 4)
	require.Eventually(t, func() bool { return other.Status().Dissent[wrong] != 0 }, testenv.Timeout, time.Millisecond, "node 1 names it")
	for _, n := range v.nodes {
		require.Empty(t, n.diverged, "node %d", n.id)
	}
}

// TestAppendedOnce: one Append makes one entry, even if its member was cut off from the answer
// while more than W other entries were ordered, and hands the record to the leader again.
func TestAppendedOnce(t *testing.T) { synctest.Test(t, testAppendedOnce) }

func testAppendedOnce(t *testing.T) {
	const window = 64
	v := newVillageWindow(t, window, 3, 1, 2, 3)
	for _, n := range v.nodes {
		n.start()
	}
	record := func(n uint64) consensus.Record {
		return consensus.Record{App: "test", ID: consensus.RecordID{Session: 9, Seq: n}, Payload: []byte("once")}
	}
	var first consensus.LSN
	for i, n := range v.nodes { // so that each node knows the leader
		lsn, err := n.log.Append(v.ctx, record(200+uint64(i)))
		require.NoError(t, err)
		first = max(first, lsn)
	}
	lone := v.nodes[2]
	if lone.log.Status().Loglet.Leads {
		lone = v.nodes[1]
	}
	var rest []uint64
	var other *villager
	for _, n := range v.nodes {
		if n != lone {
			rest, other = append(rest, n.id), n
		}
	}

	// The lone member's messages arrive, but it gets no answers.
	v.net.Sever(rest, []uint64{lone.id})
	type answer struct {
		lsn consensus.LSN
		err error
	}
	answers := make(chan answer, 1)
	go func() {
		lsn, err := lone.log.Append(v.ctx, record(2))
		answers <- answer{lsn, err}
	}()
	_, err := other.log.Follow(v.ctx, first+1, 1)
	require.NoError(t, err)
	v.net.Split([]uint64{lone.id}, rest)
	for n := range uint64(2 * window) {
		_, err := other.log.Append(v.ctx, record(100+n))
		require.NoError(t, err)
	}
	require.Eventually(t, func() bool { return lone.log.Status().Loglet.State == consensus.StateElecting }, testenv.Timeout, time.Millisecond,
		"the lone member gives its leader up, so that it hands the record to the next one")
	v.net.Mend()
	got := <-answers
	require.NoError(t, got.err)
	last, err := lone.log.Append(v.ctx, record(3))
	require.NoError(t, err)
	entries, err := lone.log.Read(v.ctx, 1, last+1)
	require.NoError(t, err)
	var at []consensus.LSN
	for _, e := range entries {
		if e.Record.ID == record(2).ID {
			at = append(at, e.LSN)
		}
	}
	require.Equal(t, []consensus.LSN{got.lsn}, at)
}
