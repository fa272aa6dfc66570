package vm

import (
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

// TestImpersonation: a transaction without its sender's key is executed only where that is allowed,
// also if the sender is a contract, and has an ordinary encoding.
func TestImpersonation(t *testing.T) {
	contract, alloc := contractAt([]byte{0})
	account := alloc[contract]
	account.Balance = big.NewInt(1e18)
	alloc[contract] = account
	tx, err := types.NewTx(&types.DynamicFeeTx{
		ChainID: big.NewInt(testChainID), Nonce: account.Nonce, Gas: 21_000, GasFeeCap: gwei, To: &bob.addr, Value: common.Big1,
	}).WithSignature(types.LatestSigner(OsakaConfig(testChainID)), Impersonate(contract))
	require.NoError(t, err)
	tx = reencode(t, []*types.Transaction{tx})[0]

	c := newChain(t, alloc)
	require.Len(t, c.try(tx).Skipped, 1)
	c.x.Develop(nil)
	result, err := c.x.Execute(c.state(), c.head, c.env(), []*types.Transaction{tx})
	require.NoError(t, err)
	require.Empty(t, result.Skipped)
	from, err := types.Sender(c.x.SignerOf(common.Big1, 0), tx)
	require.NoError(t, err)
	require.Equal(t, contract, from)

	signed := alice.transfer(0, bob.addr)
	_, ok := Impersonated(signed)
	require.False(t, ok)
	from, err = types.Sender(c.x.Signer(), signed)
	require.NoError(t, err)
	require.Equal(t, alice.addr, from)
}
