package chaindb

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// A Snapshot is the content of a DB at one moment. It takes no memory to speak of, but compactions
// keep the values that it sees. Its methods may be called concurrently.
type Snapshot struct {
	db *DB
	mu struct {
		sync.RWMutex
		snapshot *pebble.Snapshot // nil: closed
	}
}

// Snapshot returns the present content. The caller must close it before the DB.
func (d *DB) Snapshot() *Snapshot {
	s := &Snapshot{db: d}
	_ = d.use(func() error { s.mu.snapshot = d.db.NewSnapshot(); return nil }) // Get reports it
	return s
}

// Get is DB.Get. After Close it returns pebble.ErrClosed.
func (s *Snapshot) Get(key []byte) ([]byte, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.mu.snapshot == nil {
		return nil, pebble.ErrClosed
	}
	return s.db.get(s.mu.snapshot, key)
}

// Close waits for running reads, and releases the snapshot. Later calls do nothing.
func (s *Snapshot) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.snapshot != nil {
		_ = s.db.use(s.mu.snapshot.Close) // fails only if the DB is closed
		s.mu.snapshot = nil
	}
}
