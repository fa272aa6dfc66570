package kv

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/backend"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// A snapshot has the stored pairs in their order, and not the file. So it has no free pages with
// deleted values, and no node opens a file that another node has made.
//
//	length 4 | bucket | length 4 | key | length 4 | value     for each pair
//	0 4 | SHA-256 of all bytes before

const (
	restoring    = fileName + ".restoring"
	maxField     = 64 << 20 // bytes; far above the largest value
	restoreBytes = 16 << 20 // of one transaction
)

// A snapshot is the file at one moment.
type snapshot struct {
	backend.Snapshot // nil if the store has failed
	db               *database
}

// Snapshot implements backend.Backend.
func (db *database) Snapshot() backend.Snapshot {
	s := snapshot{db: db}
	db.copying.RLock()
	db.tx.gate.Lock()
	defer db.tx.gate.Unlock()
	db.tx.mayCommit(func() { s.Snapshot = db.Backend.Snapshot() })
	return s
}

// Capture implements apps.App.
func (s *Store) Capture(context.Context) (apps.Snapshot, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	return s.db.Snapshot().(snapshot), nil
}

// Checks implements apply.Scrubber. It reads the whole file at once, and waits afterwards, because an open
// transaction would keep bbolt from reusing pages.
func (s *Store) Checks() []disk.Check {
	return []disk.Check{{Name: fileName, Run: func(pace disk.Pace) error {
		s.reading.RLock() // against Close
		captured, err := s.Capture(context.Background())
		if s.reading.RUnlock(); err != nil {
			return err
		}
		size := 0
		err = captured.(snapshot).scan(func(_, key, stored []byte) error { size += len(key) + len(stored) + versionOverhead; return nil })
		if captured.Release(); err != nil {
			return err
		}
		return pace(size)
	}}}
}

// scan is the function scan. Damage fails the store.
func (s snapshot) scan(visit func(bucket, key, stored []byte) error) error {
	err := s.db.health.err()
	if err == nil {
		err = scan(s.Snapshot.(boltTx), visit)
	}
	if errors.Is(err, consensus.ErrCorrupt) {
		s.db.health.fail(err)
	}
	return err
}

// Write implements apps.Snapshot.
func (s snapshot) Write(ctx context.Context, w io.Writer) error {
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<16)
	err := s.scan(func(bucket, key, stored []byte) error {
		return errors.Join(ctx.Err(), writeFields(out, bucket, key, stored))
	})
	if err == nil {
		err = errors.Join(writeFields(out, nil), out.Flush())
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	return err
}

func writeFields(w *bufio.Writer, fields ...[]byte) (err error) {
	for _, field := range fields { // w keeps its first error
		_, _ = w.Write(binary.BigEndian.AppendUint32(w.AvailableBuffer(), uint32(len(field))))
		_, err = w.Write(field)
	}
	return err
}

// Close implements backend.Snapshot.
func (s snapshot) Close() error {
	defer s.db.copying.RUnlock()
	if s.Snapshot == nil {
		return nil
	}
	return s.Snapshot.Close()
}

// Release implements apps.Snapshot.
func (s snapshot) Release() { _ = s.Close() }

// Restore implements apps.App. No client is served meanwhile.
func (s *Store) Restore(ctx context.Context, r io.Reader) error {
	if err := s.usable(); err != nil {
		return err
	}
	path := s.path(restoring)
	if err := receive(ctx, path, r); err != nil {
		return fmt.Errorf("restore the key-value store: %w", errors.Join(err, os.RemoveAll(path)))
	}
	s.health.serves.Store(false)
	if err := errors.Join(s.etcd.close(), os.Rename(path, s.path(fileName)), disk.SyncDir(vfs.Default, s.dir), s.load()); err != nil {
		s.health.fail(fmt.Errorf("%w: %w", consensus.ErrFailed, err))
		return fmt.Errorf("restore the key-value store: %w", err)
	}
	return nil
}

func openUnsynced(path string) (*bbolt.DB, error) {
	return bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true, NoFreelistSync: true, Timeout: lockTime})
}

// receive makes a database file from a snapshot, and verifies its checksums.
func receive(ctx context.Context, path string, r io.Reader) (err error) {
	db, err := openUnsynced(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	sum, buffered := sha256.New(), bufio.NewReaderSize(r, 1<<16)
	in := &receiver{from: io.TeeReader(buffered, sum)}
	for err == nil && !in.ended {
		err = errors.Join(ctx.Err(), db.Update(in.fill))
	}
	want := make([]byte, sha256.Size)
	if err == nil {
		_, err = io.ReadFull(buffered, want)
	}
	switch {
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: the snapshot is cut off", consensus.ErrCorrupt)
	case err != nil:
		return err
	case !bytes.Equal(want, sum.Sum(nil)):
		return fmt.Errorf("%w: the checksum differs", consensus.ErrCorrupt)
	}
	return errors.Join(in.audit.end(), db.Sync())
}

// A receiver reads the pairs of a snapshot.
type receiver struct {
	from  io.Reader
	audit audit
	last  [3][]byte // bucket, key and value
	ended bool
}

// fill puts the next pairs into a transaction.
func (r *receiver) fill(tx *bbolt.Tx) error {
	for size := 0; size < restoreBytes; {
		if err := r.next(); err != nil || r.ended {
			return err
		}
		b, err := tx.CreateBucketIfNotExists(r.last[0])
		if err != nil {
			return err
		}
		b.FillPercent = 0.9 // as etcd fills it
		if err := b.Put(r.last[1], r.last[2]); err != nil {
			return fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
		}
		size += len(r.last[1]) + len(r.last[2]) + versionOverhead
	}
	return nil
}

func (r *receiver) next() error {
	var pair [3][]byte
	for i := range pair {
		var length uint32
		if err := binary.Read(r.from, binary.BigEndian, &length); err != nil {
			return err
		}
		if r.ended = i == 0 && length == 0; r.ended {
			return nil
		}
		if length > maxField {
			return fmt.Errorf("%w: a field of %d bytes", consensus.ErrCorrupt, length)
		}
		pair[i] = make([]byte, length)
		if _, err := io.ReadFull(r.from, pair[i]); err != nil {
			return err
		}
	}
	known := bytes.Equal(pair[0], r.last[0]) || slices.ContainsFunc(allBuckets(), func(b backend.Bucket) bool { return bytes.Equal(b.Name(), pair[0]) })
	if !known || slices.CompareFunc(pair[:2], r.last[:2], bytes.Compare) <= 0 {
		return fmt.Errorf("%w: a pair is out of order, or of an unknown bucket", consensus.ErrCorrupt)
	}
	r.last = pair
	return r.audit.add(pair[0], pair[1], pair[2])
}
