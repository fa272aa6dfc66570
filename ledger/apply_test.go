package ledger_test

import (
	"context"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/tests"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// applyBatch applies the next entry, with these transactions, and returns the receipts of the head.
func applyBatch(t *testing.T, l *ledger.Ledger, raws ...[]byte) types.Receipts {
	e := consensus.Entry{LSN: l.Applied() + 1, Epoch: 1, Record: consensus.Record{App: ledger.App, Payload: batch.Encode(raws)}}
	_, err := l.Apply(t.Context(), apptest.Unbatched(e))
	require.NoError(t, err)
	require.NoError(t, l.Drain(t.Context()))
	return must(l.ReceiptsByHash(t.Context(), l.CurrentHeader().Hash()))
}

// EIP-170 limits only new code.
func TestLargeContractRuns(t *testing.T) {
	g, large := testGenesis(), common.Address{0x1a}
	code := make([]byte, 1<<20)
	copy(code, common.FromHex("620ffff056")) // jumps to its end
	copy(code[0xffff0:], common.FromHex("5b5f5fa0"))
	g.Alloc[large] = types.Account{Code: code, Balance: new(big.Int)}
	require.NoError(t, g.Validate())
	l, err := ledger.Open(t.TempDir(), g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	defer l.Close()
	require.Len(t, applyBatch(t, l, sign(0, &types.LegacyTx{Gas: 100_000, To: &large}))[0].Logs, 1)
}

func TestRevertDataIsStored(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	create := func(from int, code string) []byte {
		return sign(from, &types.LegacyTx{Gas: 100_000, Data: common.FromHex(code)})
	}
	receipts := applyBatch(t, l, create(0, "602a5f5260205ff3"), create(1, "602a5f5260205ffd"), create(2, "fe"))
	require.NoError(t, l.Close())
	l = open(t, dir, ledger.Options{})
	defer l.Close()
	require.Nil(t, l.RevertData(receipts[0]), "it has returned the data")
	require.Equal(t, common.Hash{31: 42}.Bytes(), l.RevertData(receipts[1]))
	require.Nil(t, l.RevertData(receipts[2]), "an invalid opcode")
}

// Ethereum has no account with storage but neither code nor nonce, and a genesis file may. Each way to
// delete it must give a block, and a state that opens again.
func TestDeleteAccountWithStorage(t *testing.T) {
	victim := crypto.CreateAddress(address(0), 0)
	for name, test := range map[string]struct {
		balance int64
		tx      types.LegacyTx
	}{
		"touched":                  {0, types.LegacyTx{To: &victim}},
		"created and destroyed":    {1, types.LegacyTx{Data: common.FromHex("33ff")}},
		"written to and destroyed": {1, types.LegacyTx{Data: common.FromHex("600260025533ff")}},
	} {
		t.Run(name, func(t *testing.T) {
			g, dir := testGenesis(), t.TempDir()
			g.Alloc[victim] = types.Account{Balance: big.NewInt(test.balance), Storage: map[common.Hash]common.Hash{{1}: {1}, {2}: {2}}}
			require.NoError(t, g.Validate())
			l, err := ledger.Open(dir, g, ledger.Options{CacheBytes: 16 << 20})
			require.NoError(t, err)
			test.tx.Gas = 100_000
			require.Len(t, applyBatch(t, l, sign(0, &test.tx)), 1)
			require.Len(t, applyBatch(t, l, sign(1, &types.LegacyTx{Gas: 21_000, To: &victim, Value: common.Big1})), 1)
			requireAsGoEthereum(t, l, g.Alloc, name)
			require.NoError(t, l.Close())

			l, err = ledger.Open(dir, g, ledger.Options{CacheBytes: 16 << 20})
			require.NoError(t, err)
			defer l.Close()
			require.NoError(t, l.VerifyState(t.Context()))
			for number, want := range []common.Hash{{1}, {}, {}} {
				require.NoError(t, l.WithState(t.Context(), l.HeaderByNumber(uint64(number)), func(st *state.StateDB) error {
					require.Equal(t, want, st.GetState(victim, common.Hash{1}), "after block %d", number)
					return nil
				}))
			}
		})
	}
}

// An authorization uses the nonce for which a pooled transaction waits (EIP-7702).
func TestAuthorizationFillsAGap(t *testing.T) {
	for sponsor, gap := range []uint64{1, 0} { // account 0 sends the authorization itself, or account 1 does
		l := open(t, t.TempDir(), ledger.Options{})
		waiting, err := vm.DecodeTransaction(sign(0, &types.LegacyTx{Nonce: gap + 1, Gas: 21_000, To: new(address(2))}))
		require.NoError(t, err)
		require.NoError(t, l.Pool().Add(waiting))
		authorization, err := types.SignSetCode(key(0), types.SetCodeAuthorization{Address: emitterAddress, Nonce: gap})
		require.NoError(t, err)
		applyBatch(t, l, sign(sponsor, &types.SetCodeTx{ChainID: uint256.NewInt(1337), Gas: 100_000, To: address(2), AuthList: []types.SetCodeAuthorization{authorization}}))
		require.Equal(t, gap+2, l.Pool().Nonce(address(0)))
		require.Equal(t, txpool.StatePending, l.Pool().Status(waiting.Hash()).State)
		require.NoError(t, l.Close())
	}
}

// requireAsGoEthereum executes the ledger's blocks with go-ethereum's state transition, without
// EIP-7825's cap, and compares the state roots.
func requireAsGoEthereum(t *testing.T, l *ledger.Ledger, alloc types.GenesisAlloc, name string) {
	pre := tests.MakePreState(rawdb.NewMemoryDatabase(), alloc, false, rawdb.HashScheme)
	defer pre.Close()
	ctx, st, config := context.Background(), pre.StateDB, l.Config()
	for n := range l.CurrentHeader().Number.Uint64() {
		block := must(l.BlockByNumber(t.Context(), n+1))
		evm := gethvm.NewEVM(core.NewEVMBlockContext(block.Header(), l, nil), st, config, gethvm.Config{})
		core.PreExecution(ctx, block.BeaconRoot(), l.HeaderByNumber(n), config, evm, block.Number(), block.Time())
		gas := core.NewGasPool(block.GasLimit())
		for i, tx := range block.Transactions() {
			msg, err := core.TransactionToMessage(tx, types.LatestSigner(config), block.BaseFee())
			require.NoError(t, err, name)
			st.SetTxContext(tx.Hash(), i, uint32(i+1))
			_, _, err = core.ApplyTransactionWithEVM(ctx, msg.SkipGasLimitCapCheck(), gas, st, block.Number(), block.Hash(), block.Time(), tx, evm)
			require.NoError(t, err, name)
		}
		_, _, err := core.PostExecution(ctx, config, block.Number(), block.Time(), nil, nil, evm, 0)
		require.NoError(t, err, name)
		require.Equal(t, st.IntermediateRoot(evm.GetRules()), block.Root(), "%s: block %d", name, n+1)
		evm.Release()
	}
}
