package chaindb

import (
	"encoding/binary"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/ethdb"
)

// The prefixes of go-ethereum's tables with a value for each block. A key is the prefix, the block
// number, and the block hash.
const (
	Headers  = 'h'
	Bodies   = 'b'
	Receipts = 'r'
	Senders  = 0xf6 // our own
)

// BlockKeyLen is the length of a key in these tables.
const BlockKeyLen = 1 + 8 + common.HashLength

// Number returns the form of an integer in keys and values: 8 bytes, big endian.
func Number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// ReadNumber returns the integer under a key, or 0 if the key is missing.
func ReadNumber(db ethdb.KeyValueReader, key []byte) uint64 {
	raw, err := db.Get(key)
	if err != nil || len(raw) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(raw)
}
