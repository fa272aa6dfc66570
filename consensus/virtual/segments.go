package virtual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// This file carries out the Switcher's decisions.

// Bounds of the switching goroutine.
const (
	switchTick = 50 * time.Millisecond // how often it looks for changes without an event
	askTimeout = 2 * time.Second       // for peers to say whether a segment has ended
)

// openLast opens the engine or the observer for the last stored segment. The
// goroutines that it starts end with running.
func (v *Log) openLast(ctx, running context.Context) error {
	opts := v.opts.Switcher
	opts.Alone = v.opts.Peers == nil || v.opts.Observe == nil
	opts.Self = v.self
	s := &v.switching
	s.switcher, s.engines, s.events = NewSwitcher(opts), map[consensus.Epoch]engine.Loglet{}, make(chan func(*SwitchInputs), 16)
	v.announce()
	v.wait.Go(func() { v.apply(running) })
	for event := func(*SwitchInputs) {}; ; {
		if err := v.live(); err != nil {
			return err
		}
		if err := v.step(ctx, event); err != nil {
			return err
		}
		if s.switcher.Running() {
			return nil
		}
		select {
		case event = <-s.events:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// switchSegments steps the Switcher until the log closes.
func (v *Log) switchSegments(ctx context.Context) {
	ticker := time.NewTicker(switchTick)
	defer ticker.Stop()
	for ctx.Err() == nil {
		extended := v.store.Extended() // before reading the segment list, to miss no change
		event := func(*SwitchInputs) {}
		if consensus.Epoch(len(v.store.Segments())) <= v.switching.switcher.seg.Epoch { // the Switcher is up to date
			select {
			case <-extended:
			case <-ticker.C:
			case event = <-v.switching.events:
			case <-ctx.Done():
				return
			}
		}
		if v.halted.Load() != nil {
			for epoch := range v.switching.engines {
				v.retire(epoch)
			}
			return
		}
		if err := v.step(ctx, event); err != nil && ctx.Err() == nil && !errors.Is(err, consensus.ErrClosed) {
			v.logger.Error("open loglet", "err", err)
		}
		v.watchBeginning(ctx)
	}
}

// step steps the Switcher and performs its actions, until there are none. It returns the error of
// an opening that failed.
func (v *Log) step(ctx context.Context, event func(*SwitchInputs)) error {
	s := &v.switching
	in := SwitchInputs{Lost: v.watchEngine()}
	event(&in)
	for {
		segments := v.store.Segments()
		in.Now, in.Last = time.Now(), &segments[len(segments)-1]
		if p, ok := v.store.Pending(); ok {
			in.Pending = p.Epoch - 1
		}
		if in.Last.Epoch > s.switcher.seg.Epoch {
			if err := v.shelve(segments); err != nil {
				return err
			}
			v.announce()
		}
		act := s.switcher.Step(in)
		for _, epoch := range act.Close {
			v.retire(epoch)
		}
		if act.Ask != nil {
			v.ask(ctx, *act.Ask)
		}
		if act.Open == nil {
			return nil
		}
		err := v.open(ctx, *act.Open)
		in = SwitchInputs{Opened: &OpenAnswer{Epoch: act.Open.Segment.Epoch, Err: err}}
		if err != nil && !(errors.Is(err, consensus.ErrNotMember) && act.Open.Role == consensus.Orders && !s.switcher.opts.Alone) {
			in.Now = time.Now()
			s.switcher.Step(in)
			return err
		}
		if err != nil {
			err = v.withRemedy(act.Open.Segment, err)
			v.logger.Warn("this node does not order; it observes", "segment", act.Open.Segment.Epoch, "err", err)
			v.mu.Lock()
			v.mu.denied = err
			v.mu.Unlock()
		}
	}
}

// withRemedy adds the operator's remedy to the reason why a member does not order.
func (v *Log) withRemedy(seg consensus.Segment, err error) error {
	if v.opts.Remedy == nil || v.opts.Self == nil {
		return err
	}
	m, ok := seg.Spec.Member(v.self)
	if !ok {
		return err
	}
	return fmt.Errorf("%w; %s", err, v.opts.Remedy(seg, m))
}

// tell passes an event to the switching goroutine, unless the log is closing.
func (v *Log) tell(event func(*SwitchInputs)) {
	select {
	case v.switching.events <- event:
	case <-v.closing:
	}
}

// announce passes the segment list to Options.OnSegments, and drops preparations for epochs that are
// in the segment list.
func (v *Log) announce() {
	segments := v.store.Segments()
	last := segments[len(segments)-1].Epoch
	v.mu.Lock()
	kept := v.mu.prepared[:0:0]
	for _, p := range v.mu.prepared {
		if p.Epoch > last {
			kept = append(kept, p)
		}
	}
	v.mu.prepared = kept
	if next := v.mu.successor; next != nil {
		kept = append(slices.Clone(kept), *next)
	}
	v.mu.Unlock()
	if v.opts.OnSegments != nil {
		v.opts.OnSegments(segments, kept)
	}
}

// shelve answers appends from the stored copy of the sealed segment until the last segment is open.
func (v *Log) shelve(segments []consensus.Segment) error {
	var last link
	if n := len(segments); n > 1 {
		sealed, err := v.store.Replica(segments[n-2].Epoch)
		if err != nil {
			return err
		}
		last = link{segments[n-2], stored{sealed}}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.denied = nil
	v.setLast(last)
	return nil
}

// open opens a loglet for the last segment, in place of the present loglet if there is one.
func (v *Log) open(ctx context.Context, o Opening) error {
	loglet, err := v.openLoglet(ctx, o)
	if err != nil {
		err = fmt.Errorf("epoch %d: %w", o.Segment.Epoch, err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.problem = err; err != nil {
		return err
	}
	v.switching.engines[o.Segment.Epoch] = loglet
	if d, ok := loglet.(engine.Drainer); ok && o.Role == consensus.Orders {
		v.wait.Go(func() { v.watchDrained(o.Segment.Epoch, d.Drained()) })
	}
	v.metrics.epoch.Set(float64(o.Segment.Epoch))
	v.metrics.orders.Set(map[consensus.Role]float64{consensus.Orders: 1}[o.Role])
	v.mu.role = o.Role
	v.setLast(link{o.Segment, loglet})
	v.logger.Info("log segment", "segment", o.Segment.Epoch, "lsn", o.Segment.Base, "engine", o.Segment.Spec.Engine, "role", o.Role.String())
	return nil
}

func (v *Log) openLoglet(ctx context.Context, o Opening) (engine.Loglet, error) {
	engine, name := v.opts.Observe, "observer"
	if o.Role == consensus.Orders {
		if waits, err := v.openLobby(o.Segment); err != nil || waits != nil {
			return waits, err
		}
		name = o.Segment.Spec.Engine
		if engine = v.opts.Engines[name]; engine == nil {
			return nil, fmt.Errorf("%w: engine %q is not known to this ledgerd", consensus.ErrInvalid, name)
		}
	}
	if engine == nil {
		return nil, fmt.Errorf("%w: the segment was recovered; this node lacks some of its entries, and has no peers to get them from", consensus.ErrNotMember)
	}
	loglet, err := engine.Open(ctx, v.store, o.Segment)
	if err != nil {
		return nil, fmt.Errorf("open engine %q: %w", name, err)
	}
	return loglet, nil
}

func (v *Log) watchDrained(epoch consensus.Epoch, drained <-chan struct{}) {
	select {
	case <-drained:
		v.tell(func(in *SwitchInputs) { in.Drained = []consensus.Epoch{epoch} })
	case <-v.closing:
	}
}

// retire closes a loglet that is no longer needed.
func (v *Log) retire(epoch consensus.Epoch) {
	loglet := v.switching.engines[epoch]
	if loglet == nil {
		panic(fmt.Sprintf("virtual: epoch %d is to be closed and is not open", epoch))
	}
	delete(v.switching.engines, epoch)
	v.wait.Go(func() {
		if err := loglet.Close(); err != nil {
			v.logger.Error("close loglet", "segment", epoch, "err", err)
		}
		v.tell(func(in *SwitchInputs) { in.Closed = epoch })
	})
}

// ask asks peers whether a segment has ended. It also asks about the segment before: if that was
// recovered although this node holds its Seal, then seg is not part of the log.
func (v *Log) ask(ctx context.Context, seg consensus.Segment) {
	v.wait.Go(func() {
		var before sync.WaitGroup
		if seg.Epoch > 1 {
			before.Go(func() { _, _ = v.askOne(ctx, v.store.Segments()[seg.Epoch-2]) })
		}
		ended, err := v.askOne(ctx, seg)
		if err != nil {
			v.logger.Debug("no peer answers whether the segment has ended", "segment", seg.Epoch, "err", err)
		}
		before.Wait()
		v.tell(func(in *SwitchInputs) { in.Ended = &EndedAnswer{Epoch: seg.Epoch, Ended: ended} })
	})
}

// askOne asks peers whether a segment has ended. If a recovery ended it, askOne accepts the
// recovery or halts the node. It also halts a node that the members refuse for its version.
func (v *Log) askOne(ctx context.Context, seg consensus.Segment) (ended bool, err error) {
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	told, err := v.opts.Peers.SegmentEnds(asking, seg)
	if errors.Is(err, consensus.ErrVersion) && int(seg.Epoch) == len(v.store.Segments()) { // not for former members
		v.halt(err)
	}
	if err != nil {
		return false, err
	}
	var seal *consensus.SegmentEnd
	for _, end := range told {
		if end.Recovery != nil {
			continue
		}
		if err := v.store.VerifyEnd(seg, end); err != nil {
			v.logger.Warn("a peer reports an end that does not fit this node's log", "segment", seg.Epoch, "lsn", uint64(end.Seal.LSN), "err", err)
		} else {
			seal = &end
		}
	}
	for _, end := range told {
		if end.Recovery != nil && v.takeRecovery(ctx, seg, *end.Recovery, seal) {
			return true, nil
		}
	}
	return seal != nil, nil
}

// takeRecovery accepts a recovery that peers report, unless the segment's successor has begun. The
// successor is the next segment in this node's segment list, or else the one named by the reported Seal.
// takeRecovery reports whether the recovery has ended the segment.
func (v *Log) takeRecovery(ctx context.Context, seg consensus.Segment, r consensus.SignedRecovery, seal *consensus.SegmentEnd) bool {
	plan, err := v.store.PlanRecovery(r)
	if plan.Done && err == nil {
		return true
	}
	var next *consensus.Segment
	if segments := v.store.Segments(); int(seg.Epoch) < len(segments) {
		next = &segments[seg.Epoch]
	} else if seal != nil {
		next = seal.Next(seg)
	}
	if !errors.Is(err, consensus.ErrInvalid) && next != nil && v.membersBegan(ctx, *next) {
		err = fmt.Errorf("%w: its members say that epoch %d has begun", consensus.ErrInvalid, next.Epoch)
	}
	if !errors.Is(err, consensus.ErrInvalid) {
		err = v.store.AcceptRecovery(r)
	}
	switch {
	case errors.Is(err, consensus.ErrCutOff), errors.Is(err, consensus.ErrDiverged):
		v.halt(err)
	case err != nil:
		v.logger.Warn("refused a recovery that a peer reports", "segment", seg.Epoch, "count", r.Count, "lsn", uint64(r.Base), "err", err)
		return false
	}
	return true
}

// watchEngine halts the node if the last segment's loglet has stopped. It reports whether the
// loglet knows no leader or quorum, or knows of a later segment.
func (v *Log) watchEngine() (lost bool) {
	s := &v.switching
	loglet := s.engines[s.switcher.seg.Epoch]
	if loglet == nil || !s.switcher.Running() {
		return false
	}
	if stopper, ok := loglet.(engine.Stopper); ok {
		switch err := stopper.Stopped(); {
		case errors.Is(err, consensus.ErrDiverged) && !s.explaining:
			seg := s.switcher.seg
			s.explaining = true
			v.wait.Go(func() { v.explain(err, seg) })
		case err == nil || errors.Is(err, consensus.ErrDiverged):
		case errors.Is(err, consensus.ErrEngineFailed), errors.Is(err, consensus.ErrCorrupt), errors.Is(err, consensus.ErrFailed), errors.Is(err, consensus.ErrVersion):
			v.halt(err)
		default:
			v.halt(fmt.Errorf("%w: %w", consensus.ErrEngineFailed, err))
		}
	}
	state := loglet.Status().State
	return state == consensus.StateElecting || state == consensus.StateJoining || state == consensus.StateOutdated
}

// explain halts the node after an ErrDiverged. It first asks peers for a recovery, because a
// recovery would be the better reason: the operator can then apply it.
func (v *Log) explain(err error, seg consensus.Segment) {
	if v.opts.Peers != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 2*askTimeout)
		defer cancel()
		_, _ = v.askOne(ctx, seg)
	}
	v.halt(err)
}

// halt stops the log on this node for good, because its answers could be wrong from now on.
func (v *Log) halt(err error) {
	if !v.halted.CompareAndSwap(nil, &err) {
		return
	}
	close(v.halting)
	v.logger.Error("this node must stop", "err", err)
	if v.opts.OnHalt != nil {
		v.opts.OnHalt(err)
	}
}

func (v *Log) closeLoglets() error {
	var errs []error
	for _, l := range v.switching.engines {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}
