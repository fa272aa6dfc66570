package memstate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// version is the first byte of a checkpoint. Kind.Format covers only what the machine saves.
const version = 3

func (a *app[M]) path() string { return a.env.FS.PathJoin(a.env.Dir, "checkpoint") }

// open loads the checkpoint, if there is one.
func (a *app[M]) open() error {
	f, err := a.env.FS.Open(a.path())
	if errors.Is(err, fs.ErrNotExist) {
		a.mu.state = &state[M]{env: a.env, create: a.create}
		a.mu.machine = a.mu.newMachine()
		return errors.Join(a.mu.renewImage(), makeDir(a.env.FS, a.env.Dir))
	}
	if err != nil {
		return err
	}
	defer f.Close()
	loaded, at, b, err := a.load(f)
	if err != nil {
		return fmt.Errorf("read %s: %w", a.path(), err)
	}
	a.mu.state, a.mu.at, a.mu.durable, a.mu.saved = loaded, at, at.Applied, len(b)
	return nil
}

// makeDir durably creates a directory and its parents.
func makeDir(files vfs.FS, dir string) error {
	parent := files.PathDir(dir)
	if _, err := files.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := errors.Join(makeDir(files, parent), files.MkdirAll(dir, 0o755)); err != nil {
		return err
	}
	return disk.SyncDir(files, parent)
}

// A prefix precedes the image and the journal in a checkpoint.
type prefix struct {
	At     position
	Before consensus.Digest
	Image  uint64 // length
}

// load checks a checkpoint and loads it into a new machine. It also returns the bytes of r.
func (a *app[M]) load(r io.Reader) (loaded *state[M], at position, b []byte, err error) {
	if b, err = io.ReadAll(r); err != nil {
		return nil, at, nil, err
	}
	var p prefix
	begin, end := 1+binary.Size(p), len(b)-sha256.Size
	if end < 1 || sha256.Sum256(b[:end]) != [sha256.Size]byte(b[end:]) {
		return nil, at, nil, fmt.Errorf("%w: the state does not match its hash", consensus.ErrCorrupt)
	}
	if b[0] != version { // all versions end with the hash
		return nil, at, nil, consensus.CheckVersion("the format of the checkpoint", uint32(b[0]), version)
	}
	if _, err := binary.Decode(b[1:end], binary.BigEndian, &p); err != nil || p.Image > uint64(end-begin) {
		return nil, at, nil, fmt.Errorf("%w: the image is cut off", consensus.ErrCorrupt)
	}
	rest, loaded := b[begin:end], &state[M]{env: a.env, create: a.create}
	return loaded, p.At, b, loaded.rebuild(p.Before, rest[:p.Image], rest[p.Image:])
}

// save returns a checkpoint and its position.
func (a *app[M]) save() (b []byte, at position, err error) {
	err = a.use(func() (err error) {
		at = a.mu.at
		b, err = binary.Append([]byte{version}, binary.BigEndian, prefix{at, a.mu.before, uint64(len(a.mu.image))})
		b = slices.Concat(b, a.mu.image, a.mu.journal)
		return err
	})
	if err != nil {
		return nil, at, err
	}
	sum := sha256.Sum256(b)
	return append(b, sum[:]...), at, nil
}

// checkpoint makes the present state durable. Reads go on while the file is written.
func (a *app[M]) checkpoint() error {
	a.writing.Lock()
	defer a.writing.Unlock()
	b, at, err := a.save()
	if err != nil {
		return err
	}
	return a.store(b, at)
}

// store replaces the file. A failure goes to Env.Fatal. The caller holds writing.
func (a *app[M]) store(b []byte, at position) error {
	err := a.replaceFile(b)
	if err != nil {
		err = fmt.Errorf("write %s: %w: %w", a.path(), consensus.ErrFailed, err)
		if a.env.Fatal != nil {
			a.env.Fatal(err)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.err = cmp.Or(a.mu.err, err); err == nil {
		a.mu.durable, a.mu.saved, a.mu.applied = at.Applied, len(b), 0
	}
	return err
}

func (a *app[M]) replaceFile(b []byte) error {
	fresh := a.path() + ".new"
	f, err := a.env.FS.Create(fresh, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(slices.Clone(b)) // a vfs.File may change its argument, and a restored machine keeps b
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := a.env.FS.Rename(fresh, a.path()); err != nil {
		return err
	}
	return disk.SyncDir(a.env.FS, a.env.Dir)
}

// Capture implements apps.App.
func (a *app[M]) Capture(context.Context) (apps.Snapshot, error) {
	b, _, err := a.save()
	if err != nil {
		return nil, err
	}
	return snapshot(b), nil
}

type snapshot []byte

// Write implements apps.Snapshot.
func (s snapshot) Write(_ context.Context, w io.Writer) error {
	_, err := w.Write(s)
	return err
}

// Release implements apps.Snapshot.
func (snapshot) Release() {}

// Restore implements apps.App. The new machine replaces the old one only after it is loaded and
// stored.
func (a *app[M]) Restore(_ context.Context, r io.Reader) error {
	a.writing.Lock()
	defer a.writing.Unlock()
	loaded, at, b, err := a.load(r)
	if err = errors.Join(err, a.use(func() error { return nil })); err == nil {
		err = a.store(b, at)
	}
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.state, a.mu.at = loaded, at
	return nil
}
