package ledger_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/test/testenv"
)

// TestHeartbeat turns the heartbeat of an idle chain on and off by new segments. Two ledgers
// request heartbeats at the same time, and a third party floods the log with heartbeats that are
// not due. Each interval still has exactly one block, also on a replica that replays the log and
// after a restart.
func TestHeartbeat(t *testing.T) {
	s := newSwitching(t)
	dir := t.TempDir()
	l, other := s.open(filepath.Join(dir, "one"), ledger.Options{}), s.open(filepath.Join(dir, "other"), ledger.Options{Catalog: true})
	stop, stopOther := s.start(l), s.start(other)
	number := func() uint64 { return l.CurrentHeader().Number.Uint64() }

	s.transfer(0, 0)
	flood := func() {
		for range 20 {
			s.append(ledger.App, batch.Encode(nil))
		}
		require.NoError(t, l.Sync(context.Background()))
	}
	flood()
	require.Equal(t, uint64(1), number(), "the heartbeat is off")

	s.seal(`{"heartbeat": "0x1"}`)
	testenv.Eventually(s.t, "three heartbeats", func() bool { flood(); return number() >= 4 })
	require.Equal(t, uint64(1), l.NextParameters().Heartbeat)
	stop()
	require.NoError(t, l.Close())
	l = s.open(filepath.Join(dir, "one"), ledger.Options{})
	stop = s.start(l) // the heartbeat is not in the headers, but is known again
	require.Equal(t, uint64(1), l.NextParameters().Heartbeat)
	before := number()
	testenv.Eventually(s.t, "a heartbeat after a restart", func() bool { return number() > before })

	s.seal(`{"heartbeat": "0x0"}`)
	flood()
	last := number()
	time.Sleep(1500 * time.Millisecond) // longer than the previous interval
	flood()
	require.Equal(t, last, number(), "the heartbeat is off again")
	s.transfer(0, 0)
	require.NoError(t, l.Sync(context.Background()))
	require.NoError(t, other.Sync(context.Background()))
	stop()
	stopOther()

	for n := uint64(2); n <= last; n++ {
		block, parent := must(l.BlockByNumber(t.Context(), n)), l.HeaderByNumber(n-1)
		require.Empty(t, block.Transactions())
		at, _ := ledger.PositionOf(block.Header())
		since, _ := ledger.PositionOf(parent)
		require.GreaterOrEqual(t, at.UnixMilli, since.UnixMilli+1000, "block %d", n)
	}
	require.Equal(t, headers(l), headers(other))
	series, err := other.Series(context.Background(), 0, 1<<62, 1<<40)
	require.NoError(t, err)
	require.Equal(t, last+1, series[0].Blocks, "empty blocks are in the catalog")
	for _, l := range []*ledger.Ledger{l, other} { // without and with a catalog
		for from, want := range map[uint64]uint64{last + 1: last + 1, last: 1, 2: 1, 1: 1, 0: 0} {
			got, err := l.LastWithTransactions(context.Background(), from)
			require.NoError(t, err)
			require.Equal(t, want, got, "from block %d", from)
		}
	}
	verified, err := l.Verify(context.Background(), ledger.VerifyQuery{From: 0, To: last, Execute: true})
	require.NoError(t, err)
	require.Equal(t, last, verified.Executed)
	replayed := s.open(filepath.Join(dir, "replayed"), ledger.Options{})
	s.catchUp(replayed)
	require.Equal(t, headers(l), headers(replayed))
	for _, l := range []*ledger.Ledger{l, other, replayed} {
		require.NoError(t, l.Close())
	}
}
