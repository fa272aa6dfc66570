package statestore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/trie"

	"ledgerd/consensus"
)

// buildTries makes the tries of a state that has only its newest values, such as a restored one. No
// earlier state can be read then.
func (s *Store) buildTries(head position) error {
	if err := s.kv.DeleteRange([]byte{tableNode}, []byte{tableNode + 1}); err != nil {
		return err
	}
	all, err := s.values()
	if err != nil {
		return err
	}
	defer all.release()
	batch := s.kv.NewBatch()
	err = all.hash(func(owner common.Hash, path []byte, rlp []byte) error {
		if batch.ValueSize() > ethdb.IdealBatchSize {
			if err := batch.Write(); err != nil {
				return err
			}
			batch.Reset()
		}
		return batch.Put(nodeKey(owner, path), rlp)
	})
	if err != nil {
		return err
	}
	oldest := binary.BigEndian.AppendUint64(nil, head.number)
	if err := batch.Put(keyOldest, oldest); err != nil {
		return err
	}
	s.oldest.Store(head.number)
	if err := s.moveCheckpoint(batch, nil, head); err != nil {
		return err
	}
	return s.openProofs()
}

// Verify computes the state root from all values on disk. The error is consensus.ErrCorrupt if the
// newest block has another one, or if a contract lacks its code. Blocks may be written meanwhile.
func (s *Store) Verify(ctx context.Context) error {
	for {
		v, err := s.values()
		if err != nil {
			return err
		}
		if s.writing.Load() == v.head.number && s.written.Load() == v.head.number { // all is from one block
			defer v.release()
			return v.hash(func(common.Hash, []byte, []byte) error { return ctx.Err() })
		}
		v.release()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// allValues are the newest values on disk at one moment.
type allValues struct {
	head          position
	owners, slots ethdb.Iterator
	codes         codeChecker
}

// values opens the newest values. The caller makes sure that no block is written meanwhile.
func (s *Store) values() (allValues, error) {
	head, err := s.readPosition(keyHead)
	if head == nil || err != nil {
		return allValues{}, errors.Join(fmt.Errorf("%w: the newest block of the state is not known", consensus.ErrCorrupt), err)
	}
	return allValues{
		head: *head, owners: s.kv.NewIterator([]byte{tableAccount}, nil), slots: s.kv.NewIterator([]byte{tableSlot}, nil),
		codes: codeChecker{s.kv, lru.NewBasicLRU[common.Hash, struct{}](1024)},
	}, nil
}

func (v *allValues) release() {
	v.owners.Release()
	v.slots.Release()
}

// A codeChecker checks the code of accounts, which the state root covers only by its hash.
type codeChecker struct {
	kv      ethdb.KeyValueReader
	checked lru.BasicLRU[common.Hash, struct{}] // many accounts have the same code
}

func (c *codeChecker) check(owner common.Hash, a account) error {
	if a.code == types.EmptyCodeHash || c.checked.Contains(a.code) {
		return nil
	}
	if crypto.Keccak256Hash(rawdb.ReadCode(c.kv, a.code)) != a.code {
		return fmt.Errorf("%w: the code of account %x is missing or does not have hash %v", consensus.ErrCorrupt, owner, a.code)
	}
	c.checked.Add(a.code, struct{}{})
	return nil
}

// hash computes the tries and gives their nodes to f. It also checks the codes.
func (v *allValues) hash(f func(owner common.Hash, path, rlp []byte) error) error {
	var failed error
	trieOf := func(owner common.Hash) *trie.StackTrie {
		return trie.NewStackTrie(func(path []byte, _ common.Hash, rlp []byte) {
			if failed == nil {
				failed = f(owner, path, rlp)
			}
		})
	}
	head, owners, slots := v.head, v.owners, v.slots
	more, state := slots.Next(), trieOf(common.Hash{})
	for owners.Next() && failed == nil {
		owner := common.Hash(owners.Key()[1:])
		a, err := decodeAccount(owners.Value())
		if err != nil {
			return err
		}
		root := types.EmptyRootHash
		if more && common.Hash(slots.Key()[1:]) == owner {
			contract := trieOf(owner)
			for ; more && common.Hash(slots.Key()[1:]) == owner; more = slots.Next() {
				v, err := decodeSlot(slots.Value())
				if err != nil {
					return err
				}
				leaf, err := v.leaf()
				if err != nil {
					return err
				}
				if leaf == nil {
					continue // removed
				}
				if err := contract.Update(slots.Key()[1+common.HashLength:], leaf); err != nil {
					return fmt.Errorf("%w: slots of account %x: %w", consensus.ErrCorrupt, owner, err)
				}
			}
			root = contract.Hash()
		}
		if a.removed && root == types.EmptyRootHash {
			continue
		}
		if root != a.root {
			return fmt.Errorf("%w: the slots of account %x have root %v, the account has %v", consensus.ErrCorrupt, owner, root, a.root)
		}
		if err := v.codes.check(owner, a); err != nil {
			return err
		}
		leaf, err := a.leaf()
		if err != nil {
			return err
		}
		if err := state.Update(owner[:], leaf); err != nil {
			return fmt.Errorf("%w: accounts: %w", consensus.ErrCorrupt, err)
		}
	}
	root := state.Hash()
	switch err := errors.Join(failed, owners.Error(), slots.Error()); {
	case err != nil:
		return fmt.Errorf("compute the state root: %w", err)
	case more:
		return fmt.Errorf("%w: there are slots of account %x, but no such account", consensus.ErrCorrupt, slots.Key()[1:1+common.HashLength])
	case root != head.root:
		return fmt.Errorf("%w: the accounts after block %d have state root %v, the block has %v", consensus.ErrCorrupt, head.number, root, head.root)
	}
	return nil
}
