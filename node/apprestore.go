package node

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/view"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// This file replaces the state of a stopped application while the others run:
//
//	the application stops at LSN s     it has failed, diverged or could not be opened
//	another node makes a snapshot      it runs the application, and was past s when it made it
//	this node fetches the snapshot     a quorum confirms its digest (join.go)
//	the application restarts           from the snapshot's state, at an LSN after s
//
// If the application fails on every node, no node has a snapshot beyond the entry. Then the
// administrators skip it (view.SkipParam). The log keeps at most log.hold entries for a stopped
// application (durable).

// restoreAppsEvery is the time between two attempts to restore the stopped applications.
const restoreAppsEvery = 10 * time.Second

// restoreApps restores stopped applications from other nodes' snapshots, until ctx ends.
func (n *Node) restoreApps(ctx context.Context) error {
	if n.peers == nil || n.snapshots == nil {
		return nil
	}
	for range wait.Ticks(ctx, restoreAppsEvery) {
		for name, at := range n.stoppedApps() {
			err := n.restoreApp(ctx, name, at)
			switch {
			case ctx.Err() != nil:
				return nil
			case errors.Is(err, peer.ErrNoSnapshot):
				n.opts.Logger.Debug("no snapshot to restore an application from", "app", name, "after", uint64(at))
			case err != nil:
				n.opts.Logger.Warn("cannot restore an application", "app", name, "err", err)
			}
		}
	}
	return nil
}

// stoppedApps returns the stopped applications, each with the lowest LSN of a snapshot that can
// restore it.
func (n *Node) stoppedApps() map[string]consensus.LSN {
	chain := n.log.Segments()
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	stopped := map[string]consensus.LSN{}
	for name, r := range n.apps.running {
		if r.player.Err() != nil && !r.kind.Essential {
			stopped[name] = max(r.player.Applied()+1, n.log.Trimmed(), skippedSince(chain, name))
		}
	}
	for name := range n.apps.failed {
		stopped[name] = max(consensus.FirstOf(chain, name), n.log.Trimmed(), skippedSince(chain, name))
	}
	return stopped
}

// skippedSince returns the first LSN at which all replicas of an application pass over all records
// that the administrators have skipped. An earlier snapshot may contain one of them.
func skippedSince(chain []consensus.Segment, name string) consensus.LSN {
	for i, seg := range slices.Backward(chain) {
		if len(view.Skipped(chain[:i], name)) < len(view.Skipped(chain, name)) {
			return seg.Base
		}
	}
	return 0
}

// restoreApp replaces the state of a stopped application from another node's snapshot at LSN
// least or later. peer.ErrNoSnapshot if no node has one that this node's log continues.
func (n *Node) restoreApp(ctx context.Context, name string, least consensus.LSN) (err error) {
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	newest := func(infos []peer.SnapshotInfo) (best peer.SnapshotInfo, ok bool) {
		for _, i := range infos {
			if i.LSN >= max(least, best.LSN) && i.LSN < tail {
				best, ok = i, true
			}
		}
		return best, ok
	}
	path := filepath.Join(n.opts.Home.SnapshotsDir(), "application")
	defer func() { err = errors.Join(err, removed(path)) }()
	f, err := n.fetchConfirmed(ctx, path, newest)
	if err != nil {
		return err
	}
	defer f.Close()
	from := consensus.FirstOf(f.State.Segments, name)
	fresh := n.appDir(f.State.Segments, name) + restoringSuffix
	if err := n.restoreAppIn(ctx, f, name, fresh); err != nil {
		return errors.Join(err, n.at.fs.RemoveAll(fresh))
	}
	return n.replaceApp(name, from, fresh, f.LSN)
}

// restoringSuffix marks an application's directory until its state is complete.
const restoringSuffix = ".restoring"

// restoreAppIn makes the state of an application in the directory dir.
func (n *Node) restoreAppIn(ctx context.Context, f *snapshot.File, name, dir string) error {
	kind, err := n.catalog.Plays(f.State.Segments[len(f.State.Segments)-1].Spec, name)
	if err := errors.Join(err, n.at.fs.RemoveAll(dir)); err != nil {
		return err
	}
	app, err := n.openAside(name, dir)
	if err != nil {
		return err
	}
	return errors.Join(f.RestoreApp(ctx, kind, app, func(uint64, uint64) {}), app.Close())
}

// replaceApp starts a stopped application with the state in the directory fresh. If the process
// ends in between, the application has no state, and is restored again.
func (n *Node) replaceApp(name string, from consensus.LSN, fresh string, lsn consensus.LSN) error {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	if r, runs := n.apps.running[name]; runs {
		if r.player.Err() == nil || r.from != from {
			return n.at.fs.RemoveAll(fresh) // it was replaced meanwhile
		}
		n.end(name, r)
	}
	delete(n.apps.failed, name)
	dir := n.appDir(n.log.Segments(), name)
	if err := errors.Join(n.at.fs.RemoveAll(dir), n.at.fs.Rename(fresh, dir)); err != nil {
		return err
	}
	n.start(name)
	if f, failed := n.apps.failed[name]; failed {
		return f.err
	}
	n.opts.Logger.Warn("application restored from a snapshot", "app", name, "lsn", uint64(lsn))
	return nil
}
