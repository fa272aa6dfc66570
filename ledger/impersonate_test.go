package ledger_test

import (
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/vm"
)

// TestImpersonation: a transaction without its sender's key is executed only where that is allowed,
// also if the sender is a contract, and has an ordinary encoding.
func TestImpersonation(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	defer l.Close()
	decode := func(raw []byte) *types.Transaction {
		tx, err := vm.DecodeTransaction(raw)
		require.NoError(t, err)
		return tx
	}
	data := &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: 1, Gas: 21_000, GasFeeCap: new(big.Int), To: new(address(1))}
	tx, err := types.NewTx(data).WithSignature(l.Executor().Signer(), devvm.Impersonate(emitterAddress))
	require.NoError(t, err)
	raw, err := tx.MarshalBinary()
	require.NoError(t, err)
	tx = decode(raw)

	x, head := vm.NewExecutor(l.Config(), l), l.CurrentHeader()
	skipped := func() (all []vm.Skipped) {
		env := vm.Env{Number: 1, Time: head.Time, ParentHash: head.Hash(), GasLimit: head.GasLimit}
		require.NoError(t, l.WithState(t.Context(), head, func(st *state.StateDB) error {
			result, err := x.Execute(st, head, env, []*types.Transaction{tx})
			if err == nil {
				all = result.Skipped
			}
			return err
		}))
		return all
	}
	require.Len(t, skipped(), 1)
	x.Develop(devvm.New(l.Config(), nil))
	require.Empty(t, skipped())
	from, err := types.Sender(x.SignerOf(common.Big1, 0), tx)
	require.NoError(t, err)
	require.Equal(t, emitterAddress, from)

	signed := decode(sign(0, data))
	_, ok := devvm.Impersonated(signed)
	require.False(t, ok)
	from, err = types.Sender(x.Signer(), signed)
	require.NoError(t, err)
	require.Equal(t, address(0), from)
}
