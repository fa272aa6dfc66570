package txpool

import (
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/batch"
)

// TestPaused: a paused pool gives nothing to the batcher. The best transactions come first, in the
// nonce order of their senders, as many as fit into a block.
func TestPaused(t *testing.T) {
	chain := newChain()
	pool := newPool(chain, Options{})
	pool.Pause(true, 0)
	poor, rich := newUser(1), newUser(2)
	for _, u := range []user{poor, rich} {
		chain.balances[u.address] = uint256.NewInt(1e18)
	}
	txs := []*types.Transaction{poor.transfer(0), poor.transfer(1, fee(9, 9)), rich.transfer(0, fee(5, 5)), rich.transfer(1), rich.transfer(2, gas(testGasLimit))}
	for _, tx := range txs {
		require.NoError(t, pool.Add(tx))
	}
	require.Zero(t, pool.await(1))

	require.True(t, pool.Drop(txs[0].Hash()))
	require.False(t, pool.Drop(txs[0].Hash()))
	require.Equal(t, StateDropped, pool.Status(txs[0].Hash()).State)
	require.Equal(t, StateQueued, pool.Status(txs[1].Hash()).State)
	pool.Pause(false, 0)
	require.NotNil(t, pool.take(batch.Limits{Transactions: 10, Bytes: batch.MaxBytes}, nil))
	require.False(t, pool.Drop(txs[2].Hash()), "in flight")
}

// TestChanged: after the state has changed by itself, the pool has the new nonces, lower ones too.
func TestChanged(t *testing.T) {
	chain := newChain()
	pool := newPool(chain, Options{})
	u := newUser(1)
	chain.nonces[u.address] = 5
	for _, tx := range u.transfers(5, 3) {
		require.NoError(t, pool.Add(tx))
	}
	chain.nonces[u.address] = 7
	require.NoError(t, pool.Changed(u.address))
	pending, queued := pool.Stats()
	require.Equal(t, []int{1, 0}, []int{pending, queued})
	chain.nonces[u.address] = 2
	require.NoError(t, pool.Changed())
	require.EqualValues(t, 2, pool.Nonce(u.address))
	pending, queued = pool.Stats()
	require.Equal(t, []int{0, 1}, []int{pending, queued})
	require.NoError(t, pool.Add(u.transfer(2)))
	require.EqualValues(t, 3, pool.Nonce(u.address))
}
