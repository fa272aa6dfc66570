package chaindb

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/ethdb"
)

// NewBatch returns an empty batch, whose Write is atomic.
func (d *DB) NewBatch() ethdb.Batch { return &batch{db: d, b: d.db.NewBatch()} }

// NewBatchWithSize is NewBatch with room for so many bytes.
func (d *DB) NewBatchWithSize(size int) ethdb.Batch {
	return &batch{db: d, b: d.db.NewBatchWithSize(size)}
}

// batch implements ethdb.Batch.
type batch struct {
	db   *DB
	b    *pebble.Batch
	size int // bytes of keys and values
}

func (b *batch) Put(key, value []byte) error {
	b.size += len(key) + len(value)
	return b.b.Set(key, value, nil)
}

// Append adds bytes to the end of a key's value without reading it. A missing key counts as empty. The batch must
// be a DB's.
func Append(to ethdb.Batch, key, value []byte) error {
	b := to.(*batch)
	b.size += len(key) + len(value)
	return b.b.Merge(key, value, nil) // pebble's default merger concatenates
}

func (b *batch) Delete(key []byte) error {
	b.size += len(key)
	return b.b.Delete(key, nil)
}

func (b *batch) DeleteRange(start, end []byte) error {
	b.size += len(start) + len(end)
	return b.b.DeleteRange(start, orLast(end), nil)
}

func (b *batch) ValueSize() int { return b.size }

func (b *batch) Write() error { return b.db.use(func() error { return b.b.Commit(pebble.NoSync) }) }

func (b *batch) Reset() {
	b.b.Reset()
	b.size = 0
}

func (b *batch) Close() { _ = b.b.Close() } // fails only if it is closed already

func (b *batch) Replay(w ethdb.KeyValueWriter) error {
	ranges, _ := w.(ethdb.KeyValueRangeDeleter)
	for r := b.b.Reader(); ; {
		kind, key, value, ok, err := r.Next()
		switch {
		case !ok:
			return err
		case kind == pebble.InternalKeyKindSet:
			err = w.Put(key, value)
		case kind == pebble.InternalKeyKindDelete:
			err = w.Delete(key)
		case kind == pebble.InternalKeyKindRangeDelete && ranges != nil:
			err = ranges.DeleteRange(key, value)
		default:
			err = fmt.Errorf("replay %v into %T: %w", kind, w, errors.ErrUnsupported)
		}
		if err != nil {
			return err
		}
	}
}
