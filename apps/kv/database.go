package kv

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// A database is etcd's storage backend. Each of its commits also stores the position that the
// committed changes belong to. All access to the file passes here, for the checksums and the health.
type database struct {
	backend.Backend
	dir     string
	health  *health
	tx      batchTx
	shared  readTx
	leases  *lessor
	durable atomic.Uint64 // LSN up to which the file holds the log
	copying sync.RWMutex  // read-locked by each snapshot, whose end Defrag would wait for

	closing chan struct{}
	syncing sync.WaitGroup // for keepDurable
}

// A position says which commands a state contains. Its fields have a fixed size, as encoding/binary
// requires.
type position struct {
	Applied   consensus.LSN         // the log has been applied up to here
	Done      uint64                // number of commands of the next batch that are contained too
	Spent     uint64                // what those commands have used of their meters
	Expired   uint64                // what the expiry of leases has used of that batch's meter
	Unswept   uint64                // compacted tombstones that ranges still pay for; see sweepEach
	LastEntry consensus.LSN         // the last entry that changed the state; above Applied within a batch
	LogDigest consensus.Digest      // the log's digest at LastEntry
	Clock     [apps.ClockBytes]byte // the encoded apps.Clock of the last batch
	Block     consensus.LSN         // the first LSN whose block is not shown below /evm/; 0: clients own these keys
	Backlog   bool                  // the blocks from before the parameter evm are shown in part
}

// whole reports whether the state is that after Applied, without a part of what follows.
func (p position) whole() bool {
	return p.LastEntry <= p.Applied && p.Block <= p.Applied+1 && !p.Backlog
}

// own is the bucket for what etcd does not store: the position, the checksum, and the deadlines of the
// leases. etcd ignores it.
var own = bucket{1000, "ledgerd"}

type bucket struct {
	id   backend.BucketID // above etcd's own
	name string
}

func (b bucket) ID() backend.BucketID  { return b.id }
func (b bucket) Name() []byte          { return []byte(b.name) }
func (b bucket) String() string        { return b.name }
func (bucket) IsSafeRangeBucket() bool { return false }

// The keys in the bucket own that each commit writes.
var positionKey, linkKey, sumKey = []byte("position"), []byte("link"), []byte("sum")

// lockTime is the time for which an opening waits for another owner of the file.
const lockTime = time.Second

// openDatabase verifies and opens the file, or creates it. The leases are written with each commit.
func openDatabase(path string, leases *lessor, health *health, opts Options, logger *zap.Logger) (db *database, err error) {
	if err := verifyFile(path); err != nil {
		return nil, fmt.Errorf("%w: %s", err, path)
	}
	defer func() {
		if p := recover(); p != nil { // etcd's way to report that it cannot open a file
			err = fmt.Errorf("%v: %s", p, path)
		}
	}()
	db = &database{dir: filepath.Dir(path), health: health, leases: leases, closing: make(chan struct{})}
	config := backend.DefaultBackendConfig(logger)
	config.Path, config.Hooks, config.Timeout = path, db, lockTime
	config.BatchInterval = math.MaxInt64 // keepDurable commits instead, under the guard
	db.Backend = backend.New(config)
	t := &db.tx
	t.db, t.BatchTx = db, db.Backend.BatchTx()
	t.file.UnsafeReadWriter, db.shared = t.BatchTx, readTx{db.Backend.ReadTx(), db}
	t.LockOutsideApply()
	for _, b := range allBuckets() {
		t.UnsafeCreateBucket(b)
	}
	for key, value := range map[string]any{string(positionKey): &t.at, string(linkKey): &t.contents.head, string(sumKey): &t.file.sum} {
		if _, stored := t.UnsafeRange(own, []byte(key), nil, 1); len(stored) > 0 {
			if _, err := binary.Decode(stored[0], binary.BigEndian, value); err != nil {
				health.fail(damage("%s: %v", key, err))
			}
		}
	}
	t.stored = committed{t.at, t.contents.head, t.file.sum}
	t.undoInstall()
	t.Unlock()
	db.durable.Store(uint64(t.at.Applied))
	db.syncing.Go(func() { db.keepDurable(opts.CommitInterval) })
	return db, nil
}

// allBuckets returns the buckets of a file: all that a file of etcd has, own and slots.
func allBuckets() []backend.Bucket { return append([]backend.Bucket{own, slots}, schema.AllBuckets...) }

// syncIntervals is the number of commit intervals after which the position is stored even if no key
// changes. A node trims the log only below the stored position.
const syncIntervals = 4

// keepDurable commits changes, and less often a position that has only moved, until Close.
func (db *database) keepDurable(interval time.Duration) {
	for n, tick := 1, time.Tick(interval); ; n++ {
		select {
		case <-tick:
		case <-db.closing:
			return
		}
		applied := uint64(db.tx.position().Applied)
		if (db.tx.dirty.Load() || n%syncIntervals == 0 && applied > db.durable.Load()) && db.tx.commit() {
			db.durable.Store(applied)
		}
	}
}

// Close implements backend.Backend. The file of a failed store stays open, because etcd would commit
// before it closes the file.
func (db *database) Close() error {
	close(db.closing)
	db.syncing.Wait()
	if !db.tx.commit() {
		return db.health.err()
	}
	return db.Backend.Close()
}

// BatchTx implements backend.Backend.
func (db *database) BatchTx() backend.BatchTx { return &db.tx }

// ReadTx implements backend.Backend.
func (db *database) ReadTx() backend.ReadTx { return &db.shared }

// ConcurrentReadTx implements backend.Backend.
func (db *database) ConcurrentReadTx() backend.ReadTx {
	return &readTx{db.Backend.ConcurrentReadTx(), db}
}

// ForceCommit implements backend.Backend.
func (db *database) ForceCommit() { db.tx.commit() }

// Hash implements backend.Backend.
func (db *database) Hash(ignores func(bucket, key []byte) bool) (hash uint32, err error) {
	db.health.guard(func() { hash, err = db.Backend.Hash(ignores) })
	return hash, cmp.Or(db.health.err(), err)
}

// Defrag implements backend.Backend.
func (db *database) Defrag() (err error) {
	db.tx.gate.Lock()
	defer db.tx.gate.Unlock()
	if db.tx.mayCommit(db.tx.BatchTx.Commit) {
		db.health.guard(func() { err = db.Backend.Defrag() })
	}
	if err = cmp.Or(db.health.err(), err); err != nil {
		return err
	}
	return disk.SyncDir(vfs.Default, db.dir) // etcd does not sync the new file's name
}

// OnPreCommitUnsafe implements backend.Hooks. It adds the leases, the position and the checksums to a
// commit.
func (db *database) OnPreCommitUnsafe(backend.UnsafeReadWriter) {
	t := &db.tx
	db.leases.store(&t.file)
	t.dirty.Store(false)
	now := committed{t.position(), t.contents.head, t.file.sum}
	if now == t.stored {
		return
	}
	value, err := binary.Append(nil, binary.BigEndian, now.at)
	if err != nil {
		panic(fmt.Sprintf("encode a position: %v", err)) // all fields have a fixed size
	}
	t.file.UnsafePut(own, positionKey, value)
	t.file.UnsafePut(own, linkKey, now.head[:])
	t.BatchTx.UnsafePut(own, sumKey, binary.BigEndian.AppendUint64(nil, t.file.sum))
	t.stored = committed{now.at, now.head, t.file.sum}
}

// committed is what a commit stores beside the changes.
type committed struct {
	at   position
	head link
	sum  uint64
}

// begin prepares for changes. It returns how many commands of the next batch the state contains
// already, because they were committed before a crash.
func (db *database) begin() (done uint64) {
	db.tx.applying, db.tx.next = true, db.tx.at
	return db.tx.at.Done
}

// end moves the position, after a whole batch or after entries of other applications. It returns
// the changes since begin. It does not wait for a commit: the batch has made all its changes, so
// the commit may store either position.
func (db *database) end(to position) []change {
	db.tx.move(to)
	db.tx.applying = false
	changes := db.tx.changes
	db.tx.changes, db.tx.counted = nil, 0
	return changes
}
