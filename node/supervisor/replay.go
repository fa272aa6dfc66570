package supervisor

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// This file replays the log into a replica: a second state of an application, which the node does
// not serve.

// PrepareReplay must precede Replay. The node is stopped, and Apply is never called, so the running
// applications stay where they are.
func (s *Supervisor) PrepareReplay() error {
	s.verifying = true
	for name, r := range s.Running() {
		if err := s.votes.Begin(name, r.From, r.App.Applied()); err != nil {
			return err
		}
	}
	return nil
}

// Replay applies the log from the genesis up to last to an empty replica of an application. It calls
// progress with the replica's LSN and last. Errors: consensus.ErrTrimmed if an entry or a payload is
// gone; consensus.ErrDiverged if a vote differs from the recorded one; the application's.
func (s *Supervisor) Replay(ctx context.Context, of Instance, replica apps.App, last consensus.LSN, progress func(done, total uint64)) error {
	if err := replica.Advance(ctx, of.From-1); err != nil {
		return err
	}
	return s.replay(ctx, of.Kind.Name, replica, apply.OptionsOf(of.Kind), prefix{SharedLog: s.history(of.Kind.Name), last: last}, progress)
}

// replay applies a whole prefix to an application.
func (s *Supervisor) replay(ctx context.Context, name string, app apps.App, opts apply.AppOptions, log prefix, progress func(done, total uint64)) error {
	dispatcher, err := apply.NewDispatcher(log, apply.Options{Votes: s.votes, Last: s.votesLast, Verify: s.history(consensus.AppAtomic), Ordering: func(string) bool { return false }})
	if err != nil {
		return err
	}
	applier, err := dispatcher.Add(name, app, opts)
	if err != nil {
		return err
	}
	applying, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { return dispatcher.Run(applying) })
	for tick := time.Tick(10 * time.Millisecond); applier.Applied() < log.last && applier.Err() == nil; <-tick {
		progress(uint64(applier.Applied()), uint64(log.last))
	}
	progress(uint64(applier.Applied()), uint64(log.last))
	err = applier.Err()
	stop()
	if ended := g.Wait(); errors.Is(applier.Err(), apply.ErrHangs) {
		return applier.Err()
	} else if ended != nil {
		return ended
	}
	return cmp.Or(ctx.Err(), err)
}

// A prefix is a log whose readers get no entries after an LSN. It accepts no appends.
type prefix struct {
	apply.SharedLog
	last consensus.LSN

	app   string
	rules uint32 // unless it is 0, the rules of app in all segments
}

// Append implements apply.SharedLog.
func (prefix) Append(context.Context, consensus.Record) (consensus.LSN, error) {
	return 0, consensus.ErrClosed
}

// Segments implements apply.SharedLog.
func (p prefix) Segments() []consensus.Segment {
	segments := slices.Clone(p.SharedLog.Segments())
	for i := range segments {
		if spec := &segments[i].Spec; p.rules != 0 && spec.Runs(p.app) {
			spec.Rules = maps.Clone(spec.Rules)
			spec.Rules[p.app] = p.rules
		}
	}
	return segments
}

// FollowApp implements apply.SharedLog.
func (p prefix) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from > p.last {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	entries, err := p.SharedLog.FollowApp(ctx, app, from, limit)
	if count := int(p.last - from + 1); len(entries) >= count {
		entries = slices.Clone(entries[:count])
		entries[count-1].More = false
	}
	return entries, err
}
