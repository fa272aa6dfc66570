package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// capturePatience is how long a snapshot of all applications waits for one that lags.
const capturePatience = 10 * time.Second

// Capture implements snapshot.Source.Capture. Apply must be running. Without names, a running node
// leaves out the non-essential applications that fail or lag, so that they hold up no other.
func (s *Supervisor) Capture(ctx context.Context, names ...string) (consensus.LSN, []apply.Part, error) {
	if !s.Checked() {
		return 0, nil, errUnchecked
	}
	lenient := len(names) == 0 && !s.opts.Stopped
	for {
		segments := s.Reconcile()
		chosen, err := s.toCapture(ctx, segments, names, lenient)
		if err = cmp.Or(s.supports(segments), err); err != nil {
			return 0, nil, err
		}
		lsn, parts, err := s.dispatcher.Capture(ctx, chosen...)
		lacks := func(r Instance) bool {
			return !slices.ContainsFunc(parts, func(p apply.Part) bool { return p.App == r.Kind.Name })
		}
		if err != nil && lenient && len(parts) > 0 && ctx.Err() == nil && !slices.ContainsFunc(s.essentials(), lacks) {
			s.opts.Logger.Warn("the snapshot lacks an application", "err", err)
			err = nil
		}
		if err == nil && len(s.log.Segments()) == len(segments) {
			return lsn, parts, nil
		}
		for _, part := range parts { // a new segment may have other applications
			part.Release()
		}
		if err != nil {
			return 0, nil, err
		}
	}
}

// toCapture returns the appliers for a snapshot, once they have caught up with the node and stand
// after their last skip.
func (s *Supervisor) toCapture(ctx context.Context, segments []consensus.Segment, names []string, lenient bool) (chosen []*apply.Applier, err error) {
	if len(names) == 0 {
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(segments[len(segments)-1].Spec.Apps)), func(name string) bool {
			return slices.Contains(s.opts.Without, name)
		})
	}
	if !s.opts.Stopped {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, capturePatience)
		defer cancel()
	}
	open, failed := s.now()
	reached := min(s.Applied(), s.log.Status().Tail-1)
	for _, name := range names {
		r, runs := open[name]
		why := cmp.Or(failed[name].err, fmt.Errorf("%w: application %s is not open", apps.ErrStopped, name))
		if runs {
			if why = r.Applier.Problem(); why == nil {
				why = r.Applier.WaitApplied(ctx, max(reached, stateBase(segments, name)-1))
			}
		}
		switch {
		case why == nil:
			chosen = append(chosen, r.Applier)
		case !lenient || r.Kind.Essential:
			return nil, fmt.Errorf("capture %s: %w", name, why)
		default:
			err = why
			s.opts.Logger.Warn("the snapshot lacks an application", "app", name, "err", why)
		}
	}
	if len(chosen) > 0 {
		err = nil
	}
	return chosen, err
}
