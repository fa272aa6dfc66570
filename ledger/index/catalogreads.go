package index

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/consensus"
	"ledgerd/vm"
)

// ContractPlace is a contract and the place of its creation.
type ContractPlace struct {
	vm.Creation
	Block uint64
}

// TokenPlace is a token and the block of its first transfer.
type TokenPlace struct {
	Address common.Address
	Kind    TokenKind
	Block   uint64
}

// page calls f with the catalog's keys of a kind, without their prefix, and their values, until it
// has limit of them. It begins after the key after (nil: with the first one), and returns the last
// key if others follow.
func (r *Reader) page(kind byte, after []byte, limit int, f func(key, value []byte) error) (next []byte, err error) {
	if r.catalog == nil {
		return nil, ErrNoCatalog
	}
	if after != nil {
		after = append(slices.Clone(after), 0) // the key after it
	}
	it := r.db.NewIterator(catalogKey(kind), after)
	defer it.Release()
	for it.Next() {
		if limit == 0 {
			return next, nil
		}
		next = slices.Clone(it.Key()[2:])
		if err := f(next, it.Value()); err != nil {
			return nil, err
		}
		limit--
	}
	return nil, it.Error()
}

// Contracts returns the newest contracts that were created after the genesis block. next continues
// after them; nil if they are the last.
//
// Errors: ErrNoCatalog, ErrCatalogBuilding.
func (r *Reader) Contracts(after []byte, limit int) (found []ContractPlace, next []byte, err error) {
	if err := r.catalogReady(); err != nil {
		return nil, nil, err
	}
	next, err = r.page(catalogCreation, after, limit, func(key, value []byte) error {
		place, err := contractPlace(key, value)
		found = append(found, place)
		return err
	})
	return found, next, err
}

func contractPlace(key, value []byte) (ContractPlace, error) {
	const addresses = 2 * common.AddressLength
	if len(key) != 8+4 || len(value) != addresses+4 {
		return ContractPlace{}, fmt.Errorf("ledger: catalog: %w: %x", consensus.ErrCorrupt, key)
	}
	return ContractPlace{Block: ^binary.BigEndian.Uint64(key), Creation: vm.Creation{
		Contract: common.Address(value[:common.AddressLength]), Creator: common.Address(value[common.AddressLength:addresses]),
		Transaction: int(binary.BigEndian.Uint32(value[addresses:])),
	}}, nil
}

// catalogReady returns ErrCatalogBuilding while the newest blocks are missing.
func (r *Reader) catalogReady() error {
	c := r.catalog
	if c == nil {
		return ErrNoCatalog
	}
	if head := r.head(); head > 0 {
		_, err := c.totalsAt(head)
		return err
	}
	return nil
}

// Tokens returns the newest tokens, as Contracts.
func (r *Reader) Tokens(after []byte, limit int) (found []TokenPlace, next []byte, err error) {
	if err := r.catalogReady(); err != nil {
		return nil, nil, err
	}
	next, err = r.page(catalogNewToken, after, limit, func(key, value []byte) error {
		if len(key) != 8+common.AddressLength || len(value) != 1 {
			return fmt.Errorf("ledger: catalog: %w: %x", consensus.ErrCorrupt, key)
		}
		found = append(found, TokenPlace{common.Address(key[8:]), TokenKind(value[0]), ^binary.BigEndian.Uint64(key)})
		return nil
	})
	return found, next, err
}

// Token returns a token. ok is false if the account has never logged a transfer.
func (r *Reader) Token(a common.Address) (t TokenPlace, ok bool, err error) {
	if err := r.catalogReady(); err != nil {
		return t, false, err
	}
	value, err := r.db.Get(catalogKey(catalogToken, a[:]))
	if err != nil || len(value) != 1+8 {
		return t, false, nil
	}
	return TokenPlace{a, TokenKind(value[0]), binary.BigEndian.Uint64(value[1:])}, true, nil
}

// Transfers returns how many transfers a token had logged before each of the times, which are in
// seconds. A transfer is an event; one of ERC-1155 may move several tokens.
//
// Errors: ErrNoCatalog, ErrCatalogBuilding, ctx's.
func (r *Reader) Transfers(ctx context.Context, token common.Address, times []uint64) (counts []uint64, err error) {
	if err := r.catalogReady(); err != nil {
		return nil, err
	}
	head := r.head()
	for _, t := range times {
		n, err := transfersUpTo(r.db, token, r.firstAt(1, head, t)-1)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		counts = append(counts, n)
	}
	return counts, nil
}

// Holders returns accounts that have received a token, by ascending address, at most most.
func (r *Reader) Holders(token common.Address, most int) (accounts []common.Address, err error) {
	if err := r.catalogReady(); err != nil {
		return nil, err
	}
	it := r.db.NewIterator(catalogKey(catalogHolder, token[:]), nil)
	defer it.Release()
	for len(accounts) < most && it.Next() {
		accounts = append(accounts, common.BytesToAddress(it.Key()))
	}
	return accounts, it.Error()
}
