package raft

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// Name is the engine's name in a consensus.Spec.
const Name = "raft"

// Options of the engine. Zero means the default.
type Options struct {
	// Self is this node's id among the segment's members.
	Self uint64
	// Transport carries frames to and from the other members. May be nil if there are none.
	Transport consensus.Transport
	// Fetcher brings the entries that raft's log no longer holds to a member that was away for
	// long. nil: such a member stays behind.
	Fetcher consensus.Fetcher
	// Applied returns the LSN up to which the application has applied the log. Default: the end of
	// the log on this node.
	Applied func() consensus.LSN
	// Now is this node's wall clock. Default time.Now. It may jump, because the clocks of a quorum
	// set the log's time.
	Now func() time.Time

	Tick           time.Duration // unit of the timeouts. Default 50 ms
	HeartbeatTicks int           // between two heartbeats of the leader. Default 2
	// A follower without a leader campaigns after ElectionTicks to twice as many. Default 6
	// heartbeats.
	ElectionTicks int

	// Limits. MaxQueueBytes and MaxForwardedBytes must have room for the largest record. A batch or
	// a message may exceed its limit to hold one record.
	MaxQueueBytes       int // unanswered own appends; further ones wait. Default 64 MiB
	MaxForwardedBytes   int // forwarded appends; more are refused. Default 16 MiB
	MaxInboxBytes       int // frames that the driver has not seen; more are dropped. Default 64 MiB
	MaxReads            int // waiting consistent reads; more get errOverloaded. Default 65,536
	MaxBatchBytes       int // of one proposal, write or apply. Default 4 MiB
	MaxMessageBytes     int // of one message or frame. Default 1 MiB
	MaxInflight         int // unacknowledged messages to a follower. Default 256
	MaxUncommittedBytes int // proposed by the leader, but not committed. Default 64 MiB
	CacheBytes          int // of raft entries kept in memory. Default 16 MiB
	KeepEntries         int // applied raft entries, kept for absent members. Default 131,072

	// Registerer gets the engine's metrics. They are those of the newest segment that this node
	// orders. nil: no metrics.
	Registerer prometheus.Registerer

	MaxLag uint64 // entries by which a leader's application may lag. Default 10,000
}

// ensureDefaults fills in what is zero.
func (o *Options) ensureDefaults() {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Tick = cmp.Or(o.Tick, 50*time.Millisecond)
	o.HeartbeatTicks = cmp.Or(o.HeartbeatTicks, 2)
	o.ElectionTicks = cmp.Or(o.ElectionTicks, 6*o.HeartbeatTicks)
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 64<<20)
	o.MaxForwardedBytes = cmp.Or(o.MaxForwardedBytes, 16<<20)
	o.MaxInboxBytes = cmp.Or(o.MaxInboxBytes, 64<<20)
	o.MaxReads = cmp.Or(o.MaxReads, 1<<16)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 4<<20)
	o.MaxMessageBytes = cmp.Or(o.MaxMessageBytes, 1<<20)
	o.MaxInflight = cmp.Or(o.MaxInflight, 256)
	o.MaxUncommittedBytes = cmp.Or(o.MaxUncommittedBytes, 64<<20)
	o.CacheBytes = cmp.Or(o.CacheBytes, 16<<20)
	o.KeepEntries = cmp.Or(o.KeepEntries, 1<<17)
	o.MaxLag = cmp.Or(o.MaxLag, 10_000)
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: "+format, append([]any{consensus.ErrInvalid}, args...)...))
	}
	if o.Self == 0 {
		bad("Self is 0")
	}
	if o.Tick < 0 || o.HeartbeatTicks < 1 || o.ElectionTicks <= o.HeartbeatTicks {
		bad("Tick %v, HeartbeatTicks %d, ElectionTicks %d", o.Tick, o.HeartbeatTicks, o.ElectionTicks)
	}
	if min(o.MaxQueueBytes, o.MaxForwardedBytes) < consensus.MaxRecordBytes {
		bad("MaxQueueBytes %d, MaxForwardedBytes %d: less than one record of %d", o.MaxQueueBytes, o.MaxForwardedBytes, consensus.MaxRecordBytes)
	}
	if o.MaxInboxBytes < 2*consensus.MaxRecordBytes {
		bad("MaxInboxBytes %d: less than two records of %d", o.MaxInboxBytes, consensus.MaxRecordBytes)
	}
	if min(o.MaxReads, o.MaxBatchBytes, o.MaxMessageBytes, o.MaxInflight, o.MaxUncommittedBytes, o.CacheBytes, o.KeepEntries) < 1 {
		bad("a bound is negative")
	}
	return errors.Join(errs...)
}

// Engine returns the engine with these options, for virtual.Options.Engines.
func Engine(opts Options) consensus.Engine { return engine{opts} }

type engine struct{ opts Options }

// Open implements consensus.Engine.
func (e engine) Open(_ context.Context, store *consensus.Store, seg consensus.Segment) (consensus.Loglet, error) {
	l, err := open(store, seg, e.opts)
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Prepare implements consensus.Engine. It lets the transport connect to the next members.
func (e engine) Prepare(_ context.Context, _ *consensus.Store, next consensus.Segment) error {
	if len(next.Spec.Members) > 1 {
		return e.opts.Transport.Mesh(next)
	}
	return nil
}

// Reach implements consensus.Engine.
func (e engine) Reach(seg consensus.Segment) []consensus.Link {
	if len(seg.Spec.Members) > 1 {
		return e.opts.Transport.Reach(seg)
	}
	return consensus.EngineFunc(nil).Reach(seg) // the only member reaches itself
}

// A loglet is a consensus.Loglet whose members agree by Raft. It runs a Driver.
type loglet struct {
	replica *consensus.Replica
	opts    Options
	peers   consensus.Channel      // nil in a segment with one member
	begun   time.Time              // origin of Inputs.Elapsed
	room    *consensus.ByteLimiter // MaxQueueBytes
	closing chan struct{}          // closed by Close
	cancel  context.CancelFunc     // ends fetches
	work    struct {
		write    chan *Write
		apply    chan *Apply
		prefetch chan []consensus.Record
		sync.WaitGroup
	}
	wait    sync.WaitGroup // for run
	status  atomic.Pointer[DriverStatus]
	metrics *metrics
	drained chan struct{} // closed when every member has applied the Seal

	inbox struct {
		sync.Mutex
		Inputs
		bytes  int           // of frames
		ready  chan struct{} // holds a token if there may be inputs
		err    error         // set once inputs are refused: ErrClosed, or a failure
		closed bool
		failed error // error of the writer, the applier or a fetch
	}
}

var _ interface {
	consensus.Loglet
	consensus.Drainer
	consensus.Stopper
} = (*loglet)(nil)

// open opens the loglet of a segment over the store. It returns consensus.ErrNotMember if this node
// must not take part in the segment. Otherwise the node takes part from now on. Appends before the
// first election wait for a leader.
func open(store *consensus.Store, seg consensus.Segment, opts Options) (*loglet, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("open raft loglet: %w", err)
	}
	if len(seg.Spec.Members) > 1 && opts.Transport == nil {
		return nil, fmt.Errorf("open raft loglet: %w: %d members, but no transport", consensus.ErrInvalid, len(seg.Spec.Members))
	}
	m, err := newMetrics(opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("open raft loglet: %w", err)
	}
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, fmt.Errorf("open raft loglet: %w", err)
	}
	var nonce [8]byte
	rand.Read(nonce[:]) // never fails
	driver, err := NewDriver(store, replica, opts, binary.BigEndian.Uint64(nonce[:]))
	if err != nil {
		return nil, fmt.Errorf("open raft loglet: epoch %d: %w", seg.Epoch, err)
	}
	closing := make(chan struct{})
	l := &loglet{
		replica: replica, opts: opts, begun: time.Now(), room: consensus.NewByteLimiter(opts.MaxQueueBytes, closing),
		closing: closing, drained: make(chan struct{}), metrics: m,
	}
	l.inbox.ready = make(chan struct{}, 1)
	l.work.write, l.work.apply = make(chan *Write, 1), make(chan *Apply, 1)
	l.work.prefetch = make(chan []consensus.Record, 1)
	l.status.Store(driver.Status())
	if len(seg.Spec.Members) > 1 {
		if l.peers, err = opts.Transport.Join(seg, opts.Self, l.deliver); err != nil {
			return nil, errors.Join(fmt.Errorf("open raft loglet: join the peers: %w", err), driver.Close())
		}
	}
	m.begin(l)
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.work.Go(l.writer)
	l.work.Go(l.applier)
	l.wait.Go(func() { l.run(ctx, driver) })
	return l, nil
}

// put adds to the inputs of the driver's next step, unless the loglet has stopped.
func (l *loglet) put(add func(*Inputs)) error {
	l.inbox.Lock()
	defer l.inbox.Unlock()
	if l.inbox.err != nil {
		return l.inbox.err
	}
	add(&l.inbox.Inputs)
	l.wake()
	return nil
}

func (l *loglet) wake() { wait.Notify(l.inbox.ready) }

// deliver takes a frame from the transport. It drops frames beyond MaxInboxBytes, as any network
// may.
func (l *loglet) deliver(frame []byte) {
	_ = l.put(func(in *Inputs) {
		if l.inbox.bytes+len(frame) <= l.opts.MaxInboxBytes {
			l.inbox.bytes += len(frame)
			in.Frames = append(in.Frames, frame)
		}
	})
}

// run steps the driver until the loglet is closed or fails.
func (l *loglet) run(ctx context.Context, d *Driver) {
	ticker := time.NewTicker(l.opts.Tick)
	defer ticker.Stop()
	for {
		ticks := 0
		select {
		case <-l.inbox.ready:
		case <-ticker.C:
			ticks = 1
		case <-l.closing:
			l.stop(d, consensus.ErrClosed)
			return
		}
		in, err := l.collect()
		if err == nil {
			in.Ticks = ticks
			err = l.step(ctx, d, in)
		}
		if err != nil {
			l.stop(d, err)
			return
		}
	}
}

// collect takes the inputs for the next step.
func (l *loglet) collect() (Inputs, error) {
	l.inbox.Lock()
	in, failed := l.inbox.Inputs, l.inbox.failed
	l.inbox.Inputs, l.inbox.bytes = Inputs{}, 0
	l.inbox.Unlock()
	in.Now, in.Elapsed = l.opts.Now(), time.Since(l.begun)
	if l.opts.Applied != nil {
		if next, applied := l.replica.Position().Next, l.opts.Applied(); next > applied+1 {
			in.Lag = uint64(next - applied - 1)
		}
	}
	return in, failed
}

// step steps the driver and starts its actions. The raft library panics when the disk or a peer
// contradicts its earlier statements. That ends this node's part in the segment, not the process.
func (l *loglet) step(ctx context.Context, d *Driver, in Inputs) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case raftPanic:
			err = fmt.Errorf("%w: raft: %s", consensus.ErrCorrupt, string(p))
		default:
			panic(p)
		}
	}()
	act, err := d.Step(in)
	if err != nil {
		return err
	}
	for _, f := range act.Send {
		l.peers.Send(f.To, f.Data)
	}
	if len(act.Send) > 0 {
		// The links write the frames now, and not after the work that this node begins below. The
		// other members wait for them: a commit is known a fifth sooner on a busy machine.
		runtime.Gosched()
	}
	if act.Write != nil {
		l.prefetch(act.Write)
		l.work.write <- act.Write
	}
	if act.Apply != nil {
		l.work.apply <- act.Apply
	}
	if act.Fetch != nil {
		l.work.Go(func() { l.fetch(ctx, act.Fetch) })
	}
	if in.Ticks > 0 || act.Apply != nil {
		l.publish(d)
	}
	return nil
}

func (l *loglet) publish(d *Driver) {
	s := d.Status()
	l.metrics.count(l.status.Swap(s), s)
	if s.Drained {
		select {
		case <-l.drained:
		default:
			close(l.drained)
		}
	}
}

// writer persists the driver's writes.
func (l *loglet) writer() {
	for w := range l.work.write {
		begun := time.Now()
		err := w.Persist()
		if w.Sync {
			l.metrics.sync.Observe(time.Since(begun).Seconds())
		}
		l.report(err, func(in *Inputs) { in.Written = w })
	}
}

// prefetch lets the applier verify the signatures in a write while the disk syncs it.
func (l *loglet) prefetch(w *Write) {
	var signed []consensus.Record
	for _, e := range w.entries {
		group, _ := decodeEnvelope(e.GetData()) // a leader's first entry has none
		for _, item := range group {
			if author := item.Record.Author; author != 0 && author != l.opts.Self {
				signed = append(signed, item.Record)
			}
		}
	}
	if len(signed) > 0 {
		select {
		case l.work.prefetch <- signed:
		default: // the applier is busy
		}
	}
}

// applier applies committed entries.
func (l *loglet) applier() {
	for {
		select {
		case records := <-l.work.prefetch:
			l.replica.Prefetch(records)
		case a, open := <-l.work.apply:
			if !open {
				return
			}
			l.report(a.Perform(l.replica), func(in *Inputs) { in.Applied = a })
		}
	}
}

// report returns a completed action to the driver, or ends the loglet if the action has failed.
func (l *loglet) report(err error, done func(*Inputs)) {
	if err == nil {
		_ = l.put(done)
		return
	}
	l.inbox.Lock()
	defer l.inbox.Unlock()
	l.inbox.failed = cmp.Or(l.inbox.failed, err)
	l.wake()
}

// fetch brings and applies the entries of a snapshot.
func (l *loglet) fetch(ctx context.Context, f *Fetch) {
	f.Perform(ctx, l.replica, l.opts.Fetcher)
	if errors.Is(f.Err, consensus.ErrFailed) || errors.Is(f.Err, consensus.ErrClosed) {
		l.report(f.Err, nil)
		return
	}
	l.report(nil, func(in *Inputs) { in.Fetched = f })
}

// stop ends the driver. It refuses new inputs, finishes actions in progress, and answers everything
// that waits.
func (l *loglet) stop(d *Driver, err error) {
	l.metrics.end(l)
	if l.peers != nil {
		if e := l.peers.Close(); e != nil {
			d.logger.Warn("leave the peers", "err", e)
		}
	}
	if !errors.Is(err, consensus.ErrClosed) {
		d.logger.Error("raft loglet stopped", "segment", d.seg.Epoch, "err", err)
	}
	l.inbox.Lock()
	l.inbox.err = err
	late := l.inbox.Inputs
	l.inbox.Inputs = Inputs{}
	l.inbox.Unlock()
	l.cancel()
	close(l.work.write)
	close(l.work.apply)
	l.work.Wait()
	if w := d.Flush(); w != nil && errors.Is(err, consensus.ErrClosed) {
		_ = w.Persist() // only saves space; the store reports a failure
	}
	if e := d.Close(); e != nil {
		d.logger.Warn("close raft's sync marker", "err", e)
	}
	d.end(late, err)
}

// Append implements consensus.Loglet. It offers the record to the current leader, again and again,
// until ctx ends.
func (l *loglet) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := r.Validate(); err != nil {
		return 0, err
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	size := r.Size()
	if err := l.room.Acquire(ctx, size); err != nil {
		return 0, err
	}
	type answer struct {
		offset consensus.Offset
		err    error
	}
	answers := make(chan answer, 1)
	a := &Append{Record: r, Done: func(o consensus.Offset, err error) {
		l.room.Release(size)
		answers <- answer{o, err}
	}}
	if err := l.put(func(in *Inputs) { in.Appends = append(in.Appends, a) }); err != nil {
		l.room.Release(size)
		return 0, err
	}
	select {
	case got := <-answers:
		return got.offset, got.err
	case <-ctx.Done():
	}
	if a.Withdraw() {
		return 0, ctx.Err()
	}
	select {
	case got := <-answers: // answered just now
		// Otherwise the driver has dropped the append because nobody waits for it.
		if !errors.Is(got.err, consensus.ErrUnknownFate) {
			return got.offset, got.err
		}
	default:
	}
	return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, ctx.Err())
}

// Tail implements consensus.Loglet. A consistent Tail waits until the leader has confirmed with a
// quorum that it still leads, and this node has applied everything that was committed then
// (ReadIndex, Raft thesis §6.4). In a minority it waits until ctx ends.
func (l *loglet) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	if err := ctx.Err(); err != nil {
		return consensus.Tail{}, err
	}
	if c == consensus.Consistent {
		done := make(chan error, 1)
		r := &Read{Done: func(err error) { done <- err }, Gone: func() bool { return ctx.Err() != nil }}
		if err := l.put(func(in *Inputs) { in.Reads = append(in.Reads, r) }); err != nil {
			return consensus.Tail{}, err
		}
		select {
		case err := <-done:
			if err != nil {
				return consensus.Tail{}, err
			}
		case <-ctx.Done():
			return consensus.Tail{}, ctx.Err()
		}
	}
	return l.replica.Tail()
}

// Drained implements consensus.Drainer. The channel is closed once every member has reported that
// it applied the Seal. From then on nobody needs this engine.
func (l *loglet) Drained() <-chan struct{} { return l.drained }

// Stopped implements consensus.Stopper. It returns why the loglet stopped by itself, or nil.
func (l *loglet) Stopped() error {
	l.inbox.Lock()
	defer l.inbox.Unlock()
	if errors.Is(l.inbox.err, consensus.ErrClosed) {
		return nil
	}
	return l.inbox.err
}

// Status implements consensus.Loglet.
func (l *loglet) Status() consensus.LogletStatus {
	d := l.status.Load()
	l.inbox.Lock()
	stopped := l.inbox.err
	l.inbox.Unlock()
	s := l.replica.Status(Name, stopped)
	s.Leads, s.Leader, s.Members, s.Detail = d.Role == roleLeader, d.Leader, d.members(), d.detail()
	if d.Missing != nil {
		s.Problem = d.Missing.Error()
	}
	switch {
	case s.State != consensus.StateOrdering:
	case d.Leader == 0: // the log then asks whether the segment has ended
		s.State = consensus.StateElecting
	case d.Installing && errors.Is(d.Missing, consensus.ErrTrimmed):
		s.State, s.Awaits = consensus.StateTrimmed, d.Awaits
	case d.Installing:
		s.State = stateInstalling
	}
	return s
}

// stateInstalling: entries that raft's log no longer holds are being fetched.
const stateInstalling = "installing"

// Close implements consensus.Loglet.
func (l *loglet) Close() error {
	l.inbox.Lock()
	first := !l.inbox.closed
	l.inbox.closed = true
	l.inbox.Unlock()
	if first {
		close(l.closing)
	}
	l.wait.Wait()
	l.inbox.Lock()
	if !errors.Is(l.inbox.err, consensus.ErrClosed) {
		l.inbox.err = consensus.ErrClosed // also after a failure
	}
	l.inbox.Unlock()
	l.replica.Close()
	return nil
}
