package topics

import (
	"cmp"
	"slices"
)

// This file has the reads for administrators. They show this node's state, and check no rights.

// LeaderEpoch returns the number of recoveries of the log. A recovery may cut off messages, and
// consumers notice that by the epoch (KIP-320).
func (s *Store) LeaderEpoch() int32 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.leaderEpoch
}

// NextEpoch returns the first offset that was written after a leader epoch, or -1 if there is none.
func (p Partition) NextEpoch(epoch int32) (offset int64) {
	offset = -1
	_ = p.view(func(stored *partition) { // a Source has none
		if i := slices.IndexFunc(stored.epochs, func(e epochStart) bool { return e.epoch > epoch }); i >= 0 {
			offset = stored.epochs[i].offset
		}
	})
	return offset
}

// EpochAt returns the leader epoch in which an offset was or will be written.
func (p Partition) EpochAt(offset int64) int32 {
	epoch := p.request.LeaderEpoch()
	_ = p.view(func(stored *partition) { // a Source has none
		for _, e := range stored.epochs {
			if e.offset <= offset && offset < stored.end {
				epoch = e.epoch
			}
		}
	})
	return epoch
}

// Bytes returns the size of the partition's segments.
func (p Partition) Bytes() (size int64) {
	_ = p.view(func(stored *partition) { size = stored.bytes }) // a Source has none
	return size
}

// Groups returns the names of all groups, ascending.
func (s *Store) Groups() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedKeys(s.mu.groups, cmp.Compare)
}

// Transactions returns all transactional ids, ascending.
func (s *Store) Transactions() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedKeys(s.mu.transactions, cmp.Compare)
}

// Transaction describes a transactional id, if it exists.
func (s *Store) Transaction(name string) (_ Transaction, found bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.mu.transactions[name]
	if t == nil {
		return Transaction{}, false
	}
	described := t.Transaction
	described.Partitions = slices.Clone(t.Partitions)
	return described, true
}
