package kv

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/backend"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// A snapshot is the length of the database file in 8 bytes, the file, and the SHA-256 of both.

const (
	restoring   = "db.restoring"
	maxSnapshot = 1 << 40 // bytes
)

type snapshot struct {
	from backend.Snapshot
}

// Capture implements view.App.
func (s *Store) Capture(context.Context) (view.Snapshot, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	return snapshot{s.db.Snapshot()}, nil
}

// Write implements view.Snapshot.
func (s snapshot) Write(ctx context.Context, w io.Writer) error {
	sum := sha256.New()
	all := io.MultiWriter(w, sum)
	if err := binary.Write(all, binary.BigEndian, uint64(s.from.Size())); err != nil {
		return err
	}
	if _, err := s.from.WriteTo(writer{ctx, all}); err != nil {
		return err
	}
	_, err := w.Write(sum.Sum(nil))
	return err
}

// Release implements view.Snapshot.
func (s snapshot) Release() { s.from.Close() }

// A writer fails when its context ends.
type writer struct {
	ctx context.Context
	io.Writer
}

func (w writer) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

// Restore implements view.App. No client is served meanwhile.
func (s *Store) Restore(ctx context.Context, r io.Reader) error {
	if err := s.usable(); err != nil {
		return err
	}
	path := s.path(restoring)
	err := receive(ctx, path, r)
	if err == nil {
		err = examine(path)
	}
	if err != nil {
		return fmt.Errorf("restore the key-value store: %w", errors.Join(err, os.RemoveAll(path)))
	}
	if err := errors.Join(s.etcd.close(), os.Rename(path, s.path(fileName)), consensus.SyncDir(vfs.Default, s.dir), s.load()); err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.broken = fmt.Errorf("%w: %w", consensus.ErrFailed, err) // the parts must not be closed twice
		return fmt.Errorf("restore the key-value store: %w", err)
	}
	return nil
}

// receive writes the database file of a snapshot, and compares its checksum.
func receive(ctx context.Context, path string, r io.Reader) error {
	sum := sha256.New()
	in := io.TeeReader(r, sum)
	var size uint64
	if err := binary.Read(in, binary.BigEndian, &size); err != nil {
		return damaged(err)
	}
	if size > maxSnapshot {
		return fmt.Errorf("%w: a database of %d bytes", consensus.ErrCorrupt, size)
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	out := bufio.NewWriterSize(writer{ctx, file}, 1<<20)
	if _, err := io.CopyN(out, in, int64(size)); err != nil {
		return damaged(err)
	}
	if err := compare(sum, r); err != nil {
		return err
	}
	return errors.Join(out.Flush(), file.Sync())
}

func compare(sum hash.Hash, r io.Reader) error {
	want := make([]byte, sha256.Size)
	if _, err := io.ReadFull(r, want); err != nil {
		return damaged(err)
	}
	if string(want) != string(sum.Sum(nil)) {
		return fmt.Errorf("%w: the checksum differs", consensus.ErrCorrupt)
	}
	return nil
}

func damaged(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: the snapshot is cut off", consensus.ErrCorrupt)
	}
	return err
}

// examine checks the structure of a database file from another node. bbolt panics on some broken
// files.
func examine(path string) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", consensus.ErrCorrupt, p)
		}
	}()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(own.Name()); b == nil || b.Get(positionKey) == nil {
			return fmt.Errorf("%w: no position", consensus.ErrCorrupt)
		}
		for err := range tx.Check() {
			return fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
		}
		return nil
	})
}
