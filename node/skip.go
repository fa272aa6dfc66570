package node

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/snapshot"
)

// canSkip returns why this node could not carry out a skip that the last segment of chain adds.
func (n *Node) canSkip(ctx context.Context, segments []consensus.Segment, app string) error {
	skipped := apply.Skipped(segments, app)
	if len(skipped) <= len(apply.Skipped(segments[:len(segments)-1], app)) {
		return nil
	}
	lsn := skipped[len(skipped)-1]
	if entries, err := n.log.Read(ctx, lsn, lsn+1); err != nil {
		return fmt.Errorf("cannot skip lsn %d: %w", lsn, err)
	} else if owner := entries[0].Record.App; !consensus.Names(owner, app) && owner != consensus.AppClock {
		return fmt.Errorf("cannot skip lsn %d: the entry belongs to %s", lsn, owner)
	}
	lastEntry := n.lastEntryOf(app)
	if lastEntry < lsn { // the state is still before the record
		return nil
	}
	if forced := strings.HasSuffix(consensus.Params(segments, app, segments[len(segments)-1].Epoch)[apps.SkipParam], apps.ForceSuffix); lastEntry > lsn && !forced {
		return fmt.Errorf("cannot skip lsn %d: later entries up to lsn %d are applied, and a replay may lose their acknowledged writes; to accept that, set %s=%[1]d%[4]s",
			lsn, lastEntry, apps.SkipParam, apps.ForceSuffix)
	}
	playable, err := n.playableFrom(app)
	if err != nil || playable < consensus.FirstOf(segments, app) {
		return err
	}
	usable := func(own snapshot.Info) bool {
		if own.LSN < playable || own.LSN >= lsn {
			return false
		}
		file, err := n.snapshots.Open(ctx, own)
		return err == nil && file.Close() == nil
	}
	if n.snapshots != nil && slices.ContainsFunc(n.snapshots.Of(app), usable) {
		return nil
	}
	return fmt.Errorf("cannot skip lsn %d: the record is applied, and this node has neither an earlier snapshot nor all payloads", lsn)
}

// lastEntryOf returns the LSN of the last entry in the state of an application. For a state that it cannot
// read, it returns the log's end.
func (n *Node) lastEntryOf(name string) consensus.LSN {
	n.apps.changing.Lock()
	defer n.apps.changing.Unlock()
	open, failed := n.appsNow()
	r, runs := open[name]
	switch {
	case runs && r.applier.Problem() == nil:
		lastEntry, _ := r.app.LastEntry()
		return lastEntry
	case runs: // a call might block
		return r.applier.Applied()
	case failed[name].closed:
		return failed[name].applied
	}
	app, err := n.openAside(name, n.appDir(n.log.Segments(), name))
	if err != nil {
		return n.log.Status().Tail - 1
	}
	lastEntry, _ := app.LastEntry()
	_ = app.Close() // the next opening reports a failure
	return lastEntry
}
