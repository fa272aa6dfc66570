package vm

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

// hungryCode reverts unless it gets more than 20,000,000 gas.
var hungryCode = common.FromHex("6301312d005a11600d575f5ffd5b")

func TestLimits(t *testing.T) {
	target, alloc := contractAt(hungryCode)
	c := newChain(t, alloc)
	hungry, large := alice.call(0, target, 25_000_000, nil), alice.call(0, bob.addr, 5_000_000, make([]byte, 200<<10))
	for name, test := range map[string]struct {
		limits Limits
		tx     *types.Transaction
		want   error
	}{
		"default gas":  {Limits{}, hungry, core.ErrGasLimitTooHigh},
		"more gas":     {Limits{TxGas: 25_000_000}, hungry, nil},
		"less gas":     {Limits{TxGas: 49_999}, alice.call(0, bob.addr, 50_000, nil), core.ErrGasLimitTooHigh},
		"block's gas":  {Limits{TxGas: 25_000_000, BlockGas: 24_000_000}, hungry, core.ErrGasLimitReached},
		"default size": {Limits{}, large, txpool.ErrOversizedData},
		"more bytes":   {Limits{TxBytes: large.Size()}, large, nil},
		"a byte less":  {Limits{TxBytes: large.Size() - 1}, large, txpool.ErrOversizedData},
	} {
		t.Run(name, func(t *testing.T) {
			env := c.env()
			env.Limits = test.limits
			res, err := c.x.Execute(c.state(), c.head, env, []*types.Transaction{test.tx})
			require.NoError(t, err)
			if test.want != nil {
				require.ErrorIs(t, res.Skipped[0].Err, test.want)
				return
			}
			require.Equal(t, types.ReceiptStatusSuccessful, res.Receipts[0].Status)
			_, err = c.x.Replay(t.Context(), c.state(), res.Block)
			require.NoError(t, err)
			c.requireRerun(res)
		})
	}
}

func TestEstimateWithinLimits(t *testing.T) {
	target, alloc := contractAt(hungryCode)
	c := newChain(t, alloc)
	estimate := func(to common.Address, gas, limit uint64) (uint64, error) {
		return c.x.EstimateGas(t.Context(), c.state(), c.head, CallMsg{From: alice.addr, To: &to, Gas: gas, Data: []byte{1}}, CallOptions{Limits: Limits{TxGas: limit}})
	}
	gas, err := estimate(target, 0, 30_000_000)
	require.NoError(t, err)
	require.Greater(t, gas, uint64(20_021_000))
	require.Less(t, gas, uint64(20_330_000))
	for _, bounds := range [][2]uint64{{0, 0}, {0, 20_000_000}, {20_000_000, 30_000_000}} {
		_, err = estimate(target, bounds[0], bounds[1])
		require.ErrorContains(t, err, "execution reverted", bounds)
	}
	_, err = estimate(bob.addr, 0, 21_000)
	require.Error(t, err, "the data needs more gas than a transaction may have")
}

// Long revert data is kept only if the transaction has paid as for a log.
func TestRevertData(t *testing.T) {
	// Reverts with as many zeros as the first word of the input says.
	target, alloc := contractAt(common.FromHex("5f355ffd"))
	c := newChain(t, alloc)
	revert := func(nonce uint64, length int, padding int) *types.Transaction {
		word := common.Hash{29: byte(length >> 16), 30: byte(length >> 8), 31: byte(length)}
		return alice.call(nonce, target, 1_000_000, append(word[:], make([]byte, padding)...))
	}
	res := c.block(revert(0, 0, 0), revert(1, smallRevertBytes, 0), revert(2, smallRevertBytes+1, 0), revert(3, 10_000, 10_000))
	require.Equal(t, map[int][]byte{1: make([]byte, smallRevertBytes), 3: make([]byte, 10_000)}, res.Reverts)
}
