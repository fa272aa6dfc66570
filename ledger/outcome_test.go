package ledger_test

import (
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
)

// TestOutcome: every transaction of an entry is either in the entry's block or skipped, and the
// reason is known. The outcomes of all entries together are the chain.
func TestOutcome(t *testing.T) {
	const records = 60
	dir := t.TempDir()
	h := new(history)
	l := open(t, dir, ledger.Options{})
	replay(t, l, h, records)
	check := func(l *ledger.Ledger) {
		t.Helper()
		blocks, skipped := make(map[uint64]int), 0
		for i := range records {
			e := consensus.Entry{LSN: consensus.LSN(i + 1), Record: consensus.Record{App: ledger.App, Payload: h.payload(i)}}
			out := l.Outcome(e)
			raws, _ := batch.Decode(e.Record.Payload, batch.Limits{})
			require.Equal(t, len(raws), out.Transactions+len(out.Skipped), "lsn %d", e.LSN)
			require.Equal(t, out.Transactions > 0, out.Block != nil, "lsn %d", e.LSN)
			hashes := make(map[common.Hash]int)
			for _, raw := range raws {
				hashes[crypto.Keccak256Hash(raw)]++
			}
			for _, s := range out.Skipped {
				require.NotEmpty(t, s.Reason)
				require.Positive(t, hashes[s.Hash])
				hashes[s.Hash]--
			}
			skipped += len(out.Skipped)
			if out.Block != nil {
				require.LessOrEqual(t, out.Block.Time, l.CurrentHeader().Time)
				blocks[out.Block.Number.Uint64()] += out.Transactions
			}
		}
		require.Positive(t, skipped)
		for number := uint64(1); number <= l.CurrentHeader().Number.Uint64(); number++ {
			require.Equal(t, len(l.BlockByNumber(number).Transactions()), blocks[number], "block %d", number)
		}
	}
	check(l)
	require.NoError(t, l.Close())
	l = open(t, dir, ledger.Options{})
	defer l.Close()
	check(l)
	require.Nil(t, l.Outcome(consensus.Entry{LSN: records + 1, Record: consensus.Record{Payload: h.payload(0)}}).Block, "beyond the head")
}

// TestPrecompilesAreDear: an author pays about the time that a loop of ecrecover takes.
func TestPrecompilesAreDear(t *testing.T) {
	work := func(code string) time.Duration {
		s := newScript(t, withPeriod)
		s.send(1, sign(0, &types.LegacyTx{Gas: 1_000_000, Data: common.FromHex(code)}))
		b := apps.Batch{Entries: s.entries, Costs: make([]apps.Cost, 1)}
		_, err := s.fresh().Apply(t.Context(), b)
		require.NoError(t, err)
		return b.Costs[0].Work
	}
	require.Equal(t, time.Millisecond, work("fe"))
	require.InEpsilon(t, 24*time.Millisecond, work("5b5f5f5f5f60015afa505f56"), 0.1)
}
