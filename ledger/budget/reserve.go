package budget

import (
	"github.com/ethereum/go-ethereum/common"

	"ledgerd/contracts"
)

// A Holder is an organisation's ordinary accounts, or its administering ones. It has a reserve of gas in each
// block, for the time after the chain's budget is used up. Otherwise a hostile node, which waits for no turn in
// a pool, could take all gas of each period, and keep out the revocation of its accounts.
//
// The zero Holder is the one of all accounts on a chain without organisations.
type Holder struct {
	group, groups uint64
	flags         uint64 // contracts.FlagSend, contracts.FlagAdminOwn, or 0 for accounts without rights
}

// HolderOf returns the holder of an account in a state.
func HolderOf(st contracts.StorageReader, account common.Address) (h Holder) {
	if h.group, h.groups = contracts.GroupOf(st, account); h.groups == 0 {
		return h
	}
	flags := contracts.FlagsOf(st, account)
	if h.flags = flags & contracts.FlagSend; flags&(contracts.FlagAdmin|contracts.FlagAdminOwn) != 0 {
		h.flags = contracts.FlagAdminOwn
	}
	return h
}

// Reserves has the gas that the holders have drawn in one block.
type Reserves map[Holder]uint64

// Left returns the largest gas limit that a holder's reserve admits. The ordinary accounts of all organisations
// share half of a period's gas, and the administering ones an eighth. A chain without a period has no reserves.
func (drawn Reserves) Left(r Rates, h Holder) uint64 {
	if h.flags == 0 {
		return 0
	}
	reserve := min(r.Chain, maxRate) * r.Period / (2 * max(h.groups, 2))
	if h.flags == contracts.FlagAdminOwn {
		reserve /= 4
	}
	return reserve - min(reserve, drawn[h])
}
