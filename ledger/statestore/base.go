package statestore

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
)

// A Base is the state of another chain, whose blocks precede the stored ones. It has the accounts and
// slots that no stored block has set. Its values must never change.
//
// The tries, and so the state roots, cover only what blocks have set. If a block removes something,
// a record without a value says that it is not the base's any more (the fields removed).
type Base interface {
	// Account returns an account; nil if there is none. Its storage root does not matter.
	Account(common.Address) (*types.StateAccount, error)
	// Code returns the code of an account that was read.
	Code(hash common.Hash) []byte
	Slot(account common.Address, key common.Hash) (common.Hash, error)
}

// ErrBase is wrapped by the errors of a Base that cannot be read now. The stored state is not
// damaged.
var ErrBase = errors.New("the upstream of the fork gave no answer")

// SetBase sets the state below state 0; nil: none. Nothing may be executed or written meanwhile.
func (s *Store) SetBase(b Base) {
	if b == nil {
		s.base.Store(nil)
		return
	}
	s.base.Store(&b)
}

// SkipBase says which slots the next block sets before it reads them. The block sees 0 there before,
// not the base's values. Only execution may ask.
func (s *Store) SkipBase(slots func(account common.Address, key common.Hash) bool) {
	s.live.skip = slots
}

// visible returns the account that a has set, or else the base's.
func (s *Store) visible(address common.Address, a account) (*types.StateAccount, error) {
	base := s.base.Load()
	if base == nil || a.exists() || a.removed {
		return a.state(), nil
	}
	below, err := (*base).Account(address)
	if below == nil || err != nil {
		return nil, err
	}
	if hash := common.Hash(below.CodeHash); hash != types.EmptyCodeHash && !rawdb.HasCode(s.kv, hash) {
		rawdb.WriteCode(s.kv, hash, (*base).Code(hash))
	}
	below.Root = types.EmptyRootHash
	return below, nil
}

// visibleSlot returns the value that v has set, or else the base's.
func (s *Store) visibleSlot(address common.Address, key common.Hash, v slot) (common.Hash, error) {
	base := s.base.Load()
	if base == nil || v.value != (common.Hash{}) || v.removed {
		return v.value, nil
	}
	return (*base).Slot(address, key)
}
