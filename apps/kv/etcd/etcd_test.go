package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// nowhere returns a site for a store without a log.
func nowhere(t *testing.T) apps.Env {
	return apps.Env{
		Dir: t.TempDir(), Name: "dev", Metrics: prometheus.NewRegistry(),
		Status: func() consensus.Status { return consensus.Status{Epoch: 1, Tail: 1} },
	}
}

// node starts a node with a store of its own on a log, and returns a client of it.
func node(t *testing.T, log *apptest.Log, o settings) *clientv3.Client {
	t.Helper()
	return startNode(t, log, o, nowhere(t)).connect(clientv3.Config{})
}

func newLog() *apptest.Log {
	log := apptest.NewLog(consensus.NetworkID{1})
	log.Now = func() uint64 { return uint64(time.Now().UnixMilli()) }
	return log
}

// TestKeys: two nodes show the same keys, and a read sees what was written at the other node
// before.
func TestKeys(t *testing.T) {
	log, ctx := newLog(), t.Context()
	a, b := node(t, log, settings{}), node(t, log, settings{})
	for i := range 20 {
		key := fmt.Sprint("key-", i%5)
		put, err := a.Put(ctx, key, fmt.Sprint(i))
		require.NoError(t, err)
		got, err := b.Get(ctx, key)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(i), string(got.Kvs[0].Value))
		require.Equal(t, put.Header.Revision, got.Kvs[0].ModRevision)
	}
	old, err := b.Get(ctx, "key-", clientv3.WithPrefix(), clientv3.WithRev(6))
	require.NoError(t, err)
	require.EqualValues(t, 5, old.Count)
	require.Equal(t, "0", string(old.Kvs[0].Value))

	for client, other := range map[*clientv3.Client]*clientv3.Client{a: b, b: a} {
		txn, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Version("lock"), "=", 0)).
			Then(clientv3.OpPut("lock", "mine")).Else(clientv3.OpGet("lock")).Commit()
		require.NoError(t, err)
		require.True(t, txn.Succeeded)
		_, err = other.Delete(ctx, "lock")
		require.NoError(t, err)
	}
	_, err = a.Compact(ctx, 10, clientv3.WithCompactPhysical())
	require.NoError(t, err)
	_, err = b.Get(ctx, "key-1", clientv3.WithRev(9))
	require.ErrorIs(t, err, rpctypes.ErrCompacted)
	_, err = a.Txn(ctx).Then(clientv3.OpPut("x", "1"), clientv3.OpPut("x", "2")).Commit()
	require.ErrorIs(t, err, rpctypes.ErrDuplicateKey)

	hashes := make(map[uint32]bool)
	for _, client := range []*clientv3.Client{a, b} {
		_, err := client.Get(ctx, "key-1") // catches up
		require.NoError(t, err)
		hash, err := client.HashKV(ctx, client.Endpoints()[0], 0)
		require.NoError(t, err)
		hashes[hash.Hash] = true
	}
	require.Len(t, hashes, 1)
}

// TestWatch: a watch at one node sees each change of the other, in order and once, from a revision
// in the past on.
func TestWatch(t *testing.T) {
	log, ctx := newLog(), t.Context()
	a, b := node(t, log, settings{}), node(t, log, settings{})
	const changes = 300
	for i := range changes / 2 {
		_, err := a.Put(ctx, "k", fmt.Sprint(i))
		require.NoError(t, err)
	}
	events := b.Watch(ctx, "k", clientv3.WithRev(2), clientv3.WithPrevKV(), clientv3.WithFragment())
	for i := changes / 2; i < changes; i++ {
		_, err := a.Put(ctx, "k", fmt.Sprint(i))
		require.NoError(t, err)
	}
	for i := 0; i < changes; {
		got := <-events
		require.NoError(t, got.Err())
		for _, e := range got.Events {
			require.Equal(t, fmt.Sprint(i), string(e.Kv.Value))
			if i > 0 {
				require.Equal(t, fmt.Sprint(i-1), string(e.PrevKv.Value))
			}
			i++
		}
	}
	_, err := a.Compact(ctx, 100)
	require.NoError(t, err)
	_, err = b.Get(ctx, "k")
	require.NoError(t, err)
	late := <-b.Watch(ctx, "k", clientv3.WithRev(50))
	require.EqualValues(t, 100, late.CompactRevision)
	require.ErrorIs(t, late.Err(), rpctypes.ErrCompacted)
}

// TestLeases: a lease lives while its client keeps it alive, and its keys vanish on all nodes after
// its time, not earlier.
func TestLeases(t *testing.T) {
	log, ctx := newLog(), t.Context()
	a, b := node(t, log, settings{}), node(t, log, settings{})
	granted, err := a.Grant(ctx, 2)
	require.NoError(t, err)
	_, err = a.Put(ctx, "alive", "yes", clientv3.WithLease(granted.ID))
	require.NoError(t, err)
	var last time.Time
	for range 5 {
		time.Sleep(700 * time.Millisecond)
		renewed, err := b.KeepAliveOnce(ctx, granted.ID)
		require.NoError(t, err)
		require.EqualValues(t, 2, renewed.TTL)
		last = time.Now()
	}
	gone := <-b.Watch(ctx, "alive")
	require.Equal(t, mvccpb.Event_DELETE, gone.Events[0].Type)
	require.GreaterOrEqual(t, time.Since(last), 2*time.Second)
	_, err = a.KeepAliveOnce(ctx, granted.ID)
	require.ErrorIs(t, err, rpctypes.ErrLeaseNotFound)
	_, err = a.Put(ctx, "alive", "again", clientv3.WithLease(granted.ID))
	require.ErrorIs(t, err, rpctypes.ErrLeaseNotFound)
}

// TestLock: the lock service and the client's own mutex exclude each other across nodes.
func TestLock(t *testing.T) {
	log := newLog()
	a, b := node(t, log, settings{}), node(t, log, settings{})
	mutex := func(c *clientv3.Client) *concurrency.Mutex {
		session, err := concurrency.NewSession(c, concurrency.WithTTL(5))
		require.NoError(t, err)
		t.Cleanup(func() { session.Close() })
		return concurrency.NewMutex(session, "/lock")
	}
	first, second := mutex(a), mutex(b)
	require.NoError(t, first.Lock(t.Context()))
	require.ErrorIs(t, second.TryLock(t.Context()), concurrency.ErrLocked)
	require.NoError(t, first.Unlock(t.Context()))
	require.NoError(t, second.Lock(t.Context()))
}

// TestUsers: with users, each client has the rights of its roles, at every node.
func TestUsers(t *testing.T) {
	testenv.NotShort(t)
	log, ctx := newLog(), t.Context()
	a, b := node(t, log, settings{}), node(t, log, settings{})
	for _, err := range []error{
		second(a.UserAdd(ctx, "root", "secret")), second(a.UserGrantRole(ctx, "root", "root")),
		second(a.RoleAdd(ctx, "reader")), second(a.UserAdd(ctx, "eve", "pass")), second(a.UserGrantRole(ctx, "eve", "reader")),
		second(a.RoleGrantPermission(ctx, "reader", "public/", "public0", clientv3.PermissionType(clientv3.PermRead))),
		second(a.Put(ctx, "public/x", "1")), second(a.AuthEnable(ctx)),
	} {
		require.NoError(t, err)
	}
	_, err := b.Get(ctx, "public/x")
	require.ErrorIs(t, err, rpctypes.ErrUserEmpty)
	login := func(at *clientv3.Client, user, password string) (*clientv3.Client, error) {
		c, err := clientv3.New(clientv3.Config{Endpoints: at.Endpoints(), Username: user, Password: password, DialTimeout: time.Minute, Logger: zap.NewNop()})
		if err == nil {
			t.Cleanup(func() { c.Close() })
		}
		return c, err
	}
	_, err = login(b, "eve", "wrong")
	require.ErrorIs(t, err, rpctypes.ErrAuthFailed)
	eve, err := login(b, "eve", "pass")
	require.NoError(t, err)
	_, err = eve.Get(ctx, "public/x")
	require.NoError(t, err)
	_, err = eve.Get(ctx, "private")
	require.ErrorIs(t, err, rpctypes.ErrPermissionDenied)
	_, err = eve.Put(ctx, "public/x", "2")
	require.ErrorIs(t, err, rpctypes.ErrPermissionDenied)
	refused := <-eve.Watch(ctx, "private")
	require.Error(t, refused.Err())
	_, err = eve.AuthDisable(ctx)
	require.ErrorIs(t, err, rpctypes.ErrPermissionDenied)
	root, err := login(a, "root", "secret")
	require.NoError(t, err)
	_, err = root.Put(ctx, "private", "1")
	require.NoError(t, err)
}

func second[T any](_ T, err error) error { return err }

// TestWithoutLog: while the log does not answer, a write ends with an error that leaves its fate
// open, and a serializable read still works.
func TestWithoutLog(t *testing.T) {
	log := newLog()
	c := node(t, log, settings{})
	_, err := c.Put(t.Context(), "k", "v")
	require.NoError(t, err)
	log.Hang = make(chan struct{})
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = c.Put(ctx, "k", "w")
	// Client and server have the same deadline, and whichever sees it first gives the answer.
	require.True(t, errors.Is(err, context.DeadlineExceeded) || errors.Is(err, rpctypes.ErrTimeout), err)
	got, err := c.Get(t.Context(), "k", clientv3.WithSerializable())
	require.NoError(t, err)
	require.Equal(t, "v", string(got.Kvs[0].Value))
	close(log.Hang)
}

// TestLargeRequests: the limit is etcd's, and so is the error above it.
func TestLargeRequests(t *testing.T) {
	c := node(t, newLog(), settings{})
	_, err := c.Put(t.Context(), "k", string(make([]byte, 1<<20+400<<10)))
	require.NoError(t, err)
	_, err = c.Put(t.Context(), "k", string(make([]byte, 3<<19)))
	require.ErrorIs(t, err, rpctypes.ErrRequestTooLarge)
}

// TestImport: a snapshot that a client saves has the keys, leases and users of the store.
func TestImport(t *testing.T) {
	ctx, from := t.Context(), node(t, newLog(), settings{})
	granted, err := from.Grant(ctx, 60)
	require.NoError(t, err)
	for i := range 300 {
		_, err := from.Put(ctx, fmt.Sprintf("key-%03d", i%200), fmt.Sprint(i), clientv3.WithLease(granted.ID))
		require.NoError(t, err)
	}
	for _, err := range []error{
		second(from.RoleAdd(ctx, "reader")), second(from.UserAdd(ctx, "eve", "pass")), second(from.UserGrantRole(ctx, "eve", "reader")),
		second(from.RoleGrantPermission(ctx, "reader", "key-", "key.", clientv3.PermissionType(clientv3.PermRead))),
	} {
		require.NoError(t, err)
	}
	snapshot, err := from.Snapshot(ctx)
	require.NoError(t, err)
	text, err := io.ReadAll(snapshot)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "snapshot.db")
	require.NoError(t, os.WriteFile(file, text, 0o600))

	facts, err := Kind().Import.Read(ctx, []string{file}, func([]byte) error { return nil })
	require.NoError(t, err)
	require.Equal(t, "[{revision 301} {keys 200} {leases 1} {users 1} {roles 1}]", fmt.Sprint(facts))
}
