package statestore

import (
	"bytes"
	"cmp"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/trie/trienode"
)

// An openTrie is a trie that execution keeps from block to block. It is committed with the
// checkpoint.
//
// StateDB updates a trie key by key, and in a large state each update reads nodes from the disk. So
// most updates of a large block are deferred until Hash, which applies them as one batch on all
// cores. StateDB does not read the trie in between, and changes each key once.
type openTrie struct {
	*trie.StateTrie
	s       *Store
	updates int // since the last Hash
}

// directUpdates is the number of updates that are applied at once. A smaller batch would not repay
// its goroutines.
const directUpdates = 32

// defers counts an update and reports whether it belongs to the batch. With Options.RootPerTx there is
// none, because a block from before Byzantium computes a root after each transaction.
func (t *openTrie) defers() bool {
	t.updates++
	return t.updates > directUpdates && !t.s.opts.RootPerTx
}

// hashAfter returns the root after a batch. Hash cannot return the batch's error; Store.Commit does.
func (t *openTrie) hashAfter(err error) common.Hash {
	if tries := &t.s.live.tries; err != nil {
		tries.Lock()
		tries.failed = cmp.Or(tries.failed, err)
		tries.Unlock()
	}
	t.updates = 0
	return t.Hash()
}

// accountTrie is the open trie of the accounts.
type accountTrie struct {
	openTrie
	addresses []common.Address
	accounts  []*types.StateAccount
}

// UpdateAccount implements state.Trie.
func (t *accountTrie) UpdateAccount(a common.Address, account *types.StateAccount, codeLen int) error {
	if !t.defers() {
		return t.StateTrie.UpdateAccount(a, account, codeLen)
	}
	t.addresses, t.accounts = append(t.addresses, a), append(t.accounts, account.Copy())
	return nil
}

// Hash implements state.Trie.
func (t *accountTrie) Hash() common.Hash {
	err := t.UpdateAccountBatch(t.addresses, t.accounts, nil)
	t.addresses, t.accounts = nil, nil
	return t.hashAfter(err)
}

// Commit implements state.Trie.
func (t *accountTrie) Commit(bool) (common.Hash, *trienode.NodeSet) { return t.Hash(), nil }

// storageTrie is the open trie of a contract.
type storageTrie struct {
	openTrie
	address      common.Address
	root         common.Hash // after the last commit
	keys, values [][]byte
}

// UpdateStorage implements state.Trie.
func (t *storageTrie) UpdateStorage(a common.Address, key, value []byte) error {
	if !t.defers() {
		return t.StateTrie.UpdateStorage(a, key, value)
	}
	t.keys, t.values = append(t.keys, bytes.Clone(key)), append(t.values, bytes.Clone(value))
	return nil
}

// Hash implements state.Trie.
func (t *storageTrie) Hash() common.Hash {
	err := t.UpdateStorageBatch(t.address, t.keys, t.values)
	t.keys, t.values = nil, nil
	return t.hashAfter(err)
}

// Commit implements state.Trie.
func (t *storageTrie) Commit(bool) (common.Hash, *trienode.NodeSet) {
	t.root = t.Hash()
	return t.root, nil
}
