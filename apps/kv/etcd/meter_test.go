package etcd

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kv"
	"ledgerd/consensus"
)

func tailOf(t *testing.T, log *apptest.Log) consensus.LSN {
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	return tail
}

// TestQuota: at the quota all nodes refuse writes without a record, until a compaction frees space.
func TestQuota(t *testing.T) {
	log, ctx, value := newLog(), t.Context(), strings.Repeat("x", 100_000)
	log.Apps = map[string][]byte{kv.App: []byte(`{"quota":"1MiB"}`)}
	a, b := node(t, log, settings{}), node(t, log, settings{})
	for range 10 {
		require.NoError(t, second(a.Put(ctx, "k", value)))
	}
	require.NoError(t, second(b.Get(ctx, "k")))
	before := tailOf(t, log)
	require.ErrorIs(t, second(a.Put(ctx, "k", value)), rpctypes.ErrNoSpace)
	require.ErrorIs(t, second(b.Txn(ctx).Then(clientv3.OpPut("k", value)).Commit()), rpctypes.ErrNoSpace)
	require.Equal(t, before, tailOf(t, log))
	deleted, err := b.Delete(ctx, "k")
	require.NoError(t, err)
	require.ErrorIs(t, second(b.Put(ctx, "k", value)), rpctypes.ErrNoSpace, "the history counts")
	require.NoError(t, second(b.Compact(ctx, deleted.Header.Revision)))
	require.NoError(t, second(a.Put(ctx, "k", value)))
}

// TestRefusedWritesTakeNoRecord: clients without a login or without rights cannot fill the log.
func TestRefusedWritesTakeNoRecord(t *testing.T) {
	log, ctx, value := newLog(), t.Context(), strings.Repeat("x", 100_000)
	n := startNode(t, log, settings{}, nowhere(t))
	stranger := n.connect(clientv3.Config{})
	enableAuth(t, stranger)
	eve := n.connect(clientv3.Config{Username: "eve", Password: "eve"})
	before := tailOf(t, log)
	for c, want := range map[*clientv3.Client]error{stranger: rpctypes.ErrUserEmpty, eve: rpctypes.ErrPermissionDenied} {
		for i, err := range []error{
			second(c.Put(ctx, "k", value)), second(c.Delete(ctx, value)), second(c.Txn(ctx).Else(clientv3.OpPut("k", value)).Commit()),
			second(c.RoleAdd(ctx, "role")), second(c.RoleGet(ctx, value)), second(c.UserGet(ctx, value)), second(c.AuthDisable(ctx)),
		} {
			require.ErrorIs(t, err, want, "request %d", i)
		}
		require.NoError(t, second(c.AuthStatus(ctx)))
	}
	require.Equal(t, before, tailOf(t, log))
}

// TestLargeDeletions: clients remove in one call what is too much for one command.
func TestLargeDeletions(t *testing.T) {
	const txnOps = 128
	const keys = 40 * txnOps
	log := newLog()
	log.Apps = map[string][]byte{kv.App: []byte(`{"max_write_keys":"5000"}`)}
	c, ctx := node(t, log, settings{}), t.Context()
	granted, err := c.Grant(ctx, 3600)
	require.NoError(t, err)
	for prefix, id := range map[string]clientv3.LeaseID{"a": clientv3.NoLease, "b": granted.ID} {
		for first := 0; first < keys; first += txnOps {
			puts := make([]clientv3.Op, txnOps)
			for i := range puts {
				puts[i] = clientv3.OpPut(fmt.Sprint(prefix, first+i), "", clientv3.WithLease(id))
			}
			require.NoError(t, second(c.Txn(ctx).Then(puts...).Commit()))
		}
	}
	require.ErrorContains(t, second(c.Txn(ctx).Then(clientv3.OpDelete("a", clientv3.WithPrefix())).Commit()), "kv.max_write_keys")
	deleted, err := c.Delete(ctx, "a", clientv3.WithPrefix())
	require.NoError(t, err)
	require.EqualValues(t, keys, deleted.Deleted)
	require.NoError(t, second(c.Revoke(ctx, granted.ID)))
	left, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	require.NoError(t, err)
	require.Zero(t, left.Count)
}

// TestOldHistoryMakesRoom: a write that the quota would refuse compacts the revisions above min_history.
func TestOldHistoryMakesRoom(t *testing.T) {
	log, ctx, value := newLog(), t.Context(), strings.Repeat("x", 300_000)
	log.Apps = map[string][]byte{kv.App: []byte(`{"quota":"1MiB"}`)}
	var age atomic.Int64
	age.Store(int64(2 * time.Hour))
	log.Now = func() uint64 { return uint64(time.Now().Add(-time.Duration(age.Load())).UnixMilli()) }
	c := node(t, log, settings{})
	for i := range 5 {
		if i == 3 {
			require.ErrorIs(t, second(c.Put(ctx, "k", value)), rpctypes.ErrNoSpace, "the log's time decides")
			age.Store(0)
		}
		require.NoError(t, second(c.Put(ctx, "k", value)))
	}
	require.ErrorIs(t, second(c.Put(ctx, "k", value)), rpctypes.ErrNoSpace, "the rest is young")
	require.ErrorIs(t, second(c.Get(ctx, "k", clientv3.WithRev(3))), rpctypes.ErrCompacted)
	require.NoError(t, second(c.Get(ctx, "k", clientv3.WithRev(4))))
}
