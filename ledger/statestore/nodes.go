package statestore

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/triedb/database"
)

// nodeReader reads trie nodes from the store. It finds the nodes of the checkpoint on disk, with live
// also the unwritten ones, and with at the nodes of an earlier block (Options.Proofs).
type nodeReader struct {
	s    *Store
	live bool
	at   *uint64
	pin  *pin // takes the place of the checkpoint; may be nil
	// missed is set when a node is not found. It may be nil.
	missed *atomic.Bool
}

// NodeReader implements database.NodeDatabase.
func (r nodeReader) NodeReader(common.Hash) (database.NodeReader, error) { return r, nil }

// Node implements database.NodeReader. The place of a node on disk may have been taken by a newer
// one, so a node counts only if it has the hash.
func (r nodeReader) Node(owner common.Hash, path []byte, hash common.Hash) ([]byte, error) {
	key := nodeKey(owner, path)
	if r.live {
		r.s.unwritten.RLock()
		n, ok := r.s.unwritten.nodes[string(key)]
		r.s.unwritten.RUnlock()
		if ok && n.hash == hash {
			return n.rlp, nil
		}
	}
	if kept, ok := r.s.nodes.HasGet(nil, key); ok && common.Hash(kept[:common.HashLength]) == hash {
		return kept[common.HashLength:], nil
	}
	if r.live {
		leaf, err := r.s.guessLeaf(owner, path)
		if err != nil || leaf != nil && crypto.Keccak256Hash(leaf) == hash {
			return leaf, err
		}
	}
	get := r.s.get
	if r.pin != nil {
		get = r.pin.get
	}
	found, err := get(key)
	if err != nil {
		return nil, err
	}
	if crypto.Keccak256Hash(found) == hash {
		if !r.live && r.pin == nil { // execution reads a node to replace it, and a pin's may be outdated
			r.s.keepNode(key, node{hash: hash, rlp: found})
		}
		return found, nil
	}
	if r.at != nil {
		if found, _, err = r.s.earlier(key, *r.at); err != nil {
			return nil, err
		}
		if crypto.Keccak256Hash(found) == hash {
			return found, nil
		}
	}
	if r.missed != nil {
		r.missed.Store(true)
	}
	return nil, fmt.Errorf("trie node %v is not stored under %x", hash, key)
}

// keepNode puts a node into the cache, or removes a deleted one.
func (s *Store) keepNode(key []byte, n node) {
	if n.rlp == nil {
		s.nodes.Del(key)
		return
	}
	s.nodes.Set(key, append(append(make([]byte, 0, common.HashLength+len(n.rlp)), n.hash[:]...), n.rlp...))
}

// earlier returns the value of a key after a block, if a later block has changed it. The value is
// empty if the key did not exist.
func (s *Store) earlier(key []byte, block uint64) (value []byte, changed bool, err error) {
	prefix := append([]byte{}, key...)
	prefix[0] += earlier
	it := s.kv.NewIterator(prefix, binary.BigEndian.AppendUint64(nil, block+1))
	defer it.Release()
	if it.Next() {
		return common.CopyBytes(it.Value()), true, nil
	}
	if err := it.Error(); err != nil {
		return nil, false, fmt.Errorf("read state: %w", err)
	}
	return nil, false, nil
}
