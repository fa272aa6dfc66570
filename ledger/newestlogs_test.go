package ledger_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
)

// TestNewestLogsAgainstScan pages through random queries, and compares with all logs backwards.
func TestNewestLogsAgainstScan(t *testing.T) {
	testenv.NotShort(t)
	l := open(t, t.TempDir(), ledger.Options{})
	defer l.Close()
	replay(t, l, new(history), 600)
	head := l.CurrentHeader().Number.Uint64()
	rng := rand.New(rand.NewPCG(3, 4))
	topic := func() common.Hash { return common.Hash{31: byte(rng.IntN(50))} }
	for range 40 {
		queries := []index.LogQuery{{Topics: [][]common.Hash{{{31: byte(rng.IntN(4))}}, {topic(), topic()}}}}
		switch rng.IntN(4) {
		case 0:
			queries[0] = index.LogQuery{}
		case 1:
			queries = append(queries, index.LogQuery{Addresses: []common.Address{emitterAddress}, Topics: [][]common.Hash{nil, {topic()}}})
		case 2:
			queries[0].Addresses = []common.Address{{1}}
		}
		var want []*types.Log
		for _, one := range scan(l, index.LogQuery{To: head}) {
			if slices.ContainsFunc(queries, func(q index.LogQuery) bool { return q.Matches(one) }) {
				want = append(want, one)
			}
		}
		slices.Reverse(want)
		var got []*types.Log
		limit := 1 + rng.IntN(30)
		for at := (&index.LogPlace{Block: head + 7}); at != nil; {
			page, next, err := l.NewestLogs(context.Background(), queries, *at, limit)
			require.NoError(t, err)
			require.LessOrEqual(t, len(page), limit)
			require.True(t, next == nil || len(page) == limit)
			got, at = append(got, page...), next
		}
		require.Equal(t, want, got)

		for i := range queries {
			queries[i].Omit = index.LogTxHash | index.LogTime
		}
		for i, one := range want {
			bare := *one
			bare.TxHash, bare.BlockTimestamp = common.Hash{}, 0
			want[i] = &bare
		}
		got, _, err := l.NewestLogs(context.Background(), queries, index.LogPlace{Block: head + 1}, len(want)+1)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_, next, err := l.NewestLogs(ended, []index.LogQuery{{}}, index.LogPlace{Block: head, Index: 1}, 9)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, &index.LogPlace{Block: head, Index: 1}, next)
}

func TestScanHeaders(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	defer l.Close()
	replay(t, l, new(history), 40)
	next := uint64(3)
	require.NoError(t, l.ScanHeaders(next, 1000, func(number uint64, hash common.Hash, time uint64, header []byte) {
		want := l.HeaderByNumber(next)
		require.Equal(t, []any{next, want.Hash(), want.Time, want.Hash()}, []any{number, hash, time, crypto.Keccak256Hash(header)})
		next++
	}))
	require.Equal(t, l.CurrentHeader().Number.Uint64()+1, next)
}

// TestLogsOfLostTable: a search in a damaged store fails, and does not leave logs out.
func TestLogsOfLostTable(t *testing.T) {
	for _, prefix := range []byte("hbr") {
		l := open(t, t.TempDir(), ledger.Options{})
		replay(t, l, new(history), 20)
		require.NoError(t, l.LoseTable(prefix))
		_, _, err := l.SearchLogs(t.Context(), index.LogQuery{To: 20})
		require.ErrorIs(t, err, consensus.ErrCorrupt, "table %q", prefix)
		require.NoError(t, l.Close())
	}
}
