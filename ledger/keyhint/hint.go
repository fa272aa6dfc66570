package keyhint

import "encoding/binary"

const (
	keyBytes   = 64
	yBytes     = 32
	indexBytes = 2
	noKey      = 0xffff // an index that no key has
)

// A Hint has what a quick check of one transaction's signature needs. It may be false. The zero
// value is a missing hint.
type Hint struct {
	key *[keyBytes]byte // x and y of the sender's public key
	y   *[yBytes]byte   // of the signature's point R
}

// Encode returns the encoding of a record's hints, one for each transaction, or nil if all are
// missing. A record has fewer than 65,535 transactions.
func Encode(hints []Hint) []byte {
	indexes := make(map[[keyBytes]byte]uint16)
	keys, items := make([]byte, indexBytes), make([]byte, 0, len(hints)*(indexBytes+yBytes))
	for _, h := range hints {
		if h.key == nil {
			items = append(binary.BigEndian.AppendUint16(items, noKey), make([]byte, yBytes)...)
			continue
		}
		index, ok := indexes[*h.key]
		if !ok {
			index = uint16(len(indexes))
			indexes[*h.key], keys = index, append(keys, h.key[:]...)
		}
		items = append(binary.BigEndian.AppendUint16(items, index), h.y[:]...)
	}
	if len(indexes) == 0 {
		return nil
	}
	binary.BigEndian.PutUint16(keys, uint16(len(indexes)))
	return append(keys, items...)
}

// Decode returns the hints for the n transactions of a record. They share the memory of b. Decode
// cannot fail: a hint that b does not hold completely is missing, and surplus bytes are ignored.
func Decode(b []byte, n int) []Hint {
	hints := make([]Hint, n)
	if len(b) < indexBytes {
		return hints
	}
	count, keys := int(binary.BigEndian.Uint16(b)), b[indexBytes:]
	items := keys[min(len(keys), count*keyBytes):]
	for i := range min(n, len(items)/(indexBytes+yBytes)) {
		item := items[i*(indexBytes+yBytes):]
		if index := int(binary.BigEndian.Uint16(item)); index < count {
			hints[i] = Hint{key: (*[keyBytes]byte)(keys[index*keyBytes:]), y: (*[yBytes]byte)(item[indexBytes:])}
		}
	}
	return hints
}
