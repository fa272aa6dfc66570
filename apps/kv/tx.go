package kv

import (
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// A batchTx is the transaction that etcd's packages write to.
//
// After a failure, etcd's own transaction stays locked for ever, so that no commit stores half of a
// command or anything that follows from damage. gate is the lock that callers wait for.
type batchTx struct {
	backend.BatchTx
	db    *database
	gate  sync.Mutex
	dirty atomic.Bool // there are writes since the last commit

	moving sync.Mutex // guards at, which only the goroutine of Apply changes
	at     position   // of the state now

	// The transaction's lock guards these.
	file     summer
	contents contents // only the goroutine of Apply changes it
	stored   committed
	locked   bool // by a command, not by a compaction in the background

	// Only the goroutine of Apply uses these.
	notes             // of the versions and the lease that the current command adds
	applying bool     // commands are being applied
	next     position // after the current command or block
	changes  []change // since begin
	counted  int      // how many of the changes the index has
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

// Lock implements backend.BatchTx.
func (t *batchTx) Lock() { t.LockOutsideApply() }

// LockOutsideApply implements backend.BatchTx.
func (t *batchTx) LockOutsideApply() {
	if t.gate.Lock(); t.db.health.err() == nil {
		t.BatchTx.LockOutsideApply()
	}
}

// LockInsideApply implements backend.BatchTx. etcd's packages lock the transaction once for each
// command, and make all of its changes before they unlock it. So a commit has all or none of them.
func (t *batchTx) LockInsideApply() {
	if t.gate.Lock(); t.db.health.err() == nil {
		t.BatchTx.LockInsideApply()
	}
	if t.applying {
		t.locked = true
		t.move(t.next)
	}
}

// Unlock implements backend.BatchTx. etcd commits here after a deletion.
func (t *batchTx) Unlock() {
	defer t.gate.Unlock()
	t.locked = false
	t.mayCommit(t.BatchTx.Unlock)
}

// Commit implements backend.BatchTx.
func (t *batchTx) Commit() { t.commit() }

// commit reports whether it has committed.
func (t *batchTx) commit() bool {
	t.gate.Lock()
	defer t.gate.Unlock()
	return t.mayCommit(t.BatchTx.Commit)
}

// mayCommit guards an operation that may commit. A commit excludes all readers, and a panic in it
// would leave them waiting.
func (t *batchTx) mayCommit(operation func()) bool {
	excludes := false
	sound := t.db.health.guard(func() {
		excludes = true
		operation()
		excludes = false
	})
	if excludes {
		t.db.shared.ReadTx.(sync.Locker).Unlock()
	}
	return sound
}

// UnsafeCreateBucket implements backend.UnsafeWriter.
func (t *batchTx) UnsafeCreateBucket(b backend.Bucket) {
	t.write(func() { t.BatchTx.UnsafeCreateBucket(b) })
}

// UnsafePut implements backend.UnsafeWriter.
func (t *batchTx) UnsafePut(b backend.Bucket, key, value []byte) {
	t.write(func() { t.file.UnsafePut(b, key, t.toStore(b, key, value)) })
}

// UnsafeSeqPut implements backend.UnsafeWriter.
func (t *batchTx) UnsafeSeqPut(b backend.Bucket, key, value []byte) {
	t.write(func() { t.file.UnsafeSeqPut(b, key, t.toStore(b, key, value)) })
}

// UnsafeDelete implements backend.UnsafeWriter.
func (t *batchTx) UnsafeDelete(b backend.Bucket, key []byte) {
	t.note(b, key, nil)
	t.write(func() { t.file.UnsafeDelete(b, key) })
}

func (t *batchTx) write(operation func()) {
	t.dirty.Store(true)
	t.db.health.guard(operation)
}

// toStore notes a put, and returns its value as the file has it.
func (t *batchTx) toStore(b backend.Bucket, key, value []byte) []byte {
	if b.ID() == schema.Key.ID() && t.locked { // an import writes outside of a command
		n := t.notes
		if mvcc.IsTombstone(key) {
			n.holder = ""
		}
		value = n.appendTo(value)
	}
	previous := t.contents.head
	if t.note(b, key, present(value)); hasSeals(b.Name()) {
		return seal(b.Name(), key, value, previous)
	}
	return value
}

// note adds a change by a command to the digest. The caller has locked the transaction, and does not
// change the slices afterwards.
func (t *batchTx) note(b backend.Bucket, key, value []byte) {
	if !t.locked {
		return
	}
	if w, counts := changeOf(b, key, value); counts {
		t.contents.apply(w, key)
		t.changes = append(t.changes, w)
	}
}

// UnsafeRange implements backend.UnsafeReader.
func (t *batchTx) UnsafeRange(b backend.Bucket, key, end []byte, limit int64) (keys, values [][]byte) {
	return t.db.readRange(t.BatchTx, b, key, end, limit)
}

// UnsafeForEach implements backend.UnsafeReader.
func (t *batchTx) UnsafeForEach(b backend.Bucket, visit func(key, value []byte) error) error {
	return t.db.readAll(t.BatchTx, b, visit)
}

// A readTx is a transaction that etcd's packages read from.
type readTx struct {
	backend.ReadTx
	db *database
}

// UnsafeRange implements backend.UnsafeReader.
func (t *readTx) UnsafeRange(b backend.Bucket, key, end []byte, limit int64) (keys, values [][]byte) {
	return t.db.readRange(t.ReadTx, b, key, end, limit)
}

// UnsafeForEach implements backend.UnsafeReader.
func (t *readTx) UnsafeForEach(b backend.Bucket, visit func(key, value []byte) error) error {
	return t.db.readAll(t.ReadTx, b, visit)
}

// readRange returns verified values without their seals. A failed store returns none, except for a
// single revision: etcd would end the process if that were missing.
func (db *database) readRange(tx backend.UnsafeReader, b backend.Bucket, key, end []byte, limit int64) (keys, values [][]byte) {
	revision := b.ID() == schema.Key.ID() && end == nil
	sound := db.health.guard(func() {
		keys, values = tx.UnsafeRange(b, key, end, limit)
		for i := range values {
			values[i] = db.verified(b, keys[i], values[i])
		}
		if revision && len(values) == 0 {
			db.health.fail(damage("revision %x is missing", key))
		}
	})
	switch {
	case sound:
		return keys, values
	case revision:
		return [][]byte{key}, [][]byte{nil}
	}
	return nil, nil
}

// readAll visits verified values without their seals. It ends without an error once the store has
// failed, because etcd would panic on one.
func (db *database) readAll(tx backend.UnsafeReader, b backend.Bucket, visit func(key, value []byte) error) (err error) {
	if !db.health.guard(func() {
		err = tx.UnsafeForEach(b, func(key, stored []byte) error {
			value := db.verified(b, key, stored)
			if err := db.health.err(); err != nil {
				return err
			}
			return visit(key, value)
		})
	}) {
		return nil
	}
	return err
}

// verified returns a stored value without its seal and its notes, or fails the store.
func (db *database) verified(b backend.Bucket, key, stored []byte) []byte {
	if !hasSeals(b.Name()) {
		return stored
	}
	value, _, err := unseal(b.Name(), key, stored)
	if err != nil {
		db.health.fail(err)
	} else if b.ID() == schema.Key.ID() {
		value, _ = cutNotes(value)
	}
	return value
}

// timeOf returns the time in the notes of a stored version, or 0.
func (db *database) timeOf(at mvcc.Revision) (unixMilli int64) {
	tx := db.Backend.ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	db.health.guard(func() {
		keys, values := tx.UnsafeRange(schema.Key, mvcc.RevToBytes(at, mvcc.NewRevBytes()), bytesOf(at.Main+1), 1)
		if len(keys) > 0 {
			value, _, _ := unseal(schema.Key.Name(), keys[0], values[0]) // the caller has just read the version
			_, n := cutNotes(value)
			unixMilli = int64(n.unixMilli)
		}
	})
	return unixMilli
}
