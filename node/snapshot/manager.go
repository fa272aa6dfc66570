package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"ledgerd/consensus"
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
	logger *slog.Logger

	making chan struct{} // holds a token while a snapshot is made
	mu     struct {
		sync.Mutex
		list []Info // newest first
	}
}

const fileSuffix = ".snapshot"

func fileName(i Info) string { return fmt.Sprintf("%020d-%v%s", i.LSN, i.SHA256, fileSuffix) }

// parseName is the inverse of fileName, without the size.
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

// OpenManager opens the directory, which need not exist. It removes incomplete snapshots of a
// crashed process, and no other files. The manager keeps the newest keep snapshots, at least one.
func OpenManager(dir string, keep int, source Source, logger *slog.Logger) (*Manager, error) {
	m := &Manager{dir: dir, keep: max(keep, 1), source: source, logger: logger, making: make(chan struct{}, 1)}
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), "making-") && strings.HasSuffix(f.Name(), partSuffix) {
			if err := ignoreMissing(os.Remove(filepath.Join(dir, f.Name()))); err != nil {
				return nil, fmt.Errorf("open snapshots: %w", err)
			}
		}
		if info, ok := parseName(f.Name()); ok {
			stat, err := f.Info()
			if err != nil {
				return nil, fmt.Errorf("open snapshots: %w", err)
			}
			info.Size = stat.Size()
			m.mu.list = append(m.mu.list, info)
		}
	}
	slices.SortFunc(m.mu.list, func(a, b Info) int { return cmp.Compare(b.LSN, a.LSN) })
	return m, nil
}

// Make makes a snapshot and removes the oldest ones above the limit. If no application has applied
// anything since the newest snapshot, it returns that one. Concurrent calls take turns.
// Errors: as of Source.Write, and home.ErrCannotCreate.
func (m *Manager) Make(ctx context.Context) (Info, error) {
	select {
	case m.making <- struct{}{}:
		defer func() { <-m.making }()
	case <-ctx.Done():
		return Info{}, ctx.Err()
	}
	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return Info{}, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, m.dir, err)
	}
	source := m.source
	source.newest = m.Newest()
	c, err := source.create(ctx, m.dir, fileName)
	if errors.Is(err, errUnchanged) {
		return m.List()[0], nil
	}
	if err != nil {
		return Info{}, err
	}
	m.logger.Info("snapshot", "lsn", c.LSN, "bytes", c.Size)
	for _, old := range m.enter(c) {
		if err := ignoreMissing(os.Remove(m.Path(old))); err != nil { // the next OpenManager finds it again
			m.logger.Warn("remove an old snapshot", "lsn", old.LSN, "err", err)
		}
	}
	return c, nil
}

// enter adds a snapshot to the list, and removes and returns those above the limit.
func (m *Manager) enter(i Info) []Info {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := slices.Insert(m.mu.list, 0, i)
	kept := min(m.keep, len(list))
	m.mu.list = slices.Clip(list[:kept])
	return list[kept:]
}

// Path returns the name of the file of a snapshot.
func (m *Manager) Path(i Info) string { return filepath.Join(m.dir, fileName(i)) }

// List returns the snapshots, newest first.
func (m *Manager) List() []Info {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.mu.list)
}

// Newest returns the LSN of the newest snapshot, 0 if there is none.
func (m *Manager) Newest() consensus.LSN {
	if list := m.List(); len(list) > 0 {
		return list[0].LSN
	}
	return 0
}

// Oldest returns the LSN of the oldest snapshot, or 0 if there is none. A node that has just
// fetched it needs the entries after it.
func (m *Manager) Oldest() consensus.LSN {
	if list := m.List(); len(list) > 0 {
		return list[len(list)-1].LSN
	}
	return 0
}

// ReadAt reads from the snapshot at lsn like an io.ReaderAt, or returns peer.ErrNoSnapshot.
func (m *Manager) ReadAt(lsn consensus.LSN, offset int64, p []byte) (int, error) {
	list := m.List()
	i := slices.IndexFunc(list, func(i Info) bool { return i.LSN == lsn })
	if i < 0 {
		return 0, fmt.Errorf("%w at lsn %d", peer.ErrNoSnapshot, lsn)
	}
	f, err := os.Open(m.Path(list[i]))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("%w at lsn %d", peer.ErrNoSnapshot, lsn)
	} else if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.ReadAt(p, offset)
}
