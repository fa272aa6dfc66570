package apply

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A Part is the snapshot of one application.
type Part struct {
	App       string
	StateHash consensus.Digest // App.StateHash of the state
	apps.Snapshot
}

// Capture returns snapshots of applications at one LSN, the end of a group. The caller releases them.
//
// No application waits for another. The dispatcher marks an LSN that none has passed, and each captures
// itself when it gets there. The error joins the failures of single applications, such as an
// ErrStopped or an ErrHangs. The parts of the other applications are returned beside it.
func (h *Dispatcher) Capture(ctx context.Context, appliers ...*Applier) (at consensus.LSN, parts []Part, err error) {
	h.capturing.Lock()
	defer h.capturing.Unlock()
	failed := func(p *Applier, cause error) { err = errors.Join(err, fmt.Errorf("capture %s: %w", p.name, cause)) }
	var staged []*Applier
	for _, p := range appliers {
		release, cause := p.stage(ctx)
		if cause != nil {
			failed(p, cause)
			continue
		}
		defer release()
		staged, at = append(staged, p), max(at, p.Applied())
	}
	at, cause := h.groupEnd(ctx, at)
	if cause != nil {
		return 0, nil, errors.Join(err, fmt.Errorf("capture at lsn %d: %w", at, cause))
	}
	at, points := askAll(staged, at)
	for i, p := range staged {
		if part, cause := p.collect(ctx, points[i]); cause != nil {
			failed(p, cause)
		} else {
			parts = append(parts, part)
		}
	}
	return at, parts, err
}

// capturePoll is the interval at which Capture looks whether an application hangs.
const capturePoll = 10 * time.Millisecond

// stage waits until the position of the application is known, and calls a SnapshotPreparer.
func (p *Applier) stage(ctx context.Context) (release func(), err error) {
	for err = p.Problem(); err == nil && !p.Checked(); {
		err = errors.Join(wait.Sleep(ctx, capturePoll), p.Problem())
	}
	if s, ok := p.app.(SnapshotPreparer); ok && err == nil {
		return s.PrepareSnapshot(ctx)
	}
	return func() {}, err
}

// groupEnd returns the last LSN of the group of an applied entry. A recovered application may stand
// within a group, but no step of an applier ends there.
func (h *Dispatcher) groupEnd(ctx context.Context, lsn consensus.LSN) (consensus.LSN, error) {
	if lsn <= h.log.Trimmed() { // then all applications stand there
		return lsn, nil
	}
	groups, err := h.readGroups(ctx, consensus.AppLog, lsn)
	if err != nil {
		return lsn, err
	}
	return groups[0][len(groups[0])-1].LSN, nil
}

// A snapshotPoint asks an applier for a snapshot at an LSN.
type snapshotPoint struct {
	at   consensus.LSN
	done chan struct{} // closed when part or err is set
	part Part
	err  error
}

// A course is how far an applier's present step goes, and where it must pause for a snapshot.
type course struct {
	sync.Mutex
	goal          consensus.LSN  // the end of a group
	snapshotPoint *snapshotPoint // nil: none. Invariant: goal <= snapshotPoint.at
}

// askAll gives all appliers a snapshot point at the lowest LSN from least on that no step passes.
func askAll(appliers []*Applier, least consensus.LSN) (at consensus.LSN, points []*snapshotPoint) {
	at = least
	for _, p := range appliers {
		p.course.Lock()
		defer p.course.Unlock()
		at = max(at, p.course.goal)
	}
	for _, p := range appliers {
		p.course.snapshotPoint = &snapshotPoint{at: at, done: make(chan struct{})}
		points = append(points, p.course.snapshotPoint)
		p.inbox.want(at)
		wait.Notify(p.inbox.filled) // it may be idle at the snapshot point
	}
	return at, points
}

// collect waits until the applier has passed its snapshot point.
func (p *Applier) collect(ctx context.Context, m *snapshotPoint) (Part, error) {
	for poll := time.Tick(capturePoll); ; {
		select {
		case <-m.done:
			return m.part, m.err
		case <-poll:
		}
		if err := errors.Join(ctx.Err(), p.Problem()); err != nil && p.course.remove(m) {
			return Part{}, err
		}
	}
}

// remove removes a snapshot point. It returns false if the snapshot point is gone already.
func (c *course) remove(m *snapshotPoint) bool {
	c.Lock()
	defer c.Unlock()
	if c.snapshotPoint != m {
		return false
	}
	c.snapshotPoint = nil
	return true
}

// approach returns the end of the next step towards goal. If the application stands at a snapshot point,
// approach captures it first.
func (p *Applier) approach(goal consensus.LSN) consensus.LSN {
	for {
		p.course.Lock()
		m := p.course.snapshotPoint
		if m == nil || m.at > p.Applied() {
			if m != nil {
				goal = min(goal, m.at)
			}
			p.course.goal = goal
			p.course.Unlock()
			return goal
		}
		p.course.Unlock()
		p.capture(m)
	}
}

// capture answers a snapshot point. A failed snapshot does not stop the application.
func (p *Applier) capture(m *snapshotPoint) {
	part := Part{App: p.name}
	err := p.step(m.at, nil, func() (err error) {
		if part.StateHash, err = p.app.StateHash(); err == nil {
			part.Snapshot, err = p.app.Capture(p.running)
		}
		return err
	})
	if stop, ok := errors.AsType[*StopError](err); ok {
		err = stop.Err
	}
	if p.course.remove(m) {
		m.part, m.err = part, err
		close(m.done)
	} else if err == nil {
		part.Release()
	}
}
