package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/store"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

// Target describes the node to which a snapshot is restored.
type Target struct {
	Dir string // of a node's data
	// Log opens the node's log. Restore puts the last element of its Dir into the new directory.
	Log store.Options
	// Catalog has the applications of the node's program.
	Catalog specs.Catalog
	// OpenApp opens a new application in the directory that will replace Dir.
	OpenApp func(dir, name string, segments []consensus.Segment) (apps.App, error)

	// MakeLog makes the log. nil: store.Restore.
	MakeLog func(context.Context, store.Options, store.LogState) error
	// Files gets the closed files of each restored application that has some. An error ends the restore. nil: the
	// node fetches them when it runs.
	Files func(app string, list filestore.List) error
	// Finish is called with the new directory when it is complete and verified. An error ends the
	// restore. It may be nil.
	Finish func(dir string) error
	// Keep reports whether the old content of Dir is kept under another name. Restore calls it
	// after MakeLog. nil: the old content is deleted.
	Keep func() bool
}

// Restore replaces the target's directory by the log and the applications of the file. It returns
// the head of the apply.Blockchain among them, or nil. It calls progress with the position in the
// file. Errors: consensus.ErrWrongNetwork, consensus.ErrVersion, specs.ErrUnknown, ErrBad; the errors of
// MakeLog, of the applications and of the disk.
//
// Restore makes and verifies everything in another directory and then exchanges the two. After an
// error or a crash, the old directory is unchanged once CleanUp has returned.
func (f *File) Restore(ctx context.Context, t Target, progress func(done, total uint64)) (*apply.Head, error) {
	fresh := t.Dir + restoringSuffix
	err := os.RemoveAll(fresh)
	if err == nil {
		err = os.MkdirAll(fresh, home.DirMode())
	}
	if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	head, err := f.restore(ctx, t, fresh, progress)
	if err == nil && t.Finish != nil {
		err = t.Finish(fresh)
	}
	if err == nil {
		err = exchange(fresh, t.Dir, t.Keep != nil && t.Keep())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore: %w", err), os.RemoveAll(fresh))
	}
	return head, nil
}

// restore makes the log and the applications in the directory fresh.
func (f *File) restore(ctx context.Context, t Target, fresh string, progress func(done, total uint64)) (head *apply.Head, err error) {
	t.Log.Dir = filepath.Join(fresh, filepath.Base(t.Log.Dir))
	if t.MakeLog == nil {
		t.MakeLog = store.Restore
	}
	if err := t.MakeLog(ctx, t.Log, f.State); errors.Is(err, consensus.ErrInvalid) {
		return nil, fmt.Errorf("%w: %w", ErrBad, err)
	} else if err != nil {
		return nil, err
	}
	last := f.State.Segments[len(f.State.Segments)-1].Spec
	if err := t.Catalog.Supports(last); err != nil {
		return nil, err
	}
	for _, kind := range t.Catalog.Apps {
		if _, has := f.parts[kind.Name]; kind.Essential && last.Runs(kind.Name) && !has {
			return nil, fmt.Errorf("%w: it lacks application %s", ErrBad, kind.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.parts)) {
		kind, err := t.Catalog.App(name)
		if err != nil {
			return nil, err
		}
		app, err := t.OpenApp(fresh, name, f.State.Segments)
		if err != nil {
			return nil, err
		}
		err = f.RestoreApp(ctx, kind, app, progress)
		if err == nil && t.Files != nil && len(f.Files[name].Closed) > 0 {
			err = t.Files(name, listOf(app))
		}
		if chain, ok := app.(apply.Blockchain); ok && err == nil {
			head = new(chain.Head())
		}
		if err := errors.Join(err, app.Close()); err != nil {
			return nil, err
		}
	}
	if head != nil && head.UnixMilli > f.State.UnixMilli {
		return nil, fmt.Errorf("%w: block %d has time %d ms, but the log ends at %d ms", ErrBad, head.Block, head.UnixMilli, f.State.UnixMilli)
	}
	return head, nil
}

// RestoreApp restores one application, and compares it with the state of the log and with its
// Attestation. app is new.
// Errors: ErrBad, consensus.ErrVersion, and the application's.
func (f *File) RestoreApp(ctx context.Context, kind apps.Kind, app apps.App, progress func(done, total uint64)) error {
	name := kind.Name
	part, has := f.parts[name]
	if !has {
		return fmt.Errorf("%w: it lacks application %s", ErrBad, name)
	}
	if err := consensus.CheckVersion("the snapshot of application "+name, part.Format, kind.Format); err != nil {
		return err
	}
	in := &metric.CountingReader{R: f.part(name), Count: uint64(part.at), Report: func(n uint64) { progress(n, uint64(f.Size)) }}
	if err := app.Restore(ctx, in); err != nil {
		return fmt.Errorf("application %s: %w", name, err)
	}
	lastEntry, digest := app.LastEntry()
	if at := app.Applied(); at != f.LSN || lastEntry > f.LSN {
		return fmt.Errorf("%w: its application %s is at lsn %d, the log at %d", ErrBad, name, max(at, lastEntry), f.LSN)
	}
	if known, ok := f.State.DigestAt(lastEntry); lastEntry > 0 && ok && known != digest { // 0: it has had no entry
		return fmt.Errorf("%w: its application %s has applied another log: at lsn %d that log has digest %v, and this one %v", ErrBad, name, lastEntry, digest, known)
	}
	if have, err := app.StateHash(); err != nil || have != part.StateHash {
		return cmp.Or(err, fmt.Errorf("%w: its application %s has the state hash %v, but the file says %v", ErrBad, name, have, part.StateHash))
	}
	if list, named := listOf(app), f.Files[name]; (part.ListSize > 0 || len(list.Closed) > 0) && !sameFiles(list, named) {
		return fmt.Errorf("%w: its application %s has other closed files than the file says", ErrBad, name)
	}
	return nil
}

// Suffixes of directories beside the data directory.
const (
	restoringSuffix = ".restoring"     // incomplete new data
	replacedSuffix  = ".replaced"      // old data, to be removed
	keepingSuffix   = ".replaced-keep" // old data, to be renamed to keptSuffix
	keptSuffix      = home.KeptSuffix  // old data that the operator may use
)

// exchange replaces dir by the directory fresh, and keeps or removes the old content. After a crash
// between two steps, CleanUp completes or reverts the exchange.
func exchange(fresh, dir string, keep bool) error {
	for _, step := range exchangeSteps(fresh, dir, keep) {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func exchangeSteps(fresh, dir string, keep bool) []func() error {
	old := dir + replacedSuffix
	if keep {
		old = dir + keepingSuffix
	}
	return []func() error{
		func() error { return CleanUp(dir, fresh) },
		func() error { return disk.SyncDir(vfs.Default, fresh) },
		func() error { return ignoreMissing(os.Rename(dir, old)) },
		func() error { return os.Rename(fresh, dir) },
		func() error { return disk.SyncDir(vfs.Default, filepath.Dir(dir)) },
		func() error { return CleanUp(dir) },
	}
}

// CleanUp completes or reverts a Restore into dir that a crash has interrupted. The directory then
// has either the old or the new data. CleanUp does not remove the directories in but.
func CleanUp(dir string, but ...string) error {
	_, err := os.Lstat(dir)
	there := err == nil
	if err := ignoreMissing(err); err != nil {
		return err
	}
	for _, suffix := range []string{replacedSuffix, keepingSuffix} {
		old := dir + suffix
		if _, err := os.Lstat(old); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var err error
		switch {
		case !there:
			err, there = os.Rename(old, dir), true
		case suffix == keepingSuffix:
			err = keep(old, dir+keptSuffix)
		default:
			err = os.RemoveAll(old)
		}
		if err = errors.Join(err, disk.SyncDir(vfs.Default, filepath.Dir(dir))); err != nil {
			return fmt.Errorf("clean up after a restore of %s: %w", dir, err)
		}
	}
	if fresh := dir + restoringSuffix; !slices.Contains(but, fresh) {
		return os.RemoveAll(fresh)
	}
	return nil
}

// keep renames a directory. If the name exists, it appends a number.
func keep(dir, name string) error {
	for to, i := name, 1; ; to, i = fmt.Sprintf("%s.%d", name, i), i+1 {
		if _, err := os.Lstat(to); errors.Is(err, fs.ErrNotExist) {
			return os.Rename(dir, to)
		} else if err != nil {
			return err
		}
	}
}
