package filestore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/redundant"
)

// ErrUnavailable means that neither the disk, nor the backup, nor another node has delivered a file. The
// data may well exist, so a client must get an error that it repeats. The text may be shown to any client.
var ErrUnavailable = errors.New("this part of the history is unavailable at the moment; try again")

// Options of Open. Only Format is required.
type Options struct {
	Format Format
	FS     vfs.FS // nil: the operating system's
	// Fetch returns the content of a file that the disk lacks, after Format.Verify has accepted it.
	Fetch func(context.Context, File) ([]byte, error)
	// Keep reports whether a fetched file belongs on the disk. Otherwise it goes to the cache. nil: each does.
	Keep       func(File) bool
	CacheBytes int64  // of the cache, which is on the disk too
	Repaired   func() // is called for each damaged file that has been repaired
	Logger     *slog.Logger
}

// Verify returns a consensus.ErrCorrupt unless data is the file with a name.
func (f Format) Verify(name Name, data []byte) error {
	if len(data) > MaxBytes || name.Hash == (consensus.Digest{}) || f.Hash(data) != name.Hash {
		return fmt.Errorf("%w: the file %v does not match its hash", consensus.ErrCorrupt, name)
	}
	return nil
}

// A Store has the closed files of one application on one node. Its methods may be called concurrently. It
// keeps no file open between calls.
type Store struct {
	dir     string
	opts    Options
	fs      vfs.FS
	parity  *redundant.FS
	cache   *cache
	fetches fetches

	changing sync.Mutex // held while a name changes in the directory and in mu, and locked first
	mu       struct {
		sync.Mutex
		local map[Name]Copy
		made  bool // the directory exists
	}
}

// A Copy describes a file on the disk.
type Copy struct {
	Damaged   bool // no source has replaced it yet
	Protected bool // by a parity
}

// Beside a file lie its parity, an empty mark if it is damaged, and the parts that are being written.
const paritySuffix, damagedSuffix, partSuffix = ".parity", ".damaged", ".part"

// Open opens the store in a directory, which the first file creates.
func Open(dir string, opts Options) (*Store, error) {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	s := &Store{dir: dir, opts: opts, fs: cmp.Or(opts.FS, vfs.Default)}
	s.parity, s.cache = redundant.New(s.fs, dir, func(string) {}), newCache(s.fs, s.fs.PathJoin(dir, "cache"), opts.CacheBytes)
	s.mu.local = make(map[Name]Copy)
	s.fetches.init()
	names, err := s.fs.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	for _, text := range names {
		if name, ok := ParseName(text); ok {
			s.mu.local[name] = Copy{}
		}
	}
	for _, text := range names {
		suffix := path.Ext(text)
		name, _ := ParseName(strings.TrimSuffix(text, suffix))
		describes := suffix == paritySuffix || suffix == damagedSuffix
		if c, there := s.mu.local[name]; describes && there {
			s.mu.local[name] = Copy{Damaged: c.Damaged || suffix == damagedSuffix, Protected: c.Protected || suffix == paritySuffix}
		} else if describes || suffix == partSuffix {
			err = cmp.Or(err, s.fs.Remove(s.fs.PathJoin(dir, text)))
		}
	}
	if err = cmp.Or(err, s.fs.RemoveAll(s.cache.dir)); err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	return s, nil
}

// Overlay opens a store in another directory that also reads the files of s, for a replica that must leave
// nothing behind. It need not be closed.
func (s *Store) Overlay(dir string) (*Store, error) {
	return Open(dir, Options{Format: s.opts.Format, FS: s.fs, Fetch: s.Load, Keep: func(File) bool { return false }})
}

func (s *Store) path(name Name) string { return s.fs.PathJoin(s.dir, name.String()) }

// Add stores a file without verifying it, and replaces an earlier copy. The file is durable after Sync.
func (s *Store) Add(name Name, data []byte) error {
	return s.install(name, func(part string) error {
		f, err := s.fs.Create(part, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		_, err = f.WriteAt(data, 0)
		return errors.Join(err, f.SyncData(), f.Close())
	})
}

// Link is Add for a synced file of the application, which has no further bytes. Where it can, it makes a hard
// link. So the application must write no other bytes to path, also after a crash, and removes path later.
func (s *Store) Link(name Name, path string) error {
	return s.install(name, func(part string) error { return vfs.LinkOrCopy(s.fs, path, part) })
}

func (s *Store) install(name Name, write func(part string) error) error {
	part := fmt.Sprintf("%s.%x%s", s.path(name), rand.Uint64(), partSuffix)
	defer s.fs.Remove(part) //nolint:errcheck // mostly gone; a rename leaves it if both names are links of one file
	err := s.makeDir()
	if err == nil {
		err = write(part)
	}
	if err == nil {
		err = s.change(name, true, func() error { return s.fs.Rename(part, s.path(name)) })
	}
	if err != nil {
		return fmt.Errorf("store %s: %w", s.path(name), err)
	}
	return nil
}

// change replaces or removes a file, after its parity and before its mark.
func (s *Store) change(name Name, exists bool, do func() error) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if err := ignoreMissing(s.fs.Remove(s.path(name) + paritySuffix)); err != nil {
		return err
	} else if err := do(); err != nil {
		return err
	}
	s.mark(name, false)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.local[name] = (Copy{}); !exists {
		delete(s.mu.local, name)
	}
	return nil
}

// mark records for the next start whether a file is damaged. Otherwise the file would count as sound until somebody
// reads it. A stale mark costs only a verification. The caller holds s.changing.
func (s *Store) mark(name Name, damaged bool) {
	if c, local := s.Local(name); !local || c.Damaged == damaged {
		return
	}
	s.note(name, func(c *Copy) { c.Damaged = damaged })
	mark := s.path(name) + damagedSuffix
	if !damaged {
		_ = s.fs.Remove(mark)
		return
	}
	f, err := s.fs.Create(mark, vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(f.Close(), disk.SyncDir(s.fs, s.dir))
	}
	if err != nil {
		s.opts.Logger.Warn("a restart will forget that a closed file is damaged", "file", s.path(name), "err", err)
	}
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (s *Store) makeDir() error {
	if _, err := s.fs.Stat(s.dir); err == nil && s.made() {
		return nil
	}
	parent := s.fs.PathDir(s.dir)
	err := errors.Join(s.fs.MkdirAll(s.dir, 0o700), disk.SyncDir(s.fs, parent), disk.SyncDir(s.fs, s.fs.PathDir(parent)))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.made = s.mu.made || err == nil
	return err
}

func (s *Store) made() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.made
}

// Sync makes the added files durable.
func (s *Store) Sync() error {
	if !s.made() {
		return nil
	}
	return disk.SyncDir(s.fs, s.dir)
}

// Read calls read with the content of a file, from the disk, the cache, the backup or another node. The
// bytes were verified when they arrived, but the disk may have damaged them since. So read checks what it uses,
// and returns a consensus.ErrCorrupt or the reader's error. The store then repairs the file, and calls read again.
//
// If ctx ends, a fetch continues, so a later call finds the file. Errors: ErrUnavailable, ctx's, and read's.
func (s *Store) Read(ctx context.Context, f File, read func(*io.SectionReader) error) error {
	if _, local := s.Local(f.Name); local {
		if done, err := s.readFile(s.path(f.Name), read); done {
			return err
		}
	} else if s.cache.use(f.Name) {
		if done, err := s.readFile(s.cache.path(f.Name), read); done {
			return err
		}
	}
	data, err := s.await(ctx, f)
	if err != nil {
		return err
	}
	return read(io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data))))
}

// readFile calls read with a file. done is false if the file is missing or damaged.
func (s *Store) readFile(path string, read func(*io.SectionReader) error) (done bool, err error) {
	file, err := s.fs.Open(path)
	if err == nil {
		defer file.Close()
		var info vfs.FileInfo
		if info, err = file.Stat(); err == nil {
			err = read(io.NewSectionReader(file, 0, info.Size()))
		}
	}
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, consensus.ErrCorrupt) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !disk.Failed(err), err
}

// Load returns the verified content of a file, which the caller must not change. Errors: as of Read.
func (s *Store) Load(ctx context.Context, f File) (data []byte, err error) {
	if _, local := s.Local(f.Name); local {
		data, err = s.loadFile(s.path(f.Name), f.Name)
	} else if s.cache.use(f.Name) {
		data, err = s.loadFile(s.cache.path(f.Name), f.Name)
	}
	if data != nil || err != nil {
		return data, err
	}
	return s.await(ctx, f)
}

// loadFile returns nil if a file is missing or damaged.
func (s *Store) loadFile(path string, name Name) ([]byte, error) {
	return s.loadIf(path, func(data []byte) bool { return s.opts.Format.Verify(name, data) == nil })
}

func (s *Store) loadIf(path string, sound func([]byte) bool) (data []byte, err error) {
	done, err := s.readFile(path, func(r *io.SectionReader) error {
		data = make([]byte, min(r.Size(), MaxBytes+1))
		_, err := io.ReadFull(r, data)
		return err
	})
	if done && err != nil {
		return nil, err
	} else if !done || !sound(data) {
		return nil, nil
	}
	return data, nil
}

// Has reports whether Read would find a file on the disk or in the cache. It does not block.
func (s *Store) Has(name Name) bool {
	_, local := s.Local(name)
	return local || s.cache.use(name)
}

// The other methods are for the node.

// Local describes the copy of a file on the disk, outside of the cache. It does not block.
func (s *Store) Local(name Name) (c Copy, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, exists = s.mu.local[name]
	return c, exists
}

// All returns what Local knows about all files.
func (s *Store) All() map[Name]Copy {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.local)
}

// Peek is Read for a file on the disk, without a fetch or a repair. It returns fs.ErrNotExist for any other.
func (s *Store) Peek(name Name, read func(*io.SectionReader) error) error {
	if c, local := s.Local(name); !local || c.Damaged {
		return fs.ErrNotExist
	}
	_, err := s.readFile(s.path(name), read)
	return err
}

// Remove deletes a file from the disk. A reader that has opened it continues.
func (s *Store) Remove(name Name) error {
	return s.change(name, false, func() error { return ignoreMissing(s.fs.Remove(s.path(name))) })
}

// Protect gives a file a parity of 3 % of its size, which repairs 64 KiB in each 2 MiB (package redundant).
func (s *Store) Protect(name Name) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	err := s.parity.Protect(name.String(), disk.Unpaced)
	s.note(name, func(c *Copy) { c.Protected, c.Damaged = err == nil, c.Damaged || errors.Is(err, fs.ErrNotExist) })
	return ignoreMissing(err)
}

// note changes the description of a file, if the disk has it.
func (s *Store) note(name Name, change func(*Copy)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, exists := s.mu.local[name]; exists {
		change(&c)
		s.mu.local[name] = c
	}
}

// Scrub reads a file from the disk again, and repairs it. It returns a consensus.ErrCorrupt if damage remains.
func (s *Store) Scrub(ctx context.Context, f File, pace disk.Pace) error {
	sound := s.opts.Format.Intact
	if sound == nil {
		sound = func(data []byte) bool { return s.opts.Format.Verify(f.Name, data) == nil }
	}
	disk.Uncache(s.fs, s.path(f.Name))
	data, err := s.loadIf(s.path(f.Name), sound)
	if _, local := s.Local(f.Name); local && data == nil && err == nil {
		if data, err = s.await(ctx, f); errors.Is(err, ErrUnavailable) {
			return fmt.Errorf("%w: %s is damaged, and no other copy is available", consensus.ErrCorrupt, s.path(f.Name))
		}
	}
	return cmp.Or(err, pace(len(data)))
}
