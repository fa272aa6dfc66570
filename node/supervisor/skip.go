package supervisor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/snapshot"
)

// addedSkip returns the entry that an application is to skip from the last of the segments on, or 0.
func addedSkip(segments []consensus.Segment, app string) (lsn consensus.LSN, forced bool) {
	skipped := apply.Skipped(segments, app)
	if len(skipped) <= len(apply.Skipped(segments[:len(segments)-1], app)) {
		return 0, false
	}
	return skipped[len(skipped)-1], strings.HasSuffix(consensus.Params(segments, app, segments[len(segments)-1].Epoch)[apps.SkipParam], apps.ForceSuffix)
}

// AwaitAll implements virtual.AttemptOptions.AwaitAll. Each member must check a skip without force, because the
// application may have gone on at that member alone. The votes protect the entries after a skipped atomic entry.
func (s *Supervisor) AwaitAll(next consensus.Segment) (reason string) {
	segments := append(slices.Clone(s.log.Segments()), next)
	for _, app := range slices.Sorted(maps.Keys(next.Spec.Apps)) {
		lsn, forced := addedSkip(segments, app)
		if lsn == 0 || forced {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), decisionWait)
		entries, err := s.log.Read(ctx, lsn, lsn+1)
		if cancel(); err != nil || !consensus.IsAtomic(entries[0].Record.App) {
			return fmt.Sprintf("%s may have acknowledged later writes there, which a skip may lose; start the member, or accept that with %[1]s.%s=%d%s",
				app, apps.SkipParam, lsn, apps.ForceSuffix)
		}
	}
	return ""
}

// canSkip returns why this node could not carry out a skip that the last segment adds.
func (s *Supervisor) canSkip(ctx context.Context, segments []consensus.Segment, app string) error {
	lsn, forced := addedSkip(segments, app)
	if lsn == 0 {
		return nil
	}
	if !forced && slices.Contains(apply.Skipped(segments[:len(segments)-1], app), lsn) {
		return fmt.Errorf("lsn %d is skipped already", lsn)
	}
	entries, err := s.log.Read(ctx, lsn, lsn+1)
	if errors.Is(err, consensus.ErrUnwritten) {
		return fmt.Errorf("cannot skip lsn %d: it is %w at this node; `ledgerd log status` shows where an application has stopped", lsn, consensus.ErrUnwritten)
	} else if err != nil {
		return fmt.Errorf("cannot skip lsn %d: %w", lsn, err)
	}
	owner := entries[0].Record.App
	if !consensus.Names(owner, app) && owner != consensus.AppClock {
		return fmt.Errorf("cannot skip lsn %d: the entry belongs to %s", lsn, owner)
	}
	last, next := segments[len(segments)-2].Spec, segments[len(segments)-1].Spec
	for _, m := range last.Members {
		stays := slices.ContainsFunc(next.Members, func(other consensus.Member) bool { return other.ID == m.ID })
		if !stays && !forced && !consensus.IsAtomic(owner) { // only the next members check
			return fmt.Errorf("cannot skip lsn %d in the request that removes %v, which may have acknowledged later writes; make two requests", lsn, m)
		}
	}
	lastEntry := s.lastEntryOf(app)
	// The skip of an atomic entry keeps the parts that have committed.
	if lastEntry <= lsn && !forced && !consensus.IsAtomic(owner) && !s.stuck(app, lsn) {
		return fmt.Errorf("cannot skip lsn %d: the application has not failed at that entry, so it may have acknowledged later writes, or do so until the switch; "+
			"a replay may lose them; to accept that, set %s=%[1]d%[3]s", lsn, apps.SkipParam, apps.ForceSuffix)
	}
	if lastEntry < lsn { // the state is still before the record
		return nil
	}
	if lastEntry > lsn && !forced {
		return fmt.Errorf("cannot skip lsn %d: later entries up to lsn %d are applied, and a replay may lose their acknowledged writes; to accept that, set %s=%[1]d%[4]s",
			lsn, lastEntry, apps.SkipParam, apps.ForceSuffix)
	}
	replayable, err := s.replayableFrom(app)
	if err != nil || replayable < consensus.FirstOf(segments, app) {
		return err
	}
	usable := func(own snapshot.Info) bool {
		if own.LSN < replayable || own.LSN >= lsn {
			return false
		}
		file, err := s.snapshots.Open(ctx, own)
		return err == nil && file.Close() == nil
	}
	if s.snapshots != nil && slices.ContainsFunc(s.snapshots.Of(app), usable) {
		return nil
	}
	return fmt.Errorf("cannot skip lsn %d: the record is applied, and this node has neither an earlier snapshot nor all payloads", lsn)
}

// stuck reports whether an application hangs in an entry, or has stopped there or before. The state of an application
// that is down for another reason proves nothing, because a crash may have taken its newest entries.
func (s *Supervisor) stuck(name string, lsn consensus.LSN) bool {
	open, failed := s.now()
	err := failed[name].err
	if r, runs := open[name]; runs {
		if err = r.Applier.Err(); err == nil {
			return r.Applier.Hangs() == lsn
		}
	}
	stop, stopped := errors.AsType[*apply.StopError](err)
	return stopped && stop.LSN <= lsn
}

// lastEntryOf returns the LSN of the last entry in the state of an application. For a state that it cannot
// read, it returns the log's end.
func (s *Supervisor) lastEntryOf(name string) consensus.LSN {
	s.changing.Lock()
	defer s.changing.Unlock()
	open, failed := s.now()
	r, runs := open[name]
	switch {
	case runs && r.Applier.Problem() == nil:
		lastEntry, _ := r.App.LastEntry()
		return lastEntry
	case runs: // a call might block
		return r.Applier.Applied()
	case failed[name].closed:
		return failed[name].applied
	}
	app, err := s.states.OpenAside(name, s.states.dir(s.log.Segments(), name))
	if err != nil {
		return s.log.Status().Tail - 1
	}
	lastEntry, _ := app.LastEntry()
	_ = app.Close() // the next opening reports a failure
	return lastEntry
}
