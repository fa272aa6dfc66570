package ledger_test

import (
	"context"
	"math/big"
	"path/filepath"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
)

// TestLongChain makes a chain of up to 100,000 blocks. It
// checks that the chain opens again after a clean stop and after a crash, and that a rare topic is
// found in it. It prints the times.
func TestLongChain(t *testing.T) {
	blocks := testenv.Size(50, 500, testenv.Full(5000, 100_000))
	dir := filepath.Join(t.TempDir(), "ledger")
	l := open(t, dir, ledger.Options{CacheBytes: 128 << 20})
	start := time.Now()
	const rareEvery = 1000
	log := extend(t, l, blocks, func(i int) uint64 {
		if i%rareEvery == rareEvery/2 {
			return 999
		}
		return uint64(i % 7)
	})
	t.Logf("%d blocks made in %v (%.2f ms each)", blocks, time.Since(start).Round(time.Millisecond), time.Since(start).Seconds()*1000/float64(blocks))

	crashed := copyDir(t, dir)
	start = time.Now()
	require.NoError(t, l.Close())
	t.Logf("clean stop %v", time.Since(start).Round(time.Millisecond))

	start = time.Now()
	l = open(t, dir, ledger.Options{CacheBytes: 128 << 20})
	t.Logf("clean start %v", time.Since(start).Round(time.Millisecond))
	require.Equal(t, uint64(blocks), l.CurrentHeader().Number.Uint64())
	head := l.CurrentHeader().Hash()

	rare := index.LogQuery{To: uint64(blocks), Topics: [][]common.Hash{{}, {common.BigToHash(big.NewInt(999))}}}
	for range 3 {
		start = time.Now()
		found, _, err := l.SearchLogs(context.Background(), rare)
		require.NoError(t, err)
		require.Len(t, found, (blocks+rareEvery/2-1)/rareEvery)
		t.Logf("%d logs of a rare topic over %d blocks: %v", len(found), blocks, time.Since(start).Round(time.Microsecond))
	}
	require.NoError(t, l.Close())

	// Data that had not reached the operating system comes from the log.
	start = time.Now()
	l = open(t, crashed, ledger.Options{CacheBytes: 128 << 20})
	recovered := l.CurrentHeader().Number
	applyRest(t, l, log)
	t.Logf("start after a crash %v, %d blocks of it from the log", time.Since(start).Round(time.Millisecond), uint64(blocks)-recovered.Uint64())
	require.NoError(t, l.Drain(context.Background()))
	require.Equal(t, head, l.CurrentHeader().Hash())
	require.NoError(t, l.Close())
}

// extend applies n records of one logging transaction each; topic gives the second topic of the
// i-th.
func extend(t testing.TB, l *ledger.Ledger, n int, topic func(i int) uint64) *apptest.Log {
	log := apptest.NewLog(networkID(t))
	for i := range n {
		raw := sign(i%accounts, &types.DynamicFeeTx{
			ChainID: big.NewInt(1337), Nonce: uint64(i / accounts), Gas: 100_000, GasFeeCap: new(big.Int), GasTipCap: new(big.Int),
			To: &emitterAddress, Data: logCall(1, topic(i)),
		})
		log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: batch.Encode([][]byte{raw})})
		applyRest(t, l, log)
	}
	require.NoError(t, l.Drain(context.Background()))
	return log
}

// applyRest applies the entries of log that l has not applied.
func applyRest(t testing.TB, l *ledger.Ledger, log *apptest.Log) {
	for {
		tail, err := log.Tail(context.Background(), consensus.Fast)
		require.NoError(t, err)
		if l.Applied()+1 == tail {
			return
		}
		entries, err := log.Follow(context.Background(), l.Applied()+1, 256)
		require.NoError(t, err)
		for _, e := range entries {
			_, err = l.Apply(context.Background(), apptest.Unbatched(e))
			require.NoError(t, err)
		}
	}
}
