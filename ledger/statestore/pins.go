package statestore

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/ledger/chaindb"
)

// A checkpoint is pinned once so much time has passed since the last pin, or so many values and
// blocks. That bounds the work and the memory for a block's tries. More pins would slow compactions.
const (
	pinInterval = 10 * time.Second
	pinChanges  = 1 << 17
)

// A pin is an earlier checkpoint, whose trie nodes a snapshot of the database keeps readable. It
// serves the blocks after the previous pin, up to its own.
type pin struct {
	position
	at       time.Time
	snapshot *chaindb.Snapshot
}

// get is Store.get. A released pin has no nodes, like a checkpoint that was replaced.
func (p *pin) get(key []byte) ([]byte, error) {
	value, err := p.snapshot.Get(key)
	if errors.Is(err, pebble.ErrNotFound) || errors.Is(err, pebble.ErrClosed) {
		return nil, nil
	}
	return value, err
}

// pins are the pinned checkpoints of Options.ProofWindow.
type pins struct {
	oldest atomic.Uint64 // the first block that the pins and the checkpoint serve

	// Only the writer of blocks uses these.
	last    time.Time // of the newest pin
	changes int       // since then
	onDisk  uint64    // the block of the last checkpoint that Write has seen

	mu struct {
		sync.Mutex
		all []*pin // by ascending block
	}
}

// pinning reports whether the store pins checkpoints. With Options.Proofs it has all nodes anyway.
func (s *Store) pinning() bool { return s.opts.ProofWindow > 0 && !s.opts.Proofs }

// oldestPinned returns the first block whose tries are kept for Options.ProofWindow.
func (s *Store) oldestPinned() uint64 {
	if !s.pinning() {
		return math.MaxUint64
	}
	return s.pins.oldest.Load()
}

// pinFor returns the pin that serves a block, or nil if the checkpoint does.
func (s *Store) pinFor(number uint64) *pin {
	s.pins.mu.Lock()
	defer s.pins.mu.Unlock()
	if i := slices.IndexFunc(s.pins.mu.all, func(p *pin) bool { return p.number >= number }); i >= 0 {
		return s.pins.mu.all[i]
	}
	return nil
}

// updatePins pins a written block if that is due, and releases the pins that have left the window.
func (s *Store) updatePins(b *changes) {
	s.pins.changes += 1 + len(b.accounts) + len(b.slots)
	if !s.pinning() || !b.checkpointed {
		return
	}
	now := s.opts.Now()
	for _, p := range s.unpin(func(p *pin) bool { return now.Sub(p.at) > s.opts.ProofWindow || p.number < s.oldest.Load() }) {
		s.pins.oldest.Store(p.number) // that block may have been the head until just now
	}
	// Blocks can share a batch, and the disk then has only the last of their checkpoints.
	if s.pins.onDisk != b.number || now.Sub(s.pins.last) < pinInterval && s.pins.changes < pinChanges {
		return
	}
	p := &pin{b.position, now, s.opts.Snapshot()}
	s.pins.last, s.pins.changes = now, 0
	s.pins.mu.Lock()
	defer s.pins.mu.Unlock()
	s.pins.mu.all = append(s.pins.mu.all, p)
}

// unpinAfter releases the pins of blocks that are taken back.
func (s *Store) unpinAfter(number uint64) {
	if len(s.unpin(func(p *pin) bool { return p.number > number })) > 0 {
		s.pins.changes = pinChanges
	}
	s.pins.oldest.Store(min(s.pins.oldest.Load(), number))
}

// unpin releases some pins and the tries that were made from them, and returns these pins.
func (s *Store) unpin(drop func(*pin) bool) (dropped []*pin) {
	s.pins.mu.Lock()
	s.pins.mu.all = slices.DeleteFunc(s.pins.mu.all, func(p *pin) bool {
		if !drop(p) {
			return false
		}
		dropped = append(dropped, p)
		return true
	})
	s.pins.mu.Unlock()
	for _, p := range dropped {
		p.snapshot.Close()
		s.forgetTries(p)
	}
	return dropped
}

// forgetTries drops the tries that were made from a pin; nil: from a checkpoint.
func (s *Store) forgetTries(from *pin) {
	for _, number := range s.recent.Keys() {
		if t, ok := s.recent.Peek(number); ok && t.pin == from {
			s.recent.Remove(number)
		}
	}
}
