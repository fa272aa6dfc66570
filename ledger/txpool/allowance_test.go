package txpool

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/batch"
	"ledgerd/ledger/budget"
)

// gasLeft is an Allowance with fixed values.
type gasLeft struct{ timestamp, block, chain, sender uint64 }

func (g gasLeft) Timestamp() uint64                           { return g.timestamp }
func (g gasLeft) OfChain() (block, left uint64)               { return g.block, g.chain }
func (g gasLeft) OfSender(common.Address) (left, last uint64) { return g.sender, 0 }
func (gasLeft) OfReserve(budget.Holder) uint64                { return 0 }

// After the gas of the whole chain has run out, atomic commits get the next gas first, unless they have had it all.
func TestHeadStartOfAtomicCommits(t *testing.T) {
	const plenty = 1 << 30
	limits := batch.Limits{Transactions: 10, Bytes: 1 << 20}
	for name, c := range map[string]struct {
		first        gasLeft
		parts, waits bool
	}{
		"the chain's budget":       {gasLeft{1, plenty, 0, plenty}, false, true},
		"a full block":             {gasLeft{1, 20_999, plenty, plenty}, false, true},
		"the sender's budget":      {gasLeft{1, plenty, plenty, 0}, false, false},
		"commits have had all gas": {gasLeft{1, plenty, 0, plenty}, true, false},
	} {
		f, next := newFixture(t, Options{}), gasLeft{2, plenty, plenty, plenty}
		f.add(newUser(1).transfer(0))
		f.Applied(Applied{Header: f.head.Load(), Included: []*types.Transaction{newUser(2).transfer(0)}, Parts: c.parts})
		require.Nil(t, f.take(limits, c.first), name)
		if c.waits {
			require.Nil(t, f.take(limits, next), name)
			f.now = f.now.Add(headStart)
		}
		require.NotNil(t, f.take(limits, next), name)
	}
}

// reserved is an Allowance, and a state in which all accounts have one holder.
type reserved struct{ gasLeft }

func (reserved) OfReserve(budget.Holder) uint64                   { return 50_000 }
func (reserved) GetState(common.Address, common.Hash) common.Hash { return common.Hash{31: 1} }

// After the chain's gas has run out, the appends in flight together get an organisation's reserve.
func TestReserve(t *testing.T) {
	f, left, limits := newFixture(t, Options{}), reserved{gasLeft{1, 1 << 30, 0, 1 << 30}}, batch.Limits{Transactions: 10, Bytes: 1 << 20}
	f.add(newUser(1).transfer(0), newUser(2).transfer(0), newUser(3).transfer(0))
	require.Nil(t, f.take(limits, left), "a chain without organisations")
	for address, s := range f.Pool.mu.senders {
		s.account.holder = budget.HolderOf(left, address)
	}
	require.Len(t, f.take(limits, left).txs, 2)
	require.Nil(t, f.take(limits, left))
}
