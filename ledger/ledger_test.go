package ledger_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb/pebble"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
)

// emitter is a contract that logs its call data: LOG2 with the first two words as topics and the
// rest as data.
//
//	calldatasize 0 0 calldatacopy            (copy all)
//	mload(32) mload(0) calldatasize-64 64    LOG2
var (
	emitterAddress = common.HexToAddress("0xe317")
	emitterCode    = common.FromHex("365f5f37602051" + "5f51" + "60403603" + "6040" + "a2" + "00")
)

const accounts = 8

func key(i int) *ecdsa.PrivateKey {
	return crypto.ToECDSAUnsafe(crypto.Keccak256(fmt.Appendf(nil, "account %d", i)))
}

func address(i int) common.Address { return crypto.PubkeyToAddress(key(i).PublicKey) }

func testGenesis() *genesis.Genesis {
	var funded []common.Address
	for i := range accounts {
		funded = append(funded, address(i))
	}
	g := genesis.Dev(1337, funded)
	g.Alloc[emitterAddress] = types.Account{Code: emitterCode, Nonce: 1, Balance: new(big.Int)}
	return g
}

// history generates the records of a chain: transfers, logs, duplicates, gaps, junk. Record i is
// always the same.
type history struct {
	nonces   [accounts]uint64
	payloads [][]byte
}

func (h *history) payload(i int) []byte {
	for len(h.payloads) <= i {
		h.payloads = append(h.payloads, h.next(len(h.payloads)))
	}
	return h.payloads[i]
}

func (h *history) next(i int) []byte {
	rng := rand.New(rand.NewPCG(uint64(i), 7))
	switch {
	case i%11 == 7:
		return []byte("no batch at all")
	case i%11 == 9:
		return h.payloads[i-1] // a duplicate of all its transactions
	}
	var raws [][]byte
	for range 1 + rng.IntN(6) {
		from := rng.IntN(accounts)
		data := &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: h.nonces[from], Gas: 100_000, GasFeeCap: big.NewInt(1), GasTipCap: big.NewInt(1)}
		switch rng.IntN(5) {
		case 0: // a gap: skipped, and its nonce stays free
			data.Nonce += 3
			data.To = &emitterAddress
			raws = append(raws, sign(from, data))
			continue
		case 1, 2:
			to := address(rng.IntN(accounts))
			data.To, data.Value = &to, big.NewInt(int64(rng.IntN(1000)))
		default:
			data.To, data.Data = &emitterAddress, logCall(uint64(rng.IntN(4)), uint64(rng.IntN(50)))
		}
		h.nonces[from]++
		raws = append(raws, sign(from, data))
	}
	return batch.Encode(raws)
}

func logCall(topics ...uint64) []byte {
	var data []byte
	for _, t := range topics {
		data = append(data, common.BigToHash(new(big.Int).SetUint64(t)).Bytes()...)
	}
	return append(data, "some data"...)
}

func sign(from int, data types.TxData) []byte {
	raw, err := types.MustSignNewTx(key(from), types.LatestSignerForChainID(big.NewInt(1337)), data).MarshalBinary()
	if err != nil {
		panic(err)
	}
	return raw
}

func open(t testing.TB, dir string, opts ledger.Options) *ledger.Ledger {
	t.Helper()
	if opts.CacheBytes == 0 {
		opts.CacheBytes = 16 << 20
	}
	l, err := ledger.Open(dir, testGenesis(), opts)
	require.NoError(t, err)
	return l
}

// replay applies the records [l.Applied(), n) of h.
func replay(t testing.TB, l *ledger.Ledger, h *history, n int) {
	t.Helper()
	log := apptest.NewLog(networkID(t))
	for i := range n {
		log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: h.payload(i)})
	}
	if n == int(l.Applied()) {
		return
	}
	for from := l.Applied() + 1; int(from) <= n; {
		entries, err := log.Follow(context.Background(), from, 50)
		require.NoError(t, err)
		for i := range entries {
			l.Prefetch(entries[i : i+1])
		}
		for _, e := range entries {
			_, err := l.Apply(context.Background(), apptest.Unbatched(e))
			require.NoError(t, err)
		}
		from += consensus.LSN(len(entries))
	}
	require.NoError(t, l.Drain(context.Background()))
}

func networkID(t testing.TB) consensus.NetworkID {
	id, err := testGenesis().NetworkID()
	require.NoError(t, err)
	return id
}

// headers returns the hash of every block.
func headers(l *ledger.Ledger) []common.Hash {
	var all []common.Hash
	for n := uint64(0); n <= l.CurrentHeader().Number.Uint64(); n++ {
		all = append(all, l.HeaderByNumber(n).Hash())
	}
	return all
}

// replica keeps a ledger in a directory. A crash is a copy of the directory while the ledger runs.
// This is the state after kill -9, because the operating system has all written data.
type replica struct {
	dir    string
	open   *ledger.Ledger
	period uint64
}

func (r *replica) Open(t testing.TB) apps.App {
	g := testGenesis()
	g.Ledger.BlockPeriod = r.period
	var err error
	r.open, err = ledger.Open(r.dir, g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	return r.open
}

func (r *replica) Crash(t testing.TB) {
	left := copyDir(t, r.dir)
	require.NoError(t, r.open.Close())
	r.dir = left
}

// If a compaction runs meanwhile, the copy's manifest may name files that it lacks, so copyDir begins again.
func copyDir(t testing.TB, from string) (to string) {
	testenv.Retry(t, "a copy without a compaction", func() error {
		to = filepath.Join(t.TempDir(), "crashed")
		before, err := tableSizes(from)
		if err == nil {
			err = os.CopyFS(to, os.DirFS(from))
		}
		if after, again := tableSizes(from); cmp.Or(err, again) != nil || !maps.Equal(before, after) {
			return cmp.Or(err, again, errors.New("the files have changed"))
		}
		return nil
	})
	return to
}

// tableSizes returns the sizes of pebble's files in a directory, except for its write-ahead logs.
func tableSizes(dir string) (map[string]int64, error) {
	sizes := make(map[string]int64)
	return sizes, filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() && filepath.Ext(path) != ".log" {
			sizes[path] = info.Size()
		}
		return err
	})
}

// TestLedgerIsAnApplication runs the suite of all applications on the ledger.
func TestLedgerIsAnApplication(t *testing.T) {
	testenv.NotShort(t)
	t.Run("without a period", func(t *testing.T) { testApplication(t, 0) })
	t.Run("with a period", func(t *testing.T) { testApplication(t, 2) })
}

func testApplication(t *testing.T, period uint64) {
	h := new(history)
	apptest.Run(t, apptest.Harness{
		App:       ledger.App,
		Unbatched: true,
		New: func(t testing.TB) apptest.Instance {
			return &replica{dir: filepath.Join(t.TempDir(), "ledger"), period: period}
		},
		Payload: h.payload,
		Parts:   ledger.Kind().Parts,
		Part: func(i int) []byte { // each of another sender, who pays no fee
			return sign(accounts+i, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Gas: 100_000, Data: common.FromHex([]string{"00", "00", "5f5ffd"}[i%3])})
		},
		Hostile: func(d apptest.Dice) []byte { return hostileBatch(t, d) },
	})
}

// hostileBatch is the grammar of a lying batcher: the gas limits need not fit into a block, and the
// transactions loop, grow the memory, or fill the state and the logs.
func hostileBatch(t *testing.T, d apptest.Dice) []byte {
	var raws [][]byte
	l, nonces := d.App.(*ledger.Ledger), make([]uint64, accounts)
	require.NoError(t, l.Drain(t.Context()))
	require.NoError(t, l.Pending().WithState(t.Context(), func(st *state.StateDB) error {
		for i := range nonces {
			nonces[i] = st.GetNonce(address(i))
		}
		return nil
	}))
	for n, size := d.Size(apptest.Pick(d, 3, 3, 3, testenv.Size(50, 50, batch.MaxTransactions))), 0; n > 0 && size < batch.MaxBytes-60_000; n-- {
		from, loop := d.IntN(accounts), apptest.Pick(d, "", "5a5a55", "59595952", "595fa0", "5f5f5ff050", "595f2050")
		code := append(common.FromHex("5b"+loop+"5f56"), d.Text(apptest.Pick(d, 0, 0, 50_000))...) // JUMPDEST … PUSH0 JUMP
		gas := apptest.Pick(d, 100_000, 100_000, uint64(d.Size(testenv.Size(1<<18, 1<<18, 1<<24))), uint64(d.Number()))
		raw := sign(from, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonces[from], Gas: gas, GasFeeCap: big.NewInt(1e10), Data: code})
		raws, size = append(raws, raw), size+len(raw)
		nonces[from]++
	}
	return batch.Encode(raws)
}

// TestHeadersDoNotDependOnTheNode checks invariant 1: the block hashes are the same with other
// cache sizes, pipeline depths and retention, and after a crash.
func TestHeadersDoNotDependOnTheNode(t *testing.T) {
	testenv.NotShort(t)
	h := new(history)
	const records = 300
	reference := open(t, t.TempDir(), ledger.Options{})
	replay(t, reference, h, records)
	want := headers(reference)
	require.Greater(t, len(want), 200)
	require.NoError(t, reference.Close())

	for name, opts := range configurations {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			l := open(t, dir, opts)
			replay(t, l, h, records/2)
			dir = copyDir(t, dir)
			require.NoError(t, l.Close())
			l = open(t, dir, opts)
			replay(t, l, h, records)
			require.Equal(t, want, headers(l))
			require.NoError(t, l.Close())
		})
	}
}

// TestLogsAgainstScan compares FilterLogs with a scan of all receipts, for random queries.
func TestLogsAgainstScan(t *testing.T) {
	testenv.NotShort(t)
	h := new(history)
	l := open(t, t.TempDir(), ledger.Options{})
	replay(t, l, h, 250)
	head := l.CurrentHeader().Number.Uint64()
	rng := rand.New(rand.NewPCG(3, 4))
	topic := func(n uint64) common.Hash { return common.BigToHash(new(big.Int).SetUint64(n)) }
	var total int
	for range 300 {
		q := index.LogQuery{From: rng.Uint64N(head), To: rng.Uint64N(head + 10)}
		if rng.IntN(2) == 0 {
			q.Addresses = []common.Address{emitterAddress, address(1)}[rng.IntN(2):]
		}
		for range rng.IntN(3) {
			var any []common.Hash
			for range rng.IntN(3) {
				any = append(any, topic(rng.Uint64N(20)))
			}
			q.Topics = append(q.Topics, any)
		}
		got, _, err := l.SearchLogs(context.Background(), q)
		require.NoError(t, err)
		require.Equal(t, scan(l, q), got, "%+v", q)
		total += len(got)
	}
	require.Greater(t, total, 100, "the queries found next to nothing")

	limited, next, err := l.SearchLogs(context.Background(), index.LogQuery{To: head, Limit: 3})
	require.NoError(t, err)
	require.Equal(t, scan(l, index.LogQuery{To: next - 1}), limited)
	require.LessOrEqual(t, len(limited), 3)
	block := scan(l, index.LogQuery{From: next, To: head})[0].BlockNumber
	require.Greater(t, len(scan(l, index.LogQuery{To: block})), 3, "it ended too soon")

	// Searching in parts gives the same logs. Each part has whole blocks, and keeps the limit
	// unless it is a single block.
	const most = 3000
	var parts []*types.Log
	for from := uint64(0); from <= head; {
		logs, next, err := l.SearchLogs(context.Background(), index.LogQuery{From: from, To: head, MaxBytes: most})
		require.NoError(t, err)
		require.Greater(t, next, from)
		if index.SizeOfLogs(logs) > most {
			require.Equal(t, logs[0].BlockNumber, logs[len(logs)-1].BlockNumber)
		}
		if next <= head {
			block := scan(l, index.LogQuery{From: next, To: head})[0].BlockNumber
			require.Greater(t, index.SizeOfLogs(scan(l, index.LogQuery{From: from, To: block})), most, "it ended too soon")
		}
		parts, from = append(parts, logs...), next
	}
	require.Equal(t, scan(l, index.LogQuery{To: head}), parts)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, _, err = l.SearchLogs(ctx, index.LogQuery{To: head})
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, l.Close())
}

// scan is SearchLogs without an index.
func scan(l *ledger.Ledger, q index.LogQuery) []*types.Log {
	var found []*types.Log
	contains := func(list []common.Hash, h common.Hash) bool {
		return len(list) == 0 || slices.Contains(list, h)
	}
	for n := q.From; n <= min(q.To, l.CurrentHeader().Number.Uint64()); n++ {
		for _, r := range must(l.ReceiptsByHash(context.Background(), l.HeaderByNumber(n).Hash())) {
		next:
			for _, entry := range r.Logs {
				if len(q.Addresses) > 0 && entry.Address != q.Addresses[0] && (len(q.Addresses) < 2 || entry.Address != q.Addresses[1]) {
					continue
				}
				if len(q.Topics) > len(entry.Topics) {
					continue
				}
				for i, any := range q.Topics {
					if !contains(any, entry.Topics[i]) {
						continue next
					}
				}
				found = append(found, entry)
			}
		}
	}
	return found
}

// TestOldStates reads nonces at every seventh block and compares them with the transactions.
func TestOldStates(t *testing.T) {
	testenv.NotShort(t)
	h := new(history)
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	replay(t, l, h, 400)
	check := func() {
		nonces := map[common.Address]uint64{}
		for n := uint64(0); n <= l.CurrentHeader().Number.Uint64(); n++ {
			block := must(l.BlockByNumber(t.Context(), n))
			for _, tx := range block.Transactions() {
				from, err := types.Sender(types.LatestSignerForChainID(big.NewInt(1337)), tx)
				require.NoError(t, err)
				nonces[from]++
			}
			if n%7 != 0 {
				continue
			}
			for i := range accounts {
				var got uint64
				require.NoError(t, l.WithState(context.Background(), block.Header(), func(st *state.StateDB) error {
					got = st.GetNonce(address(i))
					return nil
				}))
				require.Equal(t, nonces[address(i)], got, "block %d account %d", n, i)
			}
		}
	}
	check()
	require.NoError(t, l.Close())
	l = open(t, dir, ledger.Options{})
	check()
	require.NoError(t, l.Close())
}

// TestDivergenceStops changes the state root in the head. The ledger must refuse to open.
func TestDivergenceStops(t *testing.T) {
	h := new(history)
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	replay(t, l, h, 300)
	crashed := copyDir(t, dir)
	require.NoError(t, l.Close())

	kv, err := pebble.New(filepath.Join(crashed, "chaindata"), 16, 16, "", false)
	require.NoError(t, err)
	db := rawdb.NewDatabase(kv)
	hash := rawdb.ReadHeadBlockHash(db)
	number, _ := rawdb.ReadHeaderNumber(db, hash)
	require.NotZero(t, number, "nothing of the chain had reached the operating system")
	header := rawdb.ReadHeader(db, hash, number)
	header.Root[0] ^= 1
	// The block keeps its key, as after bit rot or execution by an older binary.
	rawdb.DeleteHeader(db, hash, number)
	rawdb.WriteHeader(db, header)
	rawdb.WriteBody(db, header.Hash(), number, rawdb.ReadBody(db, hash, number))
	rawdb.WriteCanonicalHash(db, header.Hash(), number)
	rawdb.WriteHeadBlockHash(db, header.Hash())
	require.NoError(t, kv.Close())

	_, err = ledger.Open(crashed, testGenesis(), ledger.Options{CacheBytes: 16 << 20})
	require.ErrorIs(t, err, apply.ErrDivergence)
	require.ErrorContains(t, err, "stateRoot")
}

func TestOtherGenesisIsRefused(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, open(t, dir, ledger.Options{}).Close())
	other := testGenesis()
	other.Network.DedupWindow++
	_, err := ledger.Open(dir, other, ledger.Options{CacheBytes: 16 << 20})
	require.ErrorIs(t, err, consensus.ErrWrongNetwork)
}

func TestSecondProcessIsRefused(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	_, err := ledger.Open(dir, testGenesis(), ledger.Options{CacheBytes: 16 << 20})
	require.ErrorIs(t, err, consensus.ErrLocked)
	require.NoError(t, l.Close())
}

// TestHeader checks what a header takes from the log.
func TestHeader(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	log := apptest.NewLog(networkID(t))
	h := new(history)
	for i := range 3 {
		log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: h.payload(i)})
	}
	entries, err := log.Follow(context.Background(), 1, 10)
	require.NoError(t, err)
	parent := l.HeaderByNumber(0)
	for _, e := range entries {
		out, err := l.Apply(context.Background(), apptest.Unbatched(e))
		require.NoError(t, err)
		header := out[0].(*ledger.BatchResult).Header
		position, ok := ledger.PositionOf(header)
		require.True(t, ok)
		require.Equal(t, ledger.Position{LSN: e.LSN, Epoch: e.Epoch, UnixMilli: e.UnixMilli}, position)
		require.Equal(t, e.UnixMilli/1000, header.Time)
		require.Equal(t, common.Hash(e.Digest), *header.ParentBeaconRoot)
		require.Equal(t, crypto.Keccak256Hash(parent.Hash().Bytes(), binary.BigEndian.AppendUint64(nil, uint64(e.LSN))), header.MixDigest)
		require.Equal(t, uint64(genesis.DefaultGasLimit), header.GasLimit)
		require.Zero(t, header.BaseFee.Sign())
		require.Equal(t, parent.Hash(), header.ParentHash)
		require.LessOrEqual(t, len(header.Extra), int(params.MaximumExtraDataSize))
		parent = header
	}
	require.NoError(t, l.Close())
}

// TestStrictTimestamps checks the genesis switch under which every block has a later second.
func TestStrictTimestamps(t *testing.T) {
	g := testGenesis()
	g.Ledger.StrictTimestamps = true
	l, err := ledger.Open(t.TempDir(), g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	replay(t, l, new(history), 30)
	for n := uint64(1); n <= l.CurrentHeader().Number.Uint64(); n++ {
		require.Greater(t, l.HeaderByNumber(n).Time, l.HeaderByNumber(n-1).Time)
	}
	require.NoError(t, l.Close())
}

// TestAnnouncedIsThere checks invariant 2: everything in a head event can be queried when the event
// arrives, and every block is announced exactly once.
func TestAnnouncedIsThere(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	events := make(chan ledger.HeadEvent)
	sub := l.SubscribeHeads(events)
	done := make(chan error, 1)
	const records = 60
	go func() {
		next := uint64(1)
		for {
			select {
			case e := <-events:
				hash := e.Block.Hash()
				switch {
				case e.Block.NumberU64() != next:
					done <- fmt.Errorf("block %d announced, want %d", e.Block.NumberU64(), next)
					return
				case must(l.BlockByHash(t.Context(), hash)) == nil, len(must(l.ReceiptsByHash(t.Context(), hash))) != len(e.Block.Transactions()):
					done <- fmt.Errorf("block %d cannot be queried", next)
					return
				}
				for _, tx := range e.Block.Transactions() {
					if h := l.IncludedIn(tx.Hash()); h == nil || h.Number.Uint64() != next {
						done <- fmt.Errorf("a transaction of block %d cannot be queried", next)
						return
					}
				}
				next++
			case <-sub.Err():
				done <- nil
				return
			}
		}
	}()
	replay(t, l, new(history), records)
	sub.Unsubscribe()
	require.NoError(t, <-done)
	require.NoError(t, l.Close())
}

// TestRunRefusesAnotherLog checks that a ledger only continues with its own log.
func TestRunRefusesAnotherLog(t *testing.T) {
	h := new(history)
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	replay(t, l, h, 20)
	require.ErrorIs(t, l.Run(context.Background(), apptest.NewLog(networkID(t))), apply.ErrLogBehind)

	other := apptest.NewLog(consensus.NetworkID{0xbad & 0xff})
	for i := range 30 {
		other.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: h.payload(i)})
	}
	require.ErrorIs(t, l.Run(context.Background(), other), apply.ErrDivergence)
	require.NoError(t, l.Close())
}

// TestRun sends transactions through pool, batcher, log and applier.
func TestRun(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	log := apptest.NewLog(networkID(t))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx, log) }()

	const each = 50
	var hashes []common.Hash
	for n := range each {
		for from := range accounts {
			to := address((from + 1) % accounts)
			tx := new(types.Transaction)
			require.NoError(t, tx.UnmarshalBinary(sign(from, &types.LegacyTx{Nonce: uint64(n), Gas: 21000, GasPrice: new(big.Int), To: &to, Value: big.NewInt(1)})))
			require.NoError(t, l.Pool().Add(tx))
			hashes = append(hashes, tx.Hash())
		}
	}
	deadline := time.Now().Add(30 * time.Second)
	for _, h := range hashes {
		for l.TransactionStatus(h).State != ledger.TransactionIncluded {
			require.True(t, time.Now().Before(deadline), "transaction %v is %+v", h, l.TransactionStatus(h))
			time.Sleep(time.Millisecond)
		}
	}
	require.NoError(t, l.Sync(ctx))
	for i := range accounts {
		require.Equal(t, uint64(each), l.Pool().Nonce(address(i)))
	}
	cancel()
	require.NoError(t, <-ended)
	require.NoError(t, l.Close())
}

// TestSnapshotOfAnotherNetworkIsRefused checks the only refusal that the suite of applications does
// not cover.
func TestSnapshotOfAnotherNetworkIsRefused(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	replay(t, l, new(history), 10)
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, l, &snapshot)
	require.NoError(t, l.Close())

	g := testGenesis()
	g.Network.DedupWindow++
	other, err := ledger.Open(filepath.Join(t.TempDir(), "other"), g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	require.ErrorIs(t, other.Restore(context.Background(), &snapshot), consensus.ErrWrongNetwork)
	require.NoError(t, other.Close())
}

// TestSnapshotTwice: snapshots of the same state are equal, and the last one can be restored.
func TestSnapshotTwice(t *testing.T) {
	dir, h := t.TempDir(), &history{}
	l := open(t, dir, ledger.Options{})
	var last bytes.Buffer
	snapshot := func() {
		t.Helper()
		last.Reset()
		apptest.WriteSnapshot(t, l, &last)
	}
	snapshot() // of the genesis
	replay(t, l, h, 10)
	snapshot()
	first := bytes.Clone(last.Bytes())
	snapshot()
	require.Equal(t, first, last.Bytes())
	replay(t, l, h, 20)
	want := headers(l)
	require.NoError(t, l.Close())

	l = open(t, dir, ledger.Options{})
	snapshot()
	require.NoError(t, l.Close())
	restored := open(t, filepath.Join(t.TempDir(), "restored"), ledger.Options{})
	require.NoError(t, restored.Restore(context.Background(), &last))
	require.Equal(t, want, headers(restored))
	require.NoError(t, restored.Close())
}

// TestRunEndedAtOnce: ending Run early is not an error.
func TestRunEndedAtOnce(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	defer l.Close()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for range 20 {
		require.NoError(t, l.Run(ctx, apptest.NewLog(networkID(t))))
	}
}

// TestIntervalUnderLoad: only blocks with several transactions make the ledger ask for an interval.
func TestIntervalUnderLoad(t *testing.T) {
	log, l := apptest.NewLog(networkID(t)), open(t, t.TempDir(), ledger.Options{})
	applier, stop := apptest.Start(t, log, ledger.App, l, true)
	for i, senders := range [][]int{{0}, {1, 2}} {
		var raws [][]byte
		for _, from := range senders {
			tx := transferEther(from)
			tx.ChainID, tx.GasFeeCap, tx.GasTipCap = big.NewInt(1337), new(big.Int), new(big.Int)
			raws = append(raws, sign(from, tx))
		}
		lsn := log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: batch.Encode(raws)})
		require.NoError(t, applier.WaitApplied(t.Context(), lsn))
		require.NoError(t, l.Drain(t.Context()))
		require.Equal(t, len(senders) > 1, l.Interval() > 0)
	}
	stop()
	require.NoError(t, l.Close())
}
