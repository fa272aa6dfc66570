package snapshot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/peer"
	"ledgerd/node/home"
)

var _ peer.SnapshotSource = (*Manager)(nil)

// A Manager keeps the snapshots of a running node in a directory. A file name has the LSN in 20
// digits and the SHA-256 of the file:
//
//	LSN-SHA256.snapshot
//
// Its methods may be called concurrently.
type Manager struct {
	dir    string
	keep   int
	source Source
	usable func(app string, lsn consensus.LSN) bool
	logger *slog.Logger

	making chan struct{} // holds a token while a snapshot is made
	mu     struct {
		sync.Mutex
		list  []Info // newest first
		files map[Info]keptFiles
	}
}

const fileSuffix = ".snapshot"

func fileName(i Info) string { return fmt.Sprintf("%020d-%v%s", i.LSN, i.SHA256, fileSuffix) }

// parseName is the inverse of fileName, without the size and the applications.
func parseName(name string) (i Info, ok bool) {
	lsn, sum, dash := strings.Cut(strings.TrimSuffix(name, fileSuffix), "-")
	n, err := strconv.ParseUint(lsn, 10, 64)
	if !dash || err != nil || i.SHA256.UnmarshalText([]byte(sum)) != nil {
		return Info{}, false
	}
	i.LSN = consensus.LSN(n)
	return i, fileName(i) == name
}

// After returns the names of the snapshots in a directory whose LSN is lsn or higher. After a
// recovery has cut the log back to lsn, they are invalid. The directory need not exist.
func After(dir string, lsn consensus.LSN) (names []string, err error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	for _, f := range files {
		if info, ok := parseName(f.Name()); ok && info.LSN >= lsn {
			names = append(names, f.Name())
		}
	}
	return names, nil
}

// SetAside renames the snapshots that After has returned, so that no Manager uses them.
func SetAside(dir string, names []string) error {
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := os.Rename(path, path+".cut"); err != nil {
			return err
		}
	}
	return nil
}

// Remove deletes a snapshot file. A missing file is no error.
func Remove(path string) error { return ignoreMissing(os.Remove(path)) }

// OpenManager opens the directory, which need not exist. It removes incomplete snapshots of a
// crashed process, and no other files. The manager removes a snapshot when keep newer ones, at least
// one, have all of its applications. usable reports whether a state of an application at an LSN is
// still of use (apply.Continues).
func OpenManager(dir string, keep int, source Source, usable func(app string, lsn consensus.LSN) bool, logger *slog.Logger) (*Manager, error) {
	m := &Manager{dir: dir, keep: max(keep, 1), source: source, usable: usable, logger: logger, making: make(chan struct{}, 1)}
	m.mu.files = make(map[Info]keptFiles)
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), "making-") && strings.HasSuffix(f.Name(), partSuffix) {
			if err := Remove(filepath.Join(dir, f.Name())); err != nil {
				return nil, fmt.Errorf("open snapshots: %w", err)
			}
		}
		if info, ok := parseName(f.Name()); ok {
			if err := m.load(info); err != nil {
				logger.Warn("cannot use a snapshot", "file", f.Name(), "err", err)
			}
		}
	}
	return m, nil
}

// load adds a file to the list. It reads only the table, and the names of the closed files.
func (m *Manager) load(i Info) error {
	file, err := os.Open(m.Path(i))
	if err != nil {
		return err
	}
	defer file.Close()
	members, err := single(file)
	if err != nil {
		return err
	}
	f := &File{Info: i, file: members[bundled]}
	if _, err := f.readHead(); err != nil {
		return err
	}
	m.add(f)
	return nil
}

func (m *Manager) add(f *File) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.files[f.Info] = keptFiles{f.Files, make(map[string]int64)}
	if i := f.Info; !slices.Contains(m.mu.list, i) {
		at, _ := slices.BinarySearchFunc(m.mu.list, i, func(a, b Info) int { return cmp.Compare(b.LSN, a.LSN) })
		m.mu.list = slices.Insert(m.mu.list, at, i)
	}
}

// Open opens a snapshot and verifies its checksums. It discards a damaged file. Errors: as of OpenFile.
func (m *Manager) Open(ctx context.Context, i Info) (*File, error) {
	file, err := OpenFile(ctx, m.Path(i), func(uint64, uint64) {})
	if errors.Is(err, ErrBad) {
		m.Discard(i)
	}
	return file, err
}

// Checks returns the steps that read the snapshots again. A damaged one is removed, and the applications
// make a new one.
func (m *Manager) Checks(ctx context.Context) (checks []disk.Check) {
	files, _ := os.ReadDir(m.dir) // also has the files that are too damaged for the list
	for _, f := range files {
		if i, ok := parseName(f.Name()); ok {
			checks = append(checks, disk.Check{Name: f.Name(), Run: func(pace disk.Pace) error { return m.check(ctx, i, pace) }})
		}
	}
	return checks
}

func (m *Manager) check(ctx context.Context, i Info, pace disk.Pace) error {
	disk.Uncache(vfs.Default, m.Path(i))
	file, err := os.Open(m.Path(i))
	if err != nil {
		return ignoreMissing(err)
	}
	defer file.Close()
	sum := sha256.New()
	kept := disk.Pace(func(bytes int) error { // a deleted file must not keep its space for days
		_, err := os.Stat(m.Path(i))
		return cmp.Or(err, pace(bytes))
	})
	if _, err := io.Copy(sum, kept.Reader(file)); err != nil && !disk.Failed(err) || consensus.Digest(sum.Sum(nil)) == i.SHA256 {
		return ignoreMissing(err)
	}
	for _, listed := range m.List() {
		if listed.SHA256 == i.SHA256 {
			i = listed
		}
	}
	m.Discard(i)
	_, err = m.Make(ctx, strings.FieldsFunc(i.Apps, func(r rune) bool { return r == ',' })...)
	return errors.Join(fmt.Errorf("%w: %s had another hash than its name says, and was removed", consensus.ErrCorrupt, m.Path(i)), err)
}

// Adopt keeps a verified snapshot of another node like one of this node.
func (m *Manager) Adopt(f *File) error {
	if err := f.Keep(m.dir); err != nil {
		return err
	}
	m.add(f)
	return nil
}

// Discard removes a snapshot, such as a damaged one.
func (m *Manager) Discard(i Info) {
	m.mu.Lock()
	m.mu.list = slices.DeleteFunc(m.mu.list, func(other Info) bool { return other == i })
	delete(m.mu.files, i)
	m.mu.Unlock()
	if err := Remove(m.Path(i)); err != nil { // the next OpenManager finds it again
		m.logger.Warn("remove a snapshot", "lsn", i.LSN, "err", err)
	}
}

// Make makes a snapshot of applications, and removes the oldest ones above the limit. No names mean
// all applications that run. If they have applied nothing since their newest snapshot, Make returns
// that one. Concurrent calls take turns.
// Errors: as of Source.Write, and home.ErrCannotCreate.
func (m *Manager) Make(ctx context.Context, apps ...string) (Info, error) {
	select {
	case m.making <- struct{}{}:
		defer func() { <-m.making }()
	case <-ctx.Done():
		return Info{}, ctx.Err()
	}
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return Info{}, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, m.dir, err)
	}
	source := m.source
	var same []Info
	source.exists = func(lsn consensus.LSN, apps []string) bool {
		same = m.Of(apps...)
		return len(same) > 0 && same[0].LSN >= lsn
	}
	c, err := source.create(ctx, m.dir, fileName, apps...)
	if errors.Is(err, errUnchanged) {
		return same[0], nil
	}
	if err != nil {
		return Info{}, err
	}
	m.logger.Info("snapshot", "lsn", c.LSN, "apps", c.Apps, "bytes", c.Size)
	if err := m.load(c); err != nil {
		return Info{}, err
	}
	for _, old := range m.List() {
		if apps := m.usableIn(old); len(apps) == 0 || slices.Index(m.Of(apps...), old) >= m.keep {
			m.Discard(old)
		}
	}
	return c, nil
}

// usableIn returns the applications that can continue from a snapshot.
func (m *Manager) usableIn(i Info) []string {
	return slices.DeleteFunc(strings.Split(i.Apps, ","), func(app string) bool { return !m.usable(app, i.LSN) })
}

// Path returns the name of the file of a snapshot.
func (m *Manager) Path(i Info) string { return filepath.Join(m.dir, fileName(i)) }

// List returns the snapshots, newest first.
func (m *Manager) List() []Info {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.mu.list)
}

// Of returns the snapshots from which all of these applications can continue, newest first.
func (m *Manager) Of(apps ...string) []Info {
	return slices.DeleteFunc(m.List(), func(i Info) bool {
		return !i.Has(apps...) || slices.ContainsFunc(apps, func(app string) bool { return !m.usable(app, i.LSN) })
	})
}

// Newest returns the LSN of the newest snapshot with these applications, 0 if there is none.
func (m *Manager) Newest(apps ...string) consensus.LSN {
	if list := m.Of(apps...); len(list) > 0 {
		return list[0].LSN
	}
	return 0
}

// Oldest returns the LSN of the oldest snapshot that is kept for these applications, or 0 if there is
// none. A repair, and a node that has just fetched the snapshot, need the entries after it.
func (m *Manager) Oldest(apps ...string) consensus.LSN {
	if list := m.Of(apps...); len(list) > 0 {
		return list[min(len(list), m.keep)-1].LSN
	}
	return 0
}

// ReadAt reads from a snapshot like an io.ReaderAt, or returns peer.ErrNoSnapshot.
func (m *Manager) ReadAt(i Info, offset int64, p []byte) (int, error) {
	f, err := os.Open(m.Path(i))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("%w at lsn %d", peer.ErrNoSnapshot, i.LSN)
	} else if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.ReadAt(p, offset)
}
