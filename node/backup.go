package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// This file connects the node with its backup: it writes the backup, and reads from it what the log has
// trimmed or dropped.

// openBackup opens the backup without asking its place, so that a node starts while the place is away. A
// copy leaves the backup of its network alone.
func (n *Node) openBackup() error {
	c := n.opts.Config.Backup
	if c.URL == "" || n.isCopy {
		return nil
	} else if n.opts.Home == "" {
		return &config.Error{Key: "backup.url", Reason: "a node without a home makes no snapshots"}
	}
	key, err := home.ReadKey(n.opts.Home.NodeKey())
	if err != nil {
		return err
	}
	b, err := backup.Open(backup.PlaceOf(n.opts.Config), n.opts.Genesis)
	if err != nil {
		return err
	}
	n.onClose(b.Close)
	w, err := backup.NewWriter(b, n.log, backup.WriterOptions{
		Key: key, Snapshot: n.snapshotForBackup, Scratch: filepath.Join(n.opts.Home.SnapshotsDir(), "from-backup"),
		Interval: c.Interval, SnapshotEvery: c.SnapshotEvery, Retain: c.Retain,
		Logger: n.opts.Logger.With("part", "backup"), Registerer: n.registry,
	})
	n.backup.Store(w)
	return err
}

// runBackup writes the backup until ctx ends.
func (n *Node) runBackup(ctx context.Context) error {
	if w := n.backup.Load(); w != nil {
		w.Run(ctx)
	}
	return nil
}

// connectBackup lets a stopped node read from its backup, if its log lacks an entry or a payload.
func (n *Node) connectBackup(ctx context.Context) error {
	lacks := n.log.Trimmed() > 0
	for app := range specs.Last(n.log).Apps {
		dropped, err := n.log.Dropped(app)
		if lacks = lacks || dropped > 0; err != nil {
			return err
		}
	}
	if w := n.backup.Load(); w != nil && lacks {
		return w.Connect(ctx)
	}
	return nil
}

// snapshotForBackup implements backup.WriterOptions.Snapshot.
func (n *Node) snapshotForBackup(ctx context.Context) (_ *snapshot.File, err error) {
	defer disk.Guard(&err)
	for !n.checked() { // right after the start
		if err := wait.Sleep(ctx, chorePause); err != nil {
			return nil, err
		}
	}
	info, err := n.snapshots.Make(ctx, slices.Sorted(maps.Keys(specs.Last(n.log).Apps))...)
	if err != nil {
		return nil, err
	}
	f, err := n.snapshots.Open(ctx, info)
	if err != nil {
		return nil, err
	}
	if err := backup.Complete(f); err != nil {
		n.snapshots.Discard(info) // or Make would return it again while the log is idle
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// lastBackup returns the last LSN that the backup can restore, and the last time at which the backup was
// known to be complete. err says why the backup fails now. All three are zero without a backup.
func (n *Node) lastBackup() (lsn consensus.LSN, at time.Time, err error) {
	if w := n.backup.Load(); w != nil {
		return w.Status()
	}
	return 0, time.Time{}, nil
}

// backedUp implements engine.Env.BackedUp.
func (n *Node) backedUp() consensus.LSN {
	lsn, _, _ := n.lastBackup()
	return lsn
}

// An archive is the log, with the entries and payloads that only the backup still has. The applications
// do not play it, so that they never wait for the backup's place.
type archive struct {
	*virtual.Log
	backup *backup.Writer // nil: none
}

func (n *Node) archive() archive { return archive{n.log, n.backup.Load()} }

// Read is virtual.Log.Read, but may return only the first entries if it has added payloads.
func (a archive) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	var old []consensus.Entry
	for {
		entries, err := a.Log.Read(ctx, lo, hi)
		if !errors.Is(err, consensus.ErrTrimmed) || a.backup == nil {
			return append(old, a.withPayloads(ctx, "", entries)...), err
		}
		if entries, err = a.backup.Read(ctx, lo); err != nil {
			return nil, err
		}
		entries = entries[:min(consensus.LSN(len(entries)), hi-lo)]
		old, lo = append(old, entries...), lo+consensus.LSN(len(entries))
	}
}

// Follow is virtual.Log.Follow.
func (a archive) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return a.FollowApp(ctx, "", from, limit)
}

// FollowApp is virtual.Log.FollowApp.
func (a archive) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := a.Log.FollowApp(ctx, app, from, limit)
	switch {
	case a.backup == nil:
		return entries, err
	case errors.Is(err, consensus.ErrTrimmed):
		entries, err = a.backup.Read(ctx, from)
	default:
		entries = a.withPayloads(ctx, app, entries)
	}
	return store.Followed(entries, limit), err
}

// withPayloads adds the dropped payloads of an application, or of all for "", as far as the backup has
// them. It stops after consensus.MaxFollowBytes.
func (a archive) withPayloads(ctx context.Context, app string, entries []consensus.Entry) []consensus.Entry {
	for i, size := 0, 0; i < len(entries) && a.backup != nil; i++ {
		e := &entries[i]
		if e.Record.Dropped == nil || app != "" && !consensus.Names(e.Record.App, app) {
			continue
		}
		if size > consensus.MaxFollowBytes && i > 0 && !entries[i-1].More {
			return entries[:i]
		}
		switch whole, err := a.backup.Read(ctx, e.LSN); {
		case err == nil && whole[0].Digest == e.Digest:
			*e, size = whole[0], size+len(whole[0].Record.Payload)
		case !errors.Is(err, consensus.ErrTrimmed):
			return entries // the reader sees that this node has dropped the payloads
		}
	}
	return entries
}

// DigestAt is virtual.Log.DigestAt.
func (a archive) DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error) {
	digest, err := a.Log.DigestAt(ctx, lsn)
	if !errors.Is(err, consensus.ErrTrimmed) || a.backup == nil {
		return digest, err
	}
	entries, err := a.backup.Read(ctx, lsn)
	if err != nil {
		return digest, fmt.Errorf("digest at lsn %d: %w", lsn, err)
	}
	return entries[0].Digest, nil
}

// fromGenesis is an archive for a replay. The caller has checked that it has the first entry.
type fromGenesis struct{ archive }

// Trimmed implements apply.SharedLog.
func (fromGenesis) Trimmed() consensus.LSN { return 0 }

// servedLog is an archive for the other nodes.
type servedLog struct {
	archive
	node *Node
}

// Follow reports an entry that the backup fails to serve as trimmed, so that the other node fetches a snapshot.
func (l servedLog) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := l.archive.Follow(ctx, from, limit)
	if err != nil && ctx.Err() == nil && from <= l.Trimmed() {
		err = fmt.Errorf("lsn %d is %w", from, consensus.ErrTrimmed)
	}
	return entries, err
}

// Status counts the entries in a working backup as not trimmed, so that a node that is behind reads them.
// Where members may lie, such a node needs a snapshot, because the backup has no proofs of the engine.
func (l servedLog) Status() consensus.Status {
	s := l.Log.Status()
	needsProofs := func(seg consensus.Segment) bool { return seg.Spec.Faults == consensus.ByzantineFaults }
	if l.backup == nil || s.Trimmed == 0 || slices.ContainsFunc(l.Segments(), needsProofs) {
		return s
	}
	if first := l.backup.First(); first > 0 {
		s.Trimmed = min(s.Trimmed, first-1)
	}
	return s
}
