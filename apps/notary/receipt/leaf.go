package receipt

import (
	"encoding/binary"
	"fmt"

	"ledgerd/consensus"
)

// A Kind says what the hash of a leaf is.
type Kind uint8

// The kinds of leaves.
const (
	// Statement is a hash that a client has sent.
	Statement Kind = 1
	// Mark is the hash of a block that has ended before the leaf's entry. The hash is zero in a network without
	// a chain, and on a development chain, whose blocks can be taken back.
	Mark Kind = 2
)

func (k Kind) String() string {
	if k == Mark {
		return "mark"
	}
	return "statement"
}

// LeafBytes is the length of an encoded Leaf.
const LeafBytes = 2 + 8 + 8 + 32 + 8 + 32

const leafVersion = 1

// A Leaf is an element of the notary's tree. LSN and UnixMilli never decrease from one leaf to the next.
type Leaf struct {
	Kind      Kind
	LSN       consensus.LSN    // of the entry that has added the leaf
	UnixMilli uint64           // the log's time at that entry
	Digest    consensus.Digest // of the log up to that entry, so the leaf fixes all earlier entries too
	Author    uint64           // the id of the member that has appended the entry; 0 in a network without members
	Hash      consensus.Digest
}

// Append appends the leaf's LeafBytes to b.
func (l Leaf) Append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, leafVersion, byte(l.Kind)), uint64(l.LSN))
	b = append(binary.BigEndian.AppendUint64(b, l.UnixMilli), l.Digest[:]...)
	return append(binary.BigEndian.AppendUint64(b, l.Author), l.Hash[:]...)
}

// ParseLeaf is the inverse of Append. The error is an ErrMalformed.
func ParseLeaf(b []byte) (Leaf, error) {
	switch {
	case len(b) != LeafBytes:
		return Leaf{}, fmt.Errorf("%w: a leaf of %d bytes, want %d", ErrMalformed, len(b), LeafBytes)
	case b[0] != leafVersion || Kind(b[1]) != Statement && Kind(b[1]) != Mark:
		return Leaf{}, fmt.Errorf("%w: this program does not know leaves of version %d and kind %d", ErrMalformed, b[0], b[1])
	}
	return Leaf{
		Kind: Kind(b[1]), LSN: consensus.LSN(binary.BigEndian.Uint64(b[2:])), UnixMilli: binary.BigEndian.Uint64(b[10:]),
		Digest: consensus.Digest(b[18:]), Author: binary.BigEndian.Uint64(b[50:]), Hash: consensus.Digest(b[58:]),
	}, nil
}
