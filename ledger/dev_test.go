package ledger_test

import (
	"context"
	"encoding/json"
	"math"
	"math/big"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
)

func (d *devChain) change(s cheat.Settings) {
	d.t.Helper()
	d.do(cheat.Command{Change: &s})
}

func (d *devChain) mineMany(m cheat.Mine) *types.Header {
	d.t.Helper()
	first, err := d.Mine(d.t.Context(), m)
	require.NoError(d.t, err)
	return first
}

// logger is an account whose code logs the chain id.
var logger = common.Address{0x10}

func (d *devChain) setLogger() {
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{logger: {Code: new(hexutil.Bytes(common.FromHex("465f5fa1")))}}})
}

// call has an impersonated account call the logger in a block of its own, and returns the receipt; nil
// if the transaction was skipped.
func (d *devChain) call(chainID, nonce uint64) *types.Receipt {
	d.t.Helper()
	id := new(big.Int).SetUint64(chainID)
	tx, err := types.NewTx(&types.DynamicFeeTx{ChainID: id, Nonce: nonce, Gas: 30_000, To: &logger}).WithSignature(types.LatestSignerForChainID(id), devvm.Impersonate(common.Address{7}))
	require.NoError(d.t, err)
	raw, err := tx.MarshalBinary()
	require.NoError(d.t, err)
	if receipts := must(d.ReceiptsByHash(context.Background(), d.do(cheat.Command{Mine: &cheat.Mine{Transactions: [][]byte{raw}}}).Header.Hash())); len(receipts) > 0 {
		return receipts[0]
	}
	return nil
}

// TestABillionBlocks: one command makes them. Every reader finds them, also after a return into their
// middle, a crash and a replay. Work for each block would take days.
func TestABillionBlocks(t *testing.T) {
	testenv.NotShort(t)
	const many, middle = 1_000_000_000, 500_000_000
	dir, log := t.TempDir(), newDevLog(t)
	d := runDev(t, dir, log, ledger.Options{Catalog: true})
	defer d.stop()
	d.setLogger()
	d.call(1337, 0)
	snapshot := d.do(cheat.Command{Snapshot: true}).Snapshot
	// StateHashAt walks back over the blocks that are executed and not yet published.
	before, lsn := d.CurrentHeader().Hash(), d.Applied()
	var asking sync.WaitGroup
	asking.Go(func() {
		for d.CurrentHeader().Number.Uint64() < many && t.Context().Err() == nil {
			digest, err := d.StateHashAt(lsn)
			assert.NoError(t, err)
			assert.Equal(t, before, common.Hash(digest))
		}
	})
	start := d.mineMany(cheat.Mine{Blocks: many, Step: 7}).Time
	asking.Wait()
	require.EqualValues(t, many+2, d.call(1337, 1).BlockNumber.Uint64())

	readable := func(d *devChain, numbers ...uint64) {
		t.Helper()
		for _, n := range numbers {
			h := d.HeaderByNumber(n)
			require.Equal(t, []uint64{n, start + 7*(n-2)}, []uint64{h.Number.Uint64(), h.Time})
			require.Equal(t, h.Hash(), must(d.BlockByHash(t.Context(), h.Hash())).Hash(), n)
			require.Equal(t, d.HeaderByNumber(n-1).Hash(), d.HeaderByHash(h.ParentHash).Hash(), n)
			require.Empty(t, must(d.ReceiptsByHash(t.Context(), h.Hash())), n)
			require.NotZero(t, d.balance(address(0), h), n)
			var scanned []common.Hash
			require.NoError(t, d.ScanHeaders(n, n, func(_ uint64, hash common.Hash, _ uint64, _ []byte) { scanned = append(scanned, hash) }))
			require.Equal(t, []common.Hash{h.Hash()}, scanned)
			last, err := d.LastWithTransactions(t.Context(), n)
			require.NoError(t, err)
			require.EqualValues(t, 1, last)
		}
	}
	readable(d, 65, 66, 67, middle, many-16_383, many-16_382, many, many+1)
	for n := uint64(many - 16_382); n <= many+2; n += 431 {
		require.Equal(t, d.HeaderByNumber(n-1).Hash(), d.HeaderByNumber(n).ParentHash, n)
	}
	require.EqualValues(t, []uint64{65, many - 16_383, many}, []uint64{d.Announced(65, true), d.Announced(66, true), d.Announced(66, false)})
	logs, _, err := d.SearchLogs(t.Context(), index.LogQuery{To: math.MaxUint64})
	require.NoError(t, err)
	require.Len(t, logs, 2)
	require.NoError(t, d.AccountBlocks(t.Context(), nil, 0, many+2, func(n uint64) (bool, error) {
		require.True(t, n <= 65 || n > many, "block %d is idle", n)
		return true, nil
	}))
	verified, err := d.Verify(t.Context(), ledger.VerifyQuery{To: many + 2})
	require.NoError(t, err)
	require.EqualValues(t, many+3, verified.Blocks)

	d.do(cheat.Command{RollBack: new(uint64(middle))})
	require.Nil(t, d.HeaderByNumber(middle+1))
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{logger: {Balance: (*hexutil.Big)(common.Big3)}}})
	crashed := copyDir(t, dir)
	require.EqualValues(t, middle+1, d.call(1337, 1).BlockNumber.Uint64())
	for name, dir := range map[string]string{"a new node": t.TempDir(), "after a crash": crashed} {
		again := runDev(t, dir, log, ledger.Options{Catalog: true})
		require.Equal(t, d.CurrentHeader().Hash(), again.CurrentHeader().Hash(), name)
		readable(again, 66, middle-1, middle)
		require.Equal(t, []uint64{0, 3}, []uint64{again.balance(logger, again.HeaderByNumber(middle-1)), again.balance(logger, again.HeaderByNumber(middle))}, name)
		again.stop()
	}
	require.True(t, d.do(cheat.Command{Revert: &snapshot}).Found)
	require.Nil(t, d.HeaderByNumber(66))
	require.EqualValues(t, 2, d.call(1337, 1).BlockNumber.Uint64())
}

// TestCatalogOfIdleBlocks: a catalog that is switched on later passes idle blocks in one step.
func TestCatalogOfIdleBlocks(t *testing.T) {
	testenv.NotShort(t)
	dir, log := t.TempDir(), newDevLog(t)
	d := runDev(t, dir, log, ledger.Options{})
	d.mineMany(cheat.Mine{Blocks: 1e9})
	d.pay(0, 0)
	d.stop()
	l, err := ledger.Open(dir, cheatGenesis(), ledger.Options{Catalog: true, Develop: develop})
	require.NoError(t, err)
	defer l.Close()
	require.NoError(t, l.BuildCatalog(t.Context()))
	samples, err := l.Series(t.Context(), 0, math.MaxUint64, 1<<40)
	require.NoError(t, err)
	require.Equal(t, []uint64{1e9 + 1, 1}, []uint64{samples[0].Blocks, samples[0].Transactions})
}

// TestHugeCheats: a command whose numbers would overflow fails, and the chain goes on.
func TestHugeCheats(t *testing.T) {
	d := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
	defer d.stop()
	huge := uint64(math.MaxUint64)
	for _, c := range []cheat.Command{
		{Mine: &cheat.Mine{Blocks: huge}}, {Mine: &cheat.Mine{Time: huge}}, {Mine: &cheat.Mine{Later: huge}}, {Mine: &cheat.Mine{Blocks: 1 << 32, Step: 1 << 32}},
		{Change: &cheat.Settings{Later: huge}}, {Change: &cheat.Settings{NextTime: &huge}}, {Change: &cheat.Settings{Clock: &huge}}, {Change: &cheat.Settings{Interval: &huge}},
		{Load: []cheat.Block{{Block: []byte{1}}}},
	} {
		_, err := d.Cheat(t.Context(), &c)
		require.Error(t, err, c.String())
	}
	d.pay(0, 0)
	require.EqualValues(t, 1, d.CurrentHeader().Number.Uint64())
}

// TestWaitingTransactions: the pending block and the next block have the same transactions, in the
// order that the settings ask for, as many as fit by the gas that they use.
func TestWaitingTransactions(t *testing.T) {
	for _, test := range []struct {
		name     string
		settings cheat.Settings
		want     []int
	}{
		{"by fee cap", cheat.Settings{}, []int{3, 2, 0, 1}},
		{"by tip", cheat.Settings{Manner: new(cheat.Hardhat)}, []int{2, 3, 0, 1}},
		{"by arrival", cheat.Settings{ByArrival: new(true)}, []int{0, 1, 2, 3}},
		{"until the block is full", cheat.Settings{GasLimit: new(uint64(16_030_000))}, []int{3, 2}},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
			defer d.stop()
			d.change(cheat.Settings{Automine: new(false), GasLimit: new(uint64(30_000_000))})
			d.change(test.settings)
			var txs, want []common.Hash
			for _, s := range []struct{ from, nonce, tip, most int64 }{{0, 0, 1, 1}, {0, 1, 9, 9}, {1, 0, 5, 5}, {2, 0, 2, 7}} {
				tx := new(types.Transaction)
				require.NoError(t, tx.UnmarshalBinary(sign(int(s.from), &types.DynamicFeeTx{
					ChainID: big.NewInt(1337), Nonce: uint64(s.nonce), Gas: 16_000_000, GasTipCap: big.NewInt(s.tip), GasFeeCap: big.NewInt(s.most), To: &logger, Value: common.Big1,
				})))
				require.NoError(t, d.Pool().Add(tx))
				txs = append(txs, tx.Hash())
			}
			for _, i := range test.want {
				want = append(want, txs[i])
			}
			hashes := func(b *types.Block) (all []common.Hash) {
				for _, tx := range b.Transactions() {
					all = append(all, tx.Hash())
				}
				return all
			}
			require.NoError(t, d.WithPending(t.Context(), func(b *types.Block, st *state.StateDB) error {
				require.Equal(t, want, hashes(b))
				require.EqualValues(t, len(want), st.GetBalance(logger).Uint64())
				return nil
			}))
			require.Equal(t, want, hashes(must(d.BlockByHash(t.Context(), d.mineMany(cheat.Mine{Blocks: 3}).Hash()))))
			require.EqualValues(t, 4, d.balance(logger, d.CurrentHeader()), "later blocks have the others")
		})
	}
}

// TestChainIDChanges: each block is executed with the chain id of its time, also when it is verified.
func TestChainIDChanges(t *testing.T) {
	d := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
	defer d.stop()
	d.setLogger()
	logged := func(r *types.Receipt) uint64 { return r.Logs[0].Topics[0].Big().Uint64() }
	require.EqualValues(t, 1337, logged(d.call(1337, 0)))
	d.pay(0, 0)
	d.change(cheat.Settings{ChainID: new(uint64(5))})
	require.EqualValues(t, 5, d.ChainConfig().ChainID.Uint64())
	require.Nil(t, d.call(1337, 1))
	require.EqualValues(t, 5, logged(d.call(5, 1)))
	d.verify()
	d.do(cheat.Command{RollBack: new(uint64(1))})
	require.EqualValues(t, 5, logged(d.call(5, 1)))
	d.verify()
}

// TestStateFile: a new chain takes the accounts, blocks, receipts and logs of a dump, goes on after them,
// and is the same after a replay and a crash.
func TestStateFile(t *testing.T) {
	testenv.NotShort(t)
	from := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
	defer from.stop()
	from.setLogger()
	paid, first := from.pay(0, 0), from.call(1337, 0)
	from.mineMany(cheat.Mine{Blocks: 1000, Step: 5})
	last := from.call(1337, 1)
	dump, err := from.DumpState(t.Context())
	require.NoError(t, err)
	text, err := json.Marshal(dump)
	require.NoError(t, err)
	dump, err = cheat.ParseState(text)
	require.NoError(t, err)

	dir, log := t.TempDir(), newDevLog(t)
	d := runDev(t, dir, log, ledger.Options{Catalog: true})
	defer d.stop()
	require.NoError(t, d.LoadState(t.Context(), dump))
	crashed := copyDir(t, dir)
	require.Equal(t, from.CurrentHeader().Hash(), d.CurrentHeader().Hash())
	require.Equal(t, from.HeaderByNumber(500).Time, d.HeaderByNumber(500).Time)
	require.Equal(t, ledger.TransactionIncluded, d.TransactionStatus(paid).State)
	require.ErrorIs(t, d.WithState(t.Context(), d.HeaderByNumber(2), nil), ledger.ErrStateUnavailable)
	_, err = d.Cheat(t.Context(), &cheat.Command{RollBack: new(uint64(2))})
	require.ErrorIs(t, err, ledger.ErrStateUnavailable)
	own := d.call(1337, 2)
	for name, dir := range map[string]string{"a new node": t.TempDir(), "after a crash": crashed} {
		again := runDev(t, dir, log, ledger.Options{Catalog: true})
		logs, _, err := again.SearchLogs(t.Context(), index.LogQuery{To: math.MaxUint64})
		require.NoError(t, err)
		require.Equal(t, mustJSON(t, []*types.Log{first.Logs[0], last.Logs[0], own.Logs[0]}), mustJSON(t, logs), name)
		v, err := again.Verify(t.Context(), ledger.VerifyQuery{To: own.BlockNumber.Uint64(), Execute: true})
		require.NoError(t, err)
		require.EqualValues(t, 1, v.Executed)
		again.stop()
	}

	d.do(cheat.Command{Reset: true})
	d.pay(0, 0)
	require.NoError(t, d.LoadState(t.Context(), dump))
	require.Equal(t, last.BlockNumber, d.CurrentHeader().Number, "a chain with blocks only reaches the dump's number")
	require.GreaterOrEqual(t, d.CurrentHeader().Time, from.CurrentHeader().Time)
	require.NotNil(t, d.call(1337, 2))
	d.verify()
}

func mustJSON(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return string(text)
}
