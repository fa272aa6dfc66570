package supervisor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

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
			return whyAll(app, lsn)
		}
	}
	return ""
}

func whyAll(app string, lsn consensus.LSN) string {
	return fmt.Sprintf("%s may have acknowledged later writes there, which a skip may lose; start the member, or accept that with %[1]s.%s=%d%s",
		app, apps.SkipParam, lsn, apps.ForceSuffix)
}

// canSkip returns why this node could not carry out a skip that the last segment adds. If it agrees to a skip
// without force, the application does not get past the entry while the request may still be sealed.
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
		return fmt.Errorf("cannot skip lsn %d: the log ends before it; `ledgerd log status` shows where an application has stopped", lsn)
	} else if err != nil {
		return fmt.Errorf("cannot skip lsn %d: %w", lsn, err)
	}
	owner := entries[0].Record.App
	if !consensus.Names(owner, app) && owner != consensus.AppClock {
		return fmt.Errorf("cannot skip lsn %d: the entry belongs to %s", lsn, owner)
	}
	lastEntry := s.lastEntryOf(app)
	if lastEntry > lsn && !forced {
		return fmt.Errorf("cannot skip lsn %d: later entries up to lsn %d are applied, and a replay may lose their acknowledged writes; to accept that, set %s=%[1]d%[4]s",
			lsn, lastEntry, apps.SkipParam, apps.ForceSuffix)
	}
	if !forced && !consensus.IsAtomic(owner) { // the skip of an atomic entry keeps the parts that have committed
		err := s.allCheck(ctx, segments, app, lsn)
		if err == nil {
			err = s.holdAt(app, lsn)
		}
		if err != nil {
			return fmt.Errorf("cannot skip lsn %d: %w", lsn, err)
		}
	}
	if lastEntry < lsn { // the state is still before the record
		return nil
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

// allCheck returns an error unless every member would check a skip as this node does. Only the members of the
// next segment are asked, and release 1.0 agrees although its application runs.
func (s *Supervisor) allCheck(ctx context.Context, segments []consensus.Segment, app string, lsn consensus.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	last, next := segments[len(segments)-2].Spec, segments[len(segments)-1].Spec
	for _, m := range last.Members {
		if !slices.ContainsFunc(next.Members, func(other consensus.Member) bool { return other.ID == m.ID }) {
			return fmt.Errorf("the request also removes %v, which may have acknowledged later writes; make two requests", m)
		} else if len(m.NodeKey) == 0 || m.NodeKey.Equal(s.opts.Peers.PublicKey()) {
			continue
		}
		status, err := s.opts.Peers.All.Status(ctx, m)
		if err != nil {
			return fmt.Errorf("%v must answer, because %s (%v)", m, whyAll(app, lsn), err)
		} else if strings.HasPrefix(status.Version, "v1.0.") {
			return fmt.Errorf("%v runs version 1.0, which does not check whether %s has acknowledged later writes there; replace its binary, or check that yourself and set %s=%d%s",
				m, app, apps.SkipParam, lsn, apps.ForceSuffix)
		}
	}
	return nil
}

// holdFor is how long a node's consent to a skip binds it. An attempt to reconfigure ends earlier.
const holdFor = 6 * time.Minute

// holdAt returns an error unless an application hangs in an entry, or has stopped there or before. The state of an
// application that is down for another reason proves nothing, because a crash may have taken its newest entries.
// After a nil, the application stays before the entry: a hanging call is abandoned, and repairs wait (see held).
func (s *Supervisor) holdAt(name string, lsn consensus.LSN) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	open, failed := s.now()
	err, dir := failed[name].err, failed[name].dir
	var at consensus.LSN
	if r, runs := open[name]; runs {
		if at = r.Applier.Hangs(); at == lsn {
			r.Applier.Abandon(lsn)
		}
		err, dir = r.Applier.Err(), r.dir
	}
	if stop, stopped := errors.AsType[*apply.StopError](err); stopped && stop.LSN <= lsn {
		s.changing.holds[dir] = time.Now().Add(holdFor)
		s.opts.Logger.Warn("agreed to skip an entry; if the request fails, restart the node", "app", name, "lsn", uint64(lsn))
		return nil
	} else if stopped {
		at = stop.LSN
	}
	if at != 0 && at != lsn {
		return fmt.Errorf("the application has not failed at that entry, but at lsn %d", at)
	}
	return fmt.Errorf("the application has not failed at that entry, so it may have acknowledged later writes, or do so until the switch; "+
		"a replay may lose them; to accept that, set %s=%d%s", apps.SkipParam, lsn, apps.ForceSuffix)
}

// held returns an error while the state in a directory must not be repaired. A skip gives the application
// another directory. The caller holds s.changing.
func (s *Supervisor) held(dir string) error {
	if until := s.changing.holds[dir]; time.Now().Before(until) {
		return fmt.Errorf("this node has agreed to skip an entry, and waits for that until %s", until.UTC().Format(time.TimeOnly))
	}
	return nil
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
