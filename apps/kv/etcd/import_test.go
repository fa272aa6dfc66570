package etcd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/apps/kv"
	"ledgerd/test/testenv"
)

// leasedSnapshot returns a snapshot with a user, and with two transactions' worth of keys on one
// lease.
func leasedSnapshot(t *testing.T, ttl int64) (file string) {
	log, ctx := newLog(), t.Context()
	log.Now = func() uint64 { return 1 } // the lease does not expire here
	from := node(t, log, settings{})
	require.NoError(t, second(from.UserAddWithOptions(ctx, "eve", "", &clientv3.UserAddOptions{NoPassword: true})))
	granted, err := from.Grant(ctx, ttl)
	require.NoError(t, err)
	for i := range 2 * kv.MaxTxnOps {
		require.NoError(t, second(from.Put(ctx, fmt.Sprint(i), "v", clientv3.WithLease(granted.ID))))
	}
	snapshot, err := from.Snapshot(ctx)
	require.NoError(t, err)
	text, err := io.ReadAll(snapshot)
	require.NoError(t, err)
	file = filepath.Join(t.TempDir(), "snapshot.db")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}

// TestImportOutlastsLease: the leases live as long as the import takes.
func TestImportOutlastsLease(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	const ttl = 3
	to, ctx := node(t, newLog(), settings{}), testenv.Context(t)
	done, err := Import(ctx, to, leasedSnapshot(t, ttl), func(done, all int) {
		if done == all {
			return
		}
		younger, err := to.Grant(ctx, ttl)
		require.NoError(t, err)
		put, err := to.Put(ctx, "witness", "", clientv3.WithLease(younger.ID))
		require.NoError(t, err)
		require.NotEmpty(t, (<-to.Watch(ctx, "witness", clientv3.WithRev(put.Header.Revision+1))).Events)
	})
	require.NoError(t, err)
	require.Equal(t, 2*kv.MaxTxnOps, done.Keys)
}

// TestImportAgain: an import can be repeated until a client has written to the store.
func TestImportAgain(t *testing.T) {
	to, file, ctx := node(t, newLog(), settings{}), leasedSnapshot(t, 60), t.Context()
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	_, err := Import(interrupted, to, file, func(int, int) { interrupt() })
	require.ErrorIs(t, err, context.Canceled)
	for range 2 {
		require.NoError(t, second(Import(ctx, to, file, func(int, int) {})))
		got, err := to.Get(ctx, "", clientv3.WithPrefix())
		require.NoError(t, err)
		require.Len(t, got.Kvs, 2*kv.MaxTxnOps)
	}
	require.NoError(t, second(to.Put(ctx, "7", "changed", clientv3.WithIgnoreLease())))
	_, err = Import(ctx, to, file, func(int, int) {})
	require.ErrorIs(t, err, errNotEmpty)
}
