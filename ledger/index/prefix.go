package index

import (
	"bytes"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// A Prefix is the beginning of a hash or an address, in hexadecimal digits.
type Prefix struct {
	bytes []byte // whole ones
	half  int    // the digit after them; -1: there is none
}

// ParsePrefix returns false for a text that is not hexadecimal.
func ParsePrefix(digits string) (p Prefix, ok bool) {
	whole := common.FromHex(digits[:len(digits)/2*2])
	if len(whole) != len(digits)/2 {
		return p, false
	}
	p = Prefix{whole, -1}
	if len(digits)%2 == 1 {
		last := common.FromHex("0" + digits[len(digits)-1:])
		if len(last) != 1 || last[0] > 0xf {
			return p, false
		}
		p.half = int(last[0])
	}
	return p, true
}

// Matches reports whether a hash or an address begins with p.
func (p Prefix) Matches(value []byte) bool {
	return bytes.HasPrefix(value, p.bytes) && (p.half < 0 || len(value) > len(p.bytes) && int(value[len(p.bytes)]>>4) == p.half)
}

// Hashes returns the published blocks and transactions whose hashes begin with p, at most most of
// each.
func (r *Reader) Hashes(p Prefix, most int) (blocks, transactions []common.Hash, err error) {
	// go-ethereum's prefixes of block numbers and of transaction lookups, by hash.
	err = r.keysWith([]byte("H"), p, common.HashLength, most, func(hash []byte) bool {
		if r.chain.HeaderByHash(common.Hash(hash)) == nil {
			return false
		}
		blocks = append(blocks, common.Hash(hash))
		return true
	})
	if err != nil {
		return nil, nil, err
	}
	err = r.keysWith([]byte("l"), p, common.HashLength, most, func(hash []byte) bool {
		transactions = append(transactions, common.Hash(hash))
		return true
	})
	return blocks, transactions, err
}

// ContractsWith returns the contracts in the catalog whose addresses begin with p, at most most.
func (r *Reader) ContractsWith(p Prefix, most int) (found []common.Address, err error) {
	if r.catalog == nil {
		return nil, ErrNoCatalog
	}
	err = r.keysWith(catalogKey(catalogContract), p, common.AddressLength, most, func(a []byte) bool {
		found = append(found, common.Address(a))
		return true
	})
	return found, err
}

// keysWith calls f with the rest of the keys that consist of a prefix and length bytes that begin
// with p, until f has accepted most of them.
func (r *Reader) keysWith(prefix []byte, p Prefix, length, most int, f func(rest []byte) bool) error {
	start := []byte(nil)
	if p.half > 0 {
		start = []byte{byte(p.half << 4)}
	}
	it := r.db.NewIterator(slices.Concat(prefix, p.bytes), start)
	defer it.Release()
	for most > 0 && it.Next() {
		rest := it.Key()[len(prefix):]
		if len(rest) != length {
			continue
		}
		if !p.Matches(rest) {
			break
		}
		if f(slices.Clone(rest)) {
			most--
		}
	}
	return it.Error()
}
