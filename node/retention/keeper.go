package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/supervisor"
)

// Apps are the applications of a node. *supervisor.Supervisor implements it, and has the contracts.
type Apps interface {
	Running() map[string]supervisor.Instance
	Checked() bool
	Applied() consensus.LSN
	Durable(tail consensus.LSN, abandon func(state string, at consensus.LSN) bool) consensus.LSN
}

// Options of New. Only Peers may be nil.
type Options struct {
	Catalog specs.Catalog
	Config  *config.Config
	Home    home.Home
	Window  uint64 // the network's dedup window, in entries
	Peers   *peering.Peers

	// RunsElsewhere reports whether another honest member has applied the log up to lsn to a state.
	RunsElsewhere func(ctx context.Context, state string, lsn consensus.LSN) bool
	// Hosted returns the engine of a hosted segment.
	Hosted func(consensus.Segment) (engine.Hosted, error)
	// BeforeDrop is called before entries or payloads are deleted.
	BeforeDrop func()
	// Now is the node's clock.
	Now func() time.Time
	// Fail stops the node after a storage failure, and must not block.
	Fail   func(error)
	Logger *slog.Logger
}

// A Keeper bounds the disk of a node with a home, and writes its backup.
type Keeper struct {
	opts      Options
	log       *virtual.Log
	archive   *Archive
	apps      Apps
	snapshots *snapshot.Manager
	drops     atomic.Int64 // how often boundPayloads has dropped some
	failing   sync.Map     // by name, the chores whose last run has failed
}

// New returns the keeper of an archive, which must have no other. Nothing happens until Run.
func New(archive *Archive, apps Apps, snapshots *snapshot.Manager, opts Options) *Keeper {
	k := &Keeper{opts: opts, log: archive.Log, archive: archive, apps: apps, snapshots: snapshots}
	archive.snapshot = k.snapshotForBackup
	return k
}

const (
	chorePause = time.Second
	// failurePause is the time until the next attempt after a failure, such as a full disk.
	failurePause = time.Minute
)

// Run makes snapshots, trims the log, drops payloads and writes the backup, until ctx ends. It returns
// the first storage failure, which it has also given to Options.Fail.
func (k *Keeper) Run(ctx context.Context) error {
	var chores errgroup.Group
	start := func(name string, chore func(context.Context) error) {
		chores.Go(func() error {
			err := k.repeat(ctx, name, chore)
			if err != nil {
				k.opts.Fail(err)
			}
			return err
		})
	}
	start("snapshot", func(ctx context.Context) error { return errors.Join(k.makeDue(ctx), k.trim(ctx)) })
	start("deleted files", k.release)
	start("reclaim", k.log.Reclaim)
	for _, kind := range k.opts.Catalog.Apps {
		if kind.Essential {
			start("ineffective payloads of "+kind.Name, k.boundIneffective(kind.Name))
		}
		if kind.Name != consensus.AppAtomic {
			start("payloads of "+kind.Name, func(ctx context.Context) error { return k.boundPayloads(ctx, kind.Name) })
		}
	}
	if w := k.archive.backup; w != nil {
		w.Run(ctx)
	}
	return chores.Wait()
}

// repeat runs a chore until ctx ends or the storage fails. It logs other errors.
func (k *Keeper) repeat(ctx context.Context, name string, chore func(context.Context) error) (err error) {
	defer disk.Guard(&err)
	for pause := chorePause; wait.Sleep(ctx, pause) == nil; {
		pause = chorePause
		switch err := chore(ctx); {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, consensus.ErrFailed):
			return err
		case err != nil:
			k.opts.Logger.Warn("cannot free disk space", "chore", name, "err", err, "again in", failurePause)
			pause = failurePause
			k.failing.Store(name, err)
		default:
			k.failing.Delete(name)
		}
	}
	return nil
}

// Warnings names the chores whose last run has failed, sorted. It leaves out the errors, which may
// quote an application's data.
func (k *Keeper) Warnings() (all []string) {
	for name, err := range k.failing.Range {
		cause := "fails"
		if err := err.(error); errors.Is(err, consensus.ErrCorrupt) || pebble.IsCorruptionError(err) {
			cause = "meets corrupt data"
		}
		all = append(all, fmt.Sprintf("it cannot free disk space, because the task `%s` %s (its messages have the error)", name, cause))
	}
	slices.Sort(all)
	return all
}

// makeDue makes a snapshot of all applications if snapshot.every asks for one, or if new nodes need one.
func (k *Keeper) makeDue(ctx context.Context) error {
	every, newest, applied := k.opts.Config.Now().Snapshot.Every, k.snapshots.Newest(k.healthyApps()...), min(k.apps.Applied(), k.log.Status().Tail-1)
	if (every == 0 || applied < newest || uint64(applied-newest) < every) && !k.strands(newest, applied) {
		return nil
	}
	_, err := k.snapshots.Make(ctx)
	return err
}

// strands reports whether a new node could begin neither with this node's log nor with its newest snapshot. A recovery
// or a new application may have left none after the dropped payloads. Or a member has left since, and the new
// node would ask that member to confirm the snapshot.
func (k *Keeper) strands(newest, applied consensus.LSN) bool {
	switch after := k.log.ReplayableAfter(); {
	case after == 0 || applied <= newest || applied < after || !k.apps.Checked():
		return false
	case newest < after:
		return after > k.log.Trimmed()
	}
	segments := k.log.Segments()
	then, now := consensus.SegmentsAt(segments, newest), consensus.SegmentsAt(segments, applied)
	return slices.ContainsFunc(then[len(then)-1].Spec.Members, func(m consensus.Member) bool {
		_, stays := now[len(now)-1].Spec.Member(m.NodeKey)
		return !stays && len(m.NodeKey) > 0
	})
}

// release replaces the snapshots that keep too many deleted files on the disk. Under a steady load, those of
// boundPayloads keep about apps.retain_bytes, and go by themselves.
func (k *Keeper) release(ctx context.Context) error {
	limit := cmp.Or(2*k.opts.Config.Now().Apps.RetainBytes, math.MaxInt64)
	if usage, err := vfs.Default.GetDiskUsage(string(k.opts.Home)); err == nil && usage.AvailBytes < 2*uint64(k.opts.Config.Log.Reserve) {
		limit = 0
	}
	if !k.apps.Checked() {
		return nil
	}
	return k.snapshots.Release(ctx, limit)
}

// snapshotForBackup implements backup.WriterOptions.Snapshot.
func (k *Keeper) snapshotForBackup(ctx context.Context) (_ *snapshot.File, err error) {
	defer disk.Guard(&err)
	for !k.apps.Checked() { // right after the start
		if err := wait.Sleep(ctx, chorePause); err != nil {
			return nil, err
		}
	}
	info, err := k.snapshots.Make(ctx, slices.Sorted(maps.Keys(specs.Last(k.log).Apps))...)
	if err != nil {
		return nil, err
	}
	f, err := k.snapshots.Open(ctx, info)
	if err != nil {
		return nil, err
	}
	if err := backup.Complete(f); err != nil {
		k.snapshots.Discard(info) // or Make would return it again while the log is idle
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// healthyApps returns the names of the applications that neither have failed nor hang.
func (k *Keeper) healthyApps() (names []string) {
	open := k.apps.Running()
	for _, name := range slices.Sorted(maps.Keys(open)) {
		if open[name].Applier.Problem() == nil {
			names = append(names, name)
		}
	}
	return names
}

// Ineffective returns the settings about snapshots, trimming and the backup that lack their full effect,
// each with the reason. window is as in Options.
func Ineffective(c *config.Config, h home.Home, window uint64) map[string]string {
	why := make(map[string]string)
	switch {
	case c.Log.Retain == 0 && c.Log.Hold != config.DefaultHold:
		why["log.hold"] = "the log is never trimmed, because log.retain is 0"
	case c.Log.Retain == 0:
	case c.Snapshot.Every == 0 && c.Backup.URL == "":
		why["log.retain"] = "the log is trimmed only below a snapshot of all applications; set snapshot.every or backup.url"
	case c.Log.Retain < window:
		why["log.retain"] = fmt.Sprintf("the log also keeps the %d entries before the oldest snapshot (network.dedupWindow)", window)
	}
	if c.Apps.Retain > 0 && c.Snapshot.Every == 0 && c.Backup.URL == "" {
		why["apps.retain"] = "payloads are dropped only below a snapshot; set snapshot.every"
	}
	if c.Backup.URL == "" && c.Backup.Key != "" {
		why["backup.key"] = "there is no backup, because backup.url is empty"
	}
	for key, value := range map[string]uint64{"snapshot.every": c.Snapshot.Every, "log.retain": c.Log.Retain, "apps.retain": c.Apps.Retain} {
		if value > 0 && h == "" {
			why[key] = "a node without a home makes no snapshots"
		}
	}
	return why
}
