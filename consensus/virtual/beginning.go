package virtual

import (
	"context"
	"fmt"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// This file reports a new segment whose members do not begin to order. They reached each other when
// they signed their attestations, but a firewall may have closed a port since.

const (
	beginningCheck  = time.Second      // between checks of a segment that does not begin
	beginningAsk    = 10 * time.Second // between questions to its members, from an observer
	beginningRepeat = time.Minute      // between log messages about it
)

// watchBeginning reports the last segment if its members have not begun to order within
// Options.BeginTimeout. The switching goroutine calls it.
func (v *Log) watchBeginning(ctx context.Context) {
	s, now := &v.switching, time.Now()
	segments := v.store.Segments()
	seg := segments[len(segments)-1]
	switch {
	case s.awaited != seg.Epoch:
		s.awaited, s.since, s.looked, s.reported, s.begun = seg.Epoch, now, time.Time{}, time.Time{}, false
		v.reportBeginning(seg, nil)
		return
	case s.begun:
		return
	case v.store.Started():
		s.begun = true
		v.reportBeginning(seg, nil)
		return
	case now.Sub(s.since) < v.opts.BeginTimeout:
		return
	}
	engine, pause := v.opts.Engines[seg.Spec.Engine], beginningCheck
	observes := s.switcher.Role() == consensus.Observes && v.opts.Peers != nil
	if observes {
		pause = beginningAsk
	}
	if now.Sub(s.looked) < pause {
		return
	}
	s.looked = now
	if !observes && engine != nil {
		v.reportBeginning(seg, v.notBegun(seg, engine.Reach(seg)))
	}
	if observes {
		v.wait.Go(func() {
			err := v.askBeginning(ctx, seg)
			v.tell(func(*SwitchInputs) {
				if s.awaited == seg.Epoch && !s.begun {
					s.begun = err == nil
					v.reportBeginning(seg, err)
				}
			})
		})
	}
}

// notBegun returns why a segment does not begin, as this member sees it.
func (v *Log) notBegun(seg consensus.Segment, links []engine.Link) error {
	c := connectionsOf(seg.Spec, v.self, links)
	if seg.Spec.MayElect(c.up) && seg.Spec.MayWrite(c.up) {
		return v.beginningError(seg, fmt.Errorf("this node is connected to enough nodes (%s); check the other nodes", seg.Spec.Names(c.up)))
	}
	return v.beginningError(seg, fmt.Errorf("%w; open these addresses for the members", c.unreachable(v.Guarantees(seg.Spec).Needs)))
}

// askBeginning asks the members of a segment why it does not begin. It returns nil if a member says
// that it has begun. An observer learns this otherwise only with the next entry.
func (v *Log) askBeginning(ctx context.Context, seg consensus.Segment) error {
	var mu sync.Mutex
	var asking sync.WaitGroup
	begun, reason := false, "no member answers"
	for _, m := range seg.Spec.Members {
		if v.isSelf(m) || len(m.NodeKey) == 0 {
			continue
		}
		asking.Go(func() {
			s, err := v.statusAt(ctx, m)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			begun = begun || s.Epoch > seg.Epoch || s.Epoch == seg.Epoch && s.Started
			if s.Problem != "" {
				reason = fmt.Sprintf("%v says: %s", m, s.Problem)
			} else if reason == "no member answers" {
				reason = fmt.Sprintf("%v has not ordered anything either", m)
			}
		})
	}
	asking.Wait()
	if begun {
		return nil
	}
	return v.beginningError(seg, fmt.Errorf("this node observes; %s", reason))
}

func (v *Log) beginningError(seg consensus.Segment, why error) error {
	if seg.Epoch == 1 {
		return fmt.Errorf("the members have not begun to order: %w", why)
	}
	err := fmt.Errorf("epoch %d was sealed with lsn %d, and its members have not begun to order: %w", seg.Epoch, seg.Base-1, why)
	if v.opts.RecoveryHint != "" {
		err = fmt.Errorf("%w. %s", err, v.opts.RecoveryHint)
	}
	return err
}

// reportBeginning reports why the last segment does not begin; nil: it has begun.
func (v *Log) reportBeginning(seg consensus.Segment, err error) {
	v.mu.Lock()
	was := v.mu.idle
	v.mu.idle = err
	v.mu.Unlock()
	s := &v.switching
	switch now := time.Now(); {
	case err == nil && was != nil:
		v.logger.Info("log segment has begun", "segment", seg.Epoch)
	case err != nil && now.Sub(s.reported) >= beginningRepeat:
		s.reported = now
		v.logger.Error("log segment does not begin", "segment", seg.Epoch, "err", err)
	}
}
