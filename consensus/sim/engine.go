package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
)

const engineTick = 100 * time.Millisecond

// engines has what the simulation needs of each engine, by name.
var engines = map[string]struct {
	engine.Kind
	open leader.Opener // nil: node.openHosted
}{
	raft.Name:  {raft.Kind(), raft.NewDriver},
	paxos.Name: {paxos.Kind(), paxos.NewDriver},
	hostedName: {hosted.Kind(hosted.Driver{Name: hostedName}), nil},
}

// A runner runs a leader.Driver as leader.Runner does, but the seed decides when the driver's requests
// are done, and when the driver learns of it.
type runner struct {
	n       *node
	seg     consensus.Segment
	self    uint64
	replica *store.Replica // nil on a log server
	driver  leader.Driver
	status  *leader.Status

	in       leader.Inputs // for the next step
	stepping bool          // a step is scheduled
	busy     int           // writes, applies and fetches in progress
	offers   []*offer
	callers  []*caller
	closing  func() // set once the engine refuses new requests
}

// offer is an append or a read that waits for the driver's answer.
type offer struct {
	record   *leader.Append // nil: a read
	answered bool
	answer   func(consensus.Offset, error)
}

func newEngine(n *node, seg consensus.Segment) (*runner, error) {
	m, ok := seg.Spec.Member(n.public())
	if !ok {
		return nil, fmt.Errorf("%w: %v", consensus.ErrNotMember, n)
	}
	replica, err := n.store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	open := engines[seg.Spec.Engine].open
	if open == nil {
		open = n.openHosted
	}
	d, err := open(n.store, replica, n.engineOptions(m.ID), n.w.rng.Uint64())
	if err != nil {
		return nil, err
	}
	return n.run(seg, m.ID, replica, d), nil
}

func (n *node) engineOptions(self uint64) leader.Options {
	return leader.Options{
		Self: self, Fetcher: fetcher{n}, HeartbeatTicks: 1, ElectionTicks: 5, KeepEntries: n.w.mix.keep, MaxLag: 40,
		Interval: func(app string) time.Duration {
			if app == consensus.AppLog {
				return 0
			}
			return n.w.mix.interval
		},
	}
}

// run starts to step a driver.
func (n *node) run(seg consensus.Segment, self uint64, replica *store.Replica, d leader.Driver) *runner {
	e := &runner{n: n, seg: seg, self: self, replica: replica, driver: d, status: d.Status()}
	n.every(engineTick, e.tick)
	e.wake()
	return e
}

// engineOf returns the node's running engine for a segment's epoch, or nil.
func (n *node) engineOf(seg consensus.Segment) *runner {
	if d := n.duty(seg); d != nil {
		return d.engine
	}
	e, _ := n.engines[seg.Epoch].(*runner)
	return e
}

func (e *runner) tick() {
	if e.closing == nil {
		e.in.Ticks++
		e.wake()
	}
}

// wake schedules a step of the driver, with all inputs that arrive until then.
func (e *runner) wake() {
	if !e.stepping && e.closing == nil {
		e.stepping = true
		e.n.after(e.n.w.about(500*time.Microsecond), e.step)
	}
}

func (e *runner) step() {
	e.stepping = false
	if e.closing != nil {
		return
	}
	in := e.in
	e.in = leader.Inputs{}
	// A monotonic clock may begin anywhere.
	in.Now, in.Elapsed = e.n.wall(), e.n.mono().Sub(time.UnixMilli(0))
	if e.n.w.opts.Plant == WrongTime {
		in.Now = in.Now.Add(time.Hour)
	}
	if e.replica != nil {
		last := e.replica.Position().Next - 1
		in.Lag = uint64(last - min(last, e.n.app.applied))
	}
	act, err := e.driver.Step(in)
	if errors.Is(err, consensus.ErrDiverged) {
		e.n.diverged(err)
		return
	}
	e.n.w.must(err, "%v steps epoch %d", e.n, e.seg.Epoch)
	if act.Wake > 0 {
		e.n.after(act.Wake, e.wake)
	}
	if act.Write != nil {
		e.write(act.Write)
	}
	if act.Apply != nil {
		e.apply(act.Apply)
	}
	if act.Fetch != nil {
		e.fetch(act.Fetch)
	}
	for _, c := range act.Calls {
		e.call(c)
	}
	for _, f := range act.Send {
		e.send(f)
	}
	if in.Ticks > 0 || act.Apply != nil || in.Applied != nil {
		e.note()
	}
}

func (e *runner) note() {
	was := e.status
	e.status = e.driver.Status()
	if was.Leader != e.status.Leader || was.Term != e.status.Term {
		e.n.say("epoch %d: member %d follows %d in term %d", e.seg.Epoch, e.self, e.status.Leader, e.status.Term)
	}
	if e.seg.Spec.Engine == paxos.Name && e.seg.Epoch == e.n.epoch { // it fetches by itself
		e.n.slotUnknown = e.status.Installing
		e.n.watchBehind(errors.Is(e.status.Missing, consensus.ErrTrimmed), e.status.Missing == nil)
	}
	if e.seg.Spec.Quorums.Hosted && e.seg.Epoch == e.n.epoch {
		if problem := fmt.Sprint(e.status.Missing); problem != fmt.Sprint(was.Missing) {
			e.n.say("epoch %d: problem: %s", e.seg.Epoch, problem)
		}
		trimmed := e.status.Installing && errors.Is(e.status.Missing, consensus.ErrTrimmed)
		e.n.watchBehind(trimmed, !trimmed) // as a real node, which sees only the status
	}
	if e.status.Stored.Slots > was.Stored.Slots && e.replica == nil {
		e.n.w.stats.ServerVotes++
	}
}

// perform does something after a while, completely or not at all, and reports it after another
// while. It finishes even if the engine closes meanwhile.
func (e *runner) perform(mean time.Duration, do func() error, report func()) {
	e.busy++
	e.n.onDisk(e.n.w.disk(mean), func() {
		if e.n.torn(do) {
			return
		}
		if err := do(); errors.Is(err, consensus.ErrDiverged) {
			e.n.diverged(err)
			return
		} else if err != nil {
			e.n.w.fail("%v, epoch %d: %v", e.n, e.seg.Epoch, err)
		}
		e.n.after(e.n.w.about(time.Millisecond), func() {
			if e.busy--; e.closing != nil {
				e.end()
				return
			}
			report()
			e.wake()
		})
	})
}

func (e *runner) write(w *leader.Write) {
	if e.n.w.opts.Plant == SkipSync {
		w.Sync = false
	}
	e.perform(e.n.w.mix.write, w.Persist, func() { e.in.Written = w })
}

func (e *runner) apply(a *leader.Apply) {
	skips := e.n.w.opts.Plant == SkipSync && e.seg.Spec.Quorums.Hosted && a.Batch.Sync
	e.perform(e.n.w.mix.apply, func() error {
		a.Batch.Sync = a.Batch.Sync && !skips
		return e.n.applies(func() error { return a.Perform(e.replica) })
	}, func() {
		if a.Batch.Sync {
			e.n.w.check.syncs(e.n, a.Position.Next)
		}
		a.Batch.Sync = a.Batch.Sync || skips
		e.in.Applied = a
	})
}

func (e *runner) fetch(f *leader.Fetch) {
	e.perform(20*e.n.w.mix.apply, func() error {
		e.n.w.stats.Fetches++
		err := e.n.applies(func() error { f.Perform(context.Background(), e.replica, fetcher{e.n}); return nil })
		e.n.say("epoch %d: fetches up to lsn %d: %v", e.seg.Epoch, f.Next-1, f.Err)
		return err
	}, func() {
		if e.in.Fetched = f; !e.seg.Spec.Quorums.Hosted {
			e.n.watchBehind(errors.Is(f.Err, consensus.ErrTrimmed), f.Err == nil)
		}
	})
}

// fetcher reads from other nodes' stores, a few entries at a time, if the network permits.
type fetcher struct{ n *node }

func (f fetcher) Fetch(_ context.Context, _ uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	w := f.n.w
	other := pick(w, w.nodes)
	if !other.up || other == f.n || w.net.cut[[2]int{f.n.index, other.index}] || w.net.cut[[2]int{other.index, f.n.index}] || w.chance(w.mix.drop) {
		return nil, errTimeout
	}
	got := other.hands(from, min(end, from+consensus.LSN(1+w.rng.IntN(16))))
	switch {
	case got.trimmed:
		return nil, consensus.ErrTrimmed
	case len(got.entries) == 0:
		return nil, consensus.ErrUnwritten
	}
	return got.entries, nil
}

// send hands a frame to the network.
func (e *runner) send(f leader.Frame) {
	to := e.n.w.operator.node(consensus.Member{ID: f.To})
	data := f.Data
	e.n.w.net.send(e.n, to, func() {
		if other := to.engineOf(e.seg); other != nil && other.closing == nil {
			if e.n.w.opts.Plant == StartUnchecked {
				data = to.forgeStart(e.seg, data)
			}
			other.in.Frames = append(other.in.Frames, data)
			other.wake()
		}
	})
}

func (e *runner) append(r consensus.Record, done func(consensus.Offset, error)) func() {
	o := &offer{}
	o.record = &leader.Append{Record: r, Done: func(at consensus.Offset, err error) { e.answer(o, at, err) }}
	if !e.offer(o, done) {
		return func() {}
	}
	e.in.Appends = append(e.in.Appends, o.record)
	if e.n.w.opts.Plant == AckEarly && e.status.Leader == e.self {
		e.n.after(e.n.w.mix.write, func() { e.answer(o, e.seg.Offset(e.replica.Position().Next), nil) })
	}
	return func() {
		if o.record.Withdraw() {
			e.answer(o, 0, context.DeadlineExceeded)
		} else {
			e.answer(o, 0, unknown(context.DeadlineExceeded))
		}
	}
}

func (e *runner) tail(done func(consensus.Tail, error)) func() {
	o := &offer{}
	told := func(_ consensus.Offset, err error) {
		if err != nil {
			done(consensus.Tail{}, err)
			return
		}
		done(e.replica.Tail())
	}
	if !e.offer(o, told) {
		return func() {}
	}
	if e.n.w.opts.Plant == StaleTail {
		e.answer(o, 0, nil)
		return func() {}
	}
	e.in.Reads = append(e.in.Reads, &leader.Read{Done: func(err error) { e.answer(o, 0, err) }, Gone: func() bool { return o.answered }})
	return func() { e.answer(o, 0, context.DeadlineExceeded) }
}

// offer accepts an append or a read, unless the engine is closed.
func (e *runner) offer(o *offer, done func(consensus.Offset, error)) bool {
	o.answer = done
	if e.closing != nil {
		e.answer(o, 0, consensus.ErrClosed)
		return false
	}
	kept := e.offers[:0]
	for _, old := range e.offers {
		if !old.answered {
			kept = append(kept, old)
		}
	}
	e.offers = append(kept, o)
	e.wake()
	return true
}

// answer answers an offer once. It does so a moment later, because the driver is in the middle of a
// step.
func (e *runner) answer(o *offer, at consensus.Offset, err error) {
	if !o.answered {
		o.answered = true
		e.n.after(e.n.w.about(100*time.Microsecond), func() { o.answer(at, err) })
	}
}

// unknown marks the error of an append whose record may be in the log.
func unknown(err error) error { return fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err) }

func (e *runner) close(done func()) {
	e.closing = done
	e.hangUp()
	e.end()
}

// end does the work of leader.Runner when it stops, once nothing is in progress.
func (e *runner) end() {
	if e.busy > 0 {
		return
	}
	e.n.w.must(e.driver.Close(consensus.ErrClosed), "%v closes epoch %d", e.n, e.seg.Epoch)
	for _, o := range e.offers { // those that the driver has not seen
		e.answer(o, 0, consensus.ErrClosed)
	}
	if e.replica != nil {
		e.replica.Close()
	}
	e.n.after(0, e.closing)
}

func (e *runner) lost() bool {
	return e.status.Leader == 0 && !e.replica.Position().Sealed
}

func (e *runner) drained() bool { return e.status.Drained }

// discard ends the engine with its process. Nobody hears an answer.
func (e *runner) discard() {
	for _, o := range e.offers {
		o.answered = true
	}
	e.hangUp()
	_ = e.driver.Close(consensus.ErrFailed)
}
