package leader

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// A Runner runs a Driver with goroutines, a clock and a transport. Its methods may be called
// concurrently.
type Runner struct {
	seg     consensus.Segment
	replica *store.Replica // nil on a log server
	opts    Options
	logger  *slog.Logger
	peers   engine.Channel     // nil in a segment with one node
	begun   time.Time          // origin of Inputs.Elapsed
	alarm   *time.Timer        // for the first step, and for Actions.Wake
	closing chan struct{}      // closed by Close
	cancel  context.CancelFunc // ends fetches
	work    struct {
		write    chan *Write
		apply    chan *Apply
		prefetch chan []consensus.Record
		sync.WaitGroup
	}
	wait    sync.WaitGroup // for run
	status  atomic.Pointer[Status]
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

// Run starts the Driver that open returns for the completed options and a random nonce. replica is
// nil on a log server.
func Run(store *store.Store, seg consensus.Segment, replica *store.Replica, opts Options, open func(opts Options, nonce uint64) (Driver, error)) (*Runner, error) {
	opts.EnsureDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	if !alone(seg) && opts.Transport == nil {
		return nil, fmt.Errorf("%w: %d nodes, but no transport", consensus.ErrInvalid, len(seg.Spec.Nodes()))
	}
	m, err := newMetrics(opts.Registerer, seg.Spec.Engine)
	if err != nil {
		return nil, err
	}
	var nonce [8]byte
	rand.Read(nonce[:]) // never fails
	driver, err := open(opts, binary.BigEndian.Uint64(nonce[:]))
	if err != nil {
		return nil, err
	}
	r := &Runner{
		seg: seg, replica: replica, opts: opts, logger: store.Options().Logger, begun: time.Now(), alarm: time.NewTimer(0),
		closing: make(chan struct{}), drained: make(chan struct{}), metrics: m,
	}
	r.inbox.ready = make(chan struct{}, 1)
	r.work.write, r.work.apply = make(chan *Write, 1), make(chan *Apply, 1)
	r.work.prefetch = make(chan []consensus.Record, 1)
	r.status.Store(driver.Status())
	if !alone(seg) {
		if r.peers, err = opts.Transport.Join(seg, opts.Self, r.deliver); err != nil {
			return nil, errors.Join(fmt.Errorf("join the peers: %w", err), driver.Close(err))
		}
	}
	m.begin(r)
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	r.work.Go(r.writer)
	r.work.Go(r.applier)
	r.wait.Go(func() { r.run(ctx, driver) })
	return r, nil
}

// alone reports whether a segment has only one node.
func alone(seg consensus.Segment) bool { return len(seg.Spec.Members)+len(seg.Spec.Servers) <= 1 }

// DriverStatus returns the Driver's status, as of its last tick or Apply. A log server's status also
// counts every vote that the server has acknowledged.
func (r *Runner) DriverStatus() *Status { return r.status.Load() }

// put adds to the inputs of the driver's next step, unless the Runner has stopped.
func (r *Runner) put(add func(*Inputs)) error {
	r.inbox.Lock()
	defer r.inbox.Unlock()
	if r.inbox.err != nil {
		return r.inbox.err
	}
	add(&r.inbox.Inputs)
	r.wake()
	return nil
}

func (r *Runner) wake() { wait.Notify(r.inbox.ready) }

// deliver takes a frame from the transport. It drops frames beyond MaxInboxBytes, as any network
// may.
func (r *Runner) deliver(frame []byte) {
	_ = r.put(func(in *Inputs) {
		if r.inbox.bytes+len(frame) <= r.opts.MaxInboxBytes {
			r.inbox.bytes += len(frame)
			in.Frames = append(in.Frames, frame)
		}
	})
}

// run steps the driver until the Runner is closed or fails.
func (r *Runner) run(ctx context.Context, d Driver) {
	ticker := time.NewTicker(r.opts.Tick)
	defer ticker.Stop()
	defer r.alarm.Stop()
	for {
		ticks := 0
		select {
		case <-r.inbox.ready:
		case <-r.alarm.C:
		case <-ticker.C:
			ticks = 1
		case <-r.closing:
			r.stop(d, consensus.ErrClosed)
			return
		}
		in, err := r.collect()
		if err == nil {
			in.Ticks = ticks
			err = r.step(ctx, d, in)
		}
		if err != nil {
			r.stop(d, err)
			return
		}
	}
}

// collect takes the inputs for the next step.
func (r *Runner) collect() (Inputs, error) {
	r.inbox.Lock()
	in, failed := r.inbox.Inputs, r.inbox.failed
	r.inbox.Inputs, r.inbox.bytes = Inputs{}, 0
	r.inbox.Unlock()
	in.Now, in.Elapsed = r.opts.Now(), time.Since(r.begun)
	if r.opts.Applied != nil {
		if next, applied := r.replica.Position().Next, r.opts.Applied(); next > applied+1 {
			in.Lag = uint64(next - applied - 1)
		}
	}
	return in, failed
}

// step steps the driver and starts its actions.
func (r *Runner) step(ctx context.Context, d Driver, in Inputs) error {
	act, err := d.Step(in)
	if err != nil {
		return err
	}
	if r.replica == nil && in.Written != nil {
		r.publish(d) // before the answers leave
	}
	for _, f := range act.Send {
		r.peers.Send(f.To, f.Data)
	}
	if len(act.Send) > 0 {
		// The links write the frames now, and not after the work that this node begins below. The
		// other members wait for them: a commit is known a fifth sooner on a busy machine.
		runtime.Gosched()
	}
	if act.Wake > 0 {
		r.alarm.Reset(act.Wake)
	}
	if act.Write != nil {
		r.prefetch(act.Write)
		r.work.write <- act.Write
	}
	if act.Apply != nil {
		r.work.apply <- act.Apply
	}
	if act.Fetch != nil {
		r.work.Go(func() { r.fetch(ctx, act.Fetch) })
	}
	for _, c := range act.Calls {
		r.work.Go(func() {
			if c.Perform(ctx); r.put(func(in *Inputs) { in.Called = append(in.Called, c) }) != nil {
				drop(c)
			}
		})
	}
	if in.Ticks > 0 || act.Apply != nil {
		r.publish(d)
	}
	return nil
}

func drop(calls ...*Call) {
	for _, c := range calls {
		if c.Drop != nil {
			c.Drop()
		}
	}
}

func (r *Runner) publish(d Driver) {
	s := d.Status()
	r.metrics.count(r.status.Swap(s), s)
	if s.Drained {
		select {
		case <-r.drained:
		default:
			close(r.drained)
		}
	}
}

// writer persists the driver's writes.
func (r *Runner) writer() {
	for w := range r.work.write {
		begun := time.Now()
		err := w.Persist()
		if w.Sync {
			r.metrics.sync.Observe(time.Since(begun).Seconds())
		}
		r.report(err, func(in *Inputs) { in.Written = w })
	}
}

// prefetch lets the applier verify the signatures in a write while the disk syncs it. It leaves out the
// payloads that the write itself hashes.
func (r *Runner) prefetch(w *Write) {
	var signed []consensus.Record
	for _, encoded := range w.Groups {
		group, _ := DecodeGroup(encoded) // empty for a no-op
		for _, item := range group {
			if author := item.Record.Author; author != 0 && author != r.opts.Self && len(item.Record.Payload) < store.FilePayloadBytes {
				signed = append(signed, item.Record)
			}
		}
	}
	if len(signed) > 0 && r.replica != nil {
		select {
		case r.work.prefetch <- signed:
		default: // the applier is busy
		}
	}
}

// applier applies committed entries.
func (r *Runner) applier() {
	for {
		select {
		case records := <-r.work.prefetch:
			r.replica.Prefetch(records)
		case a, open := <-r.work.apply:
			if !open {
				return
			}
			r.report(a.Perform(r.replica), func(in *Inputs) { in.Applied = a })
		}
	}
}

// report returns a completed action to the driver, or ends the Runner if the action has failed.
func (r *Runner) report(err error, done func(*Inputs)) {
	if err == nil {
		_ = r.put(done)
		return
	}
	r.inbox.Lock()
	defer r.inbox.Unlock()
	r.inbox.failed = cmp.Or(r.inbox.failed, err)
	r.wake()
}

// fetch brings and applies entries.
func (r *Runner) fetch(ctx context.Context, f *Fetch) {
	f.Perform(ctx, r.replica, r.opts.Fetcher)
	if errors.Is(f.Err, consensus.ErrFailed) || errors.Is(f.Err, consensus.ErrClosed) {
		r.report(f.Err, nil)
		return
	}
	r.report(nil, func(in *Inputs) { in.Fetched = f })
}

// stop ends the driver. It refuses new inputs, finishes actions in progress, and answers everything
// that waits.
func (r *Runner) stop(d Driver, err error) {
	r.metrics.end(r)
	if r.peers != nil {
		if e := r.peers.Close(); e != nil {
			r.logger.Warn("leave the peers", "err", e)
		}
	}
	if !errors.Is(err, consensus.ErrClosed) {
		r.logger.Error(r.seg.Spec.Engine+" loglet stopped", "segment", r.seg.Epoch, "err", err)
	}
	r.inbox.Lock()
	r.inbox.err = err
	late := r.inbox.Inputs
	r.inbox.Inputs = Inputs{}
	r.inbox.Unlock()
	r.cancel()
	close(r.work.write)
	close(r.work.apply)
	r.work.Wait()
	if e := d.Close(err); e != nil {
		r.logger.Warn("close the engine's data", "segment", r.seg.Epoch, "err", e)
	}
	drop(late.Called...)
	refuse(late.Appends, late.Reads, err)
}

// Drained implements engine.Drainer. The channel is closed once every member has reported that
// it applied the Seal. From then on nobody needs this engine.
func (r *Runner) Drained() <-chan struct{} { return r.drained }

// Stopped implements engine.Stopper. It returns why the Runner stopped by itself, or nil.
func (r *Runner) Stopped() error {
	r.inbox.Lock()
	defer r.inbox.Unlock()
	if errors.Is(r.inbox.err, consensus.ErrClosed) {
		return nil
	}
	return r.inbox.err
}

// Close stops the Driver, and returns after the last goroutine has ended.
func (r *Runner) Close() error {
	r.inbox.Lock()
	first := !r.inbox.closed
	r.inbox.closed = true
	r.inbox.Unlock()
	if first {
		close(r.closing)
	}
	r.wait.Wait()
	r.inbox.Lock()
	if !errors.Is(r.inbox.err, consensus.ErrClosed) {
		r.inbox.err = consensus.ErrClosed // also after a failure
	}
	r.inbox.Unlock()
	return nil
}
