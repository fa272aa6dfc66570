package viewmem

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// version is the first byte of a checkpoint. AppKind.Format covers only what the machine saves.
const version = 1

func (a *app[M]) path() string { return a.env.FS.PathJoin(a.env.Dir, "checkpoint") }

// open loads the checkpoint, if there is one.
func (a *app[M]) open() error {
	f, err := a.env.FS.Open(a.path())
	if errors.Is(err, fs.ErrNotExist) {
		a.mu.machine = a.create(a.env)
		return makeDir(a.env.FS, a.env.Dir)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	machine, at, b, err := a.load(f)
	if err != nil {
		return fmt.Errorf("read %s: %w", a.path(), err)
	}
	a.mu.machine, a.mu.at, a.mu.durable, a.mu.saved = machine, at, at.Applied, len(b)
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
	return consensus.SyncDir(files, parent)
}

// load checks a checkpoint and loads it into a new machine. It also returns the bytes of r.
func (a *app[M]) load(r io.Reader) (machine M, at position, b []byte, err error) {
	if b, err = io.ReadAll(r); err != nil {
		return machine, at, nil, err
	}
	if len(b) > 0 && b[0] != version {
		return machine, at, nil, consensus.CheckVersion("the format of the checkpoint", uint32(b[0]), version)
	}
	end := len(b) - sha256.Size
	if end <= binary.Size(at) || sha256.Sum256(b[:end]) != [sha256.Size]byte(b[end:]) {
		return machine, at, nil, fmt.Errorf("%w: the state does not match its hash", consensus.ErrCorrupt)
	}
	in, machine := bytes.NewReader(b[1:end]), a.create(a.env)
	err = errors.Join(binary.Read(in, binary.BigEndian, &at), machine.Load(in))
	return machine, at, b, err
}

// save returns a checkpoint and its position.
func (a *app[M]) save() (b []byte, at position, err error) {
	out := bytes.NewBuffer([]byte{version})
	err = a.use(func() error {
		at = a.mu.at
		return errors.Join(binary.Write(out, binary.BigEndian, at), a.mu.machine.Save(out))
	})
	if err != nil {
		return nil, at, fmt.Errorf("save the machine: %w", err)
	}
	sum := sha256.Sum256(out.Bytes())
	return append(out.Bytes(), sum[:]...), at, nil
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

// store replaces the file. A failure goes to AppEnv.Fatal. The caller holds writing.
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
		a.mu.durable, a.mu.saved, a.mu.played = at.Applied, len(b), 0
	}
	return err
}

func (a *app[M]) replaceFile(b []byte) error {
	fresh := a.path() + ".new"
	f, err := a.env.FS.Create(fresh, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := a.env.FS.Rename(fresh, a.path()); err != nil {
		return err
	}
	return consensus.SyncDir(a.env.FS, a.env.Dir)
}

// Capture implements view.App.
func (a *app[M]) Capture(context.Context) (view.Snapshot, error) {
	b, _, err := a.save()
	if err != nil {
		return nil, err
	}
	return snapshot(b), nil
}

type snapshot []byte

// Write implements view.Snapshot.
func (s snapshot) Write(_ context.Context, w io.Writer) error {
	_, err := w.Write(s)
	return err
}

// Release implements view.Snapshot.
func (snapshot) Release() {}

// Restore implements view.App. The new machine replaces the old one only after it is loaded and
// stored.
func (a *app[M]) Restore(_ context.Context, r io.Reader) error {
	a.writing.Lock()
	defer a.writing.Unlock()
	machine, at, b, err := a.load(r)
	if err = errors.Join(err, a.use(func() error { return nil })); err == nil {
		err = a.store(b, at)
	}
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.machine, a.mu.at = machine, at
	return nil
}
