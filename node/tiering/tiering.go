package tiering

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/network"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// Options of Open. Only Home and Registerer may be zero.
type Options struct {
	Home    home.Home // "": no application gets a store
	Genesis *network.Genesis
	Catalog specs.Catalog
	Config  *config.Config
	// Running returns an application that is open, has been compared with the log, and has no problem; or nil.
	Running  func(app string) (apps.App, *apply.Applier)
	Segments func() []consensus.Segment // of the log
	Repaired func()                     // counts a repair

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Writer is the part of *backup.Writer that stores closed files.
type Writer interface {
	Ready() error
	Health() consensus.BackupHealth
	PutFile(ctx context.Context, app string, name filestore.Name, content []byte, verify func([]byte) error) error
}

// Files has the closed files of all applications of a node. The node calls Connect and UseWriter while it opens,
// if it has peers or writes a backup. The other methods may be called concurrently.
type Files struct {
	opts   Options
	apps   map[string]*app
	peers  *peers // nil: none
	writer Writer // nil: none

	place   func() (*backup.Backup, error) // opens the backup at the first call; nil: there is none
	opened  atomic.Pointer[backup.Backup]
	bytes   *prometheus.GaugeVec
	fetches *prometheus.CounterVec
}

// Open opens the stores. It does not reach the backup. Errors: config.Error, and the disk's.
func Open(opts Options) (*Files, error) {
	t, set := &Files{opts: opts, apps: make(map[string]*app)}, metric.NewSet(opts.Registerer, "files")
	t.bytes = metric.Add(set, prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "ledgerd_files_bytes",
		Help: "Closed files of an application. Each is local, evicted, unverified, missing or pruned. It is also stored, once the node has read it back from its backup.",
	}, []string{"app", "state"}))
	t.fetches = set.Counters("fetches_total", "Closed files that the disk and the cache have lacked, by their source: backup, peer, or none.", "source")
	for _, source := range []string{fromBackup, fromPeer, fromNone} {
		t.fetches.WithLabelValues(source)
	}
	for _, name := range opts.Config.Backup.Evict {
		if kind, _ := opts.Catalog.App(name); kind.Files == nil {
			return nil, &config.Error{Key: "backup.evict", Reason: fmt.Sprintf("%q is no application with files that a node can evict", name)}
		}
	}
	if opts.Config.Backup.URL != "" {
		t.place = sync.OnceValues(func() (*backup.Backup, error) {
			b, err := backup.Open(backup.PlaceOf(opts.Config), opts.Genesis)
			t.opened.Store(b)
			return b, err
		})
	}
	for _, kind := range opts.Catalog.Apps {
		if kind.Files != nil && opts.Home != "" {
			a, err := t.openApp(kind)
			if err != nil {
				return nil, err
			}
			t.apps[kind.Name] = a
		}
	}
	return t, set.Err()
}

// UseWriter lets the node store files in its backup, and evict them.
func (t *Files) UseWriter(w Writer) { t.writer = w }

// Store returns the apps.Env.Files of an application, which may be nil.
func (t *Files) Store(app string) *filestore.Store {
	if a := t.apps[app]; a != nil {
		return a.store
	}
	return nil
}

// Load is a snapshot.Loader.
func (t *Files) Load(ctx context.Context, app string, f filestore.File) ([]byte, error) {
	return t.apps[app].store.Load(ctx, f)
}

// Run moves the files to where they belong, until ctx ends.
func (t *Files) Run(ctx context.Context, snapshots *snapshot.Manager) {
	var loops sync.WaitGroup
	for _, a := range t.apps {
		loops.Go(func() { a.repeat(ctx, 0, func(ctx context.Context) error { return a.collect(ctx, snapshots) }) })
		loops.Go(func() { a.repeat(ctx, 1, newMover(a).round) })
		loops.Go(func() { a.offer(ctx, snapshots) })
	}
	loops.Wait()
	for _, a := range t.apps {
		if err := a.record.save(); err != nil {
			a.logger.Warn("the next start reads some closed files from the backup again", "err", err)
		}
	}
}

// Close ends the fetches and the connections.
func (t *Files) Close() (err error) {
	for _, a := range t.apps {
		err = errors.Join(err, a.store.Close())
	}
	if b := t.opened.Load(); b != nil {
		err = errors.Join(err, b.Close())
	}
	if t.peers != nil {
		t.peers.close()
	}
	return err
}

// Health says where the files of an application were at the last survey. It waits only for a state or a segment
// that has had none, which must not seem complete.
func (t *Files) Health(app string) (h consensus.FileHealth) {
	if a := t.apps[app]; a != nil {
		s := a.last.Load()
		if _, now := t.opts.Running(app); now != nil && (now != s.of || s.epoch != t.epoch()) {
			s = a.survey()
		}
		h = s.FileHealth
	}
	return h
}

// Warnings names the applications whose files the node fails to move, sorted. It does not block.
func (t *Files) Warnings() (all []string) {
	for _, name := range slices.Sorted(maps.Keys(t.apps)) {
		if a := t.apps[name]; a.failing[0].Load() || a.failing[1].Load() {
			all = append(all, fmt.Sprintf("it cannot copy, store or evict closed files of %s (its messages have the error)", name))
		}
	}
	return all
}

// Checks returns the steps that read the files on the disk again.
func (t *Files) Checks(ctx context.Context) (checks []disk.Check) {
	for _, a := range t.apps {
		for _, f := range a.last.Load().Closed {
			if _, local := a.store.Local(f.Name); local {
				checks = append(checks, disk.Check{Name: fmt.Sprintf("%s/%012d", a.name, f.ID), Run: func(pace disk.Pace) error { return a.store.Scrub(ctx, f, pace) }})
			}
		}
	}
	return checks
}

// BackUp implements backup.Files. The mover stores a missing file once it has got it.
func (t *Files) BackUp(ctx context.Context, s *snapshot.File) error {
	for name, list := range s.Files {
		t.apps[name].pinned.Store(&list)
		defer t.apps[name].pinned.Store(new(filestore.List))
	}
	for name, list := range s.Files {
		a := t.apps[name]
		err := forEach(ctx, list.Closed, func(ctx context.Context, f filestore.File) error {
			if a.record.stored(f.Name) || !a.sound(f.Name) {
				return nil
			} else if err := a.backUp(ctx, f); !errors.Is(err, filestore.ErrUnavailable) || a.sound(f.Name) {
				return err
			}
			return nil // it has turned out to be damaged
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Guard implements backup.Files.
func (t *Files) Guard(lists map[string]filestore.List) {
	for name, a := range t.apps {
		a.record.guard(lists[name].Closed)
		a.survey()
	}
}

// Broken implements backup.Files. While the node lacks files, the next snapshot would be no better.
func (t *Files) Broken() bool {
	for _, a := range t.apps {
		if s := a.last.Load(); s.lacking == 0 && slices.ContainsFunc(s.replayed, func(f filestore.File) bool { return !a.record.stored(f.Name) }) {
			return true
		}
	}
	return false
}

// Retired implements backup.Files.
func (t *Files) Retired(app string, name filestore.Name) bool {
	return t.apps[app] != nil && t.apps[app].last.Load().Retired(name)
}

// Evicted implements backup.Files.
func (t *Files) Evicted() bool {
	for _, a := range t.apps {
		gone := func(name filestore.Name) bool { return !a.sound(name) && !a.last.Load().Retired(name) }
		// A window removes files too. Without it, a retired file would count until the application runs.
		if (a.record.relied() || a.format.Chained) && slices.ContainsFunc(a.record.names(), gone) {
			return true
		}
	}
	return false
}

// Lacking implements backup.Files.
func (t *Files) Lacking() (files uint64) {
	for _, a := range t.apps {
		files += a.last.Load().lacking
	}
	return files
}

// Restore puts the files of a restored state on the disk of a stopped node. source returns a verified file, or nil
// if it lacks it. stored are the files in the node's own backup, where the evictable ones may stay. Restore returns
// the number of files that the node still lacks. progress gets numbers of files.
func (t *Files) Restore(ctx context.Context, app string, list filestore.List, stored []filestore.Name, source snapshot.Loader, progress func(done, total uint64)) (lacking int, err error) {
	a, stays := t.apps[app], make(map[filestore.Name]bool)
	for _, name := range stored {
		stays[name] = true
	}
	wanted := slices.DeleteFunc(slices.Clone(list.Closed), func(f filestore.File) bool { // the mover stores a pruned file, if there is a backup
		return f.Tier == filestore.Pruned && t.place == nil || stays[f.Name] && !a.belongsOnDisk(f)
	})
	var mu sync.Mutex
	var done uint64
	err = forEach(ctx, wanted, func(ctx context.Context, f filestore.File) error {
		data, err := source(ctx, app, f)
		if data != nil && err == nil {
			err = a.store.Add(f.Name, data)
		}
		mu.Lock()
		defer mu.Unlock()
		if done++; !a.sound(f.Name) && f.Tier != filestore.Pruned {
			lacking++
		}
		progress(done, uint64(len(wanted)))
		return err
	})
	if len(stored) > 0 { // the first start must know that it relies on the backup
		a.record.compare(stored, time.Now(), list)
	}
	return lacking, errors.Join(err, a.store.Sync(), a.record.save())
}

// transfers run at a time. Each needs memory for a few copies of its file.
const transfers = 2

// forEach calls do for some files at a time, until it fails.
func forEach(ctx context.Context, files []filestore.File, do func(context.Context, filestore.File) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(transfers)
	for _, f := range files {
		if running.Err() == nil {
			g.Go(func() error { return do(running, f) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}
