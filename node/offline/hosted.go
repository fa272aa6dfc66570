package offline

import (
	"context"
	"errors"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// This file has the work of a recovery on the backing stores of hosted segments.

// A backingStoreError is the error of a backing store that is away or has lost frames. A recovery goes
// on without that store.
type backingStoreError struct {
	error
	end consensus.LSN // engine.Unapplied.End
}

// backingStoreProblem returns the text of a backingStoreError, or else the error.
func backingStoreProblem(err error) (string, error) {
	if e, ok := errors.AsType[backingStoreError](err); ok {
		return e.Error(), nil
	}
	return "", err
}

func (h *lockedHome) hostedEngine(seg consensus.Segment) (engine.Hosted, error) {
	return h.Options.HostedEngine(seg, h.clock.Now)
}

// createNext creates the segment that a recovery begins, if a backing store is to keep it.
func (h *lockedHome) createNext(ctx context.Context, next consensus.Segment) error {
	if !next.Spec.Quorums.Hosted {
		return nil
	}
	engine, err := h.hostedEngine(next)
	if err != nil {
		return err
	}
	return engine.Create(ctx, next)
}

// fenceDead fences the backing store of the segment that a recovery ends, if there is one. It returns an
// ErrInvalid if that store has entries after the recovery's base that this node lacks, unless the
// operator gives them up. Each member checks that, because one member can begin the next segment.
func (h *lockedHome) fenceDead(ctx context.Context, st *store.Store, r consensus.Recovery, say RecoverOptions, done *Recovered) error {
	if !done.Dead.Spec.Quorums.Hosted {
		return nil
	}
	engine, err := h.hostedEngine(done.Dead)
	if err != nil {
		return err
	}
	fenced := ""
	if !say.Dry {
		if _, err := engine.Fence(ctx, done.Dead); err != nil {
			done.Unfenced = err.Error() // a backing store that refuses writes may still have entries
		} else {
			done.Fenced, fenced = true, " The backing store is fenced now."
		}
	}
	if done.Done || say.LoseEntries {
		return ctx.Err()
	}
	v, found, err := h.findUnapplied(ctx, st, done.Dead, func(v store.Verdict) bool {
		return v.Next != nil || v.Kind == store.Data && v.LSN >= r.Base
	})
	keep := "make the status and the proposal again"
	if e, ok := errors.AsType[backingStoreError](err); ok && e.end > r.Base {
		keep += " with the status of a member that lags less than this one"
	} else if done.Unchecked, err = backingStoreProblem(err); err != nil || !found || v.Next != nil {
		if v.Next != nil || len(done.Segments) > 0 && done.Segments[0].Recovery == 0 { // in the store, or in this node's log
			done.Unchecked = fmt.Sprintf("epoch %d has a Seal, so the members of epoch %d may have begun to write", done.Dead.Epoch, r.Epoch)
		}
		return err
	}
	return fmt.Errorf("%w: the backing store has acknowledged entries after lsn %d, which this recovery would lose.%s "+
		"To keep them, %s; otherwise add --lose-entries", consensus.ErrInvalid, r.Base-1, fenced, keep)
}
