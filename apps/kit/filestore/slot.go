package filestore

import (
	"context"
	"errors"
)

// ErrPruned is for applications: it means that a read needs a file of the tier Pruned. A repetition at this
// node fails again.
var ErrPruned = errors.New("pruned history unavailable")

// maxYielded bounds the readers that wait without their slot, because each still has its partial answer.
const maxYielded = 64

// A slot is a reader's part of a server's capacity.
type slot struct {
	acquire func(context.Context) (release func(), err error)
	release func() // nil: not held
}

type slotKey struct{}

// Hold acquires a slot for a request that may read closed files. A read with the returned context gives the slot
// back while it waits for a fetch. So a slow bucket delays no request for other data. Only one goroutine at a
// time may read with that context.
func Hold(ctx context.Context, acquire func(context.Context) (release func(), err error)) (_ context.Context, release func(), err error) {
	held := &slot{acquire: acquire}
	if held.release, err = acquire(ctx); err != nil {
		return nil, nil, err
	}
	return context.WithValue(ctx, slotKey{}, held), held.leave, nil
}

func (s *slot) leave() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}

// wait waits until a fetch is done or ctx ends, without the reader's slot. It returns false if too many readers
// wait, or if the slot has not become free again.
func (all *fetches) wait(ctx context.Context, shared *fetch) bool {
	held, yields := ctx.Value(slotKey{}).(*slot)
	if yields = yields && held.release != nil && ctx.Err() == nil; yields {
		defer all.yielded.Add(-1)
		if all.yielded.Add(1) > maxYielded {
			return false
		}
		held.leave()
	}
	select {
	case <-shared.done:
	case <-ctx.Done():
	}
	var err error
	if yields {
		held.release, err = held.acquire(ctx)
	}
	return err == nil || ctx.Err() != nil
}
