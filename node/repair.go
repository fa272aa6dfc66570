package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"syscall"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// This file replaces the state of a failed application while the others run. It tries these
// sources in turn, and the application then plays the log from there:
//
//	the node's own snapshots, newest first
//	an empty state, if the log has all payloads
//	a snapshot of another node, which members have signed (fetch.go)
//
// A damaged or diverged state can continue from any source. An application that has failed at an
// entry needs a snapshot from after it. If it has failed on every node there is none, and the
// administrators skip the entry (apps.SkipParam). The old state stays on the disk until the new one
// has caught up.

const (
	repairPoll     = 100 * time.Millisecond
	maxRepairPause = 10 * time.Second
	// reuseAfter is how long a source is not used again, because it may be the cause of the failure.
	reuseAfter = time.Hour
)

// repairApps repairs failed applications, each in its own goroutine, until ctx ends.
func (n *Node) repairApps(ctx context.Context) error {
	var repairing sync.WaitGroup
	for _, kind := range n.catalog.Apps {
		if !kind.Essential {
			r := &repairer{node: n, kind: kind, used: make(map[repairSource]time.Time), fetcher: fetcher{single: true}}
			repairing.Go(func() { r.run(ctx) })
		}
	}
	repairing.Wait()
	return nil
}

// A repairer repairs one application.
type repairer struct {
	node    *Node
	kind    apps.Kind
	used    map[repairSource]time.Time
	fetcher fetcher
}

// A repairSource is a snapshot, or with a zero hash the empty state, as the start of a directory.
type repairSource struct {
	dir  string
	hash consensus.Digest
}

func (r *repairer) run(ctx context.Context) {
	var last failure
	var told string
	var due time.Time
	n, pause := r.node, repairPoll
	for range wait.Ticks(ctx, repairPoll) {
		n.apps.mu.Lock()
		f, failed := n.apps.failed[r.kind.Name]
		n.apps.mu.Unlock()
		if f.dir != last.dir || f.seen != last.seen {
			last, due, pause = f, time.Time{}, repairPoll
		}
		if !failed || time.Now().Before(due) {
			continue
		}
		if least, helps := repairFrom(f); helps {
			if err := r.repair(ctx, f, least); err != nil && ctx.Err() == nil && err.Error() != told {
				told = err.Error()
				n.opts.Logger.Warn("cannot repair an application yet", "app", r.kind.Name, "err", err)
			}
		}
		pause = min(2*pause, maxRepairPause)
		due = time.Now().Add(pause)
	}
}

// repairFrom returns the least LSN of a state that would help after a failure. helps is false if the
// cause is not in the state.
func repairFrom(f failure) (least consensus.LSN, helps bool) {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(f.err, target) })
	}
	stop, stopped := errors.AsType[*apply.StopError](f.err)
	inLog, logDamaged := errors.AsType[*consensus.CorruptError](f.err)
	switch {
	case logDamaged:
		return inLog.LSN, true
	case is(errRebuild, consensus.ErrCorrupt, consensus.ErrDiverged, apply.ErrDivergence, apply.ErrLogBehind):
		return 0, true
	case is(errWithout, consensus.ErrVersion, specs.ErrUnknown, fs.ErrPermission, syscall.ENOSPC, syscall.EMFILE):
		return 0, false
	case stopped:
		return max(stop.LSN, f.applied+1), true
	case is(apps.ErrStopped):
		return f.applied + 1, true
	}
	return 0, true // the state cannot be opened, and not all damage is reported as such
}

// playableFrom returns the least LSN of a state of an application that this node's log can continue.
func (n *Node) playableFrom(app string) (consensus.LSN, error) {
	dropped, err := n.log.Dropped(app)
	kind, _ := n.catalog.App(app)
	segments := n.log.Segments()
	return max(dropped, n.log.Trimmed(), consensus.FirstOf(segments, app)-1, apply.RulesOf(kind).ReplayableFrom(segments, app)), err
}

// repair starts the application with a state at LSN least or later.
func (r *repairer) repair(ctx context.Context, f failure, least consensus.LSN) error {
	n, name := r.node, r.kind.Name
	playable, err := n.playableFrom(name)
	if err != nil {
		return err
	}
	least = max(least, playable)
	unused := func(hash consensus.Digest) bool { return time.Since(r.used[repairSource{f.dir, hash}]) > reuseAfter }
	if n.snapshots != nil {
		for _, own := range n.snapshots.Of(name) {
			if own.LSN >= least && unused(own.SHA256) {
				if err = r.fromOwn(ctx, f, own); err == nil {
					return nil
				}
				n.opts.Logger.Warn("cannot repair an application from a snapshot", "app", name, "lsn", uint64(own.LSN), "err", err)
			}
		}
	}
	if least < f.from && unused(consensus.Digest{}) {
		return r.replace(ctx, f, nil)
	}
	if n.peers == nil || n.snapshots == nil {
		return fmt.Errorf("it needs a snapshot from lsn %d on", least)
	}
	segments, tail := n.log.Segments(), n.log.Status().Tail
	suits := func(i snapshot.Info) bool {
		return i.Has(name) && i.LSN >= least && i.LSN < tail && apply.Continues(segments, name, i.LSN) && unused(i.SHA256)
	}
	err = r.fetcher.fetch(ctx, n, "repairing-"+name, suits, func(file *snapshot.File) error {
		if err := n.ofThisLog(ctx, file); err != nil {
			return err
		}
		if err := n.prove(ctx, file, segments, name); err != nil {
			return err
		}
		if err := r.replace(ctx, f, file); err != nil || file.Apps != name { // the other parts are not proven
			return err
		}
		return n.snapshots.Adopt(file)
	})
	if errors.Is(err, peer.ErrNoSnapshot) {
		return fmt.Errorf("no other node has a snapshot of it between lsn %d and this node's tail; log_snapshot makes one there", least)
	}
	return err
}

func (r *repairer) fromOwn(ctx context.Context, f failure, own snapshot.Info) error {
	n := r.node
	file, err := n.snapshots.Open(ctx, own)
	if err != nil {
		return err
	}
	defer file.Close()
	file.State.Segments = historyAt(file.State.Segments, file.LSN) // a recovery after it may have been replaced
	if err := n.ofThisLog(ctx, file); err != nil {
		return err
	}
	if errors.Is(f.err, consensus.ErrDiverged) { // the file may have the same wrong state
		if err := n.prove(ctx, file, n.log.Segments(), r.kind.Name); err != nil {
			return err
		}
	}
	return r.replace(ctx, f, file)
}

// ofThisLog returns an error unless a snapshot has the digest and the segments of this node's log.
func (n *Node) ofThisLog(ctx context.Context, file *snapshot.File) error {
	digest, err := n.log.DigestAt(ctx, file.LSN)
	if err != nil {
		return err
	}
	if digest != file.State.Digest() || !sameHistory(n.log.Segments(), file.State.Segments, file.LSN) {
		return fmt.Errorf("%w: it is of another log at lsn %d", snapshot.ErrBad, file.LSN)
	}
	return nil
}

// sameHistory reports whether claimed are the segments of chain at lsn. They may lack a recovery right
// after lsn. They never have a segment that chain lacks, because prove trusts the members of the last.
func sameHistory(segments, claimed []consensus.Segment, lsn consensus.LSN) bool {
	segments = consensus.SegmentsAt(segments, lsn)
	return len(claimed) >= len(historyAt(segments, lsn)) && len(claimed) <= len(segments) && consensus.SameSegments(segments, claimed) == nil
}

// historyAt returns the segments that the entries up to lsn determine. Unlike a Seal, a recovery is not
// an entry, so one that begins right after lsn may be younger than a snapshot at lsn.
func historyAt(segments []consensus.Segment, lsn consensus.LSN) []consensus.Segment {
	segments = consensus.SegmentsAt(segments, lsn)
	for len(segments) > 1 && segments[len(segments)-1].Recovery > 0 && segments[len(segments)-1].Base > lsn {
		segments = segments[:len(segments)-1]
	}
	return segments
}

// restoringSuffix marks an application's directory until its state is complete.
const restoringSuffix = ".restoring"

// replace starts the application with the state in a file, or with an empty state if file is nil. If
// the process ends in between, the application has no state, and is repaired again.
func (r *repairer) replace(ctx context.Context, f failure, file *snapshot.File) error {
	n, name, fresh := r.node, r.kind.Name, f.dir+restoringSuffix
	defer n.remove(name, fresh)
	if err := r.restore(ctx, file, fresh); err != nil {
		return err
	}
	n.apps.changing.Lock()
	defer n.apps.changing.Unlock()
	segments := n.log.Segments()
	if n.appDir(segments, name) != f.dir {
		return errors.New("a new segment has changed the application")
	}
	var err error
	if file != nil {
		if err := n.votes.Restored(name, file.LSN); err != nil {
			return err
		}
	}
	if old := f.dir + damagedSuffix; n.exists(old) { // an earlier repair has not helped, so the first state stays
		err = n.at.fs.RemoveAll(f.dir)
	} else if n.exists(f.dir) {
		err = n.at.fs.Rename(f.dir, old)
	}
	if err == nil {
		err = errors.Join(n.at.fs.Rename(fresh, f.dir), disk.SyncDir(n.at.fs, n.at.apps))
	}
	if err != nil {
		return err
	}
	source, lsn := repairSource{dir: f.dir}, f.from-1
	if file != nil {
		source.hash, lsn = file.SHA256, file.LSN
	}
	r.used[source] = time.Now()
	n.opts.Logger.Warn("application restored; it plays the log again", "app", name, "lsn", uint64(lsn), "snapshot", file != nil, "cause", f.err)
	n.start(segments, name)
	n.setPace()
	return nil
}

// restore makes a state in the directory dir.
func (r *repairer) restore(ctx context.Context, file *snapshot.File, dir string) (err error) {
	defer contain(r.kind, &err)
	if err := r.node.at.fs.RemoveAll(dir); err != nil {
		return err
	}
	app, err := r.node.openAside(r.kind.Name, dir)
	if err != nil {
		return err
	}
	if file != nil {
		err = file.RestoreApp(ctx, r.kind, app, func(uint64, uint64) {})
	}
	return errors.Join(err, app.Close())
}
