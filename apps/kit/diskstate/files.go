package diskstate

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// A FileImage is the Image of a state with bulk data in files. Such an application reads only the
// image and the files: Tx.Get, DB.Get and DB.Read miss the changes since the last checkpoint.
type FileImage interface {
	Image
	// Files returns the files now named by the pairs, in the same order on all replicas. The DB
	// calls Files between updates, also after Show.
	Files() []Extent
	// NextFile returns the least ID that a new file may get, and is called after each update. It returns 0
	// while the application's rules close no files.
	NextFile() int64
}

// A File holds bulk data of a state. Only the pairs record the valid length. After a crash, Apply
// writes the same bytes to the same places again.
type File struct {
	ID int64 // positive, and above the IDs of all earlier files of the state

	readers   atomic.Int32 // -1 once neither a checkpoint nor a reader needs the file
	evictable atomic.Bool
	moved     atomic.Pointer[Extent] // the whole file, once Options.Files is in charge of it
	created   time.Time              // zero: before Open or Restore
}

func (file *File) gone() bool { return file.readers.Load() < 0 }

// An Extent is a prefix of a file, as described by a pair.
type Extent struct {
	File   *File
	Size   int64            // in bytes; from 1 to MaxFileBytes
	Hash   consensus.Digest // by Options.HashFile
	Closed bool             // since Tx.CloseFile
}

// MaxFileBytes bounds a file, because the DB loads the whole file to check the hash.
const MaxFileBytes = filestore.MaxBytes

const (
	// No file stays open, and few are open at a time. So thousands of files need few descriptors.
	maxReads, maxSyncs = 8, 4
	stagedSuffix       = ".new" // of a file from a snapshot, until the pairs of the snapshot are stored
)

// A directory has the files of a state. The name of a file is its ID.
type directory struct {
	fs     vfs.FS
	dir    string
	hash   func([]byte) consensus.Digest
	store  *filestore.Store // nil: closed files stay here
	closed atomic.Bool
	// Evictable files have their own slots, so that readers of old data delay no others. No fetch holds a slot.
	reads, oldReads chan struct{}

	movers sync.WaitGroup
	moving struct {
		sync.Mutex // held while files move to the store, and locked before mu
		err        error
	}
	mu struct {
		sync.Mutex
		all     []*File  // by ascending ID, also some that are gone; none without a store
		next    int64    // FileImage.NextFile; 0 without a store
		waiting []Extent // closed and pinned files that have yet to move
	}

	// Only the goroutine of Update uses these.
	image   FileImage
	open    vfs.File // for writing; nil between updates
	openID  int64
	created []*File // by the running update
	update  fileChanges
}

// fileChanges is what an update has done to the files.
type fileChanges struct {
	written []int64 // the IDs, maybe repeated
	bytes   int
	closed  []Extent
	deleted []*File
}

func newDirectory(dir string, opts Options) *directory {
	return &directory{
		fs: cmp.Or(opts.FS, vfs.Default), dir: dir + ".files", hash: opts.HashFile, store: opts.Files,
		reads: make(chan struct{}, maxReads), oldReads: make(chan struct{}, maxReads),
	}
}

func (f *directory) path(id int64) string { return f.fs.PathJoin(f.dir, fmt.Sprintf("%012d", id)) }

// WriteFile writes at a position of a file, and creates a missing file. The position must not lie
// in an Extent already described by a pair. Tx.Run does not undo the write.
func (tx *Tx) WriteFile(file *File, position int64, data []byte) {
	if position == 0 && file.created.IsZero() {
		file.created, tx.files.created = time.Now(), append(tx.files.created, file)
	}
	tx.err = cmp.Or(tx.err, tx.files.write(file.ID, position, data))
}

// DeleteFile deletes a file no longer named by any pair, after the next checkpoint and last Unpin.
func (tx *Tx) DeleteFile(file *File) {
	tx.files.update.deleted = append(tx.files.update.deleted, file)
}

// LoadFile is DB.LoadFile. DB.Update also returns the error. After a filestore.ErrUnavailable, the node then
// repairs the application from a later snapshot, which no longer needs the file.
func (tx *Tx) LoadFile(ctx context.Context, e Extent) ([]byte, error) {
	if tx.err != nil {
		return nil, tx.err
	}
	data, err := tx.files.load(ctx, e)
	tx.err = err
	return data, err
}

func (f *directory) write(id, position int64, data []byte) (err error) {
	if f.open == nil || f.openID != id {
		if err := f.endWrites(); err != nil {
			return err
		}
		if f.open, err = f.fs.OpenReadWrite(f.path(id), vfs.WriteCategoryUnspecified); err != nil {
			f.open = nil
			return err
		}
		f.openID, f.update.written = id, append(f.update.written, id)
	}
	f.update.bytes += len(data)
	_, err = f.open.WriteAt(data, position)
	return err
}

func (f *directory) endWrites() (err error) {
	if f.open != nil {
		err, f.open = f.open.Close(), nil
	}
	return err
}

// endUpdate closes the open file. It returns the changes for DB.hold.
func (f *directory) endUpdate(tx *Tx) (changes fileChanges) {
	if tx.err = cmp.Or(tx.err, f.endWrites()); tx.err == nil && f.image != nil { // Options.Seed precedes the image
		f.list(f.created, false)
	}
	changes, f.update, f.created = f.update, fileChanges{}, nil
	return changes
}

// sync makes some files and their names durable.
func (f *directory) sync(ids map[int64]bool) error {
	if len(ids) == 0 {
		return nil
	}
	var syncs errgroup.Group
	syncs.SetLimit(maxSyncs)
	for id := range ids {
		syncs.Go(func() error {
			open, err := f.fs.OpenReadWrite(f.path(id), vfs.WriteCategoryUnspecified)
			if err != nil {
				return err
			}
			return errors.Join(open.SyncData(), open.Close())
		})
	}
	return errors.Join(syncs.Wait(), disk.SyncDir(f.fs, f.dir))
}

// Pin keeps a file until DB.Unpin. The caller must see the file in a state that no update changes
// meanwhile.
func (file *File) Pin() { file.readers.Add(1) }

// Unpin ends a Pin.
func (d *DB) Unpin(file *File) {
	if file.readers.Add(-1) < 0 && file.moved.Load() == nil && !d.files.closed.Load() {
		_ = d.files.fs.Remove(d.files.path(file.ID)) // or the next Open removes it
	}
}

// ReadFile calls read with the unchecked content of a pinned file, which may go beyond its Extent. read must
// be quick. It checks what it uses, and returns a consensus.ErrCorrupt or the reader's error.
//
// A closed file is fetched or repaired as in filestore.Store.Read, and only this waits for ctx. Damage to an
// open file is a consensus.ErrCorrupt. Options.Fatal also gets that error, so the node repairs the application.
func (d *DB) ReadFile(ctx context.Context, file *File, read func(io.ReaderAt) error) error {
	f := d.files
	if file.moved.Load() == nil {
		if err := f.readOwn(f.path(file.ID), read); err == nil || file.moved.Load() == nil {
			return d.report(err)
		}
	}
	named, slots := file.moved.Load().named(), f.reads
	if named.Tier == filestore.Evictable {
		slots = f.oldReads
	}
	return f.store.Read(ctx, named, func(r *io.SectionReader) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		return read(r)
	})
}

// LoadFile returns the verified bytes of a pinned extent, which the caller must not change. Errors: as of ReadFile.
func (d *DB) LoadFile(ctx context.Context, e Extent) ([]byte, error) {
	data, err := d.files.load(ctx, e)
	return data, d.report(err)
}

// FileChecks implements apply.Scrubber for a state with files. The image does not change under state. The node
// checks the closed files.
func (d *DB) FileChecks(state sync.Locker) (checks []disk.Check) {
	state.Lock()
	defer state.Unlock()
	for _, e := range d.files.image.Files() {
		if d.files.shares(e) {
			continue
		}
		checks = append(checks, disk.Check{Name: fmt.Sprintf("file %012d", e.File.ID), Run: func(pace disk.Pace) error {
			disk.Uncache(d.files.fs, d.files.path(e.File.ID))
			// Without a pin, so that a long scrub keeps no deleted file.
			if _, err := d.files.loadOwn(d.files.path(e.File.ID), e); err != nil && !e.File.gone() && e.File.moved.Load() == nil && !d.files.closed.Load() {
				return err
			}
			return pace(int(e.Size))
		}})
	}
	return checks
}

func (d *DB) report(err error) error {
	if errors.Is(err, consensus.ErrCorrupt) && !d.files.closed.Load() && d.opts.Fatal != nil {
		d.opts.Fatal(err)
	}
	return err
}

// readOwn calls read with a file of the directory.
func (f *directory) readOwn(path string, read func(io.ReaderAt) error) error {
	f.reads <- struct{}{}
	defer func() { <-f.reads }()
	open, err := f.fs.Open(path)
	if err == nil {
		defer open.Close()
		err = read(open)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: the file %s: %w", consensus.ErrCorrupt, path, err)
	} else if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func (f *directory) loadOwn(path string, e Extent) ([]byte, error) {
	data := make([]byte, e.Size)
	err := f.readOwn(path, func(r io.ReaderAt) error {
		_, err := r.ReadAt(data, 0)
		return err
	})
	if err == nil && f.hash(data) != e.Hash {
		return nil, fmt.Errorf("%w: the file %s does not match its hash", consensus.ErrCorrupt, path)
	}
	return data, err
}

func (f *directory) load(ctx context.Context, e Extent) ([]byte, error) {
	if e.File.moved.Load() == nil {
		if data, err := f.loadOwn(f.path(e.File.ID), e); err == nil || e.File.moved.Load() == nil {
			return data, err
		}
	}
	data, err := f.store.Load(ctx, e.File.moved.Load().named())
	if err != nil {
		return nil, err
	}
	return data[:min(e.Size, int64(len(data)))], nil // e may be from before the last write
}

// match makes the directory hold exactly the open files of the image, which must be the stored one.
func (f *directory) match() error {
	if err := f.fs.MkdirAll(f.dir, 0o755); err != nil {
		return err
	}
	names, err := f.fs.List(f.dir)
	if err != nil {
		return err
	}
	extents := f.image.Files()
	wanted, all := make(map[int64]Extent, len(extents)), make([]*File, len(extents))
	for i, e := range extents {
		wanted[e.File.ID], all[i] = e, e.File
	}
	for _, name := range names {
		if err := f.settle(name, wanted); err != nil {
			return err
		}
	}
	for id, want := range wanted {
		if f.shares(want) {
			want.File.moved.Store(&want)
		} else if info, err := f.fs.Stat(f.path(id)); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < want.Size {
			return fmt.Errorf("%w: the file %s is missing or too short", consensus.ErrCorrupt, f.path(id))
		} else if err != nil {
			return err
		}
	}
	f.list(all, true)
	return errors.Join(disk.SyncDir(f.fs, f.dir), disk.SyncDir(f.fs, f.fs.PathDir(f.dir)))
}

// settle keeps, renames, moves or removes one file of the directory. A staged file may be of a Restore that has
// failed, and a closed one of the state before a Restore. So their content decides.
func (f *directory) settle(name string, wanted map[int64]Extent) error {
	number, staged := strings.CutSuffix(name, stagedSuffix)
	id, _ := strconv.ParseInt(number, 10, 64) // no file has the ID 0
	path := f.fs.PathJoin(f.dir, name)
	want, needed := wanted[id]
	var err error
	switch {
	case !needed, f.shares(want) && staged:
	case f.shares(want):
		if err = f.link(path, want, false); err == nil {
			err = f.store.Sync()
		}
	case !staged:
		return nil
	default:
		if _, err = f.loadOwn(path, want); err == nil {
			return f.fs.Rename(path, f.path(id))
		}
	}
	if err != nil && !errors.Is(err, consensus.ErrCorrupt) {
		return err
	}
	return f.fs.Remove(path)
}

// A fileSnapshot is the snapshot of a state with files, which are pinned.
type fileSnapshot struct {
	pairs *Reader
	files []Extent
	next  int64 // of its filestore.List
}

const fileHeaderBytes = 16 // in a snapshot

// Write implements apps.Snapshot.
func (s *fileSnapshot) Write(ctx context.Context, w io.Writer) error {
	d := s.pairs.db
	if err := d.move(); err != nil {
		return err
	}
	for _, e := range s.files {
		if d.files.shares(e) {
			continue
		}
		data, err := d.LoadFile(ctx, e)
		if err = cmp.Or(err, ctx.Err()); err == nil {
			err = binary.Write(w, binary.BigEndian, []int64{e.File.ID, e.Size})
		}
		if err == nil {
			_, err = w.Write(data)
		}
		if err != nil {
			return err
		}
	}
	if _, err := w.Write(make([]byte, fileHeaderBytes)); err != nil {
		return err
	}
	return s.pairs.Write(ctx, w)
}

// Release implements apps.Snapshot.
func (s *fileSnapshot) Release() {
	for _, e := range s.files {
		s.pairs.db.Unpin(e.File)
	}
	s.files = nil
	s.pairs.Release()
}

func (f *directory) capture(pairs *Reader) apps.Snapshot {
	s := &fileSnapshot{pairs: pairs, files: f.image.Files()}
	if f.store != nil {
		s.next = f.image.NextFile()
	}
	for _, e := range s.files {
		e.File.Pin()
	}
	return s
}

// stage writes a snapshot's files beside the current files. The returned extents have no File.
func (f *directory) stage(ctx context.Context, r io.Reader) (map[int64]Extent, error) {
	staged := make(map[int64]Extent)
	for ctx.Err() == nil {
		var header struct{ ID, Size int64 }
		if err := binary.Read(r, binary.BigEndian, &header); err != nil {
			return nil, err
		}
		if header.ID == 0 && header.Size == 0 {
			return staged, disk.SyncDir(f.fs, f.dir)
		}
		if _, twice := staged[header.ID]; twice || header.ID <= 0 || header.Size <= 0 || header.Size > MaxFileBytes {
			return nil, fmt.Errorf("%w: the snapshot has a file %d of %d bytes", consensus.ErrCorrupt, header.ID, header.Size)
		}
		data := make([]byte, header.Size)
		if _, err := io.ReadFull(r, data); err != nil {
			return nil, err
		}
		staged[header.ID] = Extent{Size: header.Size, Hash: f.hash(data)}
		out, err := f.fs.Create(f.path(header.ID)+stagedSuffix, vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		_, err = out.Write(data)
		if err := errors.Join(err, out.SyncData(), out.Close()); err != nil {
			return nil, err
		}
	}
	return nil, ctx.Err()
}

// checkStaged compares the files of a snapshot with its pairs.
func (f *directory) checkStaged(staged map[int64]Extent, image FileImage) error {
	seen := make(map[int64]bool)
	for _, e := range image.Files() {
		switch id := e.File.ID; {
		case seen[id], e.Closed && (id <= 0 || id >= image.NextFile() || e.Size <= 0 || e.Size > MaxFileBytes):
			return fmt.Errorf("%w: the snapshot names a file %d of %d bytes", consensus.ErrCorrupt, id, e.Size)
		case f.shares(e):
		case staged[id] != Extent{Size: e.Size, Hash: e.Hash}:
			return fmt.Errorf("%w: the file %d of the snapshot is missing, or does not match its hash", consensus.ErrCorrupt, id)
		default:
			delete(staged, id)
		}
		seen[e.File.ID] = true
	}
	if len(staged) > 0 {
		return fmt.Errorf("%w: the snapshot has %d files too many", consensus.ErrCorrupt, len(staged))
	}
	return nil
}
