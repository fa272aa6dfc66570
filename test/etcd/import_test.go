package etcd

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestImport: `ledgerd kv import` installs the revisions, leases and users from a snapshot of a real etcd.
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
	root := connect(t, m.address, "root")
	want, err := root.Get(ctx, "", clientv3.WithPrefix())
	require.NoError(t, err)
	file, to := save(t, root), testenv.FreeAddress(t)
	node := process.Dev(t, process.Binary(t), t.TempDir(), "--kv", to)
	early := connect(t, to, "").Watch(ctx, "leased", clientv3.WithRev(6), clientv3.WithCreatedNotify())
	require.True(t, testenv.Receive(t, early).Created)
	stdout, stderr, code := process.Run(t, process.Binary(t), "kv", "import", file, "--rpc", node.URL, "--json")
	require.Zero(t, code, stderr)
	note := "in a network with named clients, the old passwords do not work, and each user needs `ledgerd clients add`: " + `"eve", "root" with kv:admin`
	require.JSONEq(t, fmt.Sprintf(`{"keys": 2, "leases": 1, "users": 2, "roles": 1, "revision": 6, "note": %q}`, note), stdout)
	require.Empty(t, testenv.Receive(t, early).Events, "the imported roles hold for an open watch")
	got, err := connect(t, to, "root").Get(ctx, "", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Equal(t, fmt.Sprint(want.Header.Revision, want.Kvs), fmt.Sprint(got.Header.Revision, got.Kvs))
	eve := connect(t, to, "eve")
	require.EqualValues(t, 5, testenv.Receive(t, eve.Watch(ctx, "public/a", clientv3.WithRev(4))).Events[0].Kv.ModRevision)
	require.EqualValues(t, 3, testenv.Receive(t, eve.Watch(ctx, "public/a", clientv3.WithRev(2))).CompactRevision)
	require.NoError(t, second(connect(t, to, "root").KeepAliveOnce(ctx, granted.ID)))
	got, err = eve.Get(ctx, "public/a")
	require.NoError(t, err)
	require.Equal(t, "new", string(got.Kvs[0].Value))
	require.ErrorIs(t, second(eve.Get(ctx, "leased")), rpctypes.ErrPermissionDenied)
}

// save returns a file with a snapshot.
func save(t *testing.T, from *clientv3.Client) string {
	snapshot, err := from.Snapshot(t.Context())
	require.NoError(t, err)
	file, err := os.Create(filepath.Join(t.TempDir(), "snapshot.db"))
	require.NoError(t, err)
	require.NoError(t, second(io.Copy(file, snapshot)))
	require.NoError(t, file.Close())
	return file.Name()
}

// TestCutImport: under CometBFT, the command and its node are killed during an import of
// 50 MB. The store stays empty, and the same command at another node completes it.
func TestCutImport(t *testing.T) {
	testenv.Shard(t, "etcd")
	m, ctx, binary := newCluster(t, 1)[0], t.Context(), process.Binary(t)
	m.program = testenv.Need(t, "etcd")
	m.start()
	m.ready()
	from, megabytes := connect(t, m.address, ""), 50
	for i := range 2 * megabytes {
		puts := make([]clientv3.Op, 125)
		for j := range puts {
			puts[j] = clientv3.OpPut(fmt.Sprint(i, "/", j), strings.Repeat(rand.Text(), 154))
		}
		require.NoError(t, second(from.Txn(ctx).Then(puts...).Commit()))
	}
	file, network := save(t, from), process.Init(t, binary, t.TempDir(), 4, "--engine", "comet", "--apps", "kv")
	network.Start()
	nodes, addresses := network.Nodes, network.Addresses(process.PortKV)
	keysAt := func(address string) (count int64) {
		c := connect(t, address, "")
		testenv.Retry(t, "the store answers", func() error {
			got, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil {
				count = got.Count
			}
			return err
		})
		return count
	}

	cut, first := process.Launch(t, nil, exec.Command(binary, "kv", "import", file, "--rpc", nodes[0].URL)), connect(t, addresses[0], "")
	testenv.Eventually(t, "some parts are staged", func() bool {
		status, err := first.Status(ctx, addresses[0])
		return err == nil && status.DbSize > 2<<20
	})
	nodes[0].Kill()
	cut.Kill()
	require.Zero(t, keysAt(addresses[1]))
	nodes[0].Start()
	begun, again := time.Now(), process.Launch(t, nil, exec.Command(binary, "kv", "import", file, "--rpc", nodes[1].URL))
	require.Zero(t, again.Wait(t, 20*time.Minute))
	t.Logf("%d MB in %v", megabytes, time.Since(begun))
	for _, address := range addresses {
		require.EqualValues(t, 250*megabytes, keysAt(address))
	}
	nodes[1].Terminate(t)
	network.Must("verify", "--home", network.Nodes[1].Home)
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
