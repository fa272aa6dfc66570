package statestore

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/holiman/uint256"
)

// A Loader writes the state after one block into a database without a state. Open then computes the
// tries, and compares their root with the one of Finish.
type Loader struct {
	batch  ethdb.Batch
	number uint64
}

// NewLoader returns a loader for the state after a block.
func NewLoader(kv ethdb.Batcher, number uint64) *Loader { return &Loader{kv.NewBatch(), number} }

// Add adds an account by the hash of its address, with its slots by the hashes of their keys. It
// returns the root of the storage. The accounts may come in any order.
func (l *Loader) Add(owner common.Hash, nonce uint64, balance *uint256.Int, code []byte, slots map[common.Hash]common.Hash) (common.Hash, error) {
	storage := trie.NewStackTrie(nil)
	for _, key := range slices.SortedFunc(maps.Keys(slots), common.Hash.Cmp) {
		v := slot{since: l.number, value: slots[key]}
		leaf, err := v.leaf()
		if leaf != nil {
			err = errors.Join(storage.Update(key[:], leaf), l.put(slotKey(place{owner, key}), v.record()))
		}
		if err != nil {
			return common.Hash{}, err
		}
	}
	a := account{since: l.number, nonce: nonce, balance: *balance, root: storage.Hash(), code: crypto.Keccak256Hash(code)}
	if len(code) > 0 {
		rawdb.WriteCode(l.batch, a.code, code)
	}
	return a.root, l.put(accountKey(owner), a.record())
}

// Copy adds the newest accounts and slots of another database, and its codes.
func (l *Loader) Copy(ctx context.Context, from ethdb.Iteratee) (err error) {
	for _, prefix := range [][]byte{rawdb.CodePrefix, {tableAccount}, {tableSlot}} {
		it := from.NewIterator(prefix, nil)
		for err == nil && it.Next() {
			err = errors.Join(ctx.Err(), l.put(it.Key(), it.Value()))
		}
		err = errors.Join(err, it.Error())
		it.Release()
	}
	return err
}

func (l *Loader) put(key, value []byte) error {
	if l.batch.ValueSize() > ethdb.IdealBatchSize {
		if err := l.batch.Write(); err != nil {
			return err
		}
		l.batch.Reset()
	}
	return l.batch.Put(key, value)
}

// Finish writes the rest. root is the state root in the block's header.
func (l *Loader) Finish(root common.Hash) error {
	return errors.Join(l.put(keyHead, position{l.number, root}.encode()), l.batch.Write())
}
