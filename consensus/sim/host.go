package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// This file has the backing store of the hosted segments, and the way of the members' requests to it.
// hostfaults.go has the faults that are not a matter of one request.

const (
	hostedName  = "hosted"        // of the engine
	hostTimeout = 5 * time.Second // of a request, as in package hosted
)

var errHostAway = errors.New("the backing store is away")

// A sequence is the backing store's data of one segment.
type sequence struct {
	w      *world
	seg    consensus.Segment
	memory hostedtest.Memory
	closed bool // no request reaches it any more

	lost   bool          // it has lost frames
	kept   int           // number of frames before these
	lostAt consensus.LSN // first LSN in these frames
	forked bool          // it has another frame in their place
	silent bool          // the loss has broken no connection
}

// sequence returns the backing store's data of a segment, which may not be created yet.
func (w *world) sequence(seg consensus.Segment) *sequence {
	for _, s := range w.sequences {
		if s.seg.Identity == seg.Identity {
			return s
		}
	}
	s := &sequence{w: w, seg: seg}
	s.memory.Now, s.memory.Intercept = w.date, s.intercept
	if w.opts.Plant == WrongHostTime {
		s.memory.Now = func() time.Time { return w.date().Add(time.Hour) }
	}
	w.sequences = append(w.sequences, s)
	return s
}

// stored returns the frames.
func (s *sequence) stored() (data *hostedtest.Stored) {
	data = new(hostedtest.Stored)
	s.memory.Edit(func(all map[string]*hostedtest.Stored) {
		for _, only := range all {
			data = only
		}
	})
	return data
}

// first returns the first LSN that the backing store has not trimmed.
func (s *sequence) first() consensus.LSN {
	if data := s.stored(); data.First.Position > 0 {
		return firstLSN(data.Frames[data.First.Position])
	}
	return 0
}

// The parts of a frame that the checks need. Package hosted draws the format.

func logBefore(frame []byte) string       { return string(frame[17:57]) }
func logAfter(frame []byte) string        { return string(frame[57:97]) }
func firstLSN(frame []byte) consensus.LSN { return consensus.LSN(binary.BigEndian.Uint64(frame[17:])) }

// hosted returns the node's engine for a hosted segment. The engine's probe has goroutines, so it
// gets a backing store of its own, which has no faults and draws nothing from the seed.
func (n *node) hosted(seg consensus.Segment) *hosted.Engine {
	d, probed := n.w.sequence(seg).memory.Driver(hostedName), new(hostedtest.Memory).Driver(hostedName)
	dial := d.Dial
	d.Dial = func(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
		if strings.Contains(t.Name, "-probe-") {
			return probed.Dial(ctx, t)
		}
		return dial(ctx, t)
	}
	e, err := hosted.New(d, engine.Env{NodeKey: n.key, Now: n.mono})
	n.w.must(err, "%v makes its engine", n)
	return e
}

// openHosted is the leader.Opener of hosted segments.
func (n *node) openHosted(store *store.Store, replica *store.Replica, opts leader.Options, nonce uint64) (leader.Driver, error) {
	opts.ElectionTicks = int(2 * time.Second / engineTick) // as on a real node
	opts.EnsureDefaults()
	return n.hosted(replica.Segment()).NewDriver(store, replica, opts, nonce)
}

// createSequence does the work of hosted.Engine.Prepare, at one instant.
func (n *node) createSequence(next consensus.Segment) error {
	switch {
	case !next.Spec.Quorums.Hosted:
		return nil
	case !n.reachesHost():
		return errHostAway
	}
	return n.hosted(next).Create(timeless{}, next)
}

func (n *node) reachesHost() bool { return n.w.now >= max(n.w.hostAway, n.hostCut) }

// timeless is a context that never ends. Its deadline is long past, so that contexts derived from
// it set no timers of real time. Its value is the caller of a request; nil: the request takes no
// time, and has no faults.
type timeless struct{ caller *caller }

func (timeless) Deadline() (time.Time, bool) { return start, true }
func (timeless) Done() <-chan struct{}       { return nil }
func (timeless) Err() error                  { return nil }

func (t timeless) Value(key any) any {
	if key == (timeless{}) {
		return t.caller
	}
	return nil
}

// A caller performs a leader.Call as a coroutine. It is suspended during each request, so that any
// event can fall between two requests of one call.
type caller struct {
	n       *node
	suspend func(struct{}) bool // false: the engine has ended
	resume  func()
	stop    func()
	ended   bool
}

// call begins to perform a call of the driver.
func (e *runner) call(call *leader.Call) {
	c := &caller{n: e.n}
	next, stop := iter.Pull(func(yield func(struct{}) bool) {
		c.suspend = yield
		call.Perform(timeless{c})
	})
	c.stop = func() { c.ended = true; stop() }
	c.resume = func() {
		if _, waits := next(); !waits && !c.ended {
			c.ended = true
			e.in.Called = append(e.in.Called, call)
			e.wake()
		}
	}
	kept := e.callers[:0]
	for _, old := range e.callers {
		if !old.ended {
			kept = append(kept, old)
		}
	}
	e.callers = append(kept, c)
	e.n.after(0, c.resume)
}

// hangUp ends the engine's calls. Their requests may still reach the backing store.
func (e *runner) hangUp() {
	for _, c := range e.callers {
		c.stop()
	}
}

// intercept carries a request to the backing store, and the answer back.
func (s *sequence) intercept(ctx context.Context, request string, do func() error) error {
	c, _ := ctx.Value(timeless{}).(*caller)
	switch {
	case c == nil && s.closed:
		return errHostAway
	case c == nil:
		return do()
	case c.ended:
		return errCrashed
	}
	w, n := s.w, c.n
	there, back := w.about(w.mix.hostLatency), w.about(w.mix.hostLatency)
	answer, arrives, heard := errTimeout, true, true
	if w.chance(w.mix.hostFaults) {
		slow := w.about(pick(w, []time.Duration{50 * time.Millisecond, 500 * time.Millisecond, 3 * time.Second}))
		switch w.rng.IntN(5) {
		case 0:
			arrives, heard = false, false
		case 1:
			heard = false
			w.stats.LostAnswers++
		case 2: // the request arrives after the caller's error
			heard, there, back = false, there+slow, -slow
		case 3:
			there += slow
		case 4:
			back += slow
		}
		if request == "Put" && w.chance(0.3) { // as after a retry of the driver's library
			answer = hosted.ErrTaken
		}
		n.hostSlow = max(n.hostSlow, w.now+min(there+back, hostTimeout))
	}
	heard = heard && there+back <= hostTimeout
	returned := false
	w.after(there, func() {
		if !arrives || returned && request != "Put" && request != "Trim" {
			return
		}
		err := s.serve(n, request, do)
		if returned && request == "Put" && err == nil {
			w.stats.LatePuts++
		}
		if heard {
			answer = err
		}
	})
	n.after(min(there+back, hostTimeout), c.resume)
	resumed := c.suspend(struct{}{})
	if returned = true; !resumed {
		return errCrashed
	}
	return answer
}

// serve performs a request that has arrived, and returns the answer.
func (s *sequence) serve(n *node, request string, do func() error) error {
	w := s.w
	// The checker knows one history. So after a loss, no node may apply the frame that replaces the
	// lost ones. The other nodes see that frame, and must refuse it.
	if !n.reachesHost() || s.closed || s.forked && (!n.up || n.store.Next() <= s.lostAt) {
		return errHostAway
	}
	first := s.first()
	err := do()
	data := s.stored()
	switch {
	case request == "Read" && w.mix.terse && (errors.Is(err, hosted.ErrLost) || errors.Is(err, consensus.ErrTrimmed)):
		return nil // with no frame, as Sequence.Read permits
	case request == "Put" && errors.Is(err, hosted.ErrTaken) && w.opts.Plant == TwoWinners:
		return nil
	case err != nil:
	case request == "Put":
		n.say("has put frame %d of epoch %d", len(data.Frames)-1, s.seg.Epoch)
		if w.check.put(n, s); s.lost && len(data.Frames) == s.kept+1 {
			s.forked = true
			w.stats.Forks++
			return errTimeout
		}
	case request == "Trim" && s.first() > first:
		n.say("has trimmed the backing store before frame %d of epoch %d", data.First.Position, s.seg.Epoch)
		w.stats.HostTrims++
		w.check.trimmed(n, s)
	}
	return err
}
