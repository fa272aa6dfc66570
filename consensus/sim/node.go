package sim

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
)

// Interval at which a node checks what no event reports, and timeouts of its questions to peers.
const (
	nodeTick       = 50 * time.Millisecond
	askTimeout     = 500 * time.Millisecond
	prepareTimeout = 2 * time.Second
	statusTimeout  = 500 * time.Millisecond
)

// node is a member or observer of the network. It works like virtual.Log, and its methods have the
// same names. A node may also be a log server (server.go).
type node struct {
	w     *world
	index int
	key   ed25519.PrivateKey

	server bool
	duties []*duty // of a server

	disk    *disk
	wipes   int             // number of disks that it has lost
	fresh   bool            // the disk is empty since a wipe
	reset   consensus.Epoch // in which it has lost promises that it has not got back yet; 0: none
	durable consensus.Epoch // length of the segment list that no crash can undo
	up      bool
	life    int             // grows with each start and each stop
	gone    error           // why it will never start again
	rotten  consensus.Epoch // first epoch in which its copy differs (Rot); 0: none

	reporter *virtual.Reporter
	reported consensus.LSN // its last report since the start
	data     consensus.LSN // last entry of an application that it has seen since the start
	fenced   bool          // the operator prevents its start until the log is recovered
	unsure   bool          // an fsync has failed: the last write may be on the disk
	missed   bool          // the log was recovered, and the node does not know it yet
	strayed  consensus.LSN // after which its application has diverged; 0: it has not

	snapshot    *snapshot     // the newest on its disk, if any
	slotUnknown bool          // it orders under Paxos, and needs another member before it can apply a slot
	behind      time.Duration // since when all others have trimmed its next entry; 0: not so

	synced   consensus.LSN // its disk has synced the entries before this one, for a hosted engine
	owed     consensus.LSN // the log's tail when it last lost a disk
	hostCut  time.Duration // until when it cannot reach the backing store
	hostSlow time.Duration // until when a request of it to the backing store has a fault

	hung time.Duration // until when its disk hangs
	full time.Duration // until when its disk is full

	rate   float64       // of its monotonic clock
	offset time.Duration // of its wall clock, relative to the true time
	right  time.Duration // when its wall clock was last corrected

	store    *store.Store
	app      *app
	seen     consensus.LSN // the first one that the checker has not seen
	looked   int           // number of its segments that the checker has seen
	switcher *virtual.Switcher
	epoch    consensus.Epoch // of the last segment
	engines  map[consensus.Epoch]loglet
	link     link
	waiting  []func() // called when the link changes
	calls    []*call
	attempts []*attempt
	drained  map[consensus.Epoch]bool
	prepared map[consensus.Digest]bool // prepared epochs, by identity
}

// link is the last segment that a loglet serves.
type link struct {
	seg    consensus.Segment
	loglet loglet
}

// loglet is the part of engine.Loglet that needs more than the store. Its methods call back
// instead of waiting. append and tail return a function that cancels the call.
type loglet interface {
	append(r consensus.Record, done func(consensus.Offset, error)) (cancel func())
	tail(done func(consensus.Tail, error)) (cancel func())
	close(done func())
	lost() bool
	drained() bool
}

func newNode(w *world, index int) *node {
	n := &node{w: w, index: index, server: index >= w.mix.nodes, key: keyOf(index, 0), disk: emptyDisk(), rate: 1 + (w.rng.Float64()-0.5)/10}
	n.app = newApp(n)
	return n
}

func keyOf(index, disk int) ed25519.PrivateKey {
	seed := sha256.Sum256(fmt.Appendf(nil, "node %d, disk %d", index, disk))
	return ed25519.NewKeyFromSeed(seed[:])
}

// String returns A, B, … for the nodes with a log, and s1, s2, … for the log servers.
func (n *node) String() string {
	if n.server {
		return fmt.Sprint("s", n.index-n.w.mix.nodes+1)
	}
	return string(rune('A' + n.index))
}

func (n *node) public() ed25519.PublicKey { return n.key.Public().(ed25519.PublicKey) }

// after calls f after d, unless the node goes down first.
func (n *node) after(d time.Duration, f func()) {
	life := n.life
	n.w.after(d, func() {
		if n.life == life {
			f()
		}
	})
}

// every calls f again and again, at intervals by the node's clock.
func (n *node) every(d time.Duration, f func()) {
	n.after(time.Duration(float64(d)/n.rate*(0.9+n.w.rng.Float64()/5)), func() {
		life := n.life
		if f(); n.life == life {
			n.every(d, f)
		}
	})
}

func (n *node) say(format string, args ...any) { n.w.say("%v "+format, append([]any{n}, args...)...) }

// mono returns the node's monotonic clock. It runs a little too fast or too slow.
func (n *node) mono() time.Time { return start.Add(time.Duration(float64(n.w.now) * n.rate)) }

// wall returns the node's wall clock. It is right unless the nemesis has set it.
func (n *node) wall() time.Time { return n.w.date().Add(n.offset) }

// create makes the node as `init` does.
func (n *node) create() {
	n.open()
	if _, ok := n.w.operator.genesis.Member(n.public()); ok {
		n.w.must(n.store.AllowVoting(1), "%v vouches", n)
		if n.w.operator.genesis.Quorums.Hosted {
			n.w.must(n.store.MarkNew(), "%v marks its disk", n)
		}
	}
	if n.start(); n.server {
		n.takeOn(n.store.Segments()[0])
	}
}

// boot starts a node that was down.
func (n *node) boot() {
	if n.fenced {
		return
	}
	if wait := n.hung - n.w.now; wait > 0 {
		n.w.bootLater(n, wait)
		return
	}
	if n.full > n.w.now {
		n.openFull()
		return
	}
	if n.server {
		n.open()
		n.say("boots with disk %d", n.wipes)
		n.start()
		return
	}
	if n.fresh && n.w.mix.trim > 0 {
		n.join()
	}
	n.open()
	if r, segments := n.w.operator.recovery, n.store.Segments(); n.missed && len(segments) >= int(r.Epoch) {
		n.missed = segments[r.Epoch-1].Identity != r.Segment().Identity
	}
	n.say("boots at lsn %d of epoch %d, disk %d", n.store.Next(), len(n.store.Segments()), n.wipes)
	n.w.check.booted(n)
	if n.w.opts.Plant == WipedVotes && n.wipes > 0 {
		n.w.must(n.store.AllowVoting(1), "%v vouches", n)
	}
	n.start()
}

func (n *node) open() {
	n.openStore()
	n.life++
	n.up, n.seen = true, n.store.Next()
	n.durable = max(n.durable, consensus.Epoch(len(n.store.Segments())))
}

// openStore opens the log of a node that is down.
func (n *node) openStore() {
	store, err := store.Open(context.Background(), n.storeOptions())
	n.w.must(err, "%v opens its store", n)
	n.store, n.fresh = store, false
}

func (n *node) storeOptions() store.Options {
	return store.Options{
		FS: n.disk.fs, Dir: n.disk.dir, NetworkID: n.w.operator.network, Genesis: n.w.operator.genesis, Window: n.w.mix.window,
		// The simulation ends the process itself, where the write returns.
		OnFatal: func(error) {},
	}
}

func (n *node) start() {
	if n.reset != 0 {
		n.every(nodeTick, n.watchFence)
	}
	if n.server {
		n.startServer()
		return
	}
	n.switcher = virtual.NewSwitcher(virtual.SwitcherOptions{Self: n.public(), Linger: 3 * time.Second, AskAfter: 500 * time.Millisecond})
	n.epoch, n.link = 0, link{}
	n.engines, n.drained = map[consensus.Epoch]loglet{}, map[consensus.Epoch]bool{}
	n.waiting, n.calls, n.attempts, n.behind = nil, nil, nil, 0
	n.reporter = virtual.NewReporter(virtual.ReportOptions{Every: reportEvery, Idle: reportIdle})
	n.reported, n.data = 0, n.newestData()
	n.prepared = map[consensus.Digest]bool{}
	n.app.start()
	n.every(reportTick, n.reports)
	n.step(virtual.SwitchInputs{})
	n.every(nodeTick, n.tick)
}

// crash ends the process. l says how much unsynced data is lost.
func (n *node) crash(l loss) {
	n.w.stats.Crashes++
	n.say("crashes, lost of what was not synced: %v", l)
	disk := n.disk.after(n.store, l, n.w.rng.Uint64())
	n.discard()
	n.disk = disk
	n.app.crash()
}

// stop ends the process as an operator does. No written data is lost.
func (n *node) stop() {
	disk := n.disk.after(n.store, none, 0)
	n.discard()
	n.disk = disk
}

// discard ends the process without saving anything.
func (n *node) discard() {
	if !n.up {
		return
	}
	n.up = false
	n.life++
	for _, c := range n.calls {
		c.fail(errCrashed)
	}
	for epoch := consensus.Epoch(1); epoch <= n.epoch; epoch++ {
		if e, ok := n.engines[epoch].(*runner); ok {
			e.discard()
		}
	}
	for _, d := range n.duties {
		if d.engine != nil {
			d.engine.discard()
			d.engine = nil
		}
	}
	n.engines = nil
	_ = n.store.EngineArea(noEpoch).Fail(errCrashed) // so that Close writes nothing
	_ = n.store.Close()
}

// wipe ends the process and loses the disk.
func (n *node) wipe() {
	if n.w.stats.Wipes++; n.server {
		n.w.stats.ServerWipes++
	}
	n.say("loses its disk")
	n.discard()
	n.loseDisk()
}

// destroy loses the disk in a disaster. The node stays down until the log is recovered.
func (n *node) destroy() {
	if n.fenced = true; n.up {
		n.wipe()
	} else {
		n.loseDisk()
	}
}

// loseDisk gives a node that is down an empty disk.
func (n *node) loseDisk() {
	n.disk, n.durable, n.rotten, n.reset = emptyDisk(), 0, 0, 0
	n.missed, n.slotUnknown, n.synced, n.owed = false, false, 0, n.w.check.tail()
	if n.wipes++; n.server { // its key lies on its disk
		n.key, n.duties = keyOf(n.index, n.wipes), nil
	}
	n.fresh, n.snapshot, n.full, n.hung, n.strayed = true, nil, 0, 0, 0
	n.app.wipe()
}

// torn performs a write that may end the process in the middle: by a crash, or because an fsync
// fails. It returns true if the process has ended.
func (n *node) torn(write func() error) bool {
	if n.failing(write) {
		return true
	}
	if n.w.calm || !n.w.chance(n.w.mix.tear) {
		return false
	}
	n.w.stats.Torn++
	n.disk.arm(nil)
	durable := n.durable
	defer func() { n.durable = durable }() // the crash may undo the write
	if err := write(); errors.Is(err, consensus.ErrDiverged) {
		n.diverged(err)
		return true
	} else if err != nil {
		n.w.fail("%v writes: %v", n, err)
	}
	n.crash(pick(n.w, []loss{none, some, some}))
	n.w.restart(n)
	return true
}

// tick checks what no event reports.
func (n *node) tick() {
	for epoch := consensus.Epoch(1); epoch <= n.epoch; epoch++ {
		if l := n.engines[epoch]; l != nil && !n.drained[epoch] && l.drained() {
			n.drained[epoch] = true
			n.step(virtual.SwitchInputs{Drained: []consensus.Epoch{epoch}})
		}
	}
	l := n.engines[n.epoch]
	n.step(virtual.SwitchInputs{Lost: l != nil && n.switcher.Running() && l.lost()})
	for _, t := range n.attempts {
		t.step(virtual.AttemptInputs{})
	}
}

// step steps the Switcher, and performs its requests.
func (n *node) step(in virtual.SwitchInputs) {
	segments := n.store.Segments()
	last := segments[len(segments)-1]
	in.Now, in.Last = n.mono(), &last
	if p, ok := n.store.Pending(); ok {
		in.Pending = p.Epoch - 1
	}
	if last.Epoch > n.epoch {
		n.shelve(segments)
	}
	act := n.switcher.Step(in)
	for _, epoch := range act.Close {
		n.retire(epoch)
	}
	if act.Ask != nil {
		n.ask(*act.Ask)
	}
	if act.Open != nil {
		o := *act.Open
		n.onDisk(n.w.about(5*time.Millisecond), func() { n.serve(o) })
	}
}

// shelve lets the stored copy serve the segments that have ended.
func (n *node) shelve(segments []consensus.Segment) {
	n.slotUnknown = n.slotUnknown && n.epoch == 0 // after a start, the engine reports it again
	n.epoch = segments[len(segments)-1].Epoch
	n.link = link{}
	if n.epoch > 1 {
		ended := segments[n.epoch-2]
		replica, err := n.store.Replica(ended.Epoch)
		n.w.must(err, "%v shelves epoch %d", n, ended.Epoch)
		n.link = link{ended, copied{n, replica}}
	}
	n.changed()
}

func (n *node) changed() {
	waiting := n.waiting
	n.waiting = nil
	for _, f := range waiting {
		n.after(0, f)
	}
}

// serve opens a loglet for the last segment.
func (n *node) serve(o virtual.Opening) {
	var l loglet
	var err error
	open := func() error { l, err = n.openLoglet(o); return nil }
	if n.torn(open) {
		return
	}
	_ = open()
	n.say("opens epoch %d, %v: %v", o.Segment.Epoch, o.Role, err)
	if err != nil && !errors.Is(err, consensus.ErrNotMember) {
		n.w.fail("%v opens epoch %d, %v: %v", n, o.Segment.Epoch, o.Role, err)
	}
	if err == nil {
		n.engines[o.Segment.Epoch] = l
		if o.Segment.Epoch == n.epoch {
			n.link = link{o.Segment, l}
			n.changed()
		}
	}
	n.after(n.w.about(time.Millisecond), func() {
		n.step(virtual.SwitchInputs{Opened: &virtual.OpenAnswer{Epoch: o.Segment.Epoch, Err: err}})
	})
}

func (n *node) openLoglet(o virtual.Opening) (loglet, error) {
	if o.Role == consensus.Observes {
		return newObserver(n, o.Segment), nil
	}
	e, err := newEngine(n, o.Segment)
	if err != nil {
		return nil, err
	}
	n.w.check.orders(n, o.Segment)
	return e, nil
}

func (n *node) retire(epoch consensus.Epoch) {
	l := n.engines[epoch]
	if l == nil {
		n.w.fail("%v is to close epoch %d, which is not open", n, epoch)
	}
	n.say("closes epoch %d", epoch)
	delete(n.engines, epoch)
	l.close(func() { n.step(virtual.SwitchInputs{Closed: epoch}) })
}

// ask asks the other nodes whether a segment has ended. It also asks about the previous segment,
// which may have been recovered without this node. One answer with an end decides, or several
// without.
func (n *node) ask(seg consensus.Segment) {
	told, left := false, len(n.w.nodes)-1
	enough := 1 + n.w.rng.IntN(left)
	tell := func(ended bool) {
		if !told {
			told = true
			n.say("hears that epoch %d has ended: %v", seg.Epoch, ended)
			n.step(virtual.SwitchInputs{Ended: &virtual.EndedAnswer{Epoch: seg.Epoch, Ended: ended}})
		}
	}
	about := []consensus.Segment{seg}
	if seg.Epoch > 1 {
		about = append(about, n.store.Segments()[seg.Epoch-2])
	}
	for _, other := range n.w.nodes {
		if other == n {
			continue
		}
		n.call(other, askTimeout, func(reply func(any)) {
			if !other.missed {
				reply(other.ends(about))
			}
		}, func(v any, err error) {
			left--
			ends, _ := v.([][]byte)
			for i, end := range slices.Backward(ends) {
				if end == nil {
					continue
				}
				end, err := consensus.DecodeSegmentEnd(end)
				n.w.must(err, "%v is told the end of epoch %d", n, about[i].Epoch)
				ended, down := n.ended(about[i], end)
				if down {
					return
				}
				if i == 0 && ended {
					tell(true)
				}
			}
			if err == nil {
				enough--
			}
			if enough <= 0 || left == 0 {
				tell(false)
			}
		})
	}
}

// ends returns the encoded ends of segments, or nil where the node knows none.
func (n *node) ends(about []consensus.Segment) (ends [][]byte) {
	for _, seg := range about {
		end, ok, err := n.store.SegmentEnd(seg.Epoch)
		n.w.must(err, "%v answers for epoch %d", n, seg.Epoch)
		if ok {
			ends = append(ends, end.Encode())
		} else {
			ends = append(ends, nil)
		}
	}
	return ends
}

// diverged stops the node for good, because its history is not the members'.
func (n *node) diverged(err error) {
	n.say("has another history: %v", err)
	if n.rotten == 0 && n.strayed == 0 {
		n.w.fail("%v has another history: %v", n, err)
	}
	n.gone = err
	n.w.stats.Stopped++
	n.discard()
}

// restless returns what the node still has to do, or an empty string.
func (n *node) restless() string {
	if n.gone != nil || n.rotten != 0 {
		return ""
	}
	if n.undetected() {
		return "does not find that its application has diverged"
	}
	if !n.up {
		return "is down"
	}
	n.dropEnded()
	tail := n.w.check.tail()
	switch {
	case n.store.Next() != tail:
		return fmt.Sprintf("is at lsn %d of epoch %d as %v, others are at %d", n.store.Next(), n.epoch, n.switcher.Role(), tail)
	case !n.switcher.Running():
		return fmt.Sprintf("has nothing that serves epoch %d", n.epoch)
	case n.app.applied+1 != tail:
		return fmt.Sprintf("has applied up to lsn %d of %d", n.app.applied, tail-1)
	case len(n.attempts) > 0:
		return fmt.Sprintf("attempts epoch %d, %v", n.attempts[0].request.Epoch, n.attempts[0].a.Progress().Stage)
	}
	return ""
}
