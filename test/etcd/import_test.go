package etcd

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestImport: `ledgerd kv import` copies the keys, leases and users from a snapshot of a real etcd.
func TestImport(t *testing.T) {
	t.Run("3.7", func(t *testing.T) { importFrom(t, etcd.Program(t, "server")) })
	t.Run("3.4", func(t *testing.T) { importFrom(t, testenv.Need(t, "etcd")) })
}

func importFrom(t *testing.T, program string) {
	m, ctx := newCluster(t, 1)[0], t.Context()
	m.program = program
	m.start()
	m.ready()
	from := connect(t, m.address, "")
	granted, err := from.Grant(ctx, 600)
	require.NoError(t, err)
	for _, err := range []error{
		second(from.Put(ctx, "public/a", "old")), second(from.Put(ctx, "deleted", "v")), second(from.Delete(ctx, "deleted")),
		second(from.Compact(ctx, 3)), second(from.Put(ctx, "public/a", "new")), second(from.Put(ctx, "leased", "v", clientv3.WithLease(granted.ID))),
		second(from.UserAdd(ctx, "root", "root")), second(from.UserGrantRole(ctx, "root", "root")),
		second(from.RoleAdd(ctx, "reader")), second(from.UserAdd(ctx, "eve", "eve")), second(from.UserGrantRole(ctx, "eve", "reader")),
		second(from.RoleGrantPermission(ctx, "reader", "public/", "public0", clientv3.PermissionType(clientv3.PermRead))),
		second(from.AuthEnable(ctx)),
	} {
		require.NoError(t, err)
	}
	snapshot, err := connect(t, m.address, "root").Snapshot(ctx)
	require.NoError(t, err)
	text, err := io.ReadAll(snapshot)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "snapshot.db")
	require.NoError(t, os.WriteFile(file, text, 0o600))

	to := start(t, "dev").addresses[0]
	stdout, stderr, code := process.Run(t, process.Binary(t), "kv", "import", file, "--endpoint", "http://"+to, "--json")
	require.Zero(t, code, stderr)
	require.JSONEq(t, `{"keys": 2, "leases": 1, "users": 2, "roles": 1, "revision": 6}`, stdout)
	got, err := connect(t, to, "root").Get(ctx, "", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Len(t, got.Kvs, 2)
	require.EqualValues(t, granted.ID, got.Kvs[0].Lease)
	eve := connect(t, to, "eve")
	got, err = eve.Get(ctx, "public/a")
	require.NoError(t, err)
	require.Equal(t, "new", string(got.Kvs[0].Value))
	require.ErrorIs(t, second(eve.Get(ctx, "leased")), rpctypes.ErrPermissionDenied)
}

// connect returns a client. A user's password is its name.
func connect(t *testing.T, address, user string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Username: user, Password: user, DialTimeout: testenv.Timeout, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func second[T any](_ T, err error) error { return err }
