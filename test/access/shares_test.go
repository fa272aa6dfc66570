package access

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestShares: a client that takes all it can leaves room to another, and `--limit` holds at the ports.
func TestShares(t *testing.T) {
	t.Parallel()
	const quota = 1 << 20
	n := &network{Cluster: postgres.InitNetwork(t, process.Binary(t), "--apps", "access,atomic,kv,topics,zookeeper").Cluster}
	n.Start()
	n.run(t, 0, "", "log", "reconfigure", "--key", n.Path("admin.key"), "--app-param", "kv.quota=1MiB", "--app-param", "topics.quota=1MiB", "--app-param", "zookeeper.quota=1MiB")
	client := func(name string, flags ...string) visit {
		return visit{n, t, 0, name, n.run(t, 0, "", append([]string{"clients", "add", name, "*:write"}, flags...)...)}
	}
	noisy, shop, small := client("noisy"), client("shop"), client("small", "--limit", "kv.quota=32KiB,topics.quota=32KiB,zookeeper.quota=32KiB")
	for _, limit := range []string{"postgres.quota=1GiB", "postgres.rate=1MiB", "ledger.rate=1MiB", "kv.quota=1", "kv.max_connections=0", "counter.max_connections=1"} {
		n.run(t, 0, "limit", "clients", "set", "shop", "--limit", limit)
	}

	large := base64.StdEncoding.EncodeToString(make([]byte, 10_000))
	for _, app := range []struct {
		name, refusal, parts string
		write                func(v visit, bytes int) error
	}{
		{"topics", "its share", `"zookeeper":[{"op":"check","path":"/"}],"topics":[{"topic":"small","value":%q}]`, func(v visit, bytes int) error {
			return request(testnet.PortApps, "POST /topics/"+v.name, strings.Repeat("x", bytes), "^200")(v)
		}},
		{"kv", "database space exceeded", `"zookeeper":[{"op":"check","path":"/"}],"kv":{"success":[{"requestPut":{"key":"aw==","value":%q}}]}`, func(v visit, bytes int) error {
			return invoke("KV/Put", &pb.PutRequest{Key: []byte(v.name), Value: make([]byte, bytes)})(v)
		}},
		{"zookeeper", "error -125", `"kv":{"success":[{"requestRange":{"key":"AA=="}}]},"zookeeper":[{"op":"create","path":"/","sequential":true,"data":%q}]`, func(v visit, bytes int) error {
			return tree(func(c *zookeeper.Conn) error { _, err := c.Create("/"+rand.Text(), make([]byte, bytes), 0); return err })(v)
		}},
	} {
		fill := func(v visit) (stored int) {
			for _, bytes := range []int{100_000, 10_000, 1000, 10} {
				for ; app.write(v, bytes) == nil; stored += bytes {
					require.Less(t, stored, quota, app.name)
				}
			}
			require.ErrorContains(t, app.write(v, 200), app.refusal)
			return stored
		}
		testenv.Retry(t, app.name, func() error { return app.write(shop, 200) })
		require.InDelta(t, 26<<10, fill(small), 6<<10, app.name)
		commit := call("log_commit", fmt.Sprintf("{"+app.parts+"}", large), `"result"`)
		require.NoError(t, commit(shop), app.name)
		require.ErrorContains(t, commit(small), "quota", app.name)
		require.Greater(t, fill(noisy), quota*3/4, app.name)
		require.NoError(t, app.write(shop, 50_000), app.name)
	}

	single := client("single", "--limit", "rpc.max_connections=1,kv.max_connections=1,zookeeper.max_connections=1,sql.max_connections=1")
	session := func(database string) func(visit) error {
		return func(v visit) error {
			c, err := v.connect(database)
			if err == nil {
				t.Cleanup(func() { c.Close(t.Context()) })
			}
			return err
		}
	}
	for refusal, hold := range map[string]func(visit) error{
		"bad handshake":        func(v visit) error { _, err := v.subscribe(); return err },
		"too many connections": func(v visit) error { _, err := v.watch(); return err },
		"EOF|reset|closed":     tree(func(c *zookeeper.Conn) error { _, _, err := c.Get("/"); return err }),
		"at this port.*53300":  session("ledger"),
	} {
		require.NoError(t, hold(single), refusal)
		require.Regexp(t, refusal, hold(single))
		require.NoError(t, hold(shop), refusal)
	}
	require.ErrorContains(t, session("postgres")(single), "53300")
}
