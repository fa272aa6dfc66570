package topics

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
)

const (
	checkpointBytes = 32 << 20 // of writes between two checkpoints
	indexBytes      = 16 << 10 // between two marks of an index
	// No file stays open, and few are open at a time. So thousands of partitions need few descriptors.
	maxReads, maxSyncs = 8, 4
	stagedSuffix       = ".new" // of a file from a snapshot, until the state of the snapshot is stored
)

// files are the segment files of all partitions, in one folder. A file has batches and nothing else,
// and its name is its number. Only the state knows how much of a file counts: after a crash, Apply
// writes the same bytes to the same places again.
//
// files implements viewdb.Files.
type files struct {
	fs     vfs.FS
	dir    string
	fatal  func(error)
	reads  chan struct{}
	closed atomic.Bool

	// Only Apply's goroutine uses these.
	open     vfs.File // for writing; nil between entries
	openID   int64
	scratch  []byte // a copy of the batch that is appended
	unsynced map[int64]bool
	written  int     // bytes since the last checkpoint
	wrote    bool    // in this entry
	garbage  []*file // named by the last checkpoint, but not by the state
	urgent   bool    // the garbage should not wait for further writes
}

func newFiles(fs vfs.FS, dir string, fatal func(error)) *files {
	if fs == nil {
		fs = vfs.Default
	}
	return &files{fs: fs, dir: dir, fatal: fatal, reads: make(chan struct{}, maxReads), unsynced: make(map[int64]bool)}
}

// content identifies the bytes of a segment.
type content struct {
	size int64
	hash consensus.Digest // a chain: the SHA-256 of the previous hash and the last batch
}

func (c *content) add(b Batch) {
	h := sha256.New()
	h.Write(c.hash[:])
	h.Write(b)
	h.Sum(c.hash[:0])
	c.size += int64(len(b))
}

// contentOf returns the content of whole batches. Other bytes at the end are missing from its size.
func contentOf(data []byte) (c content) {
	for b := range batches(data) {
		c.add(b)
	}
	return c
}

// A file is what the state and the readers of a segment share.
type file struct {
	id      int64
	readers atomic.Int32 // -1 once neither a checkpoint nor a reader needs the file

	index struct { // built by readers, as far as they need it
		sync.Mutex
		content // that the marks cover
		marks   []mark
		last    mark // at the end of the content
	}
}

// A mark is a border between two batches in a file.
type mark struct {
	position int64
	offset   int64 // the end of the batch before; 0 at the first mark
	maxTime  int64 // of all batches before
}

func (f *files) path(id int64) string { return f.fs.PathJoin(f.dir, fmt.Sprintf("%012d", id)) }

// write writes to a file, and creates it if there is none. The file stays open until endWrites.
func (f *files) write(id, position int64, data []byte) (err error) {
	if f.open == nil || f.openID != id {
		if err := f.endWrites(); err != nil {
			return err
		}
		if f.open, err = f.fs.OpenReadWrite(f.path(id), vfs.WriteCategoryUnspecified); err != nil {
			f.open = nil
			return err
		}
	}
	f.openID, f.unsynced[id], f.written, f.wrote = id, true, f.written+len(data), true
	_, err = f.open.WriteAt(data, position)
	return err
}

func (f *files) endWrites() (err error) {
	if f.open != nil {
		err, f.open = f.open.Close(), nil
	}
	return err
}

// retire ends an entry, which has removed some files from the state.
func (f *files) retire(removed []*file) {
	f.garbage = append(f.garbage, removed...)
	f.urgent, f.wrote = len(f.garbage) > 0 && !f.wrote, false
}

// Due implements viewdb.Files.
func (f *files) Due() bool { return f.written >= checkpointBytes || f.urgent }

// Checkpoint implements viewdb.Files.
func (f *files) Checkpoint() (sync func() error, stored func()) {
	unsynced, garbage := f.unsynced, f.garbage
	f.unsynced, f.garbage, f.written, f.urgent = make(map[int64]bool), nil, 0, false
	for _, old := range garbage {
		delete(unsynced, old.id)
	}
	sync = func() error {
		if len(unsynced) == 0 {
			return nil
		}
		var syncs errgroup.Group
		syncs.SetLimit(maxSyncs)
		for id := range unsynced {
			syncs.Go(func() error {
				open, err := f.fs.OpenReadWrite(f.path(id), vfs.WriteCategoryUnspecified)
				if err != nil {
					return err
				}
				return errors.Join(open.SyncData(), open.Close())
			})
		}
		return errors.Join(syncs.Wait(), consensus.SyncDir(f.fs, f.dir))
	}
	return sync, func() {
		for _, old := range garbage {
			f.release(old)
		}
	}
}

// release ends a reader of a file, or the state's use of it. The last one deletes the file.
func (f *files) release(one *file) {
	if one.readers.Add(-1) < 0 && !f.closed.Load() {
		_ = f.fs.Remove(f.path(one.id)) // or the next Open removes it
	}
}

// match makes the folder hold exactly the files of a state.
func (f *files) match(all []extent) error {
	if err := f.fs.MkdirAll(f.dir, 0o755); err != nil {
		return err
	}
	names, err := f.fs.List(f.dir)
	if err != nil {
		return err
	}
	wanted := make(map[int64]content, len(all))
	for _, e := range all {
		wanted[e.file.id] = e.content
	}
	for _, name := range names {
		number, staged := strings.CutSuffix(name, stagedSuffix)
		id, _ := strconv.ParseInt(number, 10, 64)
		path := f.fs.PathJoin(f.dir, name)
		want, needed := wanted[id]
		if needed && staged { // the file may be of a Restore that has failed, so its content decides
			data, err := f.read(path, 0, want.size)
			if needed = err == nil && contentOf(data) == want; err != nil && !errors.Is(err, consensus.ErrCorrupt) {
				return err
			}
		}
		if !needed {
			err = f.fs.Remove(path)
		} else if staged {
			err = f.fs.Rename(path, f.path(id))
		}
		if err != nil {
			return err
		}
	}
	for id, want := range wanted {
		if info, err := f.fs.Stat(f.path(id)); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < want.size {
			return fmt.Errorf("%w: the segment %s is missing or too short", consensus.ErrCorrupt, f.path(id))
		} else if err != nil {
			return err
		}
	}
	return errors.Join(consensus.SyncDir(f.fs, f.dir), consensus.SyncDir(f.fs, f.fs.PathDir(f.dir)))
}

// read returns a range of a file. The error for a missing or short file is a consensus.ErrCorrupt.
func (f *files) read(path string, from, to int64) ([]byte, error) {
	f.reads <- struct{}{}
	defer func() { <-f.reads }()
	data := make([]byte, to-from)
	open, err := f.fs.Open(path)
	if err == nil {
		_, err = open.ReadAt(data, from)
		open.Close()
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: the segment %s: %w", consensus.ErrCorrupt, path, err)
	}
	return data, err
}

// report tells the node of a damaged file, so that it repairs the application. It returns err.
func (f *files) report(err error) error {
	if errors.Is(err, consensus.ErrCorrupt) && !f.closed.Load() {
		f.fatal(err)
	}
	return err
}

func (f *files) damaged(e extent) error {
	return f.report(fmt.Errorf("%w: the segment %s does not match its hash", consensus.ErrCorrupt, f.path(e.file.id)))
}

// load returns all batches of a segment, after it has compared them with the state.
func (f *files) load(e extent) ([]byte, error) {
	data, err := f.read(f.path(e.file.id), 0, e.size)
	if err == nil && contentOf(data) != e.content {
		return nil, f.damaged(e)
	}
	return data, f.report(err)
}

// indexing bounds the memory of the readers that build an index.
var indexing = make(chan struct{}, 4)

// marks returns the index of a segment. The first reader of each byte builds it, and checks the hash.
func (f *files) marks(e extent) ([]mark, error) {
	index := &e.file.index
	index.Lock()
	defer index.Unlock()
	if index.size < e.size {
		indexing <- struct{}{}
		defer func() { <-indexing }()
		data, err := f.read(f.path(e.file.id), index.size, e.size)
		if err != nil {
			return nil, f.report(err)
		}
		seen, marks, last := index.content, index.marks, index.last
		for b := range batches(data) {
			if len(marks) == 0 {
				last.maxTime = -1
			}
			if len(marks) == 0 || last.position >= marks[len(marks)-1].position+indexBytes {
				marks = append(marks, last)
			}
			seen.add(b)
			last = mark{seen.size, b.end(), max(last.maxTime, b.maxTime())}
		}
		if seen != e.content {
			return nil, f.damaged(e)
		}
		index.content, index.marks, index.last = seen, marks, last
	}
	return index.marks[:sort.Search(len(index.marks), func(i int) bool { return index.marks[i].position >= e.size })], nil
}
