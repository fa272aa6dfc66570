package index

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/ledger/chaindb"
)

// The indexes stay on the disk when the blocks have left it. So blocks under rules with closed files get a packed
// layout (Block.Packed), in which the postings of a value in 256 blocks share a key:
//
//	f1, kind, 10 bytes, the last of these blocks 8, 00   ─► postings, in any order
//	f9, the first 7 bytes of a transaction's hash        ─► the blocks with such a transaction, as uvarints
//
// A posting is the last byte of its block's number. In the account index, the length of its value as a uvarint and
// the value follow. There are no hints, because a block in a file is decompressed as a whole.
//
// The writer appends to these values without reading them. Earlier blocks keep the keys of version 1.0, which sort
// before the packed ones. Anybody can make two hashes begin alike, so only the block proves a transaction.
const (
	packMask      = 0xff
	packedKeyLen  = postingKeyLen + 1
	lookupPrefix  = 0xf9
	lookupHashLen = 7
	// wholeLookupPrefix is go-ethereum's, for the number of a block by the whole hash of a transaction.
	wholeLookupPrefix = 'l'
)

// A posting is a block in the list of a value, with a hint or with positions of transactions.
type posting struct {
	number uint64
	value  []byte
}

func hasPositions(key []byte) bool { return slices.Contains(accountKinds[:], key[1]) }

// put adds a posting of the block to a batch.
func (b *Block) put(w ethdb.Batch, p postingValue, value []byte) error {
	key := append(make([]byte, 0, packedKeyLen), p[:]...)
	if !b.Packed {
		return w.Put(binary.BigEndian.AppendUint64(key, b.NumberU64()), value)
	}
	key = append(binary.BigEndian.AppendUint64(key, b.NumberU64()|packMask), 0)
	return chaindb.Append(w, key, posting{b.NumberU64(), value}.pack(nil, key))
}

func (p posting) pack(to, key []byte) []byte {
	if to = append(to, byte(p.number)); hasPositions(key) {
		to = append(binary.AppendUvarint(to, uint64(len(p.value))), p.value...)
	}
	return to
}

// unpack returns the postings under a key of either layout, ascending. It reuses the memory of into.
func unpack(into []posting, key, value []byte) ([]posting, error) {
	if len(key) != postingKeyLen && len(key) != packedKeyLen {
		return nil, malformed(errors.New("a posting has a key of another length"))
	}
	all, number := into[:0], binary.BigEndian.Uint64(key[postingValueLen:])
	if len(key) == postingKeyLen {
		return append(all, posting{number, value}), nil
	}
	for len(value) > 0 {
		p := posting{number: number&^packMask | uint64(value[0])}
		if value = value[1:]; hasPositions(key) {
			length, n := binary.Uvarint(value)
			if n <= 0 || length > uint64(len(value)-n) {
				return nil, malformed(errors.New("a posting is cut off"))
			}
			p.value, value = value[n:][:length], value[n:][length:]
		}
		if all = append(all, p); len(all) > packMask+1 {
			return nil, malformed(errors.New("a key has too many postings"))
		}
	}
	slices.SortFunc(all, func(a, b posting) int { return cmp.Compare(a.number, b.number) })
	return all, nil
}

// replace sets a packed value, or deletes its key if the value is empty.
func replace(w ethdb.KeyValueWriter, key, value []byte) error {
	if len(value) == 0 {
		return w.Delete(key)
	}
	return w.Put(key, value)
}

func lookupKey(tx common.Hash) []byte { return append([]byte{lookupPrefix}, tx[:lookupHashLen]...) }

func writeLookups(w ethdb.Batch, b *Block) error {
	if !b.Packed {
		rawdb.WriteTxLookupEntriesByBlock(w, b.Block)
		return nil
	}
	number := binary.AppendUvarint(nil, b.NumberU64())
	for _, tx := range b.Transactions() {
		if err := chaindb.Append(w, lookupKey(tx.Hash()), number); err != nil {
			return err
		}
	}
	return nil
}

func packedLookup(db ethdb.KeyValueReader, tx common.Hash) (blocks []uint64) {
	value, _ := db.Get(lookupKey(tx)) // as for rawdb, an unreadable key is missing
	for {
		number, n := binary.Uvarint(value)
		if n <= 0 {
			return blocks
		}
		blocks, value = append(blocks, number), value[n:]
	}
}

// Lookup returns the blocks that may have a transaction, ascending. Nearly always, that is its own block or none.
func Lookup(db ethdb.Reader, tx common.Hash) []uint64 {
	blocks := packedLookup(db, tx)
	if number := rawdb.ReadTxLookupEntry(db, tx); number != nil {
		blocks = append(blocks, *number)
	}
	slices.Sort(blocks)
	return slices.Compact(blocks)
}

// ForgetLookup removes the blocks with a number above to from the result of Lookup.
func ForgetLookup(db ethdb.KeyValueReader, w ethdb.KeyValueWriter, tx common.Hash, to uint64) error {
	rawdb.DeleteTxLookupEntry(w, tx)
	var kept []byte
	for _, number := range packedLookup(db, tx) {
		if number <= to {
			kept = binary.AppendUvarint(kept, number)
		}
	}
	return replace(w, lookupKey(tx), kept)
}
