package ledger_test

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/fork"
	"ledgerd/ledger/genesis"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

var develop = dev.With(fork.Options{})

func cheatGenesis() *genesis.Genesis {
	g := testGenesis()
	g.Ledger.Cheats = true
	return g
}

// devChain is a running development chain.
type devChain struct {
	*ledger.Ledger
	*dev.Chain
	t    testing.TB
	log  *apptest.Log
	stop func()
}

// runDev runs the development chain in dir on a log, which has what is not applied yet.
func runDev(t testing.TB, dir string, log *apptest.Log, opts ledger.Options) *devChain {
	t.Helper()
	if opts.CacheBytes = 16 << 20; opts.Develop == nil {
		opts.Develop = develop
	}
	l, err := ledger.Open(dir, cheatGenesis(), opts)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx, log) }()
	d := &devChain{l, dev.Of(l), t, log, func() {
		cancel()
		require.NoError(t, <-ended)
		require.NoError(t, l.Close())
	}}
	for tail, _ := log.Tail(ctx, consensus.Fast); !l.Attached() || l.Applied()+1 < tail; {
		select {
		case err := <-ended:
			t.Fatal(err)
		case <-time.After(time.Millisecond):
		}
	}
	require.NoError(t, l.Drain(ctx))
	return d
}

func newDevLog(t testing.TB) *apptest.Log {
	id, err := cheatGenesis().NetworkID()
	require.NoError(t, err)
	return apptest.NewLog(id)
}

func (d *devChain) do(c cheat.Command) dev.CheatResult {
	d.t.Helper()
	r, err := d.Cheat(context.Background(), &c)
	require.NoError(d.t, err)
	return r
}

func (d *devChain) mine() *types.Header {
	d.t.Helper()
	return d.do(cheat.Command{Mine: new(cheat.Mine)}).Header
}

// pay sends a transfer to the pool and waits for its block.
func (d *devChain) pay(from int, nonce uint64) common.Hash {
	d.t.Helper()
	to := common.HexToAddress("0xbeef")
	return d.send(from, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonce, Gas: 21000, GasFeeCap: big.NewInt(1), To: &to, Value: big.NewInt(7)})
}

// send gives a transaction to the pool and waits for its block.
func (d *devChain) send(from int, data types.TxData) common.Hash {
	d.t.Helper()
	tx := new(types.Transaction)
	require.NoError(d.t, tx.UnmarshalBinary(sign(from, data)))
	require.NoError(d.t, d.Pool().Add(tx))
	require.Eventually(d.t, func() bool { return d.TransactionStatus(tx.Hash()).State == ledger.TransactionIncluded }, testenv.Timeout, time.Millisecond)
	return tx.Hash()
}

func (d *devChain) balance(a common.Address, h *types.Header) (wei uint64) {
	d.t.Helper()
	require.NoError(d.t, d.WithState(context.Background(), h, func(st *state.StateDB) error {
		wei = st.GetBalance(a).Uint64()
		return nil
	}))
	return wei
}

// verify checks all blocks against the log, and executes them again.
func (d *devChain) verify() {
	d.t.Helper()
	list, err := d.log.Follow(context.Background(), 1, int(d.Applied()))
	require.NoError(d.t, err)
	head := d.CurrentHeader().Number.Uint64()
	v, err := d.Verify(context.Background(), ledger.VerifyQuery{To: head, Log: entries{list: list}, Execute: true})
	require.NoError(d.t, err)
	executed := head - d.IdleBlocks()
	require.Equal(d.t, []uint64{head + 1, executed, executed}, []uint64{v.Blocks, v.Entries, v.Executed})
	require.GreaterOrEqual(d.t, v.StateRoots, min(executed, 50)) // the tries of the newest states are kept
}

// TestCheats: each command changes the chain as its comment says. The same log makes the same chain
// again: on a new node, after a clean stop and after a crash.
func TestCheats(t *testing.T) {
	dir, log := filepath.Join(t.TempDir(), "ledger"), newDevLog(t)
	d := runDev(t, dir, log, ledger.Options{Catalog: true})
	beef := common.HexToAddress("0xbeef")

	d.pay(0, 0)
	first := d.CurrentHeader()
	snapshot := d.do(cheat.Command{Snapshot: true}).Snapshot
	gone := d.pay(0, 1)
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{beef: {Balance: (*hexutil.Big)(big.NewInt(1000))}}})
	require.EqualValues(t, 1000, d.balance(beef, d.CurrentHeader()))
	require.EqualValues(t, 7, d.balance(beef, first))
	amended := d.CurrentHeader()
	d.do(cheat.Command{Change: &cheat.Settings{NextTime: new(first.Time + 5000)}})
	require.Equal(t, first.Time+5000, d.mine().Time)
	require.EqualValues(t, 1000, d.balance(beef, amended))
	d.pay(0, 2)
	require.EqualValues(t, 1007, d.balance(beef, d.CurrentHeader()))
	d.verify()
	crashed := copyDir(t, dir)
	crash := runDev(t, crashed, log, ledger.Options{Catalog: true})
	require.Equal(t, headers(d.Ledger), headers(crash.Ledger))
	require.EqualValues(t, 1007, crash.balance(beef, crash.CurrentHeader()))
	crash.stop()

	heads := make(chan ledger.HeadEvent, 8)
	defer d.SubscribeHeads(heads).Unsubscribe()
	require.True(t, d.do(cheat.Command{Revert: &snapshot}).Found)
	require.True(t, (<-heads).Rewound)
	require.Equal(t, first.Hash(), d.CurrentHeader().Hash())
	require.EqualValues(t, 7, d.balance(beef, first))
	require.Equal(t, ledger.TransactionUnknown, d.TransactionStatus(gone).State)
	require.EqualValues(t, 1, d.Pool().Nonce(address(0)))
	require.False(t, d.do(cheat.Command{Revert: &snapshot}).Found)
	halfway := copyDir(t, dir)
	d.pay(0, 1)
	require.EqualValues(t, 14, d.balance(beef, d.CurrentHeader()))
	require.Less(t, d.CurrentHeader().Time, first.Time+1000)
	d.verify()
	want := headers(d.Ledger)

	for name, dir := range map[string]string{"a new node": t.TempDir(), "after a crash": halfway, "from before the revert": crashed} {
		again := runDev(t, dir, log, ledger.Options{})
		require.Equal(t, want, headers(again.Ledger), name)
		require.EqualValues(t, 14, again.balance(beef, again.CurrentHeader()), name)
		again.stop()
	}
	d.do(cheat.Command{Reset: true})
	require.Zero(t, d.CurrentHeader().Number.Sign())
	require.Zero(t, d.balance(beef, d.CurrentHeader()))
	d.pay(0, 0)
	d.stop()
}

// TestIdleBlocks: many blocks of one command are a chain like others, and contracts read their
// hashes. That is so as well after a return into the middle of them.
func TestIdleBlocks(t *testing.T) {
	testenv.NotShort(t)
	many := testenv.Size[uint64](100, 500, 9000) // 9,000 is more than a ring has slots
	dir, log := filepath.Join(t.TempDir(), "ledger"), newDevLog(t)
	d := runDev(t, dir, log, ledger.Options{Catalog: true})
	heads := make(chan ledger.HeadEvent, 10_000)
	defer d.SubscribeHeads(heads).Unsubscribe()
	d.pay(0, 0)
	readable := func() {
		t.Helper()
		head := d.CurrentHeader()
		require.NoError(t, d.WithState(t.Context(), head, func(st *state.StateDB) error {
			for n := head.Number.Uint64(); n > 0 && n+vm.RingLength > head.Number.Uint64(); n-- {
				h := d.HeaderByNumber(n)
				require.Equal(t, h.ParentHash, d.HeaderByNumber(n-1).Hash())
				require.Equal(t, h.ParentHash, st.GetState(params.HistoryStorageAddress, common.BigToHash(new(big.Int).SetUint64((n-1)%vm.RingLength))), "block %d", n)
			}
			return nil
		}))
	}
	start := d.CurrentHeader()
	first, err := d.Mine(t.Context(), cheat.Mine{Blocks: many, Later: 12, Time: start.Time + 50})
	require.NoError(t, err)
	require.Equal(t, []uint64{2, start.Time + 50}, []uint64{first.Number.Uint64(), first.Time})
	head := d.CurrentHeader()
	require.Equal(t, []uint64{many + 1, start.Time + 50 + (many-1)*12}, []uint64{head.Number.Uint64(), head.Time})
	readable()
	for last := uint64(0); last < many+1; { // idle blocks are announced with the next one
		number := (<-heads).Block.NumberU64()
		require.True(t, number == last+1 || number == many+1, "block %d after %d", number, last)
		last = number
	}
	require.NoError(t, d.VerifyState(t.Context()))
	d.do(cheat.Command{RollBack: new(many - many/18)})
	d.mine()
	readable()
	d.pay(0, 1)
	d.verify()
	want := headers(d.Ledger)
	for name, dir := range map[string]string{"a new node": t.TempDir(), "after a crash": copyDir(t, dir)} {
		again := runDev(t, dir, log, ledger.Options{})
		require.Equal(t, want, headers(again.Ledger), name)
		again.stop()
	}
	d.stop()
}

// orderWatcher calls stored as soon as the order to return to a state is on disk.
type orderWatcher struct {
	ethdb.Database
	stored func()
}

func (w orderWatcher) Put(key, value []byte) error {
	err := w.Database.Put(key, value)
	if string(key) == "\xf0roll-back" {
		err = errors.Join(err, w.SyncKeyValue())
		w.stored()
	}
	return err
}

// TestCatchUp: idle blocks are not written into a contract that has replaced one of Ethereum's.
func TestCatchUp(t *testing.T) {
	d := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
	defer d.stop()
	d.do(cheat.Command{Mine: &cheat.Mine{Blocks: 66}})
	idle, slot := d.HeaderByNumber(65), common.BigToHash(big.NewInt(64))
	caughtUp := func(change func(*state.StateDB)) (stored common.Hash) {
		require.NoError(t, d.WithState(t.Context(), idle, func(st *state.StateDB) error {
			change(st)
			d.Development().CatchUp(st, idle)
			stored = st.GetState(params.HistoryStorageAddress, slot)
			return nil
		}))
		return stored
	}
	require.Equal(t, idle.ParentHash, caughtUp(func(*state.StateDB) {}))
	require.Zero(t, caughtUp(func(st *state.StateDB) {
		st.SetCode(params.HistoryStorageAddress, []byte{0}, tracing.CodeChangeUnspecified)
	}))
}

// TestCrashWhileReverting: the next start carries out a revert that a crash has interrupted.
func TestCrashWhileReverting(t *testing.T) {
	dir, log := filepath.Join(t.TempDir(), "ledger"), newDevLog(t)
	var crashed string
	d := runDev(t, dir, log, ledger.Options{Develop: func(core *ledger.Core) (*ledger.Setup, error) {
		setup, err := develop(core)
		require.NoError(t, err)
		setup.Store = orderWatcher{setup.Store, func() { crashed = copyDir(t, dir) }}
		return setup, nil
	}})
	beef := common.HexToAddress("0xbeef")
	d.pay(0, 0)
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{beef: {Balance: (*hexutil.Big)(big.NewInt(9))}}})
	want := d.CurrentHeader()
	d.do(cheat.Command{Snapshot: true})
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{beef: {Balance: (*hexutil.Big)(big.NewInt(10))}}})
	for nonce := range uint64(3) {
		d.pay(0, nonce+1)
	}
	d.do(cheat.Command{Revert: new(uint64(0))})
	d.stop()
	l, err := ledger.Open(crashed, cheatGenesis(), ledger.Options{Develop: develop})
	require.NoError(t, err)
	require.Equal(t, want.Hash(), l.CurrentHeader().Hash(), "without the log")
	require.NoError(t, l.Close())
	d = runDev(t, crashed, log, ledger.Options{})
	require.Equal(t, want.Hash(), d.CurrentHeader().Hash())
	require.EqualValues(t, 9, d.balance(beef, want))
	d.pay(0, 1)
	require.EqualValues(t, 16, d.balance(beef, d.CurrentHeader()))
	d.stop()
}

// TestStorageOfEmptyAccount: commands can leave an account with nothing but storage. A transaction
// that touches this account deletes it (EIP-161).
func TestStorageOfEmptyAccount(t *testing.T) {
	d := runDev(t, t.TempDir(), newDevLog(t), ledger.Options{})
	defer d.stop()
	bare, emptied := common.Address{0xba}, common.Address{0xe3}
	storage := map[common.Hash]common.Hash{{1}: {2}}
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{bare: {Storage: storage}, emptied: {Code: &hexutil.Bytes{0}, Storage: storage}}})
	d.do(cheat.Command{Set: map[common.Address]cheat.Account{emptied: {Code: &hexutil.Bytes{}}}})
	for nonce, to := range []common.Address{bare, emptied} {
		d.send(0, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: uint64(nonce), Gas: 21000, GasFeeCap: big.NewInt(1), To: &to})
		require.NoError(t, d.WithState(t.Context(), d.CurrentHeader(), func(st *state.StateDB) error {
			require.Zero(t, st.GetState(to, common.Hash{1}))
			return nil
		}))
	}
}

// TestRandomCheats: after any commands, a replay and a crashed node have the same blocks and
// accounts, and the blocks verify.
func TestRandomCheats(t *testing.T) {
	for seed := range testenv.Size[uint64](1, 1, 4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			dir, log, rng := filepath.Join(t.TempDir(), "ledger"), newDevLog(t), rand.New(rand.NewPCG(seed, 0))
			d := runDev(t, dir, log, ledger.Options{Catalog: true})
			defer func() { d.stop() }()
			snapshots := uint64(0)
			same := func(other *devChain, what string) {
				t.Helper()
				require.Equal(t, headers(d.Ledger), headers(other.Ledger), what)
				want, err := d.DumpState(t.Context())
				require.NoError(t, err)
				got, err := other.DumpState(t.Context())
				require.NoError(t, err)
				require.Equal(t, want, got, what)
			}
			for step := range testenv.Size(20, 80, 200) {
				account := common.BigToAddress(big.NewInt(int64(0x1000 + rng.IntN(5))))
				word := func() common.Hash { return common.BigToHash(big.NewInt(int64(rng.IntN(3)))) }
				switch rng.IntN(10) {
				case 0, 1:
					from := rng.IntN(accounts)
					d.pay(from, d.Pool().Nonce(address(from)))
				case 2:
					d.do(cheat.Command{Set: map[common.Address]cheat.Account{account: {Balance: (*hexutil.Big)(big.NewInt(rng.Int64N(9)))}}})
				case 3:
					d.do(cheat.Command{Set: map[common.Address]cheat.Account{account: {Nonce: new(uint64(1)), Storage: map[common.Hash]common.Hash{word(): word()}}}})
				case 4:
					_, err := d.Mine(t.Context(), cheat.Mine{Blocks: 1 + rng.Uint64N(20)*rng.Uint64N(20), Later: rng.Uint64N(100)})
					require.NoError(t, err)
				case 5, 6:
					snapshots = d.do(cheat.Command{Snapshot: true}).Snapshot + 1
				case 7:
					if snapshots > 0 {
						d.do(cheat.Command{Revert: new(rng.Uint64N(snapshots))})
					}
				case 8:
					head := d.CurrentHeader().Number.Uint64()
					d.do(cheat.Command{RollBack: new(head - min(head, rng.Uint64N(4)))})
				case 9:
					if rng.IntN(8) == 0 {
						d.do(cheat.Command{Reset: true})
					}
				}
				if step%50 == 49 {
					d.verify()
					crashed := runDev(t, copyDir(t, dir), log, ledger.Options{Catalog: true})
					same(crashed, "after a crash")
					crashed.stop()
				}
			}
			again := runDev(t, t.TempDir(), log, ledger.Options{})
			same(again, "a new node")
			again.stop()
			d.stop()
			d = runDev(t, dir, log, ledger.Options{Catalog: true})
		})
	}
}

// TestCheatsAreVoidElsewhere: a network without the switch ignores commands.
func TestCheatsAreVoidElsewhere(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	command := cheat.Command{Mine: new(cheat.Mine)}
	log := logWith(t, [][]byte{command.Encode(), batch.Encode(nil)})
	require.NoError(t, runTo(t, l, log))
	require.EqualValues(t, 2, l.Applied())
	require.Zero(t, l.CurrentHeader().Number.Sign())
	require.NoError(t, l.Close())
}

// BenchmarkRevert returns to a snapshot of some blocks ago, each of which has a transfer.
func BenchmarkRevert(b *testing.B) {
	for _, blocks := range []uint64{1, 1000} {
		b.Run(fmt.Sprint(blocks, " blocks"), func(b *testing.B) {
			d := runDev(b, b.TempDir(), newDevLog(b), ledger.Options{Catalog: true})
			defer d.stop()
			d.pay(0, 0)
			for b.Loop() {
				b.StopTimer()
				snapshot := d.do(cheat.Command{Snapshot: true}).Snapshot
				for nonce := range blocks {
					to := common.BigToAddress(new(big.Int).SetUint64(0x1000 + nonce))
					raw := sign(0, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonce + 1, Gas: 21000, GasFeeCap: big.NewInt(1), To: &to, Value: big.NewInt(7)})
					require.Len(b, must(d.BlockByHash(context.Background(), d.do(cheat.Command{Mine: &cheat.Mine{Transactions: [][]byte{raw}}}).Header.Hash())).Transactions(), 1)
				}
				b.StartTimer()
				require.True(b, d.do(cheat.Command{Revert: &snapshot}).Found)
			}
		})
	}
}
