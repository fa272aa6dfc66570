package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
)

// Target describes the node to which a snapshot is restored.
type Target struct {
	Dir         string // of a node's data
	Log, Ledger string // names of the two directories in it

	Genesis       *genesis.Genesis
	LogOptions    consensus.StoreOptions // Restore sets directory, network, genesis and window
	LedgerOptions ledger.Options
	// OpenApp opens a new application other than the ledger, in the directory that will replace
	// Dir. from is the base of the segment that added the application. nil: there are no such
	// applications.
	OpenApp func(dir, name string, chain []consensus.Segment) (view.App, error)

	// MakeLog makes the log. nil: consensus.RestoreStore.
	MakeLog func(context.Context, consensus.StoreOptions, consensus.LogState) error
	// Keep reports whether the old content of Dir is kept under another name. Restore calls it
	// after MakeLog. nil: the old content is deleted.
	Keep func() bool
}

// Restore replaces the target's directory by the log and the applications of the file, and returns
// the ledger's head. It calls progress with the number of bytes of the ledger's snapshot that it
// has read. Errors: consensus.ErrWrongNetwork; ErrBad; those of MakeLog and of the disk.
//
// Restore makes and verifies everything in another directory and then exchanges the two. After an
// error or a crash, the old directory is unchanged once CleanUp has returned.
func (f *File) Restore(ctx context.Context, t Target, progress func(done, total uint64)) (*types.Header, error) {
	fresh := t.Dir + restoringSuffix
	err := os.RemoveAll(fresh)
	if err == nil {
		err = os.MkdirAll(fresh, 0o755)
	}
	if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	head, err := f.restore(ctx, t, fresh, progress)
	if err == nil {
		err = exchange(fresh, t.Dir, t.Keep != nil && t.Keep())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore: %w", err), os.RemoveAll(fresh))
	}
	return head, nil
}

// restore makes the log and the applications in the directory fresh.
func (f *File) restore(ctx context.Context, t Target, fresh string, progress func(done, total uint64)) (*types.Header, error) {
	id, err := t.Genesis.NetworkID()
	if err != nil {
		return nil, err
	}
	t.LogOptions.FS, t.LogOptions.Dir = vfs.Default, filepath.Join(fresh, t.Log)
	t.LogOptions.NetworkID, t.LogOptions.Genesis, t.LogOptions.Window = id, t.Genesis.Spec(), int(t.Genesis.Network.DedupWindow)
	makeLog := t.MakeLog
	if makeLog == nil {
		makeLog = consensus.RestoreStore
	}
	if err := makeLog(ctx, t.LogOptions, f.State); errors.Is(err, consensus.ErrInvalid) {
		return nil, fmt.Errorf("%w: %w", ErrBad, err)
	} else if err != nil {
		return nil, err
	}
	l, err := ledger.Open(filepath.Join(fresh, t.Ledger), t.Genesis, t.LedgerOptions)
	if err != nil {
		return nil, err
	}
	part := f.part(ledger.App)
	in := &countingReader{r: part, told: func(n uint64) { progress(n, uint64(part.Size())) }}
	if err = l.Restore(ctx, in); err == nil {
		err = f.agrees(l)
	}
	head := l.CurrentHeader()
	if err = errors.Join(err, l.Close()); err != nil {
		return nil, err
	}
	return head, f.restoreApps(ctx, t, fresh)
}

// restoreApps restores the applications beside the ledger.
func (f *File) restoreApps(ctx context.Context, t Target, fresh string) error {
	for _, name := range f.Apps() {
		if name == ledger.App {
			continue
		}
		if t.OpenApp == nil {
			return fmt.Errorf("%w: it has application %q, which cannot be opened here", ErrBad, name)
		}
		app, err := t.OpenApp(fresh, name, f.State.Segments)
		if err != nil {
			return err
		}
		if err := errors.Join(f.RestoreApp(ctx, name, app), app.Close()); err != nil {
			return err
		}
	}
	return nil
}

// RestoreApp restores one application beside the ledger, and compares it with the state of the log.
// app is new. The error is ErrBad, or the application's.
func (f *File) RestoreApp(ctx context.Context, name string, app view.App) error {
	if err := app.Restore(ctx, f.part(name)); err != nil {
		return fmt.Errorf("application %s: %w", name, err)
	}
	if at := app.Applied(); at != f.LSN {
		return fmt.Errorf("%w: its application %s is at lsn %d, the log at %d", ErrBad, name, at, f.LSN)
	}
	anchor, digest := app.Anchor()
	if known, ok := f.State.DigestAt(anchor); ok && known != digest {
		return fmt.Errorf("%w: its application %s has applied another log: at lsn %d that log has digest %v, and this one %v", ErrBad, name, anchor, digest, known)
	}
	return nil
}

// agrees checks the restored ledger against the state of the log.
func (f *File) agrees(l *ledger.Ledger) error {
	head := l.CurrentHeader()
	if l.Applied() != f.LSN || head.Hash() != f.Head {
		return fmt.Errorf("%w: its ledger has lsn %d and head %v, but its header has lsn %d and head %v", ErrBad, l.Applied(), head.Hash(), f.LSN, f.Head)
	}
	return agreesAt(head, f.State)
}

// agreesAt checks that a head can be the newest block of a log with this state.
func agreesAt(head *types.Header, state consensus.LogState) error {
	position, ok := ledger.PositionOf(head)
	if !ok {
		return nil // no entry has made a block yet
	}
	if position.LSN > state.LSN || position.UnixMilli > state.UnixMilli {
		return fmt.Errorf("%w: block %d has lsn %d and time %d ms, but the log ends at lsn %d and time %d ms", ErrBad, head.Number, position.LSN, position.UnixMilli, state.LSN, state.UnixMilli)
	}
	digest, known := state.DigestAt(position.LSN)
	if known && (head.ParentBeaconRoot == nil || consensus.Digest(*head.ParentBeaconRoot) != digest) {
		return fmt.Errorf("%w: at lsn %d the log has digest %v, but block %d has another digest", ErrBad, position.LSN, digest, head.Number)
	}
	return nil
}

// Suffixes of directories beside the data directory.
const (
	restoringSuffix = ".restoring"     // incomplete new data
	replacedSuffix  = ".replaced"      // old data, to be removed
	keepingSuffix   = ".replaced-keep" // old data, to be renamed to keptSuffix
	keptSuffix      = ".before-rejoin" // old data that the operator may use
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
		func() error { return consensus.SyncDir(vfs.Default, fresh) },
		func() error { return ignoreMissing(os.Rename(dir, old)) },
		func() error { return os.Rename(fresh, dir) },
		func() error { return consensus.SyncDir(vfs.Default, filepath.Dir(dir)) },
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
		if err = errors.Join(err, consensus.SyncDir(vfs.Default, filepath.Dir(dir))); err != nil {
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

// A countingReader reports the number of read bytes.
type countingReader struct {
	r    io.Reader
	n    uint64
	told func(uint64)
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if r.n += uint64(n); n > 0 {
		r.told(r.n)
	}
	return n, err
}
