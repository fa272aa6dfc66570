package ledger_test

import (
	"context"
	"math/big"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
)

// TestBlocksDuringSync: blocks are executed and published while a sync waits for the disk. They do
// not count as durable afterwards.
func TestBlocksDuringSync(t *testing.T) {
	var slow, gaveUp atomic.Bool
	waiting, answered := make(chan struct{}), make(chan struct{})
	disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && strings.HasSuffix(op.Path, ".log") && slow.Swap(false) {
			close(waiting)
			select {
			case <-answered:
			case <-time.After(time.Minute):
				gaveUp.Store(true)
			}
		}
		return nil
	}))
	l, h := open(t, t.TempDir(), ledger.Options{}.OnFS(disk)), new(history)
	defer l.Close()
	replay(t, l, h, 2)
	slow.Store(true)
	synced := make(chan error)
	go func() { synced <- l.MakeDurable(t.Context()) }()
	<-waiting
	replay(t, l, h, 5)
	close(answered)
	require.NoError(t, <-synced)
	require.False(t, gaveUp.Load(), "the blocks have waited for the sync")
	require.EqualValues(t, 2, l.Durable())
}

// TestReadsWhileTheDiskHangs checks invariant 6: while the writer waits inside a batch, the pool
// admits transactions, and nonces, balances and blocks can be read.
func TestReadsWhileTheDiskHangs(t *testing.T) {
	var hung atomic.Bool
	held, release := context.WithTimeout(t.Context(), time.Minute)
	defer release()
	stuck, stick := context.WithCancel(held)
	// The batch that fills a memtable waits until the write-ahead log is replaced.
	disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if hung.Load() && (op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpReuseForWrite) && strings.HasSuffix(op.Path, ".log") {
			stick()
			<-held.Done()
		}
		return nil
	}))
	l := open(t, t.TempDir(), ledger.Options{CacheBytes: 2 << 20}.OnFS(disk))
	defer l.Close()
	hung.Store(true)
	var writing sync.WaitGroup
	writing.Go(func() { replay(t, l, new(history), 150) })
	<-stuck.Done()

	head := l.CurrentHeader()
	require.NotNil(t, must(l.BlockByNumber(t.Context(), head.Number.Uint64())))
	require.NoError(t, l.WithState(t.Context(), head, func(st *state.StateDB) error {
		require.Positive(t, st.GetBalance(address(0)).Sign())
		require.Equal(t, emitterCode, st.GetCode(emitterAddress))
		require.False(t, st.Exist(common.Address{0xab}), "this read misses the cache")
		return nil
	}))
	tx := new(types.Transaction)
	require.NoError(t, tx.UnmarshalBinary(sign(0, &types.DynamicFeeTx{
		ChainID: big.NewInt(1337), Nonce: l.Pool().Nonce(address(0)), Gas: 21000, GasFeeCap: big.NewInt(1), To: &common.Address{0xab},
	})))
	require.NoError(t, l.Pool().Add(tx))
	require.NoError(t, held.Err(), "the writer never waited, or a reader waited for it")
	release()
	writing.Wait()
}
