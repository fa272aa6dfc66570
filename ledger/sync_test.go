package ledger_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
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
	play(t, l, h, 2)
	slow.Store(true)
	synced := make(chan error)
	go func() { synced <- l.MakeDurable(t.Context()) }()
	<-waiting
	play(t, l, h, 5)
	close(answered)
	require.NoError(t, <-synced)
	require.False(t, gaveUp.Load(), "the blocks have waited for the sync")
	require.EqualValues(t, 2, l.Durable())
}
