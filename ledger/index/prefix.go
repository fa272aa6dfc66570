package index

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/ledger/chaindb"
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
// each. It finds only transactions that are indexed and not pruned. Errors: as of Chain.Stored.
func (r *Reader) Hashes(ctx context.Context, p Prefix, most int) (blocks, transactions []common.Hash, err error) {
	// go-ethereum's prefix of block numbers by hash.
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
	err = r.keysWith([]byte{wholeLookupPrefix}, p, common.HashLength, most, func(hash []byte) bool {
		transactions = append(transactions, common.Hash(hash))
		return true
	})
	short, unread := p, error(nil)
	if len(p.bytes) >= lookupHashLen {
		short = Prefix{p.bytes[:lookupHashLen], -1}
	}
	err = cmp.Or(err, r.keysWith([]byte{lookupPrefix}, short, lookupHashLen, most, func(start []byte) bool {
		if unread == nil {
			transactions, unread = r.appendHashes(ctx, transactions, start, p)
		}
		return true
	}))
	slices.SortFunc(transactions, common.Hash.Cmp)
	transactions = slices.Compact(transactions)
	return blocks, transactions[:min(most, len(transactions))], cmp.Or(err, unread)
}

// appendHashes appends the matching transactions of the blocks that a packed lookup names.
func (r *Reader) appendHashes(ctx context.Context, found []common.Hash, start []byte, p Prefix) ([]common.Hash, error) {
	for _, number := range packedLookup(r.db, common.Hash(common.RightPadBytes(start, common.HashLength))) {
		if number < r.chain.PrunedBefore() || number > r.head() {
			continue
		}
		_, value, err := r.chain.Stored(ctx, chaindb.Bodies, number)
		if err != nil {
			return nil, err
		}
		body, err := SplitBody(value)
		if err != nil {
			return nil, err
		}
		for _, tx := range body.txs {
			if hash := crypto.Keccak256Hash(tx); p.Matches(hash[:]) {
				found = append(found, hash)
			}
		}
	}
	return found, nil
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
