package kv

import (
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// A database is etcd's storage backend. Each of its commits also stores the position that the
// committed changes belong to.
type database struct {
	backend.Backend
	tx      batchTx
	leases  *lessor
	durable atomic.Uint64 // LSN up to which the file holds the log

	closing chan struct{}
	syncing sync.WaitGroup // for keepDurable
}

// A position says which commands a state contains. Its fields have a fixed size, as encoding/binary
// requires.
type position struct {
	Applied   consensus.LSN         // the log has been played up to here
	Done      uint64                // number of commands of the next batch that are contained too
	Spent     uint64                // what those commands have used of their meters
	Expired   uint64                // what the expiry of leases has used of that batch's meter
	Unswept   uint64                // compacted tombstones that ranges still pay for; see sweepEach
	Anchor    consensus.LSN         // the last entry that changed the state; above Applied within a batch
	LogDigest consensus.Digest      // the log's digest at Anchor
	Clock     [view.ClockBytes]byte // the encoded view.Clock of the last batch
	Block     consensus.LSN         // the first LSN whose block is not shown below /evm/; 0: clients own these keys
	Backlog   bool                  // the blocks from before the parameter evm are shown in part
}

// whole reports whether the state is that after Applied, without a part of what follows.
func (p position) whole() bool { return p.Anchor <= p.Applied && p.Block <= p.Applied+1 && !p.Backlog }

// own is the bucket for what etcd does not store: the position, and the deadlines of the leases.
// etcd ignores it.
var own = bucket{}

type bucket struct{}

func (bucket) ID() backend.BucketID    { return 1000 } // above etcd's own
func (bucket) Name() []byte            { return []byte("ledgerd") }
func (bucket) String() string          { return "ledgerd" }
func (bucket) IsSafeRangeBucket() bool { return false }

var positionKey = []byte("position")

// lockTime is the time for which an opening waits for another owner of the file.
const lockTime = time.Second

// openDatabase opens the file, or creates it. The leases are written with each commit.
func openDatabase(path string, leases *lessor, halted *atomic.Bool, opts Options, logger *zap.Logger) (db *database, err error) {
	defer func() {
		if p := recover(); p != nil { // etcd's way to report that it cannot open a file
			err = fmt.Errorf("%v: %s", p, path)
		}
	}()
	db = &database{leases: leases, closing: make(chan struct{})}
	config := backend.DefaultBackendConfig(logger)
	config.Path, config.BatchInterval, config.Hooks = path, opts.CommitInterval, db
	config.Timeout = lockTime
	db.Backend = backend.New(config)
	db.tx.BatchTx, db.tx.halted = db.Backend.BatchTx(), halted
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	for _, b := range append([]backend.Bucket{own}, schema.AllBuckets...) { // all, as in a file of etcd
		db.tx.UnsafeCreateBucket(b)
	}
	if _, values := db.tx.UnsafeRange(own, positionKey, nil, 1); len(values) > 0 {
		if _, err := binary.Decode(values[0], binary.BigEndian, &db.tx.at); err != nil {
			return nil, fmt.Errorf("%w: position: %w", consensus.ErrCorrupt, err)
		}
	}
	db.tx.stored = db.tx.at
	db.durable.Store(uint64(db.tx.at.Applied))
	db.syncing.Go(func() { db.keepDurable(syncIntervals * opts.CommitInterval) })
	return db, nil
}

// syncIntervals is the number of commit intervals after which the position is stored even if no key
// changes. A node trims the log only below the stored position.
const syncIntervals = 4

// keepDurable commits a position that has moved, until Close.
func (db *database) keepDurable(interval time.Duration) {
	for tick := time.Tick(interval); ; {
		select {
		case <-tick:
		case <-db.closing:
			return
		}
		if applied := uint64(db.tx.position().Applied); applied > db.durable.Load() {
			db.ForceCommit()
			db.durable.Store(applied)
		}
	}
}

// Close implements backend.Backend.
func (db *database) Close() error {
	close(db.closing)
	db.syncing.Wait()
	return db.Backend.Close()
}

// BatchTx implements backend.Backend.
func (db *database) BatchTx() backend.BatchTx { return &db.tx }

// OnPreCommitUnsafe implements backend.Hooks. It adds the position and the leases to a commit.
func (db *database) OnPreCommitUnsafe(tx backend.UnsafeReadWriter) {
	db.leases.store(tx)
	at := db.tx.position()
	if at == db.tx.stored {
		return
	}
	db.tx.stored = at
	value, err := binary.Append(nil, binary.BigEndian, at)
	if err != nil {
		panic(fmt.Sprintf("encode a position: %v", err)) // all fields have a fixed size
	}
	tx.UnsafePut(own, positionKey, value)
}

// begin prepares for changes. It returns how many commands of the next batch the state contains
// already, because they were committed before a crash.
func (db *database) begin() (done uint64) {
	db.tx.playing, db.tx.next = true, db.tx.at
	return db.tx.at.Done
}

// end moves the position, after a whole batch or after entries of other applications. It returns
// the changes since begin. It does not wait for a commit: the batch has made all its changes, so
// the commit may store either position.
func (db *database) end(to position) []change {
	db.tx.move(to)
	db.tx.playing = false
	changes := db.tx.changes
	db.tx.changes, db.tx.counted = nil, 0
	return changes
}

// A batchTx is the transaction that etcd's packages write to.
type batchTx struct {
	backend.BatchTx
	halted *atomic.Bool // Store.halted

	moving sync.Mutex // guards at, which only the goroutine of Apply changes
	at     position   // of the state now

	// The transaction's lock guards these.
	stored position // of the last commit
	locked bool     // by a command, not by a compaction in the background

	// Only the goroutine of Apply uses these.
	playing bool     // commands are being applied
	next    position // after the current command or block
	changes []change // since begin
	counted int      // how many of the changes the index has
}

func (t *batchTx) position() position {
	t.moving.Lock()
	defer t.moving.Unlock()
	return t.at
}

func (t *batchTx) move(to position) {
	t.moving.Lock()
	defer t.moving.Unlock()
	t.at = to
}

// LockInsideApply implements backend.BatchTx. etcd's packages lock the transaction once for each
// command, and make all of its changes before they unlock it. So a commit has all or none of them.
func (t *batchTx) LockInsideApply() {
	if t.halted.Load() { // the last command may have kept the lock
		panic(errHalted)
	}
	t.BatchTx.LockInsideApply()
	if t.playing {
		t.locked = true
		t.move(t.next)
	}
}

// Unlock implements backend.BatchTx. etcd defers Unlock and Commit, so both also run in the panic
// after a Fatal. The command then keeps the lock, so that no commit stores half of its changes.
func (t *batchTx) Unlock() {
	if t.locked && t.halted.Load() {
		return
	}
	t.locked = false
	t.BatchTx.Unlock()
}

// Commit implements backend.BatchTx.
func (t *batchTx) Commit() {
	if !t.halted.Load() {
		t.BatchTx.Commit()
	}
}

// UnsafePut implements backend.UnsafeWriter.
func (t *batchTx) UnsafePut(b backend.Bucket, key, value []byte) {
	t.note(b, key, present(value))
	t.BatchTx.UnsafePut(b, key, value)
}

// UnsafeSeqPut implements backend.UnsafeWriter.
func (t *batchTx) UnsafeSeqPut(b backend.Bucket, key, value []byte) {
	t.note(b, key, present(value))
	t.BatchTx.UnsafeSeqPut(b, key, value)
}

// UnsafeDelete implements backend.UnsafeWriter.
func (t *batchTx) UnsafeDelete(b backend.Bucket, key []byte) {
	t.note(b, key, nil)
	t.BatchTx.UnsafeDelete(b, key)
}

// note remembers a change by a command, for the digest. The caller has locked the transaction, and
// does not change the slices afterwards.
func (t *batchTx) note(b backend.Bucket, key, value []byte) {
	if !t.locked {
		return
	}
	if w, counts := changeOf(b, key, value); counts {
		t.changes = append(t.changes, w)
	}
}
