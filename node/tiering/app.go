package tiering

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/singleflight"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/backup"
	"ledgerd/node/snapshot"
)

// An app has the files of one application.
type app struct {
	*Files
	name   string
	format filestore.Format
	evicts bool
	store  *filestore.Store
	record *record
	logger *slog.Logger

	last    atomic.Pointer[survey]
	pinned  atomic.Pointer[filestore.List] // of a snapshot on its way to the backup
	listing atomic.Pointer[listing]
	doubts  atomic.Bool        // a read from the backup has failed since the listing
	failing [2]atomic.Bool     // by loop
	awayAt  atomic.Int64       // when the backup last failed to answer a read, in Unix seconds
	missed  chan struct{}      // is notified when another node asks in vain for a retired file
	storing singleflight.Group // by file
}

func (t *Files) openApp(kind apps.Kind) (_ *app, err error) {
	c := t.opts.Config.Backup
	a := &app{Files: t, name: kind.Name, format: *kind.Files, evicts: slices.Contains(c.Evict, kind.Name), logger: t.opts.Logger.With("app", kind.Name)}
	a.missed = make(chan struct{}, 1)
	a.last.Store(new(survey))
	a.listing.Store(new(listing))
	a.pinned.Store(new(filestore.List))
	if a.record, err = loadRecord(t.opts.Home, a.name, c.URL); err != nil {
		a.logger.Warn("the node has lost its record of the stored files, and reads them from the backup again", "err", err)
	}
	if a.evicts {
		a.record.rely(true)
	}
	a.store, err = filestore.Open(t.opts.Home.FilesDir(a.name), filestore.Options{
		Format: a.format, Fetch: a.fetch, CacheBytes: c.Cache, Repaired: t.opts.Repaired, Logger: a.logger,
		Keep: func(f filestore.File) bool {
			f, listed := a.last.Load().Find(f.Name)
			return listed && a.belongsOnDisk(f) && a.spare() > 0
		},
	})
	if err != nil {
		return nil, err
	}
	return a, a.keepInherited()
}

// keepInherited links the files into a second directory if the home has no log. The operator has then moved the data
// away, and may want them back, but the next state would retire their files (invariant 5).
func (a *app) keepInherited() error {
	files, dir := a.store.All(), a.opts.Home.KeptFilesDir(a.name)
	if _, err := os.Stat(a.opts.Home.LogDir()); len(files) == 0 || !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	kept, err := filestore.Open(dir, filestore.Options{})
	if err != nil {
		return err
	}
	for name := range files {
		if err := kept.Link(name, filepath.Join(a.opts.Home.FilesDir(a.name), name.String())); err != nil {
			return err
		}
	}
	a.logger.Warn("the closed files of the earlier data are kept; delete them together with those data", "dir", dir)
	return kept.Sync()
}

// inherited returns a verified file of keepInherited, or nil.
func (a *app) inherited(name filestore.Name) []byte {
	data, err := os.ReadFile(filepath.Join(a.opts.Home.KeptFilesDir(a.name), name.String()))
	if err != nil || a.format.Verify(name, data) != nil {
		return nil
	}
	return data
}

func (a *app) belongsOnDisk(f filestore.File) bool {
	return f.Tier == filestore.Local || f.Tier == filestore.Evictable && !a.evicts
}

// sound reports whether the disk has a file, without known damage.
func (a *app) sound(name filestore.Name) bool {
	c, local := a.store.Local(name)
	return local && !c.Damaged
}

// spare returns the bytes that old files may take before the disk nears the point where the node refuses writes.
func (a *app) spare() int64 {
	dir := a.opts.Home.FilesDir(a.name)
	for _, dir := range []string{dir, filepath.Dir(dir), string(a.opts.Home)} { // the first that exists; each may be a mount point
		if usage, err := vfs.Default.GetDiskUsage(dir); err == nil {
			return int64(usage.AvailBytes) - 2*a.opts.Config.Log.Reserve - 8*filestore.MaxBytes
		}
	}
	return math.MaxInt64
}

// A survey says which files a state has, and where they are. It is never changed.
type survey struct {
	of    *apply.Applier  // nil: the application has not run, or is removed
	epoch consensus.Epoch // of the log's last segment
	filestore.List
	consensus.FileHealth
	lacking  uint64           // files that are neither sound on the disk nor in the backup
	replayed []filestore.File // retired since the backup's newest snapshot, so a restore may still read them
}

// survey renews a.last. It keeps the list of an application that does not run.
func (a *app) survey() *survey {
	state, applier := a.opts.Running(a.name)
	s, listing := &survey{of: applier, epoch: a.epoch()}, a.listing.Load()
	if lister, ok := state.(filestore.Lister); ok {
		s.List = lister.Files()
	} else if last := a.last.Load(); !a.removed() {
		s.of, s.List = last.of, last.List
	}
	for _, f := range s.Closed {
		o, known := a.record.get(f.Name)
		unread := o == object{} && (known || a.place != nil && listing.begun.IsZero())
		size, inBackup := uint64(min(max(f.Size, 1), filestore.MaxBytes)), o.sound() || unread
		if o.sound() {
			s.Stored += size
		}
		switch evicted := inBackup && listing.err == nil && !a.belongsOnDisk(f); { // invariant 6
		case a.sound(f.Name):
			s.Local += size
		case evicted && o.sound() && listing.epoch == s.epoch:
			s.Evicted += size
		case evicted:
			s.Unverified += size
		case f.Tier == filestore.Pruned:
			s.Pruned += size
		default:
			if s.Missing += size; !inBackup {
				s.lacking++
			}
		}
	}
	if state != nil && !a.evicts && s.Missing == 0 {
		a.record.rely(false)
	}
	for _, f := range a.record.guarded() {
		if s.Retired(f.Name) {
			s.replayed = append(s.replayed, f)
		}
	}
	if a.place != nil && (a.evicts || s.Evicted+s.Unverified > 0) {
		if place, err := a.place(); err == nil {
			s.Place = place.ID()
		}
	}
	for state, size := range map[string]uint64{"local": s.Local, "evicted": s.Evicted, "unverified": s.Unverified, "missing": s.Missing, "pruned": s.Pruned, "stored": s.Stored} {
		a.bytes.WithLabelValues(a.name, state).Set(float64(size))
	}
	a.last.Store(s)
	return s
}

// current reports whether a survey is of the state that runs now (invariant 3).
func (a *app) current(s *survey) bool {
	_, applier := a.opts.Running(a.name)
	return applier == s.of
}

// removed reports whether the network has had the application, and has it no longer.
func (a *app) removed() bool {
	segments, runs := a.opts.Segments(), func(s consensus.Segment) bool { return s.Spec.Runs(a.name) }
	return slices.ContainsFunc(segments, runs) && !runs(segments[len(segments)-1])
}

// collect makes a survey, and removes the files that nothing names.
func (a *app) collect(ctx context.Context, snapshots *snapshot.Manager) error {
	names, s := slices.Collect(maps.Keys(a.store.All())), a.survey()
	a.store.FitCache(s.List, a.spare())
	gone := s.of == nil && a.removed()
	if names = slices.DeleteFunc(names, func(name filestore.Name) bool { return !gone && !s.Retired(name) }); len(names) == 0 {
		return nil
	}
	return snapshots.Unnamed(ctx, a.name, names, func(name filestore.Name) error {
		if _, pinned := a.pinned.Load().Find(name); pinned || !a.current(s) {
			return nil
		}
		return a.store.Remove(name)
	})
}

// offerPause bounds the snapshots that other nodes can cause.
const offerPause = 5 * time.Minute

// offer makes a snapshot for a node that has missed a retired file. If its replay reads that file, as a compaction
// does, it can only continue from a later state.
func (a *app) offer(ctx context.Context, snapshots *snapshot.Manager) {
	for {
		select {
		case <-a.missed:
		case <-ctx.Done():
			return
		}
		if _, err := snapshots.Make(ctx, a.name); err != nil && ctx.Err() == nil {
			a.logger.Warn("cannot make a snapshot for a node that lacks a deleted file", "err", err)
		}
		_ = wait.Sleep(ctx, offerPause)
	}
}

const (
	// A loop rests for roundPause, and for filePause more for each file, so that many files cost no more time.
	roundPause, filePause = time.Second, 50 * time.Microsecond
	remindEvery           = 10 * time.Minute // of a lasting failure
)

// repeat runs one of the two loops until ctx ends.
func (a *app) repeat(ctx context.Context, loop int, step func(context.Context) error) {
	for told := (time.Time{}); ; {
		err := step(ctx)
		if ctx.Err() != nil {
			return
		}
		if failed := a.failing[loop].Swap(err != nil); err != nil && (!failed || time.Since(told) > remindEvery) {
			told = time.Now()
			a.logger.Error("cannot copy, store or evict closed files; the node tries again", "err", err)
		}
		if wait.Sleep(ctx, roundPause+time.Duration(len(a.last.Load().Closed))*filePause) != nil {
			return
		}
	}
}

// The sources of a fetch, in its metric.
const fromBackup, fromPeer, fromNone = "backup", "peer", "none"

// A reader waits backupPatience for the backup before it asks the other nodes. For awayFor, they then come first.
const backupPatience, awayFor = 10 * time.Second, 30 * time.Second

// fetch implements filestore.Options.Fetch.
func (a *app) fetch(ctx context.Context, f filestore.File) ([]byte, error) {
	data := a.inherited(f.Name)
	if data != nil {
		return data, nil
	}
	var errs []error
	try := func(ctx context.Context, source string, read func(context.Context, filestore.Name) ([]byte, error)) (err error) {
		if data, err = read(ctx, f.Name); err == nil {
			a.fetches.WithLabelValues(source).Inc()
		}
		errs = append(errs, err)
		return err
	}
	backupLast := a.place != nil
	if o, known := a.record.get(f.Name); backupLast && known && !o.Lost && !a.alone() && time.Since(time.Unix(a.awayAt.Load(), 0)) > awayFor {
		short, cancel := context.WithTimeout(ctx, backupPatience)
		defer cancel()
		if err := try(short, fromBackup, a.readBack); err == nil {
			return data, nil
		} else if backupLast = short.Err() != nil; !badObject(err) {
			a.awayAt.Store(time.Now().Unix())
		}
	}
	if try(ctx, fromPeer, a.askPeers) == nil || backupLast && try(ctx, fromBackup, a.readBack) == nil {
		return data, nil
	}
	a.fetches.WithLabelValues(fromNone).Inc()
	return nil, errors.Join(errs...)
}

func badObject(err error) bool { return errors.Is(err, backup.ErrBad) || errors.Is(err, backup.ErrKey) }

// readBack returns a verified file from the backup, and records the result.
func (a *app) readBack(ctx context.Context, name filestore.Name) ([]byte, error) {
	place, err := a.place()
	if err != nil {
		return nil, fmt.Errorf("open the backup: %v", err) // no object is at fault
	}
	o, _ := a.record.get(name)
	data, err := place.ReadFile(ctx, a.name, name, a.verifier(name, o.Sum))
	if badObject(err) && a.record.lose(name) {
		a.logger.Error("the backup has lost a closed file; the node stores it again, if it finds a copy", "err", err)
	}
	if err != nil && o.sound() {
		a.doubts.Store(true)
	}
	return data, err
}

// verifier returns the check of an object's content, which records a sound object. known is the sum of
// bytes that the format has accepted before, which may have taken far longer.
func (a *app) verifier(name filestore.Name, known sum) func([]byte) error {
	return func(data []byte) error {
		have := sumOf(data)
		if have != known {
			if err := a.format.Verify(name, data); err != nil {
				return err
			}
		}
		a.record.confirm(name, have)
		return nil
	}
}

// backUp returns nil once it has read a file from the backup, and has verified it (invariant 1). If it must, it
// stores the file first.
func (a *app) backUp(ctx context.Context, f filestore.File) error {
	_, err, _ := a.storing.Do(f.String(), func() (_ any, err error) {
		var unread error
		if _, known := a.record.get(f.Name); known || !a.sound(f.Name) {
			if _, unread = a.readBack(ctx, f.Name); !badObject(unread) {
				return nil, unread
			}
		}
		var data []byte
		if a.store.Has(f.Name) {
			data, err = a.store.Load(ctx, f)
		} else if data = a.inherited(f.Name); data == nil {
			data, err = a.askPeers(ctx, f.Name) // past the cache, which belongs to the clients
		}
		if err != nil {
			return nil, errors.Join(unread, err)
		}
		return nil, a.writer.PutFile(ctx, a.name, f.Name, data, a.verifier(f.Name, sumOf(data)))
	})
	return err
}
