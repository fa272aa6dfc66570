package offline

import (
	"context"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// This file applies what the engine of a stopped member has promised, for a recovery.

// eachUnapplied calls visit with the pages of what a stopped member's engine has promised but not
// applied, while visit returns true. For a hosted segment these are the further frames in the backing
// store, and an error of that store is a backingStoreError.
func (h *lockedHome) eachUnapplied(ctx context.Context, st *store.Store, seg consensus.Segment, visit func(*store.Replica, engine.Unapplied) (bool, error)) error {
	kind, err := h.catalog.Engine(seg.Spec.Engine)
	if err != nil || kind.Unapplied == nil && !seg.Spec.Quorums.Hosted {
		return err
	}
	if seg.Spec.Quorums.Hosted {
		eng, err := h.hostedEngine(seg)
		if err != nil {
			return err
		}
		kind.Unapplied = func(*store.Store, consensus.Segment) (engine.Unapplied, error) {
			return eng.Unapplied(ctx, st, seg)
		}
	}
	replica, err := st.Replica(seg.Epoch)
	if err != nil {
		return err
	}
	defer replica.Close()
	page, err := kind.Unapplied(st, seg)
	for ; err == nil; page, err = page.Rest() {
		if more, err := visit(replica, page); err != nil || !more || page.Rest == nil {
			return err
		}
	}
	if seg.Spec.Quorums.Hosted && ctx.Err() == nil {
		return backingStoreError{err, page.End}
	}
	return err
}

// judgeUnapplied is eachUnapplied with the sequencer's verdicts on each page. It applies nothing.
func (h *lockedHome) judgeUnapplied(ctx context.Context, st *store.Store, seg consensus.Segment, visit func(engine.Unapplied, []store.Verdict) bool) error {
	var judge func([]store.Item) []store.Verdict
	return h.eachUnapplied(ctx, st, seg, func(replica *store.Replica, page engine.Unapplied) (more bool, err error) {
		if judge == nil {
			if judge, err = replica.DryRun(); err != nil {
				return false, err
			}
		}
		return visit(page, judge(page.Items)), nil
	})
}

// findUnapplied returns the first verdict on an unapplied item that satisfies a condition.
func (h *lockedHome) findUnapplied(ctx context.Context, st *store.Store, seg consensus.Segment, is func(store.Verdict) bool) (v store.Verdict, found bool, err error) {
	err = h.judgeUnapplied(ctx, st, seg, func(_ engine.Unapplied, verdicts []store.Verdict) bool {
		if i := slices.IndexFunc(verdicts, is); i >= 0 {
			v, found = verdicts[i], true
		}
		return !found
	})
	return v, found, err
}

// salvageable reports whether a stopped member needs its unapplied items to reach the base of a
// recovery, and whether they lead to the recovered log.
func (h *lockedHome) salvageable(ctx context.Context, st *store.Store, r consensus.Recovery, plan store.RecoveryPlan) (bool, error) {
	if !plan.Pending {
		return false, nil
	}
	v, found, err := h.findUnapplied(ctx, st, plan.Dead, func(v store.Verdict) bool { return v.Kind == store.Data && v.LSN+1 == r.Base })
	return found && v.Next == nil && v.Entry.Digest == r.Digest && v.Entry.UnixMilli == r.UnixMilli, err
}

// salvage applies the unapplied items until the segment ends, by its Seal or at the base of the
// store's pending recovery. The segment's engine never runs again.
func (h *lockedHome) salvage(ctx context.Context, st *store.Store, seg consensus.Segment) error {
	return h.eachUnapplied(ctx, st, seg, func(replica *store.Replica, page engine.Unapplied) (bool, error) {
		if len(page.Items) == 0 {
			return true, nil
		}
		b := page.Batch(len(page.Items) - 1)
		b.Applied = max(b.Applied, replica.Applied()) // a restored log has no position of the engine
		_, err := replica.Apply(b)
		return lastOf(st).Epoch == seg.Epoch, err
	})
}
