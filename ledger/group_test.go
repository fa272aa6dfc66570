package ledger_test

import (
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
)

// groupLog is a log of groups, each of batches whose transactions have these gas limits.
func groupLog(t *testing.T, groups [][]uint64) entries {
	log := apptest.NewLog(networkID(t))
	to, seq := address(0), uint64(0)
	for _, gas := range groups {
		var records []consensus.Record
		for _, limit := range gas {
			var raws [][]byte
			if limit > 0 {
				raws = append(raws, sign(1, &types.DynamicFeeTx{
					ChainID: big.NewInt(1337), Nonce: seq, Gas: limit, GasFeeCap: big.NewInt(1), GasTipCap: big.NewInt(1), To: &to,
				}))
				seq++
			}
			records = append(records, consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(len(records)) + 1000*seq + 1}, Payload: batch.Encode(raws)})
		}
		log.Put(records...)
	}
	var all entries
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	for consensus.LSN(len(all.list)+1) < tail {
		some, err := log.Follow(t.Context(), consensus.LSN(len(all.list)+1), 1000)
		require.NoError(t, err)
		all.list = append(all.list, some...)
	}
	return all
}

// applyGroups applies the entries after those that are applied, group by group.
func applyGroups(t *testing.T, l *ledger.Ledger, log entries) (results []*ledger.BatchResult) {
	var group []consensus.Entry
	for _, e := range log.list[l.Applied():] {
		if group = append(group, e); e.More {
			continue
		}
		out, err := l.Apply(t.Context(), apptest.Unbatched(group...))
		require.NoError(t, err)
		for _, r := range out {
			results = append(results, r.(*ledger.BatchResult))
		}
		group = nil
	}
	require.NoError(t, l.Drain(t.Context()))
	return results
}

// TestGroupsMakeBlocks: the batches of a group make one block, as far as their gas limits fit it.
// After a crash between two blocks of a group the ledger makes the same ones.
func TestGroupsMakeBlocks(t *testing.T) {
	limit := testGenesis().GasLimit
	const most = 16_000_000 // of a transaction (EIP-7825)
	full := int(limit / most)
	require.Greater(t, full, 1)
	large := make([]uint64, 2*full+1)
	for i := range large {
		large[i] = most
	}
	groups := [][]uint64{{21_000, 21_000, 21_000}, {21_000}, large, {0, 21_000, 0}, {0}, {21_000, 21_000}}
	log := groupLog(t, groups)
	r := &replica{dir: t.TempDir()}
	r.Open(t)
	results := applyGroups(t, r.open, log)
	require.Len(t, results, len(log.list))

	var sizes []int
	for n := uint64(1); n <= r.open.CurrentHeader().Number.Uint64(); n++ {
		sizes = append(sizes, len(must(r.open.BlockByNumber(t.Context(), n)).Transactions()))
	}
	require.Equal(t, []int{3, 1, full, full, 1, 1, 2}, sizes)
	require.Equal(t, results[0].Header, results[2].Header)
	require.Nil(t, results[len(results)-3].Header, "a heartbeat that is not due")
	v, err := r.open.Verify(t.Context(), ledger.VerifyQuery{To: uint64(len(sizes)), Log: log, Execute: true})
	require.NoError(t, err)
	require.EqualValues(t, len(sizes), v.Entries)

	want := headers(r.open)
	for n := range want[:len(want)-1] {
		part := &replica{dir: t.TempDir()}
		part.Open(t)
		if n > 0 {
			position, ok := ledger.PositionOf(r.open.HeaderByNumber(uint64(n)))
			require.True(t, ok)
			cut := entries{list: append([]consensus.Entry(nil), log.list[:position.LSN]...)}
			cut.list[position.LSN-1].More = false // as if it had come no further
			applyGroups(t, part.open, cut)
		}
		part.Crash(t)
		part.Open(t)
		applyGroups(t, part.open, log)
		require.Equal(t, want, headers(part.open), "crash after block %d", n)
		require.NoError(t, part.open.Close())
	}
	require.NoError(t, r.open.Close())
}

// TestSkippedOfGroup: each proposer is told of its own transactions.
func TestSkippedOfGroup(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	defer func() { require.NoError(t, l.Close()) }()
	to := address(0)
	tx := func(from int, nonce uint64) []byte {
		return sign(from, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonce, Gas: 21_000, GasFeeCap: big.NewInt(1), GasTipCap: big.NewInt(1), To: &to})
	}
	log := apptest.NewLog(networkID(t))
	payloads := [][]byte{batch.Encode([][]byte{tx(1, 0), tx(1, 7)}), []byte("no batch"), batch.Encode([][]byte{tx(1, 0)}), batch.Encode([][]byte{tx(2, 0), tx(1, 1), tx(2, 0)})}
	var records []consensus.Record
	for i, payload := range payloads {
		records = append(records, consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: payload})
	}
	log.Put(records...)
	group, err := log.Follow(t.Context(), 1, 10)
	require.NoError(t, err)
	results := applyGroups(t, l, entries{list: group})
	for i, want := range [][]int{{1}, nil, {0}, {2}} {
		var skipped []int
		for _, s := range results[i].Skipped {
			skipped = append(skipped, s.Index)
		}
		require.Equal(t, want, skipped, "batch %d", i)
	}
	require.Error(t, results[1].Err)
	require.Len(t, must(l.BlockByNumber(t.Context(), 1)).Transactions(), 3)
}

// TestIneffectiveEntries: a replay makes the same blocks without any of the payloads that the ledger calls
// ineffective. The groups mix transfers, skipped transactions that fill a block, heartbeats and noise.
func TestIneffectiveEntries(t *testing.T) {
	for period := range uint64(2) {
		s := newScript(t, func(g *genesis.Genesis) { g.Ledger.BlockPeriod, g.Ledger.Heartbeat = period, 1 })
		rng, to, nonce := rand.New(rand.NewPCG(period, 0)), address(0), uint64(0)
		transfer := func(nonce, gas uint64) []byte {
			return sign(1, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonce, Gas: gas, GasFeeCap: big.NewInt(1), GasTipCap: big.NewInt(1), To: &to})
		}
		futile := [][]byte{[]byte("noise"), batch.Encode(nil), batch.Encode([][]byte{[]byte("junk")}), batch.Encode([][]byte{transfer(1e6, 21_000)}), batch.Encode([][]byte{transfer(1e6, 1e9)})}
		for range 150 {
			payloads := make([][]byte, 1+rng.IntN(4))
			for i := range payloads {
				if payloads[i] = futile[rng.IntN(len(futile))]; rng.IntN(5) == 0 {
					payloads[i], nonce = batch.Encode([][]byte{transfer(nonce, 21_000)}), nonce+1
				}
			}
			s.add(rng.Uint64N(1200), ledger.App, payloads...)
		}
		run := func(log []consensus.Entry) (blocks []common.Hash, costs []apps.Cost) {
			l, first := s.fresh(), 0
			for i, e := range log {
				if !e.More {
					b := apptest.Unbatched(log[first : i+1]...)
					b.Costs, first = make([]apps.Cost, len(b.Entries)), i+1
					_, err := l.Apply(t.Context(), b)
					require.NoError(t, err)
					costs = append(costs, b.Costs...)
				}
			}
			require.NoError(t, l.Drain(t.Context()))
			_, err := l.Verify(t.Context(), ledger.VerifyQuery{To: l.CurrentHeader().Number.Uint64(), Log: entries{list: log}})
			require.NoError(t, err)
			return headers(l), costs
		}
		want, costs := run(s.entries)
		for _, share := range []float64{1, 0.5} {
			log, dropped := slices.Clone(s.entries), 0
			for i, cost := range costs {
				if cost.Ineffective && rng.Float64() < share {
					log[i].Record, dropped = log[i].Record.Bare(), dropped+1
				}
			}
			require.Greater(t, float64(dropped), share*float64(len(log))/2)
			got, _ := run(log)
			require.Equal(t, want, got)
		}
	}
}
