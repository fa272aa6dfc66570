package redundant

import (
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus/disk"
)

const pageBytes = 4 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// An FS is the file system of the pebble instance in one directory. Its methods may be called
// concurrently.
type FS struct {
	vfs.FS
	dir      string
	repaired func(name string)
	note     atomic.Pointer[[]byte]
	noReuse  atomic.Bool
	ruined   sync.Map // by the name of a file that Recover could not repair: the error

	// removal keeps a repair from bringing back a file that pebble removes. I/O under it is intended.
	removal sync.Mutex
}

// New returns the file system for the pebble instance in a directory of base. It calls repaired with
// the name of each file that it has found damaged, and has repaired.
func New(base vfs.FS, dir string, repaired func(name string)) *FS {
	f := &FS{FS: base, dir: dir, repaired: repaired}
	f.SetNote(nil)
	return f
}

// SetNote sets the note that goes into the mirror with all later writes. Recover returns it, also if
// pebble can no longer open the directory. A note has at most 255 bytes, and must not be changed.
func (f *FS) SetNote(note []byte) {
	if len(note) > 255 {
		panic("redundant: a note of more than 255 bytes")
	}
	f.note.Store(&note)
}

// SetReuse says whether pebble may overwrite old write-ahead logs, which is the default. Otherwise it
// gets new files, so that the old content leaves the disk.
func (f *FS) SetReuse(reuse bool) { f.noReuse.Store(!reuse) }

func isWAL(name string) bool   { return strings.HasSuffix(name, ".log") }
func isTable(name string) bool { return strings.HasSuffix(name, ".sst") }
func isManifest(name string) bool {
	return strings.HasPrefix(name, "MANIFEST-") && !strings.Contains(name, ".")
}

func (f *FS) path(name string) string { return f.PathJoin(f.dir, name) }

// Create implements vfs.FS.
func (f *FS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	switch name := f.PathBase(path); {
	case isWAL(name), isManifest(name):
		return f.createMirrored(name, category)
	case isTable(name):
		return f.createTable(name, category)
	}
	return f.FS.Create(path, category)
}

// Open implements vfs.FS. It refuses a file that Recover could not repair. Pebble's file of options seems
// empty. It has no checksum, and pebble only compares it with options that never change.
func (f *FS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	name := f.PathBase(path)
	if damage, ok := f.ruined.Load(name); ok {
		return nil, damage.(error)
	}
	file, err := f.FS.Open(path, opts...)
	if err == nil && strings.HasPrefix(name, "OPTIONS-") {
		file = emptyFile{file}
	}
	return file, err
}

type emptyFile struct{ vfs.File }

func (emptyFile) Read([]byte) (int, error) { return 0, io.EOF }

// ReuseForWrite implements vfs.FS. Pebble reuses only write-ahead logs.
func (f *FS) ReuseForWrite(old, path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	m, ok, err := f.mirrorOf(f.PathBase(old))
	if err != nil {
		return nil, err
	}
	if ok && !f.noReuse.Load() {
		return f.reuseMirrored(m, f.PathBase(path), category)
	}
	if err := f.Remove(old); err != nil {
		return nil, err
	}
	return f.Create(path, category)
}

// Link implements vfs.FS. Pebble links a table that it ingests, and copies it if that fails. The
// copy gets its parity.
func (f *FS) Link(string, string) error { return errors.ErrUnsupported }

// Remove implements vfs.FS.
func (f *FS) Remove(path string) error {
	f.removal.Lock()
	defer f.removal.Unlock()
	var err error
	switch name := f.PathBase(path); {
	case isTable(name):
		err = f.FS.Remove(path + paritySuffix)
	case isWAL(name), isManifest(name):
		err = f.removeMirror(name)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return f.FS.Remove(path)
}

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }

// A patch has the right bytes for a place in a file.
type patch struct {
	offset int64
	data   []byte
}

// apply writes patches into a file, which may be missing, and syncs them. It does nothing if the file
// source, from which they came, has been removed.
func (f *FS) apply(name, source string, patches []patch) error {
	if len(patches) == 0 {
		return nil
	}
	f.removal.Lock()
	defer f.removal.Unlock()
	if !f.exists(source) {
		return nil
	}
	file, err := f.OpenReadWrite(f.path(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	for _, p := range patches {
		if _, err := file.WriteAt(p.data, p.offset); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	return errors.Join(file.Sync(), file.Close(), disk.SyncDir(f.FS, f.dir))
}

func (f *FS) exists(name string) bool {
	_, err := f.Stat(f.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// read returns up to limit bytes of a file, from an offset on. A missing file is empty. A page that the
// disk cannot read has zeros, so that it is repaired like any other damage.
func (f *FS) read(name string, offset, limit int64) ([]byte, error) {
	file, err := f.FS.Open(f.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, max(0, min(limit, info.Size()-offset)))
	if _, err := file.ReadAt(b, offset); err == nil || errors.Is(err, io.EOF) {
		return b, nil
	} else if !disk.Failed(err) {
		return nil, err
	}
	for at := 0; at < len(b); at += pageBytes {
		_, _ = file.ReadAt(b[at:min(at+pageBytes, len(b))], offset+int64(at)) // the checksums decide
	}
	return b, nil
}
