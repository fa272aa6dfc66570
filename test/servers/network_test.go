package servers

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A network has members and log servers, and remembers the acknowledged writes.
type network struct {
	*process.Cluster
	t     *testing.T
	dir   string
	nodes []*process.Node

	keys  atomic.Int64 // the number of the last key
	mu    sync.Mutex
	acked map[string]int // the size of each key's value
}

// newNetwork makes a network on Paxos, unless the flags of `testnet init` say otherwise.
func newNetwork(t *testing.T, members, servers int, flags ...string) *network {
	t.Helper()
	n := &network{t: t, dir: filepath.Join(t.TempDir(), "net"), acked: make(map[string]int)}
	n.Cluster = process.Init(t, process.Binary(t), n.dir, members,
		append([]string{"--engine", "paxos", "--chain=false", "--apps", "kv", "--servers", strconv.Itoa(servers)}, flags...)...)
	return n
}

func (n *network) run() *network {
	n.nodes = n.StartUnder(n.t)
	return n
}

func (n *network) at(name string) string { return filepath.Join(n.dir, name) }

// must runs a command that succeeds, and returns its output.
func (n *network) must(args ...string) string {
	n.t.Helper()
	stdout, stderr, code := process.Run(n.t, process.Binary(n.t), args...)
	require.Zero(n.t, code, "%v: %s", args, stderr)
	return stdout
}

func (n *network) reconfigure(node int, flags ...string) {
	n.t.Helper()
	n.must(append([]string{"log", "reconfigure", "--rpc", n.Nodes[node].HTTP, "--key", n.at("admin.key")}, flags...)...)
}

func (n *network) startNode(i int) {
	n.t.Helper()
	n.nodes[i] = process.Start(n.t, exec.Command(process.Binary(n.t), "start", "--home", n.Nodes[i].Home))
}

func (n *network) startServer(s *process.Server, env ...string) {
	n.t.Helper()
	s.Start(env...)
}

func (n *network) stopServer(s *process.Server) {
	n.t.Helper()
	require.NoError(n.t, s.Cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(n.t, s.Wait(n.t, testenv.Timeout), s.Stderr())
}

// loseDisk kills a member, and deletes its data.
func (n *network) loseDisk(i int) {
	n.nodes[i].Kill()
	require.NoError(n.t, os.RemoveAll(filepath.Join(n.Nodes[i].Home, "data")))
}

func (n *network) dial(node int) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.nodes[node].KV}, Logger: zap.NewNop()})
	require.NoError(n.t, err)
	return c
}

// value returns the value of a key, which no store can compress.
func value(key string, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(b) // never fails
	return string(b)
}

// put tries to write a new key.
func (n *network) put(ctx context.Context, c *clientv3.Client, size int) error {
	key := fmt.Sprint("key-", n.keys.Add(1))
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_, err := c.Put(ctx, key, value(key, size))
	if err == nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.acked[key] = size
	}
	return err
}

// write returns when a member has acknowledged count more writes, from four clients.
func (n *network) write(node, count, size int) {
	n.t.Helper()
	c := n.dial(node)
	defer c.Close()
	var clients errgroup.Group
	clients.SetLimit(4)
	for range count {
		clients.Go(func() (err error) {
			for begun := time.Now(); time.Since(begun) < testenv.Timeout && !n.t.Failed(); time.Sleep(10 * time.Millisecond) {
				if err = n.put(n.t.Context(), c, size); err == nil {
					return nil
				}
			}
			n.t.Errorf("node%d acknowledges no write: %v", node, err)
			return err
		})
	}
	require.NoError(n.t, clients.Wait())
}

// load writes to a member until stop is called. The member may fail meanwhile.
func (n *network) load(node int) (stop func()) {
	ctx, cancel := context.WithCancel(n.t.Context())
	c := n.dial(node)
	var client sync.WaitGroup
	client.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
			_ = n.put(ctx, c, 1000) // only acknowledged writes count
		}
	})
	stop = sync.OnceFunc(func() { cancel(); client.Wait(); c.Close() })
	n.t.Cleanup(stop)
	return stop
}

// verify checks that a member has all acknowledged writes.
func (n *network) verify(node int) {
	n.t.Helper()
	n.mu.Lock()
	missing := maps.Clone(n.acked)
	n.mu.Unlock()
	c := n.dial(node)
	defer c.Close()
	for from, more := "key-", true; more; {
		var page *clientv3.GetResponse
		testenv.Retry(n.t, "a consistent read", func() (err error) {
			ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
			defer cancel()
			page, err = c.Get(ctx, from, clientv3.WithRange("key."), clientv3.WithLimit(100))
			return err
		})
		for _, kv := range page.Kvs {
			if key := string(kv.Key); string(kv.Value) == value(key, missing[key]) {
				delete(missing, key)
			}
			from = string(kv.Key) + "\x00"
		}
		more = page.More
	}
	require.Zero(n.t, len(missing), "node%d lacks acknowledged writes", node)
}

// page returns the body of a path on a server's operator port.
func (n *network) page(s *process.Server, path string) string {
	n.t.Helper()
	resp, err := http.Get(strings.TrimSuffix(s.Metrics, "/metrics") + path)
	require.NoError(n.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(n.t, err)
	return string(body)
}

func (n *network) metric(s *process.Server, name string) float64 {
	n.t.Helper()
	found := regexp.MustCompile(`(?m)^ledgerd_` + regexp.QuoteMeta(name) + ` (\S+)$`).FindStringSubmatch(n.page(s, "/metrics"))
	require.NotNil(n.t, found, name)
	v, err := strconv.ParseFloat(found[1], 64)
	require.NoError(n.t, err)
	return v
}

// await waits until a metric of a server has a value.
func (n *network) await(s *process.Server, name string, want float64) {
	n.t.Helper()
	testenv.Retry(n.t, s.Name+": "+name, func() error {
		if got := n.metric(s, name); got != want {
			return fmt.Errorf("it is %v, want %v", got, want)
		}
		return nil
	})
}

// says waits until a server's /readyz contains a text.
func (n *network) says(s *process.Server, text string) {
	n.t.Helper()
	testenv.Retry(n.t, s.Name+" says "+text, func() error {
		if got := n.page(s, "/readyz"); !strings.Contains(got, text) {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
}

// diskBytes returns the size of the files in a folder, of which a running process may remove some.
func diskBytes(dir string) (sum int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil {
			if info, err := d.Info(); err == nil {
				sum += info.Size()
			}
		}
		return nil
	})
	return sum
}
