package supervisor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// This file decides whether this node can run the applications of a segment.

// CanRun implements virtual.Application.CanRun. It accepts a segment with applications that this
// program lacks, if the node only observes and has no state of them.
func (s *Supervisor) CanRun(segments []consensus.Segment) error {
	last := segments[len(segments)-1]
	unsupported := s.supports(segments)
	if unsupported != nil && !s.mayPass(segments) {
		return unsupported
	}
	if last.Epoch == 1 && unsupported == nil { // the members have validated later specs
		if err := s.opts.Catalog.Validate(last.Spec); err != nil {
			return fmt.Errorf("genesis: %w", err)
		}
	}
	for name := range last.Spec.Apps {
		kind, _ := s.opts.Catalog.App(name)
		if _, err := s.states.checkFormat(kind, s.states.dir(segments, name)); errors.Is(err, consensus.ErrVersion) && !slices.Contains(s.opts.Without, name) {
			return fmt.Errorf("%w (without this directory, the node would rebuild it from the log)", err)
		}
	}
	return nil
}

// Fit implements virtual.Application.Fit.
func (s *Supervisor) Fit(ctx context.Context, next consensus.Segment) error {
	segments := append(slices.Clone(s.log.Segments()), next)
	if err := s.keepsVotes(ctx, segments); err != nil {
		return err
	}
	if err := s.dryRuns.canUpgrade(ctx, next.Spec); err != nil {
		return err
	}
	for _, kind := range s.opts.Catalog.Apps {
		if err := s.canSkip(ctx, segments, kind.Name); err != nil {
			return fmt.Errorf("%s: %w", kind.Name, err)
		}
		if err := apps.CheckWriters(next.Spec, kind.Name, consensus.Params(segments, kind.Name, next.Epoch)); err != nil {
			return err
		}
		if kind.Fit == nil || !next.Spec.Runs(kind.Name) {
			continue
		}
		app, applier := s.App(kind.Name)
		if app != nil && applier.Problem() == nil {
			if _, err := applier.Sync(ctx); errors.Is(err, apps.ErrStopped) { // as just after its removal
				app = nil
			} else if err != nil {
				return err
			}
		}
		if err := kind.Fit(ctx, segments, s.opts.Config.Settings(kind.Name), app); err != nil {
			return fmt.Errorf("%s: %w", kind.Name, err)
		}
	}
	return nil
}

// supports returns an error unless this program can run the last of the segments.
func (s *Supervisor) supports(segments []consensus.Segment) error {
	if err := s.opts.Catalog.Supports(segments[len(segments)-1].Spec); err != nil {
		return fmt.Errorf("epoch %d: %w%s", len(segments), err, s.tooNew(segments[len(segments)-1].Spec))
	}
	return nil
}

// tooNew returns advice if this program has dropped rules that a spec has, and otherwise "".
func (s *Supervisor) tooNew(spec consensus.Spec) string {
	for _, kind := range s.opts.Catalog.Apps {
		if spec.Runs(kind.Name) && spec.Rules[kind.Name] < apply.RulesOf(kind).Oldest {
			return ` (if the network has been upgraded since, start from a later snapshot: node.join = "snapshot")`
		}
	}
	return ""
}

// mayPass reports whether this node may follow the last segment without the applications that it
// cannot run. A later segment may remove them, and a new node has to get there. So the node must
// observe, and have no state of them.
func (s *Supervisor) mayPass(segments []consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if _, err := s.opts.Catalog.Engine(spec.Engine); err != nil || s.opts.Stopped || s.opts.Peers == nil {
		return false
	}
	for name := range spec.Apps {
		if kind, err := s.opts.Catalog.Runs(spec, name); err != nil {
			if s.states.exists(s.states.dir(segments, name)) || kind.Essential {
				return false
			}
		}
	}
	_, member := spec.Member(s.opts.Peers.PublicKey())
	return !member
}
