package postgres

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
)

// A snapshot is a stream of zstd with checksums. It has the pairs of the store without references, and
// then a data directory, unless the pairs include the first image:
//
//	length 4 | key | length 4 | value     for each pair
//	0 4
//	a tar archive
//
// The directory is copied before the store is captured (apply.SnapshotPreparer). So the captured WAL reaches
// from the start of the copy to its end and beyond, and the snapshot needs nothing else.

// A staged copy of a data directory waits for Capture.
type staged struct {
	file  *os.File // without a name; has the compressed archive
	begin position // the copy needs the WAL from here on
}

// stageTimeout is how long a snapshot waits for a server that it can copy.
const stageTimeout = 30 * time.Second

// PrepareSnapshot implements apply.SnapshotPreparer.
func (a *App) PrepareSnapshot(ctx context.Context) (release func(), err error) {
	a.pins.Add(1)
	release = func() {
		if s := a.staged.Swap(nil); s != nil {
			s.file.Close()
		}
		a.pins.Add(-1)
	}
	if now := a.status(); now.hasImage() {
		return release, nil
	}
	for begun := time.Now(); ; {
		if err = a.stage(ctx); err == nil {
			return release, nil
		}
		if a.env.Offline || time.Since(begun) > stageTimeout || wait.Sleep(ctx, time.Second) != nil {
			release()
			return nil, err
		}
	}
}

func (a *App) stage(ctx context.Context) error {
	if err := os.MkdirAll(a.home, 0o711); err != nil {
		return err
	}
	file, err := os.CreateTemp(a.home, "snapshot")
	if err != nil {
		return err
	}
	s := &staged{file: file, begin: a.status().Begin}
	switch err = os.Remove(file.Name()); {
	case err != nil:
	case a.env.Offline:
		err = archiveStopped(ctx, a.home, disk.NewBulkFile(file))
	default:
		s.begin, err = a.archiveRunning(ctx, file)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	a.staged.Store(s)
	return nil
}

// archiveRunning writes a copy of this node's server, or else of the writer's.
func (a *App) archiveRunning(ctx context.Context, to *os.File) (begin position, err error) {
	if e := a.endpoint.Load(); e != nil {
		if begin, err = e.backup(ctx, disk.NewBulkFile(to)); err == nil && begin >= a.status().Begin {
			return begin, nil
		}
		if _, err := to.Seek(0, io.SeekStart); err != nil {
			return 0, err
		}
		if err := to.Truncate(0); err != nil {
			return 0, err
		}
	}
	begin, failed := a.copyWriter(ctx, func(archive io.Reader) error {
		r, err := decompress(io.TeeReader(archive, disk.NewBulkFile(to)))
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = io.Copy(io.Discard, r) // only a whole archive ends without an error
		return err
	})
	if failed != nil {
		return 0, errors.Join(err, failed)
	}
	return begin, nil
}

// Capture implements apps.App.
func (a *App) Capture(ctx context.Context) (apps.Snapshot, error) {
	if err := a.copyOutcomes(ctx); err != nil {
		return nil, err
	}
	s := &snapshot{store: a.store, copy: a.staged.Swap(nil)}
	err := a.use(func() error {
		a.write.Lock()
		defer a.write.Unlock()
		s.status = a.status()
		if err := a.flush(s.status); err != nil {
			return err
		}
		a.reading.RLock() // until Release
		s.pairs = a.db.NewSnapshot()
		return nil
	})
	switch {
	case err != nil:
	case s.copy == nil && !s.hasImage(), s.copy != nil && s.copy.begin < s.Begin:
		err = errTrimmed
	case s.copy != nil:
		s.Begin = min(s.copy.begin, s.slotsBegin())
	}
	if err != nil {
		s.Release()
		return nil, err
	}
	return s, nil
}

type snapshot struct {
	status
	store *store
	pairs *pebble.Snapshot
	copy  *staged // nil: the pairs have the image
}

// Write implements apps.Snapshot.
func (s *snapshot) Write(ctx context.Context, w io.Writer) error {
	out := compress(w)
	pair := func(key, value []byte) error {
		b := append(binary.BigEndian.AppendUint32(nil, uint32(len(key))), key...)
		_, err := out.Write(append(binary.BigEndian.AppendUint32(b, uint32(len(value))), value...))
		return errors.Join(err, ctx.Err())
	}
	err := s.store.use(func() (err error) {
		var first []byte
		if s.copy != nil {
			first, err = blockOf(s.pairs, s.Begin)
		}
		return errors.Join(err, each(s.pairs, first, []byte{keyHead}, func(key, value []byte) error {
			value, err := s.store.resolve(ctx, key, value)
			return errors.Join(err, pair(key, value))
		}))
	})
	for i, p := range s.Early {
		err = errors.Join(err, pair(key(prefixEarly, uint64(i)), p.command))
	}
	if len(s.Pending) > 0 {
		err = errors.Join(err, pair([]byte{keyPending}, encodeFixed(s.Pending)))
	}
	err = errors.Join(err, pair([]byte{keyHead}, s.head.encode()), pair([]byte{keyProgress}, s.encodeProgress()),
		binary.Write(out, binary.BigEndian, uint32(0)), out.Close())
	if err == nil && s.copy != nil { // a second frame of zstd
		_, err = io.Copy(w, io.NewSectionReader(s.copy.file, 0, 1<<62))
	}
	return err
}

// Release implements apps.Snapshot.
func (s *snapshot) Release() {
	if s.pairs != nil {
		_ = s.store.use(s.pairs.Close) // closing the store has released it
		s.pairs = nil
		s.store.reading.RUnlock()
	}
	if s.copy != nil {
		s.copy.file.Close()
	}
}

// Restore implements apps.App, for an application without WAL. The node restores into a new one.
func (a *App) Restore(ctx context.Context, r io.Reader) error {
	if a.status().Term != 0 {
		return errors.New("restore: the application is not empty")
	}
	in, err := decompress(r)
	if err != nil {
		return err
	}
	defer in.Close()
	buffered := bufio.NewReader(in)
	restored, err := a.restorePairs(ctx, buffered)
	if err == nil && restored.hasImage() {
		_, err = io.Copy(io.Discard, buffered) // up to the checksum
	} else if err == nil {
		err = restoreDirectory(ctx, a.home, buffered)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%w: restore: %w", consensus.ErrCorrupt, err), a.update((*change).clear))
	}
	if err := a.update(func(c *change) { c.next = restored }); err != nil {
		return err
	}
	return a.sync()
}

// restorePairs stores the image and the WAL of a snapshot, and returns its status.
func (s *store) restorePairs(ctx context.Context, r io.Reader) (restored status, err error) {
	field := func() (b []byte) {
		var n uint32
		if err == nil {
			err = binary.Read(r, binary.BigEndian, &n)
		}
		if err == nil && n > consensus.MaxRecordBytes {
			err = fmt.Errorf("a field of %d bytes", n)
		}
		if err == nil {
			b = make([]byte, n)
			_, err = io.ReadFull(r, b)
		}
		return b
	}
	for k := field(); len(k) > 0 && err == nil; k = field() {
		switch value := field(); {
		case err != nil:
		case len(k) == 1 && k[0] >= keyHead && k[0] <= keyPending, k[0] == prefixEarly:
			err = restored.load(k, value)
		case len(k) == 9 && (k[0] == prefixImage || k[0] == prefixWAL && referenceIn(value).lsn == 0):
			err = errors.Join(ctx.Err(), s.use(func() error { return s.db.Set(k, value, pebble.NoSync) }))
		default:
			err = fmt.Errorf("the key %.20q", k)
		}
	}
	return restored, err
}
