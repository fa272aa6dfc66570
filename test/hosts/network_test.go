package hosts

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A network has ledgerd processes with etcd's API, and remembers the acknowledged writes.
type network struct {
	*process.Cluster
	t *testing.T

	keys  atomic.Int64 // the number of the last key
	acked sync.Map     // the keys
}

func newNetwork(t *testing.T, members int, flags ...string) *network {
	return &network{Cluster: process.NewCluster(t, members, append([]string{"--chain=false", "--apps", "kv"}, flags...)...), t: t}
}

// begin starts a network whose first segment is on a backing store.
func begin(t *testing.T, members int, h *Host, flags ...string) *network {
	n := newNetwork(t, members, append(h.Flags(), flags...)...)
	n.login(h.Address, h.User, h.Password)
	n.Start()
	return n
}

// login gives all nodes credentials for a new address or for the last one, and reloads running nodes.
// more has further lines of the table.
func (n *network) login(address, user, password string, more ...string) {
	for _, node := range n.Nodes {
		path := filepath.Join(node.Home, "config.toml")
		text, err := os.ReadFile(path)
		require.NoError(n.t, err)
		table := fmt.Sprintf("\n[[host]]\naddress = %q\n", address)
		others, _, _ := strings.Cut(string(text), table)
		require.NoError(n.t, os.WriteFile(path, fmt.Appendf(nil, "%s%suser = %q\npassword = %q\n%s", others, table, user, password, strings.Join(more, "")), 0o600))
		if node.Node != nil {
			seen := len(node.Stderr())
			n.Signal(syscall.SIGHUP, node)
			testenv.Eventually(n.t, "the node reloads", func() bool { return strings.Contains(node.Stderr()[seen:], "changed=host") })
		}
	}
}

func (n *network) doctor(node int) string {
	findings, _, _ := n.Run("doctor", "--home", n.Nodes[node].Home)
	return findings
}

// says waits until a node's `log status` contains a text.
func (n *network) says(node int, text string) {
	n.t.Helper()
	testenv.Retry(n.t, "the status says "+text, func() error {
		if got := n.Must("log", "status", "--rpc", n.Nodes[node].HTTP); !strings.Contains(got, text) {
			return fmt.Errorf("it says %s", got)
		}
		return nil
	})
}

// propose makes and signs a recovery from a stopped node. It returns the proposal's text, and the
// command that applies it.
func (n *network) propose(node int, flags ...string) (said string, apply []string) {
	n.t.Helper()
	said, command := n.Propose(append(n.Nodes[node].RecoveryStatus(), flags...)...)
	return said, command(n.Nodes[node], "--vouch", "--yes")
}

func (n *network) dial(node int) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Nodes[node].KV}, Logger: zap.NewNop()})
	require.NoError(n.t, err)
	return c
}

// put tries to write a new key.
func (n *network) put(c *clientv3.Client, size int) error {
	key := fmt.Sprint("key-", n.keys.Add(1))
	ctx, cancel := context.WithTimeout(c.Ctx(), 3*time.Second)
	defer cancel()
	_, err := c.Put(ctx, key, strings.Repeat("v", size))
	if err == nil {
		n.acked.Store(key, true)
	}
	return err
}

// write returns when a node has acknowledged count more writes.
func (n *network) write(node, count int) {
	n.t.Helper()
	c := n.dial(node)
	defer c.Close()
	for range count {
		testenv.Retry(n.t, "a write", func() error { return n.put(c, 100) })
	}
}

// load sends a node up to 300 writes a second, until stop. pause returns the longest time between two
// acknowledgements since its last call.
func (n *network) load(node int) (pause func() time.Duration, stop func()) {
	c, tick := n.dial(node), time.NewTicker(time.Second/300)
	ctx, cancel := context.WithCancel(n.t.Context())
	var (
		clients sync.WaitGroup
		mu      sync.Mutex
		last    = time.Now()
		longest time.Duration
	)
	for range 64 {
		clients.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
				if n.put(c, 100) == nil {
					mu.Lock()
					last, longest = time.Now(), max(longest, time.Since(last))
					mu.Unlock()
				}
			}
		})
	}
	stop = sync.OnceFunc(func() { cancel(); c.Close(); clients.Wait(); tick.Stop() })
	n.t.Cleanup(stop)
	return func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		defer func() { longest = 0 }()
		return longest.Round(time.Millisecond)
	}, stop
}

// verify checks that a node has each acknowledged write, and no write twice.
func (n *network) verify(node int, options ...clientv3.OpOption) {
	n.t.Helper()
	c := n.dial(node)
	defer c.Close()
	var all *clientv3.GetResponse
	testenv.Retry(n.t, "a read", func() (err error) {
		ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
		defer cancel()
		all, err = c.Get(ctx, "key-", slices.Concat(options, []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithKeysOnly()})...)
		return err
	})
	has := make(map[any]bool)
	for _, kv := range all.Kvs {
		require.EqualValues(n.t, 1, kv.Version, "%s was written twice", kv.Key)
		has[string(kv.Key)] = true
	}
	for key := range n.acked.Range {
		require.True(n.t, has[key], "node%d lacks %s", node, key)
	}
	n.t.Logf("node%d has all acknowledged writes among %d", node, len(has))
}
