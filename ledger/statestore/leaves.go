package statestore

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// Execution reads a value before it changes it. The trie then asks for the leaf with the same value,
// which in a large state is seldom cached. This file encodes that leaf without a second disk read.

// readKeys holds the trie keys that execution has read last, one for each value of their first
// three nibbles. It has no lock: one goroutine reads values, and the tries are updated afterwards.
type readKeys [1 << 12]struct{ owner, key common.Hash }

func (r *readKeys) add(owner, key common.Hash) {
	entry := &r[int(key[0])<<4|int(key[1]>>4)]
	entry.owner, entry.key = owner, key
}

// below returns a key of the owner's trie that begins with path.
func (r *readKeys) below(owner common.Hash, path []byte) (key common.Hash, ok bool) {
	if len(path) < 3 {
		return key, false
	}
	entry := r[int(path[0])<<8|int(path[1])<<4|int(path[2])]
	for i, nibble := range path {
		if entry.key[i/2]>>(4-i%2*4)&0xf != nibble {
			return key, false
		}
	}
	return entry.key, entry.owner == owner
}

// guessLeaf returns the RLP that the node at path has if it is the leaf of a recently read key, or
// nil. The caller must check the node's hash.
func (s *Store) guessLeaf(owner common.Hash, path []byte) ([]byte, error) {
	key, ok := s.live.read.below(owner, path)
	if !ok {
		return nil, nil
	}
	value, err := s.newestLeafValue(owner, key)
	if value == nil || err != nil {
		return nil, err
	}
	// The rest of the key in hex-prefix encoding (Yellow Paper, appendix C).
	first, rest := byte(0x20), key[len(path)/2:]
	if len(path)%2 == 1 {
		first, rest = 0x30|rest[0]&0xf, rest[1:]
	}
	return rlp.EncodeToBytes([][]byte{append([]byte{first}, rest...), value})
}

// newestLeafValue returns the value of a trie key after the newest committed block, or nil.
func (s *Store) newestLeafValue(owner, key common.Hash) ([]byte, error) {
	if owner == (common.Hash{}) {
		a, err := s.newestAccount(key)
		if err != nil {
			return nil, err
		}
		return a.leaf()
	}
	v, err := s.newestSlot(place{owner, key})
	if err != nil {
		return nil, err
	}
	return v.leaf()
}
