package statehash

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"sync"

	"ledgerd/consensus"
)

// A Set identifies a set: two sets with the same Set are equal. An application whose state
// is a set of keys and values can keep one up to date without reading the rest of the state.
//
// Each element is hashed to 1,024 numbers, and the Set is the sum over all elements: LtHash
// (Bellare and Micciancio, EUROCRYPT '97). The numbers of an element are the key stream of AES-256
// in counter mode, with the element's SHA-256 as the key.
type Set [256]uint64 // each has four of the numbers, of 16 bits

// Insert adds an element, which must not be in the set. element is its SHA-256.
func (h *Set) Insert(element consensus.Digest) {
	numbers := expand(element)
	defer expansions.Put(numbers)
	for i, a := range h {
		b := binary.LittleEndian.Uint64(numbers[8*i:])
		h[i] = (a&^tops + b&^tops) ^ (a^b)&tops
	}
}

// Remove removes an element, which must be in the set.
func (h *Set) Remove(element consensus.Digest) {
	numbers := expand(element)
	defer expansions.Put(numbers)
	for i, a := range h {
		b := binary.LittleEndian.Uint64(numbers[8*i:])
		h[i] = (a | tops) - b&^tops ^ (a^^b)&tops
	}
}

// tops are the highest bits of the four numbers in a word. Without them, no sum carries into the
// next number, and no difference borrows from it.
const tops = 0x8000_8000_8000_8000

// An expansion has the numbers of one element.
type expansion [8 * len(Set{})]byte

var expansions = sync.Pool{New: func() any { return new(expansion) }}

// expand returns the numbers of an element. The caller puts them back into expansions.
func expand(element consensus.Digest) *expansion {
	numbers := expansions.Get().(*expansion)
	clear(numbers[:])
	block, err := aes.NewCipher(element[:])
	if err != nil {
		panic(err) // 32 bytes are a key
	}
	cipher.NewCTR(block, make([]byte, aes.BlockSize)).XORKeyStream(numbers[:], numbers[:])
	return numbers
}
