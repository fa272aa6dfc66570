package view

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"ledgerd/consensus"
)

// A Part is the snapshot of one application.
type Part struct {
	App string
	Snapshot
}

// Capture returns snapshots of all applications at the same LSN, in the order of their names. The
// caller releases them. No application proceeds until all are captured. Capture returns an
// ErrStopped if an application has stopped, because the snapshots would be incomplete.
func (h *Host) Capture(ctx context.Context) (at consensus.LSN, parts []Part, err error) {
	h.capturing.Lock()
	defer h.capturing.Unlock()
	players := h.Players()
	for _, p := range players {
		if s, ok := p.app.(Stager); ok && p.Err() == nil {
			release, err := s.Stage(ctx)
			if err != nil {
				return 0, nil, fmt.Errorf("capture %s: %w", p.name, err)
			}
			defer release()
		}
	}
	defer func() {
		for _, p := range players {
			p.gate.open(math.MaxUint64)
		}
	}()
	for _, whole := range []bool{false, true} { // others may wait for an Unbatched application while they apply
		for _, p := range players {
			if p.opts.Unbatched != whole {
				continue
			}
			if err := p.Err(); err != nil {
				return at, nil, fmt.Errorf("capture %s: %w", p.name, err)
			}
			at = max(at, p.gate.close(p))
		}
	}
	defer func() {
		if err != nil {
			for _, part := range parts {
				part.Release()
			}
			at, parts = 0, nil
		}
	}()
	if at, err = h.groupEnd(ctx, at); err != nil {
		return at, parts, fmt.Errorf("capture at lsn %d: %w", at, err)
	}
	for _, p := range players {
		p.gate.open(at)
	}
	for _, p := range players {
		if err := p.WaitApplied(ctx, at); err != nil {
			return at, parts, fmt.Errorf("capture %s: %w", p.name, err)
		}
	}
	for _, p := range players {
		s, err := p.capture(ctx)
		if err != nil {
			return at, parts, fmt.Errorf("capture %s: %w", p.name, err)
		}
		parts = append(parts, Part{p.name, s})
	}
	return at, parts, nil
}

// groupEnd returns the last LSN of the group of an applied entry. A recovered application may stand
// within a group, but no player stops there.
func (h *Host) groupEnd(ctx context.Context, lsn consensus.LSN) (consensus.LSN, error) {
	if lsn <= h.log.Trimmed() { // then all applications stand there
		return lsn, nil
	}
	groups, err := h.readGroups(ctx, "", lsn)
	if err != nil {
		return lsn, err
	}
	return groups[0][len(groups[0])-1].LSN, nil
}

// capture calls App.Capture while Apply is paused.
func (p *Player) capture(ctx context.Context) (s Snapshot, err error) {
	if p.Err() != nil {
		return nil, p.Err()
	}
	p.gate.busy.Lock()
	defer p.gate.busy.Unlock()
	err = p.guard(p.Applied(), func() (err error) {
		s, err = p.app.Capture(ctx)
		return err
	})
	if stop := new(StopError); errors.As(err, &stop) {
		err = stop.Err // a failed snapshot does not stop the application
	}
	return s, err
}

// A gate lets a player apply the log up to an LSN, or to the end of the group there, and no
// further.
type gate struct {
	busy sync.Mutex // held while the application applies

	mu     sync.Mutex
	last   consensus.LSN // the highest LSN that may be applied
	closed bool          // last is in force
	moved  chan struct{} // closed when the gate opens further
}

// close stops p from applying more, and returns p's applied LSN.
func (g *gate) close(p *Player) consensus.LSN {
	g.busy.Lock()
	defer g.busy.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.closed, g.moved = p.Applied(), true, make(chan struct{})
	return g.last
}

// open raises the limit to last. The largest LSN opens the gate for good.
func (g *gate) open(last consensus.LSN) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		close(g.moved)
		g.last, g.closed, g.moved = last, last < math.MaxUint64, make(chan struct{})
	}
}

// limit returns the highest LSN that may be applied.
func (g *gate) limit() consensus.LSN {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return g.last
	}
	return math.MaxUint64
}

// pass calls apply, which applies the log from lsn on, once the limit has reached lsn.
func (g *gate) pass(ctx context.Context, lsn consensus.LSN, apply func() error) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		g.busy.Lock()
		g.mu.Lock()
		open, moved := !g.closed || lsn <= g.last, g.moved
		g.mu.Unlock()
		if open {
			defer g.busy.Unlock()
			return apply()
		}
		g.busy.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
		}
	}
}
