package kv

import "go.etcd.io/etcd/server/v3/storage/mvcc"

// smallStore is the Size up to which a new file costs only some milliseconds.
const smallStore = 4 << 20

// Shrink rewrites the file after a compaction, if the store is small or uses at most a quarter of the
// file. The new file has no compacted values. Reads and writes wait meanwhile. Shrink does nothing if
// the last compaction is not above the revision after, or has not finished, or if a snapshot is being
// written. It returns the next value for after.
func (s *Store) Shrink(after int64) (int64, error) {
	compacted := s.keys.FirstRev()
	if compacted <= after || s.Size() > max(smallStore, s.db.Size()/4) {
		return after, nil
	}
	tx := s.db.ReadTx()
	tx.RLock()
	finished, _ := mvcc.UnsafeReadFinishedCompact(tx)
	tx.RUnlock()
	if finished <= after || !s.db.copying.TryLock() {
		return after, nil
	}
	defer s.db.copying.Unlock()
	return finished, s.db.Defrag()
}
