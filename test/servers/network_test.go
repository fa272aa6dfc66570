package servers

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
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
	t *testing.T

	keys  atomic.Int64 // the number of the last key
	mu    sync.Mutex
	acked map[string]int // the size of each key's value
}

// newNetwork makes a network on Paxos, unless the flags of `testnet init` say otherwise.
func newNetwork(t *testing.T, members, servers int, flags ...string) *network {
	t.Helper()
	flags = append([]string{"--engine", "paxos", "--chain=false", "--apps", "kv", "--servers", strconv.Itoa(servers)}, flags...)
	return &network{Cluster: process.NewCluster(t, members, flags...), t: t, acked: make(map[string]int)}
}

func (n *network) run() *network {
	n.Start()
	return n
}

func (n *network) dial(node int) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Nodes[node].KV}, Logger: zap.NewNop()})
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

// await waits until a metric of a server has a value.
func (n *network) await(s *process.Server, name string, want float64) {
	n.t.Helper()
	testenv.Retry(n.t, s.Name+": "+name, func() error {
		if got := s.Metric(name); got != want {
			return fmt.Errorf("it is %v, want %v", got, want)
		}
		return nil
	})
}

// says waits until a server's /readyz contains a text.
func (n *network) says(s *process.Server, text string) {
	n.t.Helper()
	testenv.Retry(n.t, s.Name+" says "+text, func() error {
		if got := s.Page("/readyz"); !strings.Contains(got, text) {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
}

// diskBytes returns the size of the files in a directory, of which a running process may remove some.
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
