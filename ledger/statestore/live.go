package statestore

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/trie/trienode"
	"github.com/ethereum/go-ethereum/triedb"
)

// This file is the state.Database on which blocks are executed: the state after the newest
// committed block.

var _ state.Database = (*Store)(nil)

// live belongs to the goroutine that executes.
type live struct {
	head  position // of the newest committed block
	empty bool     // there is no state yet
	tries openTries
	read  readKeys
	skip  func(common.Address, common.Hash) bool // see SkipBase; nil: none
}

// openTries are the tries of the newest block. They stay open until the next checkpoint.
type openTries struct {
	accounts *accountTrie // nil: not open
	lent     bool         // to a block that is not committed yet
	since    position     // the checkpoint on which they are based
	at       time.Time    // when that checkpoint was made
	changes  int          // since then

	sync.Mutex // of the fields below: go-ethereum hashes the contracts of a block in parallel
	storage    map[common.Hash]*storageTrie
	failed     error // of a batch of updates; the tries are then wrong
}

const (
	// A checkpoint is due after this many changed values, because its nodes are written in one batch.
	maxChanged = 1 << 13
	// Readers of tries postpone a checkpoint by this factor at most, because it replaces nodes.
	maxPostponement = 10
)

// Type implements state.Database.
func (s *Store) Type() state.DatabaseType { return state.TypeMPT }

// TrieDB implements state.Database. Only go-ethereum's own databases use it.
func (s *Store) TrieDB() *triedb.Database { return nil }

// Reader implements state.Database.
func (s *Store) Reader(root common.Hash) (state.Reader, error) {
	if root != s.live.head.root {
		return nil, fmt.Errorf("state %v is not the newest block's, %v", root, s.live.head.root)
	}
	return &liveReader{s.codes.Reader(), s}, nil
}

type liveReader struct {
	*state.CodeReader
	s *Store
}

// Account implements state.StateReader.
func (r *liveReader) Account(a common.Address) (*types.StateAccount, error) {
	owner := crypto.Keccak256Hash(a[:])
	r.s.live.read.add(common.Hash{}, owner)
	found, err := r.s.newestAccount(owner)
	if err != nil {
		return nil, err
	}
	return r.s.visible(a, found)
}

// Storage implements state.StateReader.
func (r *liveReader) Storage(a common.Address, key common.Hash) (common.Hash, error) {
	at := place{crypto.Keccak256Hash(a[:]), crypto.Keccak256Hash(key[:])}
	r.s.live.read.add(at.owner, at.slot)
	found, err := r.s.newestSlot(at)
	if err != nil {
		return common.Hash{}, err
	}
	if r.s.live.skip != nil && r.s.live.skip(a, key) {
		return found.value, nil
	}
	return r.s.visibleSlot(a, key, found)
}

// newestAccount returns an account after the newest committed block.
func (s *Store) newestAccount(owner common.Hash) (account, error) {
	s.unwritten.RLock()
	a, ok := s.unwritten.accounts[owner]
	s.unwritten.RUnlock()
	if ok {
		return a, nil
	}
	if a, ok = s.accounts.get(owner); ok {
		return a, nil
	}
	a, exact, err := s.readAccount(owner)
	if err == nil && !exact { // the block that is being written has not changed it
		s.accounts.set(owner, a)
	}
	return a, err
}

// newestSlot returns a slot after the newest committed block.
func (s *Store) newestSlot(at place) (slot, error) {
	s.unwritten.RLock()
	v, ok := s.unwritten.slots[at]
	s.unwritten.RUnlock()
	if ok {
		return v, nil
	}
	if v, ok = s.slots.get(at); ok {
		return v, nil
	}
	v, exact, err := s.readSlot(at)
	if err == nil && !exact { // as in newestAccount
		s.slots.set(at, v)
	}
	return v, err
}

// OpenTrie implements state.Database.
func (s *Store) OpenTrie(root common.Hash) (state.Trie, error) {
	t := &s.live.tries
	if root != s.live.head.root {
		return nil, fmt.Errorf("trie %v is not the newest block's, %v", root, s.live.head.root)
	}
	if s.checkpointEach() {
		t.close() // perhaps an invalid block has changed them
	} else if t.lent {
		return nil, fmt.Errorf("the tries after block %d were changed by a block that was not committed", s.live.head.number)
	}
	if t.accounts == nil {
		accounts, err := trie.NewStateTrie(trie.StateTrieID(root), nodeReader{s: s, live: true})
		if err != nil {
			return nil, err
		}
		t.accounts, t.storage = &accountTrie{openTrie: openTrie{StateTrie: accounts, s: s}}, make(map[common.Hash]*storageTrie)
		t.since, t.at, t.changes = s.live.head, time.Now(), 0
	}
	t.lent = true
	return t.accounts, nil
}

func (t *openTries) close() { t.accounts, t.storage, t.lent, t.failed = nil, nil, false, nil }

// checkpointEach reports whether each block is a checkpoint.
func (s *Store) checkpointEach() bool { return s.opts.Proofs || s.opts.RootPerTx }

// OpenStorageTrie implements state.Database.
func (s *Store) OpenStorageTrie(stateRoot common.Hash, a common.Address, root common.Hash, _ state.Trie) (state.Trie, error) {
	owner := crypto.Keccak256Hash(a[:])
	tries := &s.live.tries
	tries.Lock()
	t := tries.storage[owner]
	tries.Unlock()
	if t != nil && t.root == root {
		return t, nil
	}
	opened, err := trie.NewStateTrie(trie.StorageTrieID(stateRoot, owner, root), nodeReader{s: s, live: true})
	if err != nil {
		return nil, err
	}
	t = &storageTrie{openTrie: openTrie{StateTrie: opened, s: s}, address: a, root: root}
	tries.Lock()
	defer tries.Unlock()
	tries.storage[owner] = t
	return t, nil
}

// Commit implements state.Database: it takes the changes of the next block. They reach the disk
// with Write.
func (s *Store) Commit(u *state.StateUpdate) error {
	head := position{u.BlockNumber, u.Root}
	if err := s.live.tries.failed; err != nil {
		return fmt.Errorf("update the tries for block %d: %w", head.number, err)
	}
	if next := s.live.head.number + 1; !s.live.empty && head.number != next || s.live.empty && head.number != 0 {
		return fmt.Errorf("state of block %d cannot follow block %d", head.number, s.live.head.number)
	}
	if u.OriginRoot != s.live.head.root {
		return fmt.Errorf("block %d was executed on state %v, not on %v", head.number, u.OriginRoot, s.live.head.root)
	}
	if err := s.storeCodes(u); err != nil {
		return err
	}
	b := &changes{position: head, before: s.live.head.root}
	if err := s.compare(b, u); err != nil {
		return err
	}
	s.unwritten.add(b)
	s.live.head, s.live.empty, s.live.tries.lent = head, false, false
	s.live.tries.changes += len(b.accounts) + len(b.slots)
	// The open tries return no nodes, so these are of storage that the block has wiped.
	if wiped := u.Nodes != nil && len(u.Nodes.Sets) > 0; !wiped && !s.checkpointDue() {
		return nil
	}
	return s.checkpointAt(b, u.Nodes)
}

func (s *Store) storeCodes(u *state.StateUpdate) error {
	if len(u.Codes) == 0 {
		return nil
	}
	batch := s.codes.NewBatchWithSize(len(u.Codes))
	for _, code := range u.Codes {
		batch.Put(code.Hash, code.Blob)
	}
	return batch.Commit()
}

// compare fills in the values that differ from the newest block's values.
func (s *Store) compare(b *changes, u *state.StateUpdate) error {
	based := s.base.Load() != nil
	for owner, data := range u.Accounts {
		old, err := s.newestAccount(owner)
		if err != nil {
			return err
		}
		next := accountOf(data, b.number)
		next.removed = based && data == nil
		if !next.same(old) {
			b.accounts = append(b.accounts, changed[common.Hash, account]{owner, old, next})
		}
	}
	for owner, slots := range u.Storages {
		for key, value := range slots {
			at := place{owner, key}
			old, err := s.newestSlot(at)
			if err != nil {
				return err
			}
			next := slot{b.number, value, based && value == common.Hash{}}
			if old.value != value || old.removed != next.removed {
				b.slots = append(b.slots, changed[place, slot]{at, old, next})
			}
		}
	}
	return nil
}

func (u *unwritten) add(b *changes) {
	u.Lock()
	defer u.Unlock()
	u.blocks[b.number] = b
	for _, c := range b.accounts {
		u.accounts[c.key] = c.next
	}
	for _, c := range b.slots {
		u.slots[c.key] = c.next
	}
}

// checkpointDue reports whether the newest committed block is to be a checkpoint.
func (s *Store) checkpointDue() bool {
	t, age := &s.live.tries, time.Since(s.live.tries.at)
	blocks := s.live.head.number - t.since.number
	switch {
	case s.checkpointEach(), s.live.head.number == 0:
		return true
	case t.accounts == nil: // nothing has changed since the last checkpoint
		return false
	case t.changes >= maxChanged*maxPostponement, blocks >= undo/2:
		return true
	case s.holding.Load() > 0:
		return false
	case s.proving.Load() > 0:
		return age >= maxPostponement*s.opts.CheckpointInterval
	}
	// Old states are kept up to the checkpoint, whatever Options.History says.
	return age >= s.opts.CheckpointInterval || t.changes >= maxChanged || s.opts.History > 0 && blocks >= s.opts.History/4
}

// checkpointAt adds the trie nodes that have changed since the last checkpoint to a block. deleted
// has the nodes of storage that the block wiped.
func (s *Store) checkpointAt(b *changes, deleted *trienode.MergedNodeSet) error {
	nodes, t := deleted, &s.live.tries
	if nodes == nil {
		nodes = trienode.NewMergedNodeSet()
	}
	for owner, storage := range t.storage {
		a, err := s.newestAccount(owner)
		switch {
		case err != nil:
			return err
		case a.exists() && a.root == storage.root:
			if _, set := storage.StateTrie.Commit(false); set != nil {
				err = nodes.Merge(set)
			}
		case !s.opts.RootPerTx && nodes.Sets[owner] == nil:
			err = fmt.Errorf("account %x has storage root %v, its trie has %v", owner, a.root, storage.root)
		}
		if err != nil {
			return fmt.Errorf("tries after block %d: %w", b.number, err)
		}
	}
	if t.accounts != nil {
		root, set := t.accounts.StateTrie.Commit(false)
		if root != b.root {
			return fmt.Errorf("tries after block %d: the trie has root %v, the state %v", b.number, root, b.root)
		}
		if set != nil {
			if err := nodes.Merge(set); err != nil {
				return err
			}
		}
	}
	t.close()
	b.nodes, b.checkpointed = changedNodes(nodes, b.number), true
	if s.opts.Proofs {
		if err := s.keepOldNodes(b.nodes); err != nil {
			return err
		}
	}
	s.unwritten.Lock()
	defer s.unwritten.Unlock()
	for _, c := range b.nodes {
		s.unwritten.nodes[string(c.key)] = c.node
	}
	return nil
}

func changedNodes(sets *trienode.MergedNodeSet, block uint64) (all []changedNode) {
	for owner, set := range sets.Sets {
		for path, n := range set.Nodes {
			c := changedNode{key: nodeKey(owner, []byte(path)), node: node{block, n.Hash, n.Blob}}
			if len(n.Blob) == 0 {
				c.rlp = nil
			}
			all = append(all, c)
		}
	}
	return all
}

// keepOldNodes fills in what the nodes replace.
func (s *Store) keepOldNodes(nodes []changedNode) (err error) {
	for i := range nodes {
		key := nodes[i].key
		s.unwritten.RLock()
		n, ok := s.unwritten.nodes[string(key)]
		s.unwritten.RUnlock()
		if ok {
			nodes[i].old = n.rlp
		} else if nodes[i].old, err = s.get(key); err != nil {
			return err
		}
	}
	return nil
}

// Iteratee implements state.Database. go-ethereum uses it to wipe the storage of a contract.
func (s *Store) Iteratee(root common.Hash) (state.Iteratee, error) {
	if root != s.live.head.root {
		return nil, errors.New("only the newest state can be listed")
	}
	return liveIteratee{s}, nil
}

type liveIteratee struct{ s *Store }

// NewAccountIterator implements state.Iteratee.
func (i liveIteratee) NewAccountIterator(start common.Hash) (state.AccountIterator, error) {
	var fresh []listed
	i.s.unwritten.RLock()
	for owner, a := range i.s.unwritten.accounts {
		fresh = append(fresh, listed{owner, a.record()})
	}
	i.s.unwritten.RUnlock()
	return accounts{newMerged(i.s.kv.NewIterator([]byte{tableAccount}, start[:]), start, fresh)}, nil
}

// NewStorageIterator implements state.Iteratee.
func (i liveIteratee) NewStorageIterator(owner, start common.Hash) (state.StorageIterator, error) {
	var fresh []listed
	i.s.unwritten.RLock()
	for at, v := range i.s.unwritten.slots {
		if at.owner == owner {
			fresh = append(fresh, listed{at.slot, v.record()})
		}
	}
	i.s.unwritten.RUnlock()
	return storage{newMerged(i.s.kv.NewIterator(slotPrefix(owner), start[:]), start, fresh)}, nil
}
