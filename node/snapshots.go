package node

import (
	"context"
	"path/filepath"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/node/retention"
	"ledgerd/node/snapshot"
	"ledgerd/node/statesync"
	"ledgerd/rpc/logapi"
)

// This file connects the node with the packages statesync and retention.

func (n *Node) syncOptions() statesync.Options {
	return statesync.Options{Genesis: n.opts.Genesis, Catalog: n.catalog, Config: n.opts.Config, Home: n.opts.Home, Peers: n.peers, Load: n.files.Load, Logger: n.opts.Logger}
}

func (n *Node) installer() *statesync.Installer {
	return statesync.NewInstaller(n.opts.StoreOptions(), n.apps.States(), n.syncOptions())
}

// install runs before the log opens. It finds the segments that a new node must follow, and takes the
// node's data from a snapshot if the node rejoins or joins.
func (n *Node) install(ctx context.Context) (err error) {
	in := n.installer()
	if n.opts.reset {
		if err := in.ResetLog(ctx, n.opts.damage); err != nil {
			return err
		}
	}
	if n.learnt, n.checkpoint, err = in.LearnSegments(ctx); err != nil {
		return err
	}
	if r := n.opts.Rejoin; r != nil {
		if n.rejoinFailed, err = in.Rejoin(ctx, r); err != nil {
			return err
		}
	}
	return in.Join(ctx)
}

// openSnapshots opens the parts that need the snapshots of a home.
func (n *Node) openSnapshots(context.Context) (err error) {
	if n.opts.Home == "" || n.syncer != nil { // a repair opens them early
		return nil
	}
	if n.syncer, err = statesync.Open(n.log, n.apps, n.syncOptions()); err != nil {
		return err
	}
	n.onClose(n.syncer.Close)
	n.apps.UseSnapshots(n.syncer.Snapshots(), n.syncer)
	n.keeper = retention.New(n.archive.Load(), n.apps, n.syncer.Snapshots(), retention.Options{
		Catalog: n.catalog, Config: n.opts.Config, Home: n.opts.Home, Window: n.opts.Genesis.DedupWindow, Peers: n.peers,
		RunsElsewhere: n.syncer.RunsElsewhere, BeforeDrop: n.apps.Trail().Sync, Now: n.clock.Now, Fail: n.fail, Logger: n.opts.Logger,
		Hosted: func(seg consensus.Segment) (engine.Hosted, error) { return n.opts.HostedEngine(seg, n.clock.Now) },
	})
	return nil
}

// backedUp implements engine.Env.BackedUp. The engine starts before the backup is open.
func (n *Node) backedUp() consensus.LSN {
	if a := n.archive.Load(); a != nil {
		return a.BackedUp()
	}
	return 0
}

// madeSnapshots adapts a snapshot.Manager to logapi.Snapshots.
type madeSnapshots struct{ kept *snapshot.Manager }

// Make implements logapi.Snapshots.
func (s madeSnapshots) Make(ctx context.Context) (logapi.Snapshot, error) {
	i, err := s.kept.Make(ctx)
	return s.shown(i), err
}

// ReadAt implements logapi.Snapshots.
func (s madeSnapshots) ReadAt(of logapi.Snapshot, offset int64, p []byte) (int, error) {
	return s.kept.ReadAt(snapshot.Info{LSN: of.LSN, SHA256: of.SHA256}, offset, p)
}

// List implements logapi.Snapshots.
func (s madeSnapshots) List() (all []logapi.Snapshot) {
	for _, i := range s.kept.List() {
		all = append(all, s.shown(i))
	}
	return all
}

func (s madeSnapshots) shown(i snapshot.Info) logapi.Snapshot {
	return logapi.Snapshot{LSN: i.LSN, File: filepath.Base(s.kept.Path(i)), Size: i.Size, ClosedBytes: s.kept.ClosedBytes(i), SHA256: i.SHA256, Apps: strings.Split(i.Apps, ",")}
}
