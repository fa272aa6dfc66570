package access

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// BenchmarkCost compares a node's CPU time for the cheapest reads, with a token and in an open network.
// LEDGERD_OTHER may name another binary for the open network. The two take turns, and the result is the
// median of the turns' ratios.
func BenchmarkCost(b *testing.B) {
	const turns, requests = 101, 1000
	var visits [2]visit
	for i, binary := range []string{cmp.Or(os.Getenv("LEDGERD_OTHER"), process.Binary(b)), process.Binary(b)} {
		made := process.Init(b, binary, filepath.Join(b.TempDir(), "net"), 1, "--apps", "kv,zookeeper"+strings.Repeat(",access", i))
		made.Nodes[0].Start("LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_SQL_LISTEN="+made.Addresses(process.PortSQL)[0])
		visits[i] = visit{network: &network{Cluster: made}, t: b, name: "reader"}
	}
	visits[1].token = visits[1].run(b, 0, "", "clients", "add", "reader", "kv:read", "ledger:read", "zookeeper:read")
	for name, connect := range readers {
		reads := [2]func() error{connect(visits[0]), connect(visits[1])}
		var ratios []float64
		for turn := range turns {
			var used [2]float64
			for _, i := range []int{turn % 2, 1 - turn%2} {
				used[i] = -cpu(visits[i])
				for range requests {
					require.NoError(b, reads[i]())
				}
				used[i] += cpu(visits[i])
			}
			ratios = append(ratios, used[1]/used[0])
		}
		slices.Sort(ratios)
		b.ReportMetric(ratios[turns/2], name+"-ratio")
	}
}

var readers = map[string]func(v visit) (read func() error){
	"eth_getBalance": func(v visit) func() error {
		var opts jsonrpc.ClientOptions
		if v.token != "" {
			opts.Token = func() (string, error) { return v.token, nil }
		}
		c := jsonrpc.NewClient(v.Nodes[0].HTTP, opts)
		return func() error {
			return c.Call(v.t.Context(), nil, "eth_getBalance", "0x"+strings.Repeat("11", 20), "latest")
		}
	},
	"etcd": func(v visit) func() error {
		ctx, c := v.grpc()
		return func() error {
			_, err := pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			return err
		}
	},
	"ZooKeeper": func(v visit) func() error {
		var c *zookeeper.Conn
		testenv.Retry(v.t, "a session", func() error { return tree(func(made *zookeeper.Conn) error { c = made; return nil })(v) })
		return func() error { _, _, err := c.Get("/"); return err }
	},
	"SQL": func(v visit) func() error {
		c, err := v.connect("ledger")
		require.NoError(v.t, err)
		return func() error {
			_, err := c.Exec(v.t.Context(), "SELECT hash FROM chain.blocks WHERE number = $1", 0)
			return err
		}
	},
}

// cpu returns the nanoseconds for which the threads of a visit's node have run.
func cpu(v visit) (all float64) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", v.Nodes[0].Cmd.Process.Pid))
	require.NotEmpty(v.t, threads)
	for _, path := range threads {
		var one float64
		text, _ := os.ReadFile(path) // the thread may have ended
		_, _ = fmt.Sscan(string(text), &one)
		all += one
	}
	return all
}
