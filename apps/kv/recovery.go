package kv

import (
	"encoding/binary"
	"fmt"
	"math"

	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// recoveryKey has the last apps.Batch.Recovery in the bucket own. It is absent before the first one.
var recoveryKey = []byte("recovery")

// readOwn returns a value of a fixed size from the bucket own, or zero.
func readOwn[T any](db *database, key []byte) (value T) {
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	if _, values := db.tx.UnsafeRange(own, key, nil, 1); len(values) > 0 && len(values[0]) == binary.Size(value) {
		_, _ = binary.Decode(values[0], binary.BigEndian, &value) // the size fits
	}
	return value
}

// skipRevisions raises the revision before the first change after a recovery, and compacts there, as
// `etcdutl snapshot restore --bump-revision --mark-compacted` does. So each watch from an earlier revision
// fails, and its client lists the keys again. lsn and digest belong to the entry with that change.
func (s *Store) skipRevisions(recovery uint64, lsn consensus.LSN, digest consensus.Digest) {
	if recovery <= s.recovery {
		return
	}
	tx := &s.db.tx
	if tx.next.LastEntry < lsn { // the new revision is a part of the entry
		tx.next.LastEntry, tx.next.LogDigest = lsn, digest
	}
	revision := s.keys.Rev() + int64(recovery-s.recovery)*apps.RecoveryGap
	s.recovery = recovery
	tx.LockInsideApply()
	tx.UnsafePut(own, recoveryKey, binary.BigEndian.AppendUint64(nil, recovery))
	mvcc.UnsafeSetScheduledCompact(tx, revision)
	tx.Unlock()
	if tx.commit() {
		s.reloadKeys()
	}
}

// skipBefore is skipRevisions for a block of the ledger, which may come before the first batch.
func (s *Store) skipBefore(b apps.RegistryBlock) {
	s.skipRevisions(apps.RecoveryAt(s.opts.Segments(), App, b.LSN), b.LSN, b.Digest)
}

// reloadKeys lets etcd read the committed file again, as it does after a snapshot from its leader.
func (s *Store) reloadKeys() {
	if err := s.keys.Restore(s.db); err != nil {
		panic(fmt.Sprintf("read the keys again: %v", err))
	}
	s.count()
	s.sizes.sweep(math.MaxInt)
	s.notify(s.keys.Rev(), nil)
}
