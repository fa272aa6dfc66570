package supervisor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/snapshot"
	"ledgerd/rpc/logapi"
)

// canSkip returns why this node could not carry out a skip that the last segment adds.
func (s *Supervisor) canSkip(ctx context.Context, segments []consensus.Segment, app string) error {
	skipped := apply.Skipped(segments, app)
	if len(skipped) <= len(apply.Skipped(segments[:len(segments)-1], app)) {
		return nil
	}
	lsn := skipped[len(skipped)-1]
	entries, err := s.log.Read(ctx, lsn, lsn+1)
	if err != nil {
		return fmt.Errorf("cannot skip lsn %d: %w", lsn, err)
	}
	owner := entries[0].Record.App
	if !consensus.Names(owner, app) && owner != consensus.AppClock {
		return fmt.Errorf("cannot skip lsn %d: the entry belongs to %s", lsn, owner)
	}
	forced := strings.HasSuffix(consensus.Params(segments, app, segments[len(segments)-1].Epoch)[apps.SkipParam], apps.ForceSuffix)
	mayGoOn := func(a logapi.AppStatus) bool {
		return a.Name == app && (a.Err == nil || errors.Is(a.Err, apply.ErrWaits))
	}
	lastEntry := s.lastEntryOf(app)
	// The skip of an atomic entry keeps the parts that have committed.
	if lastEntry <= lsn && !forced && !consensus.IsAtomic(owner) && slices.ContainsFunc(s.Summaries(), mayGoOn) {
		return fmt.Errorf("cannot skip lsn %d: the application has not failed, so it may acknowledge writes until the switch, which a replay may lose; to accept that, set %s=%[1]d%[3]s",
			lsn, apps.SkipParam, apps.ForceSuffix)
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
