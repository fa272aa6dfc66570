package ledger_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/contracts"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/test/testenv"
)

// A script is a log whose times, groups and segments a test has chosen. It takes no appends, so nothing depends
// on the machine's clock.
type script struct {
	*apptest.Log
	t        *testing.T
	genesis  *genesis.Genesis
	entries  []consensus.Entry
	segments []consensus.Segment
	trimmed  consensus.LSN
	now      uint64 // milliseconds
}

// counter adds 1 to its slot 0, and stores the block's time and prevRandao in the slots 1 and 2.
var counterAddress = common.HexToAddress("0xc0de")

func newScript(t *testing.T, configure func(*genesis.Genesis)) *script {
	g := testGenesis()
	g.Alloc[counterAddress] = types.Account{Code: common.FromHex("5f546001015f55" + "42600155" + "44600255"), Nonce: 1, Balance: new(big.Int)}
	configure(g)
	id, err := g.NetworkID()
	require.NoError(t, err)
	return &script{
		Log: apptest.NewLog(id), t: t, genesis: g, now: 1_700_000_000_000,
		segments: []consensus.Segment{{Network: id, Epoch: 1, Base: 1, Spec: g.Network.Spec()}},
	}
}

func (s *script) last() consensus.LSN { return consensus.LSN(len(s.entries)) }

// add appends a group after some milliseconds.
func (s *script) add(after uint64, app string, payloads ...[]byte) {
	before := s.last()
	digest, _ := s.DigestAt(s.t.Context(), before)
	s.now += after
	for _, payload := range payloads {
		s.entries = append(s.entries, consensus.Entry{
			LSN: s.last() + 1, Epoch: consensus.Epoch(len(s.segments)), UnixMilli: s.now,
			Record: consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: uint64(s.last() + 1)}, Payload: payload},
		})
	}
	store.LinkGroup(digest, s.entries[before:])
}

// send appends a batch; without transactions, it is a heartbeat.
func (s *script) send(after uint64, txs ...[]byte) { s.add(after, ledger.App, batch.Encode(txs)) }

// begin begins a segment with parameters of the ledger.
func (s *script) begin(params string) *consensus.Segment {
	seg := s.segments[len(s.segments)-1]
	seg.Epoch, seg.Base, seg.Spec.Apps = seg.Epoch+1, s.last()+1, map[string][]byte{ledger.App: []byte(params)}
	s.segments = append(s.segments, seg)
	return &s.segments[len(s.segments)-1]
}

func (s *script) upTo(lsn consensus.LSN) *script {
	part := *s
	part.entries, part.now = slices.Clone(s.entries[:lsn]), s.entries[lsn-1].UnixMilli
	part.segments = slices.DeleteFunc(slices.Clone(s.segments), func(seg consensus.Segment) bool { return seg.Base > lsn+1 })
	return &part
}

func (s *script) Segments() []consensus.Segment { return s.segments }
func (s *script) Trimmed() consensus.LSN        { return s.trimmed }

func (*script) Append(context.Context, consensus.Record) (consensus.LSN, error) {
	return 0, consensus.ErrClosed
}

func (s *script) Tail(context.Context, consensus.Consistency) (consensus.LSN, error) {
	return s.last() + 1, nil
}

func (s *script) DigestAt(_ context.Context, lsn consensus.LSN) (consensus.Digest, error) {
	if lsn == 0 {
		return consensus.Digest(s.segments[0].Network), nil
	}
	return s.entries[lsn-1].Digest, nil
}

func (s *script) Read(_ context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	if lo <= s.trimmed {
		return nil, consensus.ErrTrimmed
	}
	return s.entries[lo-1 : min(hi-1, s.last())], nil
}

func (s *script) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from > s.last() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Read(ctx, from, from+consensus.LSN(limit))
}

func (s *script) FollowApp(ctx context.Context, _ string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return s.Follow(ctx, from, limit)
}

func (s *script) open(dir string) *ledger.Ledger {
	l, err := ledger.Open(dir, s.genesis, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, l.Close()) })
	return l
}

func (s *script) fresh() *ledger.Ledger { return s.open(filepath.Join(s.t.TempDir(), "ledger")) }

// play applies the script to l, and returns l.
func (s *script) play(l *ledger.Ledger) *ledger.Ledger {
	s.t.Helper()
	require.NoError(s.t, runTo(s.t, l, s))
	return l
}

func count(from int, nonce uint64) []byte {
	return sign(from, &types.LegacyTx{Nonce: nonce, Gas: 100_000, GasPrice: big.NewInt(10), To: &counterAddress, Value: big.NewInt(1)})
}

func stateHashOf(t *testing.T, l *ledger.Ledger) consensus.Digest {
	hash, err := l.StateHash()
	require.NoError(t, err)
	return hash
}

func withPeriod(g *genesis.Genesis) { g.Ledger.BlockPeriod = 1 }

// TestBlockPeriod follows an open block from its beginning to its end.
func TestBlockPeriod(t *testing.T) {
	s := newScript(t, withPeriod)
	s.send(400, count(0, 0))
	l := s.play(s.fresh())
	first := l.CurrentHeader()
	require.EqualValues(t, 1, first.Number.Uint64(), "an idle chain makes its block at once")

	hash := crypto.Keccak256Hash(count(0, 1))
	s.send(1, count(0, 1))
	s.send(500, count(0, 2))
	s.send(498) // a millisecond too early
	s.play(l)
	require.Equal(t, first, l.CurrentHeader())
	require.EqualValues(t, 3, l.Pool().Nonce(address(0)))
	require.Equal(t, ledger.TransactionInFlight, l.TransactionStatus(hash).State)
	require.Equal(t, ledger.Outcome{Transactions: 1}, must(l.Outcome(t.Context(), s.entries[1])))
	require.Equal(t, first.Time+1, l.NextHeader(first, time.Now()).Time)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, l.AwaitBlockOf(ended, hash), context.Canceled)

	s.send(1)
	s.play(l)
	require.NoError(t, l.AwaitBlockOf(ended, hash))
	second := must(l.BlockByNumber(t.Context(), 2))
	require.Len(t, second.Transactions(), 2)
	require.Equal(t, first.Time+1, second.Time())
	position, _ := ledger.PositionOf(second.Header())
	require.Equal(t, ledger.Position{LSN: 5, Epoch: 1, UnixMilli: s.now, Span: 3}, position)

	s.send(5000)
	require.Equal(t, second.Hash(), s.play(l).CurrentHeader().Hash(), "idle periods make no blocks")

	s.send(0, count(0, 3))
	s.send(0, count(0, 4))
	s.send(3_600_000, count(0, 5))
	require.Contains(t, must(s.play(l).Outcome(t.Context(), s.entries[s.last()-1])).Skipped[0].Reason, "overdue", "nothing runs at the time before an outage")
	require.Len(t, must(l.BlockByNumber(t.Context(), 4)).Transactions(), 1)
}

// TestEmptyBlocksKeepThePeriod: a flood of heartbeats makes one block in each period.
func TestEmptyBlocksKeepThePeriod(t *testing.T) {
	s := newScript(t, func(g *genesis.Genesis) { g.Ledger.BlockPeriod, g.Ledger.Heartbeat = 2, 1 })
	for range 100 {
		s.send(100)
	}
	require.EqualValues(t, 5, s.play(s.fresh()).CurrentHeader().Number.Uint64())
}

// TestChangeMakesBlock: clients of an idle chain see a new base fee, but only under the newer rules.
func TestChangeMakesBlock(t *testing.T) {
	s := newScript(t, func(g *genesis.Genesis) { g.Network.Rules = map[string]uint32{ledger.App: genesis.OldestRules} })
	l := s.fresh()
	step := func(params string, rules uint32, after, wantHead uint64) {
		t.Helper()
		s.add(0, "other", nil)
		s.begin(params).Spec.Rules = map[string]uint32{ledger.App: rules}
		s.send(after)
		s.send(0)
		require.Equal(t, wantHead, s.play(l).CurrentHeader().Number.Uint64())
	}
	step(`{"baseFee": "0x1"}`, 6, 1, 0)
	step(`{"baseFee": "0x2", "blockPeriod": "0x1"}`, 6, 1, 0) // invalid for 1.0, and so void
	step("", 7, 1, 1)
	require.EqualValues(t, 1, l.CurrentHeader().BaseFee.Uint64())
	step(`{"baseFee": "0x5"}`, 7, 1, 2)
	require.EqualValues(t, 5, l.CurrentHeader().BaseFee.Uint64())
	step("", 7, 1, 2)
	step(`{"blockPeriod": "0x1"}`, 7, 1, 2) // this block keeps the period too
	step("", 7, 1000, 3)
}

// TestGasBudget: a sender that ignores its budget gets no more than it, with or without a period, and takes
// nothing from another sender.
func TestGasBudget(t *testing.T) {
	for _, period := range []uint64{0, 1, 2} {
		s := newScript(t, func(g *genesis.Genesis) { g.Ledger.BlockPeriod, g.Ledger.SenderGasPerSecond = period, 100_000 })
		var flood [][]byte
		for nonce := range uint64(10) { // each uses the gas of five seconds
			flood = append(flood, sign(0, &types.LegacyTx{Nonce: nonce, Gas: 500_000, Data: []byte{0xfe}}))
		}
		for second := range uint64(17) {
			s.send(1000, flood...)
			s.send(0, count(1, second))
		}
		l := s.play(s.fresh())
		require.EqualValues(t, 4, l.Pool().Nonce(address(0)), "period %d", period)
		require.EqualValues(t, 17, l.Pool().Nonce(address(1)), "period %d", period)
		require.Regexp(t, `senderGasPerSecond.* repeat the transaction in [45]000 ms`, must(l.Outcome(t.Context(), s.entries[0])).Skipped[0].Reason)

		idle := types.MustSignNewTx(key(2), l.Executor().Signer(), &types.LegacyTx{Gas: 21_000})
		require.False(t, l.Deferred(idle, 4), "four transfers leave some gas")
		require.True(t, l.Deferred(idle, 10), "ten do not")
	}
}

// TestWasteOfAStep: transactions that the permissions refuse after their run count against their sender's budget,
// and so does a costly judge.
func TestWasteOfAStep(t *testing.T) {
	reasons := func(permissions *genesis.Permissions, txs ...[]byte) (all []string) {
		s := newScript(t, func(g *genesis.Genesis) {
			// This judge loops until 1,000,000 gas is left, and then allows the transaction.
			g.Alloc[common.Address{7}] = types.Account{Code: common.FromHex("5b5a620f4240105f57" + "60015f5260205ff3"), Balance: new(big.Int)}
			g.Ledger.SenderGasPerSecond, g.Ledger.Permissions = 1_500_000, permissions
			g.Complete()
		})
		s.send(1, txs...)
		for _, skipped := range must(s.play(s.fresh()).Outcome(t.Context(), s.entries[0])).Skipped {
			all = append(all, strings.SplitN(skipped.Reason, " ", 4)[2])
		}
		return all
	}
	create := func(salt byte) []byte {
		return sign(0, &types.LegacyTx{Gas: 1_000_000, To: &contracts.DeterministicProxyAddress, Data: common.Hash{salt}.Bytes()})
	}
	closed := &genesis.Permissions{RestrictDeploy: true, Administrators: []common.Address{address(2)}}
	require.Equal(t, []string{"not", "not", "gas"}, reasons(closed, create(1), create(2), create(3), count(1, 0)), "not permitted twice, then the gas budget")
	require.Equal(t, []string{"gas"}, reasons(&genesis.Permissions{Judge: common.Address{7}}, count(0, 0), count(0, 1), count(0, 2), count(1, 0)))
}

// TestOverrulingEndsTheOpenBlock: no transaction runs under permissions that the network has replaced.
func TestOverrulingEndsTheOpenBlock(t *testing.T) {
	s, dir := newScript(t, withPeriod), filepath.Join(t.TempDir(), "ledger")
	s.send(0, count(0, 0))
	s.send(1, count(0, 1))
	s.begin(`{"baseFee": "0x2"}`)
	s.send(1, count(0, 2))
	s.begin(fmt.Sprintf(`{"chainRestrict": "send", "chainAdmins": %q}`, address(1).Hex()))
	s.send(1, count(0, 3))
	l := s.play(s.open(dir))
	require.Equal(t, "the permissions change with the next block; repeat the transaction in 997 ms", must(l.Outcome(t.Context(), s.entries[3])).Skipped[0].Reason)
	require.NoError(t, l.Close())

	s.send(1, count(1, 0)) // a restart must not forget the change
	s.send(1000)
	s.send(1000, count(0, 3), count(1, 0))
	l = s.play(s.open(dir))
	require.Len(t, must(l.BlockByNumber(t.Context(), 2)).Transactions(), 2)
	require.Len(t, must(l.BlockByNumber(t.Context(), 3)).Transactions(), 2, "the change, and the new administrator's transaction")
	require.Contains(t, must(l.Outcome(t.Context(), s.entries[6])).Skipped[0].Reason, "not permitted")
	require.Equal(t, headers(s.play(s.fresh())), headers(l))
}

// describeMoment returns the values that the transactions of TestEveryEntry change.
func describeMoment(t *testing.T, m ledger.Moment) (text string) {
	require.NoError(t, m.WithState(t.Context(), func(st *state.StateDB) error {
		text = fmt.Sprint(len(m.Open()), st.GetState(contracts.PermissionsAddress, contracts.MaxCodeSizeSlot))
		all := []common.Address{counterAddress, {}}
		for i := range accounts {
			all = append(all, address(i), crypto.CreateAddress(address(i), 1))
		}
		for _, a := range all {
			text += fmt.Sprintln(st.Exist(a), st.GetNonce(a), st.GetBalance(a), st.GetCode(a), st.GetState(a, common.Hash{}), st.GetState(a, common.Hash{31: 2}))
		}
		return nil
	}))
	return text
}

// TestEveryEntry checks invariants 10 and 11 on a random log with full blocks, used up budgets and new segments.
// A restart, a snapshot or a recovery may come after any group.
func TestEveryEntry(t *testing.T) {
	for seed := range uint64(testenv.Size(1, 1, 5)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { testEveryEntry(t, rand.New(rand.NewPCG(seed, 56))) })
	}
}

func testEveryEntry(t *testing.T, rng *rand.Rand) {
	s := newScript(t, func(g *genesis.Genesis) {
		g.GasLimit, g.Ledger.BlockPeriod, g.Ledger.GasPerSecond, g.Ledger.SenderGasPerSecond = 400_000, 1, 350_000, 60_000
	})
	changes := []string{`{"baseFee": "0x3"}`, `{"maxCodeSize": "0x8000", "gasLimit": "0x100000"}`, "", `{"blockPeriod": "0x2"}`, `{"senderGasPerSecond": "0x0"}`}
	reference := s.fresh()
	var ends []consensus.LSN
	hashes, moments := map[consensus.LSN]consensus.Digest{}, map[consensus.LSN]string{}
	for i := range 60 {
		var payloads [][]byte
		for _, from := range rng.Perm(accounts)[:1+rng.IntN(3)] {
			nonce := reference.Pool().Nonce(address(from))
			txs := [][]byte{count(from, nonce), count(from, nonce+1)}
			if nonce == 1 { // a contract with one byte of code and a slot
				txs[0] = sign(from, &types.LegacyTx{Nonce: 1, Gas: 100_000, GasPrice: big.NewInt(10), Data: common.FromHex("60075f5560015ff3")})
			}
			payloads = append(payloads, batch.Encode(txs[:rng.IntN(3)]))
		}
		if i%11 == 10 {
			s.add(1, "other", nil)
			s.begin(changes[i/11])
		} else {
			s.add(rng.Uint64N(400), ledger.App, payloads...)
		}
		s.play(reference)
		ends, hashes[s.last()], moments[s.last()] = append(ends, s.last()), stateHashOf(t, reference), describeMoment(t, reference.Pending())
	}
	s.send(2000)
	head := s.play(reference).CurrentHeader().Number.Uint64()
	require.Greater(t, head, uint64(5))
	for n := uint64(2); n <= head; n++ {
		h, parent := reference.HeaderByNumber(n), reference.HeaderByNumber(n-1)
		at, _ := ledger.PositionOf(h)
		before, _ := ledger.PositionOf(parent)
		require.GreaterOrEqual(t, at.UnixMilli, before.UnixMilli+1000)
		require.Greater(t, h.Time, parent.Time)
		require.LessOrEqual(t, h.Time, at.UnixMilli/1000)
	}
	verified, err := reference.Verify(t.Context(), ledger.VerifyQuery{To: head, Log: s, Execute: true})
	require.NoError(t, err)
	require.Equal(t, []uint64{head, head}, []uint64{verified.Entries, verified.StateRoots})
	restored := s.fresh()
	require.NoError(t, restored.Restore(t.Context(), bytes.NewReader(stored(t, reference))))
	requireHistory(t, restored)

	dir := filepath.Join(t.TempDir(), "ledger")
	for i, lsn := range ends {
		// The finished blocks still give the state within them. They execute it again, which checks the overlay.
		hash, err := reference.StateHashAt(lsn)
		require.NoError(t, err)
		require.Equal(t, hashes[lsn], hash, "lsn %d", lsn)
		h, err := reference.HeaderAt(lsn)
		require.NoError(t, err)
		moment, err := reference.MomentAt(t.Context(), h, lsn)
		require.NoError(t, err)
		require.Equal(t, moments[lsn], describeMoment(t, moment), "lsn %d", lsn)
		if i%testenv.Size(16, 4, 1) != 0 {
			continue
		}

		l := s.upTo(lsn).play(s.open(dir))
		require.Equal(t, hashes[lsn], stateHashOf(t, l), "after a restart, lsn %d", lsn)
		joining := filepath.Join(t.TempDir(), "ledger")
		joined, rest := s.open(joining), s.upTo(s.last())
		require.NoError(t, joined.Restore(t.Context(), bytes.NewReader(stored(t, l))))
		require.Equal(t, hashes[lsn], stateHashOf(t, joined))
		if rest.trimmed = lsn; rng.IntN(2) == 0 {
			rest = rest.upTo(ends[min(i+2, len(ends)-1)]) // probably in the same block
		}
		want, err := reference.StateHashAt(rest.last())
		require.NoError(t, err)
		require.Equal(t, want, stateHashOf(t, rest.play(joined)), "after a snapshot at lsn %d", lsn)

		// A recovery takes back all that came after the snapshot.
		cut := rest.upTo(lsn)
		cut.begin("").Recovery = 1
		cut.send(1, count(0, l.Pool().Nonce(address(0))))
		cut.send(2000)
		err = runTo(t, joined, cut)
		if back, ok := errors.AsType[*ledger.RollBack](err); ok {
			require.NoError(t, joined.RollBack(back))
			require.NoError(t, joined.Close())
			joined = cut.play(s.open(joining))
		} else {
			require.NoError(t, err)
		}
		cut.trimmed = 0
		replayed := cut.play(s.fresh())
		require.Equal(t, headers(replayed), headers(joined), "after a recovery at lsn %d", lsn)
		require.NoError(t, errors.Join(l.Close(), joined.Close(), replayed.Close()))
	}
}

// TestPoolWaitsForBudget: transactions beyond the budget stay in the pool, and not in the log, until their turn.
func TestPoolWaitsForBudget(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	s := newSwitching(t)
	s.rules = ledger.Kind().Rules
	s.seal(`{"blockPeriod": "0x1", "gasPerSecond": "0xa410"}`) // two transfers
	l := s.open(t.TempDir(), ledger.Options{})
	defer l.Close()
	defer s.start(l)()
	var last *types.Transaction
	for nonce := range uint64(6) {
		last = types.MustSignNewTx(key(0), l.Executor().Signer(), &types.LegacyTx{Nonce: nonce, Gas: 9_000_000, To: new(address(1))})
		require.NoError(t, l.Pool().Add(last))
	}
	testenv.Eventually(t, "the last transaction", func() bool { return l.TransactionStatus(last.Hash()).State == ledger.TransactionIncluded })
	for n := range l.CurrentHeader().Number.Uint64() {
		require.LessOrEqual(t, l.HeaderByNumber(n+1).GasUsed, uint64(2*21_000))
	}
	require.Less(t, l.Applied(), consensus.LSN(30))
}

// TestSkippedTransactionsHaveABudget: a sender cannot fill the log with transactions that only their execution
// refuses, although these use no gas.
func TestSkippedTransactionsHaveABudget(t *testing.T) {
	t.Parallel()
	s := newSwitching(t)
	s.rules = ledger.Kind().Rules
	s.seal(`{"senderGasPerSecond": "0x5208", "chainRestrict": "deploy"}`)
	l := s.open(t.TempDir(), ledger.Options{})
	defer l.Close()
	defer s.start(l)()
	testenv.Eventually(t, "the block of the change", func() bool { return l.CurrentHeader().Number.Sign() > 0 })
	send := func(from int, to common.Address, salt byte) func() ledger.TransactionStatus {
		tx := types.MustSignNewTx(key(from), l.Executor().Signer(), &types.LegacyTx{Gas: 9_000_000, To: &to, Data: common.Hash{salt}.Bytes()})
		require.NoError(t, l.Pool().Add(tx))
		return func() ledger.TransactionStatus { return l.TransactionStatus(tx.Hash()) }
	}
	first := send(0, contracts.DeterministicProxyAddress, 1)
	testenv.Eventually(t, "the refusal", func() bool { return first().State == ledger.TransactionDropped })
	second, other := send(0, contracts.DeterministicProxyAddress, 2), send(1, address(0), 0)
	testenv.Eventually(t, "another sender's block", func() bool { return other().State == ledger.TransactionIncluded })
	require.Equal(t, ledger.TransactionStatus{State: ledger.TransactionPending, Reason: "waits, because the sender's gas budget (senderGasPerSecond) is used up"}, second())
}

// TestRepetitionsCostTheSenderNothing: anybody can send a skipped transaction again, but that does not hold back its
// sender's other transactions.
func TestRepetitionsCostTheSenderNothing(t *testing.T) {
	t.Parallel()
	s := newSwitching(t)
	s.rules = ledger.Kind().Rules
	s.seal(`{"senderGasPerSecond": "0x1e8480", "chainRestrict": "deploy"}`) // two runs, and a little more
	l := s.open(t.TempDir(), ledger.Options{})
	defer l.Close()
	defer s.start(l)()
	testenv.Eventually(t, "the block of the change", func() bool { return l.CurrentHeader().Number.Sign() > 0 })
	refused := types.MustSignNewTx(key(0), l.Executor().Signer(), &types.LegacyTx{Gas: 900_000, To: &contracts.DeterministicProxyAddress, Data: make([]byte, 32)})
	payment := types.MustSignNewTx(key(0), l.Executor().Signer(), &types.LegacyTx{Gas: 21_000, To: new(address(1))})
	var err error
	for tries := 0; err == nil && tries < 1000; tries++ {
		err = l.Pool().Add(refused)
		require.NoError(t, l.Pool().Await(testenv.Context(t), refused.Hash()))
		require.False(t, l.Deferred(payment, 0))
	}
	require.ErrorContains(t, err, "has been repeated too often")
}
