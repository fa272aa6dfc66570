package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/tiering"
)

// ArchiveOptions of OpenArchive. All fields are required, but Home may be empty.
type ArchiveOptions struct {
	Genesis    *network.Genesis
	Config     *config.Config
	Home       home.Home
	Files      *tiering.Files // gets the writer of the backup
	Copy       bool           // the node is a copy, which leaves the backup of its network alone
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// An Archive is the log, with the entries and payloads that only the backup still has. Without a
// backup, it is the log itself. Its methods may be called concurrently.
type Archive struct {
	*virtual.Log
	place    *backup.Backup
	backup   *backup.Writer                                // nil: none
	snapshot func(context.Context) (*snapshot.File, error) // for the writer; set by New
}

// OpenArchive opens the backup that the settings name, if any. It does not reach the backup's place, so
// a node starts while the place is away. The caller calls CloseBackup before it closes the log.
func OpenArchive(log *virtual.Log, opts ArchiveOptions) (*Archive, error) {
	a, c := &Archive{Log: log}, opts.Config.Backup
	if c.URL == "" || opts.Copy {
		return a, nil
	} else if opts.Home == "" {
		return nil, &config.Error{Key: "backup.url", Reason: "a node without a home makes no snapshots"}
	}
	key, err := home.ReadKey(opts.Home.NodeKey())
	if err != nil {
		return nil, err
	}
	if a.place, err = backup.Open(backup.PlaceOf(opts.Config), opts.Genesis); err != nil {
		return nil, err
	}
	a.backup, err = backup.NewWriter(a.place, log, backup.WriterOptions{
		Key: key, Files: opts.Files, Dir: opts.Home.SnapshotsDir(),
		Snapshot: func(ctx context.Context) (*snapshot.File, error) { return a.snapshot(ctx) },
		Interval: c.Interval, SnapshotEvery: c.SnapshotEvery, Retention: backup.RetentionOf(c), ScrubBytes: c.ScrubPerDay, ScrubPeriod: 24 * time.Hour,
		Logger: opts.Logger.With("part", "backup"), Registerer: opts.Registerer,
	})
	if err != nil {
		return nil, errors.Join(err, a.CloseBackup())
	}
	opts.Files.UseWriter(a.backup)
	return a, nil
}

// CloseBackup closes the backup, and leaves the log open.
func (a *Archive) CloseBackup() error {
	if a.place == nil {
		return nil
	}
	return a.place.Close()
}

// Connect lets a stopped node read from its backup, if its log lacks an entry or a payload. In a running
// node, the Keeper does that.
func (a *Archive) Connect(ctx context.Context) error {
	lacks := a.Log.Trimmed() > 0
	for app := range specs.Last(a.Log).Apps {
		dropped, err := a.Log.Dropped(app)
		if lacks = lacks || dropped > 0; err != nil {
			return err
		}
	}
	if a.backup != nil && lacks {
		return a.backup.Connect(ctx)
	}
	return nil
}

// BackedUp returns the last LSN that the backup is proven to restore, or 0. It does not block.
func (a *Archive) BackedUp() (lsn consensus.LSN) {
	if a.backup != nil {
		h := a.backup.Health()
		lsn = min(h.LSN, h.Proven)
	}
	return lsn
}

// BackupHealth returns the state of the backup, or nil if there is none. It does not block.
func (a *Archive) BackupHealth() *consensus.BackupHealth {
	if a.backup == nil {
		return nil
	}
	return new(a.backup.Health())
}

// Range returns what the backup can restore, or nil if there is none. It does not block.
func (a *Archive) Range() *backup.Range {
	if a.backup == nil {
		return nil
	}
	return new(a.backup.Range())
}

// Read is virtual.Log.Read, but may return only the first entries if it has added payloads.
func (a *Archive) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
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
func (a *Archive) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return a.FollowApp(ctx, "", from, limit)
}

// FollowApp is virtual.Log.FollowApp.
func (a *Archive) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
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
func (a *Archive) withPayloads(ctx context.Context, app string, entries []consensus.Entry) []consensus.Entry {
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
func (a *Archive) DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error) {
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

// Source returns the backup as a source for repairs of the log; nil if there is none.
func (a *Archive) Source() store.Source {
	if a.backup == nil {
		return nil
	}
	return func(ctx context.Context, from, _ consensus.LSN) ([]consensus.Entry, error) {
		return a.backup.Read(ctx, from)
	}
}

// replayable returns entries that have just been read, or consensus.ErrTrimmed if they would mislead one of some
// essential applications (invariant 4). The backup may have such entries too, from a node that has begun it late.
func (a *Archive) replayable(entries []consensus.Entry, apps ...string) ([]consensus.Entry, error) {
	bare := slices.IndexFunc(entries, func(e consensus.Entry) bool {
		return e.Record.Dropped != nil && slices.ContainsFunc(apps, func(app string) bool { return consensus.Names(e.Record.App, app) })
	})
	if bare >= 0 && entries[bare].LSN <= a.ReplayableAfter() {
		return nil, fmt.Errorf("the payload of lsn %d is %w", entries[bare].LSN, consensus.ErrTrimmed)
	}
	return entries, nil
}

// FromGenesis returns the archive for the replay of an application, to which nothing seems trimmed. The replay fails at the
// first entry that the archive lacks.
func (a *Archive) FromGenesis(app string) apply.SharedLog { return fromGenesis{a, app} }

type fromGenesis struct {
	*Archive
	app string
}

// Trimmed implements apply.SharedLog.
func (fromGenesis) Trimmed() consensus.LSN { return 0 }

// FollowApp implements apply.SharedLog.
func (l fromGenesis) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := l.Archive.FollowApp(ctx, app, from, limit)
	if err != nil || app != "" && app != l.app || !slices.Contains(l.Essential(), l.app) {
		return entries, err
	}
	return l.replayable(entries, l.app)
}

// ForPeers returns the archive as the other nodes see it. status returns the node's status with its Health.
func (a *Archive) ForPeers(status func() consensus.Status) peer.Log { return servedLog{a, status} }

type servedLog struct {
	*Archive
	status func() consensus.Status
}

// Health is an optional method of peer.Log.
func (l servedLog) Health() consensus.Health { return l.status().Health }

// Follow reports an entry that the backup fails to serve as trimmed, so that the other node fetches a snapshot.
func (l servedLog) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from > l.Trimmed() && from <= l.servedAfter() { // a new node must not begin what it cannot finish
		return nil, fmt.Errorf("the payloads from lsn %d on are %w", from, consensus.ErrTrimmed)
	}
	entries, err := l.Archive.Follow(ctx, from, limit)
	if err == nil {
		return l.replayable(entries, l.Essential()...)
	} else if ctx.Err() == nil && from <= l.Trimmed() {
		err = fmt.Errorf("lsn %d is %w", from, consensus.ErrTrimmed)
	}
	return entries, err
}

// Stored is an optional method of peer.Log.
func (l servedLog) Stored(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return l.Archive.Follow(ctx, from, limit)
}

// Status implements peer.Log.
func (l servedLog) Status() consensus.Status {
	s := l.status()
	s.Health, s.Trimmed = consensus.Health{}, l.servedAfter() // not every caller may see the health
	return s
}

// servedAfter counts the entries in a working backup as not trimmed, so that a node that is behind reads them.
// Where members may be Byzantine, such a node needs a snapshot, because the backup has no proofs of the engine.
func (l servedLog) servedAfter() consensus.LSN {
	after := l.ReplayableAfter()
	needsProofs := func(seg consensus.Segment) bool { return seg.Spec.Faults == consensus.ByzantineFaults }
	if l.backup == nil || after == 0 || slices.ContainsFunc(l.Segments(), needsProofs) {
		return after
	}
	if first := l.backup.First(); first > 0 {
		return min(after, first-1)
	}
	return after
}
