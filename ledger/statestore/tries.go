package statestore

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/trie/trienode"
	"github.com/ethereum/go-ethereum/triedb/database"

	"ledgerd/consensus"
)

// tries holds the tries of a block near the checkpoint. They are made from the checkpoint's tries
// and the values that differ between the two blocks.
type tries struct {
	s      *Store
	from   position // the checkpoint
	pin    *pin     // of the checkpoint; nil: it is the newest one
	number uint64
	missed atomic.Bool // a node was not found: a newer checkpoint has taken its place

	mu struct {
		sync.Mutex
		differ  difference
		made    map[common.Hash]*madeTrie // by owner
		changed *trienode.MergedNodeSet
	}
}

// difference has the accounts that may differ between two states, each with its slots that may.
type difference map[common.Hash]map[common.Hash]struct{}

// madeTrie is a trie of which only the nodes that differ from the checkpoint's are in memory. It
// implements database.NodeDatabase.
type madeTrie struct {
	root  common.Hash
	nodes map[string]*trienode.Node // by path
	below nodeReader
}

// OpenTrie implements state.Database. The error is ErrNoTries if the tries are not kept.
func (v *View) OpenTrie(root common.Hash) (state.Trie, error) {
	return v.openTrie(trie.StateTrieID(root))
}

// OpenStorageTrie implements state.Database.
func (v *View) OpenStorageTrie(stateRoot common.Hash, a common.Address, root common.Hash, _ state.Trie) (state.Trie, error) {
	return v.openTrie(trie.StorageTrieID(stateRoot, crypto.Keccak256Hash(a[:]), root))
}

func (v *View) openTrie(id *trie.ID) (state.Trie, error) {
	if v.s.opts.Proofs && v.number >= v.s.proofs.Load() {
		return trie.NewStateTrie(id, nodeReader{s: v.s, at: &v.number})
	}
	if v.number < v.s.OldestTries() {
		return nil, fmt.Errorf("%w: block %d", ErrNoTries, v.number)
	}
	if id.Root == types.EmptyRootHash {
		return trie.NewStateTrie(id, nodeReader{s: v.s})
	}
	if v.tries == nil {
		pin := v.s.pinFor(v.number)
		if pin == nil {
			v.s.proving.Add(1)
		}
		v.tries = v.s.triesAt(v.number, pin)
	}
	made, err := v.tries.open(id.Owner)
	switch {
	case err != nil:
		return nil, err
	case made.root != id.Root:
		return nil, fmt.Errorf("%w: the trie of %x after block %d has root %v, not %v", consensus.ErrCorrupt, id.Owner, v.number, made.root, id.Root)
	}
	return trie.NewStateTrie(id, made)
}

// triesAt returns the tries after a written block, made from a pin or, if that is nil, the checkpoint.
func (s *Store) triesAt(number uint64, pin *pin) *tries {
	checkpoint := *s.checkpoint.Load()
	if pin != nil {
		checkpoint = pin.position
	}
	if t, ok := s.recent.Get(number); ok && t.pin == pin && t.from == checkpoint && !t.missed.Load() {
		return t
	}
	t := &tries{s: s, from: checkpoint, pin: pin, number: number}
	t.mu.made = make(map[common.Hash]*madeTrie)
	t.mu.changed = trienode.NewMergedNodeSet()
	s.recent.Add(number, t)
	return t
}

// open returns the trie of the accounts, or of a contract's storage.
func (t *tries) open(owner common.Hash) (*madeTrie, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.make(owner)
}

// make needs the lock.
func (t *tries) make(owner common.Hash) (*madeTrie, error) {
	if made := t.mu.made[owner]; made != nil {
		return made, nil
	}
	if t.mu.differ == nil {
		differ, err := t.s.differences(min(t.from.number, t.number), max(t.from.number, t.number))
		if err != nil {
			return nil, err
		}
		t.mu.differ = differ
	}
	id, leaves, err := trie.StateTrieID(t.from.root), map[common.Hash][]byte(nil), error(nil)
	if owner == (common.Hash{}) {
		leaves, err = t.accounts()
	} else {
		id, leaves, err = t.storage(owner)
	}
	if err != nil {
		return nil, err
	}
	root, set, err := changeTrie(id, nodeReader{s: t.s, pin: t.pin, missed: &t.missed}, leaves)
	if err != nil {
		return nil, fmt.Errorf("tries after block %d: %w", t.number, err)
	}
	made := &madeTrie{root: root, below: nodeReader{s: t.s, pin: t.pin, missed: &t.missed}}
	if set != nil {
		made.nodes = set.Nodes
		if err := t.mu.changed.Merge(set); err != nil {
			return nil, err
		}
	}
	t.mu.made[owner] = made
	return made, nil
}

// accounts returns the leaves of the account trie that may differ from the checkpoint's.
func (t *tries) accounts() (map[common.Hash][]byte, error) {
	leaves := make(map[common.Hash][]byte, len(t.mu.differ))
	for owner := range t.mu.differ {
		a, err := t.s.accountAt(owner, t.number)
		if err != nil {
			return nil, err
		}
		if leaves[owner], err = a.leaf(); err != nil {
			return nil, err
		}
	}
	return leaves, nil
}

// storage returns the storage trie of an account at the checkpoint, and the leaves that may differ.
func (t *tries) storage(owner common.Hash) (*trie.ID, map[common.Hash][]byte, error) {
	atCheckpoint, err := t.s.accountAt(owner, t.from.number)
	if err != nil {
		return nil, nil, err
	}
	if !atCheckpoint.exists() {
		atCheckpoint.root = types.EmptyRootHash
	}
	leaves := make(map[common.Hash][]byte, len(t.mu.differ[owner]))
	for key := range t.mu.differ[owner] {
		v, err := t.s.slotAt(place{owner, key}, t.number)
		if err != nil {
			return nil, nil, err
		}
		if leaves[key], err = v.leaf(); err != nil {
			return nil, nil, err
		}
	}
	return trie.StorageTrieID(t.from.root, owner, atCheckpoint.root), leaves, nil
}

// changes makes all tries and returns the nodes that differ from the checkpoint's. The error is
// consensus.ErrCorrupt if the result does not have the given state root.
func (t *tries) changes(root common.Hash) ([]changedNode, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	made, err := t.make(common.Hash{})
	if err != nil {
		return nil, err
	}
	if made.root != root {
		return nil, fmt.Errorf("%w: the values after block %d give state root %v, the block has %v", consensus.ErrCorrupt, t.number, made.root, root)
	}
	for owner, slots := range t.mu.differ {
		if len(slots) == 0 {
			continue
		}
		made, err := t.make(owner)
		if err != nil {
			return nil, err
		}
		a, err := t.s.accountAt(owner, t.number)
		if err != nil {
			return nil, err
		}
		if want := a.root; a.exists() && made.root != want || !a.exists() && made.root != types.EmptyRootHash {
			return nil, fmt.Errorf("%w: the slots of account %x after block %d give storage root %v, the account has %v", consensus.ErrCorrupt, owner, t.number, made.root, want)
		}
	}
	return changedNodes(t.mu.changed, t.number), nil
}

// changeTrie sets leaves of a trie, and deletes those without a value.
func changeTrie(id *trie.ID, nodes database.NodeDatabase, leaves map[common.Hash][]byte) (common.Hash, *trienode.NodeSet, error) {
	t, err := trie.New(id, nodes)
	if err != nil {
		return common.Hash{}, nil, err
	}
	var keys, values [][]byte
	for key, value := range leaves {
		if value != nil {
			keys, values = append(keys, key[:]), append(values, value)
		}
	}
	if err := t.UpdateBatch(keys, values); err != nil {
		return common.Hash{}, nil, err
	}
	for key, value := range leaves { // last, since a deletion may need the node beside the leaf
		if value == nil {
			if err := t.Delete(key[:]); err != nil {
				return common.Hash{}, nil, err
			}
		}
	}
	root, set := t.Commit(false)
	return root, set, nil
}

// NodeReader implements database.NodeDatabase.
func (m *madeTrie) NodeReader(common.Hash) (database.NodeReader, error) { return m, nil }

// Node implements database.NodeReader.
func (m *madeTrie) Node(owner common.Hash, path []byte, hash common.Hash) ([]byte, error) {
	if n := m.nodes[string(path)]; n != nil && n.Hash == hash {
		return n.Blob, nil
	}
	return m.below.Node(owner, path, hash)
}

// differences returns what the blocks after one and up to another have changed.
func (s *Store) differences(after, to uint64) (difference, error) {
	d := make(difference)
	for block := after + 1; block <= to; block++ {
		keys, _, err := s.journal(block)
		if err != nil {
			return nil, err
		}
		if keys == nil {
			return nil, fmt.Errorf("%w: the journal of block %d is missing", consensus.ErrCorrupt, block)
		}
		d.add(keys)
	}
	return d, nil
}

func (d difference) add(keys [][]byte) {
	for _, key := range keys {
		if key[0] != tableAccount && key[0] != tableSlot {
			continue
		}
		owner := common.Hash(key[1:])
		slots := d[owner]
		if key[0] == tableSlot {
			if slots == nil {
				slots = make(map[common.Hash]struct{})
			}
			slots[common.Hash(key[1+common.HashLength:])] = struct{}{}
		}
		d[owner] = slots
	}
}

// catchUp moves the checkpoint to the newest block, which is on disk.
func (s *Store) catchUp() error {
	head := s.live.head
	if *s.checkpoint.Load() == head {
		return nil
	}
	nodes, err := s.triesAt(head.number, nil).changes(head.root)
	if err != nil {
		return err
	}
	return s.moveCheckpoint(s.kv.NewBatch(), nodes, head)
}
