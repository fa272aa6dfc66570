// Package chaindb is the ledger's key-value store: pebble behind go-ethereum's interfaces.
//
// go-ethereum has such a package, ethdb/pebble, and the files are the same. But that package fixes
// pebble's options for a node with many cores that restarts seldom (ADR 012).
//
// Writes are not synced; SyncKeyValue syncs all earlier ones. A write that the disk refuses panics.
package chaindb

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// Options configure a DB. Zero means pebble's default.
type Options struct {
	FS       vfs.FS
	CacheMiB int         // for blocks of tables and for memtables
	Fatal    func(error) // after a failed flush or compaction; see disk.PebbleOptions
}

// maxMemTable bounds a memtable, and so what a start after a crash reads and sorts again.
const maxMemTable = 32 << 20

func (o Options) pebble() *pebble.Options {
	p := disk.PebbleOptions(tableFS{cmp.Or(o.FS, vfs.Default)}, o.Fatal)
	if o.Fatal != nil {
		p.Logger = fatalLogger{p.Logger, o.Fatal}
	}
	p.FormatMajorVersion = pebble.FormatFlushableIngest
	p.CacheSize = int64(o.CacheMiB) << 20
	p.WALBytesPerSync = 512 << 10

	// Keys are hashes, so each compaction of level 0 rewrites the whole level below. It waits for
	// eight memtables (pebble counts each twice), and leaves half of the cores to clients.
	p.L0CompactionThreshold, p.L0StopWritesThreshold = 16, 32
	p.LBaseMaxBytes = 128 << 20
	p.CompactionConcurrencyRange = func() (int, int) { return 1, max(1, runtime.GOMAXPROCS(0)/2) }

	p.MemTableSize, p.MemTableStopWritesThreshold = min(uint64(o.CacheMiB)<<20/8, maxMemTable), 8
	if p.MemTableSize == maxMemTable {
		p.MemTableStopWritesThreshold = 4 // 128 MiB of memory
	}
	p.TargetFileSizes[0], p.TargetFileSizes[1] = maxMemTable, 4<<20
	p.Levels[0].FilterPolicy = bloom.FilterPolicy(10) // the other levels inherit it
	p.Levels[0].IndexBlockSize = 256 << 10            // so that most tables need no second index level
	p.Experimental.ReadSamplingMultiplier = -1        // reads start no compactions
	return p
}

// A fatalLogger reports a refused write before pebble panics, because many goroutines write.
type fatalLogger struct {
	pebble.Logger
	fatal func(error)
}

func (l fatalLogger) Fatalf(format string, args ...any) {
	l.fatal(fmt.Errorf("store of the ledger: %w: %s", consensus.ErrFailed, fmt.Sprintf(format, args...)))
	l.Logger.Fatalf(format, args...)
}

// A DB implements ethdb.KeyValueStore. Its methods may be called concurrently. After Close they
// return pebble.ErrClosed.
type DB struct {
	db *pebble.DB

	// life keeps db open: calls hold it shared, and Close exclusively.
	life struct {
		sync.RWMutex
		closed bool
	}
	iterators      sync.WaitGroup // not released yet
	releaseTimeout time.Duration  // how long Close waits for the iterators
}

// Open opens or creates the store in dir.
func Open(dir string, opts Options) (*DB, error) {
	p, compactions := opts.pebble(), newScheduler()
	p.Experimental.CompactionScheduler = compactions
	db, err := pebble.Open(dir, p)
	if pebble.IsCorruptionError(err) || err != nil && disk.DamagedAtOpen(err) {
		return nil, fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
	} else if err != nil {
		return nil, err
	}
	compactions.start()
	return &DB{db: db, releaseTimeout: 10 * time.Second}, nil
}

// use calls f unless the store is closed, because pebble would panic.
func (d *DB) use(f func() error) error {
	d.life.RLock()
	defer d.life.RUnlock()
	if d.life.closed {
		return pebble.ErrClosed
	}
	return f()
}

// Checkpoint makes the new directory dir a synced copy of the database, with hard links if it can.
func (d *DB) Checkpoint(dir string) error {
	return d.use(func() error { return d.db.Checkpoint(dir, pebble.WithFlushedWAL()) })
}

// Get returns a copy of a value, or pebble.ErrNotFound.
func (d *DB) Get(key []byte) ([]byte, error) { return d.get(d.db, key) }

func (d *DB) get(from pebble.Reader, key []byte) (value []byte, err error) {
	err = d.use(func() error {
		stored, closer, err := from.Get(key)
		if err != nil {
			return err
		}
		value = append([]byte{}, stored...)
		return closer.Close()
	})
	return value, err
}

// Has reports whether a key exists.
func (d *DB) Has(key []byte) (bool, error) {
	_, err := d.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Put sets a key.
func (d *DB) Put(key, value []byte) error {
	return d.use(func() error { return d.db.Set(key, value, pebble.NoSync) })
}

// Delete deletes a key.
func (d *DB) Delete(key []byte) error {
	return d.use(func() error { return d.db.Delete(key, pebble.NoSync) })
}

// DeleteRange deletes the keys in [start, end); nil is no bound.
func (d *DB) DeleteRange(start, end []byte) error {
	return d.use(func() error { return d.db.DeleteRange(start, orLast(end), pebble.NoSync) })
}

// Compact compacts the keys in [start, end); nil is no bound.
func (d *DB) Compact(start, end []byte) error {
	return d.CompactContext(context.Background(), start, end)
}

// CompactContext is Compact, but returns when ctx ends.
func (d *DB) CompactContext(ctx context.Context, start, end []byte) error {
	return d.use(func() error { return d.db.Compact(ctx, start, orLast(end), true) })
}

// DiskUsage estimates the bytes that the keys from start to end take in tables.
func (d *DB) DiskUsage(start, end []byte) (bytes uint64, err error) {
	err = d.use(func() error { bytes, err = d.db.EstimateDiskUsage(start, end); return err })
	return bytes, err
}

func orLast(end []byte) []byte {
	if end == nil {
		return ethdb.MaximumKey
	}
	return end
}

// SyncKeyValue makes all earlier writes durable. Other writes do not wait for it.
func (d *DB) SyncKeyValue() error {
	return d.use(func() error { return d.db.LogData(nil, pebble.Sync) })
}

// Stat returns pebble's metrics as a table.
func (d *DB) Stat() (text string, err error) {
	err = d.use(func() error { text = d.db.Metrics().String(); return nil })
	return text, err
}

// Close syncs and closes the store. It first waits for the release of all iterators, because a
// cancelled request may still be reading, and pebble would panic. If an iterator stays open, Close
// only syncs, and returns an error. Later calls do nothing.
func (d *DB) Close() error {
	d.life.Lock()
	closed := d.life.closed
	d.life.closed = true
	d.life.Unlock() // the owner of an iterator may call Get before Release
	if closed {
		return nil
	}
	released := make(chan struct{})
	go func() { d.iterators.Wait(); close(released) }()
	select {
	case <-released:
		return d.db.Close()
	case <-time.After(d.releaseTimeout):
		return errors.Join(errors.New("close the ledger's store: an iterator is still open"), d.db.LogData(nil, pebble.Sync))
	}
}

// NewIterator returns the keys with a prefix, from prefix+start on, as they are now.
func (d *DB) NewIterator(prefix, start []byte) ethdb.Iterator { return d.Iterate(prefix, start) }

// Iterate is NewIterator with a result that can seek.
func (d *DB) Iterate(prefix, start []byte) *Iterator {
	bounds := &pebble.IterOptions{LowerBound: slices.Concat(prefix, start), UpperBound: successor(prefix)}
	i := &Iterator{db: d}
	i.err = d.use(func() (err error) {
		if i.iter, err = d.db.NewIter(bounds); err == nil {
			d.iterators.Add(1)
		}
		return err
	})
	return i
}

// successor returns the first key after all keys with a prefix; nil if there is none.
func successor(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b != 0xff {
			return append(bytes.Clone(prefix[:i]), b+1)
		}
	}
	return nil
}

// An Iterator implements ethdb.Iterator. Key and Value are valid until it moves.
type Iterator struct {
	db    *DB
	iter  *pebble.Iterator // nil if the store was closed, and after Release
	err   error
	moved bool
}

// Next moves to the next key, the first one at first, and reports whether there is one.
func (i *Iterator) Next() bool {
	if !i.moved {
		i.moved = true
		return i.iter != nil && i.iter.First()
	}
	return i.iter != nil && i.iter.Next()
}

// Seek moves to the first key that is not below key, and reports whether there is one. A short
// step forwards costs a fraction of a Get.
func (i *Iterator) Seek(key []byte) bool {
	i.moved = true
	return i.iter != nil && i.iter.SeekGE(key)
}

// Key returns the current key.
func (i *Iterator) Key() []byte { return i.iter.Key() }

// Value returns the current value.
func (i *Iterator) Value() []byte { return i.iter.Value() }

// Error returns why the iterator has ended early, or nil.
func (i *Iterator) Error() error {
	if i.iter == nil {
		return i.err
	}
	return i.iter.Error()
}

// Release frees the iterator. Later calls do nothing.
func (i *Iterator) Release() {
	if i.iter != nil {
		i.iter, i.err = nil, i.iter.Close()
		i.db.iterators.Done()
	}
}
