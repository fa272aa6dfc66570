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

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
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
}

// A File holds bulk data of a state. Only the pairs record the valid length. After a crash, Apply
// writes the same bytes to the same places again.
type File struct {
	ID      int64        // positive, and never used for another file of the state
	readers atomic.Int32 // -1 once neither a checkpoint nor a reader needs the file
}

// An Extent is a prefix of a file, as described by a pair.
type Extent struct {
	File *File
	Size int64            // in bytes; from 1 to MaxFileBytes
	Hash consensus.Digest // by Options.HashFile
}

// MaxFileBytes bounds a file, because the DB loads the whole file to check the hash.
const MaxFileBytes = 16 << 20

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
	reads  chan struct{}
	closed atomic.Bool

	// Only the goroutine of Update uses these.
	image    FileImage
	open     vfs.File // for writing; nil between updates
	openID   int64
	unsynced map[int64]bool
	written  int     // bytes since the last checkpoint
	garbage  []*File // named by the last checkpoint, but not by the state
	quiet    bool    // the last update has written to no file
}

func newDirectory(dir string, opts Options) *directory {
	return &directory{
		fs: cmp.Or(opts.FS, vfs.Default), dir: dir + ".files", hash: opts.HashFile,
		reads: make(chan struct{}, maxReads), unsynced: make(map[int64]bool),
	}
}

func (f *directory) path(id int64) string { return f.fs.PathJoin(f.dir, fmt.Sprintf("%012d", id)) }

// WriteFile writes at a position of a file, and creates a missing file. The position must not lie
// in an Extent already described by a pair. Tx.Run does not undo the write.
func (tx *Tx) WriteFile(file *File, position int64, data []byte) {
	tx.err = cmp.Or(tx.err, tx.files.write(file.ID, position, data))
}

// DeleteFile deletes a file no longer named by any pair, after the next checkpoint and last Unpin.
func (tx *Tx) DeleteFile(file *File) { tx.deleted = append(tx.deleted, file) }

// LoadFile is DB.LoadFile. DB.Update also returns the error.
func (tx *Tx) LoadFile(e Extent) ([]byte, error) {
	data, err := tx.files.load(e)
	tx.err = cmp.Or(tx.err, err)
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
	}
	f.openID, f.unsynced[id], f.written = id, true, f.written+len(data)
	_, err = f.open.WriteAt(data, position)
	return err
}

func (f *directory) endWrites() (err error) {
	if f.open != nil {
		err, f.open = f.open.Close(), nil
	}
	return err
}

// endUpdate closes the open file, and records the deleted files.
func (f *directory) endUpdate(tx *Tx) {
	f.quiet = f.open == nil
	if tx.err = cmp.Or(tx.err, f.endWrites()); tx.err == nil {
		f.garbage = append(f.garbage, tx.deleted...)
	}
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
	if file.readers.Add(-1) < 0 && !d.files.closed.Load() {
		_ = d.files.fs.Remove(d.files.path(file.ID)) // or the next Open removes it
	}
}

// ReadFile returns the bytes [from, to) of a pinned file, unchecked. A missing or short file is
// reported as in Damaged.
func (d *DB) ReadFile(file *File, from, to int64) ([]byte, error) {
	data, err := d.files.read(d.files.path(file.ID), from, to)
	return data, d.report(err)
}

// LoadFile returns the bytes of a pinned extent. A hash mismatch is reported as in Damaged.
func (d *DB) LoadFile(e Extent) ([]byte, error) {
	data, err := d.files.load(e)
	return data, d.report(err)
}

// FileChecks implements apply.Scrubber for a state with files. The image does not change under state.
func (d *DB) FileChecks(state sync.Locker) (checks []disk.Check) {
	state.Lock()
	defer state.Unlock()
	for _, e := range d.files.image.Files() {
		checks = append(checks, disk.Check{Name: fmt.Sprintf("file %012d", e.File.ID), Run: func(pace disk.Pace) error {
			disk.Uncache(d.files.fs, d.files.path(e.File.ID))
			// Without a pin, so that a long scrub keeps no deleted file.
			if _, err := d.files.load(e); err != nil && e.File.readers.Load() >= 0 && !d.files.closed.Load() {
				return err
			}
			return pace(int(e.Size))
		}})
	}
	return checks
}

// Damaged returns a consensus.ErrCorrupt for a file. Options.Fatal also gets the error, so the node
// repairs the application.
func (d *DB) Damaged(file *File) error { return d.report(d.files.mismatch(file)) }

func (d *DB) report(err error) error {
	if errors.Is(err, consensus.ErrCorrupt) && !d.files.closed.Load() && d.opts.Fatal != nil {
		d.opts.Fatal(err)
	}
	return err
}

func (f *directory) mismatch(file *File) error {
	return fmt.Errorf("%w: the file %s does not match its hash", consensus.ErrCorrupt, f.path(file.ID))
}

func (f *directory) read(path string, from, to int64) ([]byte, error) {
	f.reads <- struct{}{}
	defer func() { <-f.reads }()
	data := make([]byte, to-from)
	open, err := f.fs.Open(path)
	if err == nil {
		_, err = open.ReadAt(data, from)
		open.Close()
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: the file %s: %w", consensus.ErrCorrupt, path, err)
	}
	return data, err
}

func (f *directory) load(e Extent) ([]byte, error) {
	data, err := f.read(f.path(e.File.ID), 0, e.Size)
	if err == nil && f.hash(data) != e.Hash {
		return nil, f.mismatch(e.File)
	}
	return data, err
}

// match makes the directory hold exactly the files of the image.
func (f *directory) match() error {
	if err := f.fs.MkdirAll(f.dir, 0o755); err != nil {
		return err
	}
	names, err := f.fs.List(f.dir)
	if err != nil {
		return err
	}
	wanted := make(map[int64]Extent)
	for _, e := range f.image.Files() {
		wanted[e.File.ID] = e
	}
	for _, name := range names {
		if err := f.settle(name, wanted); err != nil {
			return err
		}
	}
	for id, want := range wanted {
		if info, err := f.fs.Stat(f.path(id)); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < want.Size {
			return fmt.Errorf("%w: the file %s is missing or too short", consensus.ErrCorrupt, f.path(id))
		} else if err != nil {
			return err
		}
	}
	return errors.Join(disk.SyncDir(f.fs, f.dir), disk.SyncDir(f.fs, f.fs.PathDir(f.dir)))
}

// settle keeps, renames or removes one file of the directory.
func (f *directory) settle(name string, wanted map[int64]Extent) error {
	number, staged := strings.CutSuffix(name, stagedSuffix)
	id, _ := strconv.ParseInt(number, 10, 64) // no file has the ID 0
	path := f.fs.PathJoin(f.dir, name)
	want, needed := wanted[id]
	if needed && staged { // the file may be of a Restore that has failed, so its content decides
		data, err := f.read(path, 0, want.Size)
		if needed = err == nil && f.hash(data) == want.Hash; err != nil && !errors.Is(err, consensus.ErrCorrupt) {
			return err
		}
	}
	switch {
	case !needed:
		return f.fs.Remove(path)
	case staged:
		return f.fs.Rename(path, f.path(id))
	}
	return nil
}

// A fileSnapshot is the snapshot of a state with files, which are pinned.
type fileSnapshot struct {
	pairs *Reader
	files []Extent
}

const fileHeaderBytes = 16 // in a snapshot

// Write implements apps.Snapshot.
func (s *fileSnapshot) Write(ctx context.Context, w io.Writer) error {
	for _, e := range s.files {
		data, err := s.pairs.db.LoadFile(e)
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
	s := &fileSnapshot{pairs, f.image.Files()}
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
func checkStaged(staged map[int64]Extent, image FileImage) error {
	all := image.Files()
	if len(all) != len(staged) {
		return fmt.Errorf("%w: the snapshot has %d files, and its pairs name %d", consensus.ErrCorrupt, len(staged), len(all))
	}
	for _, e := range all {
		if staged[e.File.ID] != (Extent{Size: e.Size, Hash: e.Hash}) {
			return fmt.Errorf("%w: the file %d of the snapshot does not match its hash", consensus.ErrCorrupt, e.File.ID)
		}
	}
	return nil
}
