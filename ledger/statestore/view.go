package statestore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/triedb"

	"ledgerd/consensus/wait"
)

// A View is the state after a written block, for reading. It implements state.Database. Its values
// can always be read. Its tries can disappear when a checkpoint is written; see Read.
type View struct {
	s      *Store
	number uint64
	tries  *tries // nil: not used yet
}

var _ state.Database = (*View)(nil)

// maxAttempts is more than the checkpoints that can already be on their way to the disk when a reader
// begins to hold others up.
const maxAttempts = 10

// Read calls f with the state after a block. It repeats f if f returns an error and a trie has
// disappeared meanwhile. The error is ErrPruned if the state is not kept, or f's error.
func (s *Store) Read(ctx context.Context, number uint64, f func(*View) error) error {
	for attempt := 1; ; attempt++ {
		if err := s.kept(number); err != nil {
			return err
		}
		moved, err := s.readOnce(number, f)
		if err == nil || !moved || attempt == maxAttempts {
			return err
		}
		if attempt == 1 {
			s.holding.Add(1)
			defer s.holding.Add(-1)
		}
		if err := s.awaitCheckpoint(ctx); err != nil {
			return err
		}
	}
}

// readOnce calls f with a new view, and reports whether a trie has disappeared meanwhile.
func (s *Store) readOnce(number uint64, f func(*View) error) (moved bool, err error) {
	v := &View{s: s, number: number}
	defer func() { // f panics if pebble finds a damaged table
		if v.tries != nil && v.tries.pin == nil {
			s.proving.Add(-1)
		}
	}()
	err = f(v)
	return v.tries != nil && v.tries.missed.Load(), err
}

// awaitCheckpoint returns when no checkpoint is being written.
func (s *Store) awaitCheckpoint(ctx context.Context) error {
	for s.checkpointing.Load() != s.checkpoint.Load().number {
		if err := wait.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) kept(number uint64) error {
	if oldest, written := s.oldest.Load(), s.written.Load(); number < oldest || number > written {
		return fmt.Errorf("%w: block %d; the node has the states of blocks %d to %d", ErrPruned, number, oldest, written)
	}
	return nil
}

// Oldest returns the oldest block whose state can be read.
func (s *Store) Oldest() uint64 { return s.oldest.Load() }

// Newest returns the newest block whose state can be read.
func (s *Store) Newest() uint64 { return s.written.Load() }

// OldestTries returns the oldest block whose tries can be read.
func (s *Store) OldestTries() uint64 {
	written, oldest := s.written.Load(), s.oldest.Load()
	from := min(written-min(written, Recent-1), s.oldestPinned())
	if s.opts.Proofs {
		from = min(from, s.proofs.Load())
	}
	return max(from, oldest)
}

// Type implements state.Database.
func (v *View) Type() state.DatabaseType { return state.TypeMPT }

// TrieDB implements state.Database. Only go-ethereum's own databases use it.
func (v *View) TrieDB() *triedb.Database { return nil }

// Commit implements state.Database.
func (v *View) Commit(*state.StateUpdate) error { return errors.New("a view of a state is read-only") }

// Reader implements state.Database.
func (v *View) Reader(common.Hash) (state.Reader, error) {
	return &reader{v.s.codes.Reader(), v.s, v.number}, nil
}

// reader reads the state after a written block. It may outlive the view.
type reader struct {
	*state.CodeReader
	s      *Store
	number uint64
}

// Account implements state.StateReader.
func (r *reader) Account(a common.Address) (*types.StateAccount, error) {
	found, err := betweenRollBacks(r, crypto.Keccak256Hash(a[:]), r.s.accountAt)
	if err != nil {
		return nil, err
	}
	return r.s.visible(a, found)
}

// Storage implements state.StateReader.
func (r *reader) Storage(a common.Address, key common.Hash) (common.Hash, error) {
	found, err := betweenRollBacks(r, place{crypto.Keccak256Hash(a[:]), crypto.Keccak256Hash(key[:])}, r.s.slotAt)
	if err != nil {
		return common.Hash{}, err
	}
	return r.s.visibleSlot(a, key, found)
}

// betweenRollBacks repeats a read until no batch of RollBack overlaps it. A read takes the newest
// value and then the earlier one, and such a batch changes both. The error is ErrPruned if the
// reader's block was taken back.
func betweenRollBacks[K, V any](r *reader, key K, read func(K, uint64) (V, error)) (v V, err error) {
	for ; ; time.Sleep(time.Millisecond) {
		before := r.s.rolledBack.Load()
		if r.number > r.s.written.Load() {
			return v, fmt.Errorf("%w: block %d was taken back", ErrPruned, r.number)
		}
		if v, err = read(key, r.number); before%2 == 0 && r.s.rolledBack.Load() == before {
			return v, err
		}
	}
}

// moment identifies the content of the disk.
type moment struct{ written, rolledBack uint64 }

func (s *Store) now() moment { return moment{s.written.Load(), s.rolledBack.Load()} }

// unchanged reports whether nothing has been written since m, and nothing is being written.
func (s *Store) unchanged(m moment) bool {
	return s.writing.Load() == m.written && m.rolledBack%2 == 0 && s.rolledBack.Load() == m.rolledBack
}

// readAccount reads the newest account from disk. If exact is false, a block was being written
// meanwhile: a missing account may then have existed until that block.
func (s *Store) readAccount(owner common.Hash) (a account, exact bool, err error) {
	before := s.now()
	raw, err := s.get(accountKey(owner))
	if err != nil {
		return a, false, err
	}
	if a.since = before.written; raw != nil {
		if a, err = decodeAccount(raw); err != nil {
			return a, false, err
		}
	}
	if exact = s.unchanged(before); exact {
		s.accounts.fill(owner, a, func() bool { return s.unchanged(before) })
	}
	return a, exact, nil
}

// readSlot is readAccount for a slot.
func (s *Store) readSlot(at place) (v slot, exact bool, err error) {
	before := s.now()
	raw, err := s.get(slotKey(at))
	if err != nil {
		return v, false, err
	}
	if v.since = before.written; raw != nil {
		if v, err = decodeSlot(raw); err != nil {
			return v, false, err
		}
	}
	if exact = s.unchanged(before); exact {
		s.slots.fill(at, v, func() bool { return s.unchanged(before) })
	}
	return v, exact, nil
}

// accountAt returns an account after a written block.
func (s *Store) accountAt(owner common.Hash, number uint64) (account, error) {
	a, ok := s.accounts.get(owner)
	if !ok {
		var err error
		if a, ok, err = s.readAccount(owner); err != nil {
			return a, err
		}
	}
	if a.since <= number && (ok || a.exists()) {
		return a, nil
	}
	raw, changed, err := s.earlierAt(accountKey(owner), number)
	switch {
	case err != nil || !changed:
		return a, err
	case len(raw) == 0:
		return account{}, nil
	}
	return decodeAccount(raw)
}

// slotAt returns a slot after a written block.
func (s *Store) slotAt(at place, number uint64) (slot, error) {
	v, ok := s.slots.get(at)
	if !ok {
		var err error
		if v, ok, err = s.readSlot(at); err != nil {
			return v, err
		}
	}
	if v.since <= number && (ok || v.value != common.Hash{}) {
		return v, nil
	}
	raw, changed, err := s.earlierAt(slotKey(at), number)
	switch {
	case err != nil || !changed:
		return v, err
	case len(raw) == 0:
		return slot{}, nil
	}
	return decodeSlot(raw)
}

// earlierAt is earlier for a state that may be pruned meanwhile.
func (s *Store) earlierAt(key []byte, number uint64) ([]byte, bool, error) {
	raw, changed, err := s.earlier(key, number)
	if err == nil {
		err = s.kept(number)
	}
	return raw, changed, err
}
