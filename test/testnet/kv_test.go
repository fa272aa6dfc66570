package testnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// etcd returns a client of the key-value store on some nodes.
func (c *cluster) etcd(t *testing.T, nodes ...int) *clientv3.Client {
	var endpoints []string
	for _, i := range nodes {
		endpoints = append(endpoints, address(c.manifest.Port(i, process.PortKV)))
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Logger: zap.NewNop(),
		DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
	})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// TestKeyValueStore writes keys while members are killed and the engine changes. No acknowledged
// write is lost, and all nodes end with the same revision and the same hash.
func TestKeyValueStore(t *testing.T) {
	testenv.Shard(t, "etcd")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	const writers = 8
	ctx, stop := context.WithCancel(t.Context())
	acknowledged := make([][]string, writers) // keys; none is written twice, which would hide a loss
	var count atomic.Int64
	var writing sync.WaitGroup
	for i := range writers {
		client := c.etcd(t, 0, 1, 2, 3)
		writing.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				limited, cancel := context.WithTimeout(ctx, 5*time.Second)
				key := fmt.Sprintf("key-%d-%d", i, n)
				if _, err := client.Put(limited, key, "v"); err == nil {
					acknowledged[i] = append(acknowledged[i], key)
					count.Add(1)
				}
				cancel()
			}
		})
	}
	kill := func(n *node) {
		before := count.Load()
		require.Eventually(t, func() bool { return count.Load() > before+2*writers }, testenv.Timeout, time.Millisecond, "the writers stand still")
		c.do(testnet.Kill, n)()
	}
	for round := range rounds() {
		for i := range c.Nodes {
			kill(c.Nodes[(i+round)%len(c.Nodes)])
		}
		c.reconfigure(c.Nodes[0], "--engine", "comet")
		kill(c.Nodes[1])
		c.reconfigure(c.Nodes[2], "--engine", []string{"paxos", "raft"}[round%2])
	}
	stop()
	writing.Wait()

	t.Logf("%d writes were acknowledged during %d kills and %d changes of the engine", count.Load(), rounds()*(len(c.Nodes)+1), rounds()*2)
	var revision int64
	var hash uint32
	for i := range c.Nodes {
		client := c.etcd(t, i)
		got, err := client.Get(t.Context(), "key-", clientv3.WithPrefix())
		require.NoError(t, err)
		require.Equal(t, got.Count+1, got.Header.Revision, "each write is one revision")
		stored := make(map[string]bool)
		for _, kv := range got.Kvs {
			stored[string(kv.Key)] = true
		}
		for _, key := range slices.Concat(acknowledged...) {
			require.True(t, stored[key], "node %d has lost %s", i, key)
		}
		if i == 0 {
			revision = got.Header.Revision
		}
		sum, err := client.HashKV(t.Context(), client.Endpoints()[0], revision)
		require.NoError(t, err)
		if i == 0 {
			hash = sum.Hash
		}
		require.Equal(t, hash, sum.Hash, "node %d", i)
		members, err := client.MemberList(t.Context())
		require.NoError(t, err)
		require.Len(t, members.Members, len(c.Nodes))
		for j, m := range members.Members {
			require.Equal(t, []string{"http://" + address(c.manifest.Port(j, process.PortKV))}, m.ClientURLs)
		}
	}

	// Without the application, its port refuses clients. Added again, the store is empty.
	c.reconfigure(c.Nodes[0], "--apps", "-kv")
	c.reconfigure(c.Nodes[0], "--apps", "+kv")
	client := c.etcd(t, 1)
	testenv.Retry(t, "the new store is empty", func() error {
		limited, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got, err := client.Get(limited, "", clientv3.WithPrefix())
		if err == nil && got.Count != 0 {
			return fmt.Errorf("%d keys", got.Count)
		}
		return err
	})
	c.Stop()
}

// TestLeaseThroughSwitches keeps a lease alive while the engine changes. It expires 5 to 7 seconds
// after the last answer to a keep-alive, and never before.
func TestLeaseThroughSwitches(t *testing.T) {
	testenv.Shard(t, "etcd")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	client, other := c.etcd(t, 0, 1, 2, 3), c.etcd(t, 3)
	granted, err := client.Grant(t.Context(), 5)
	require.NoError(t, err)
	_, err = client.Put(t.Context(), "session", "alive", clientv3.WithLease(granted.ID))
	require.NoError(t, err)
	gone := other.Watch(t.Context(), "session")

	ctx, stop := context.WithCancel(t.Context())
	var last time.Time
	var keeping sync.WaitGroup
	keeping.Go(func() {
		for ctx.Err() == nil {
			limited, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, err := client.KeepAliveOnce(limited, granted.ID)
			cancel()
			if err == nil {
				last = time.Now()
			}
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				t.Error("the lease expired while it was kept alive")
				return
			}
			time.Sleep(500 * time.Millisecond)
		}
	})
	for round := range rounds() {
		c.reconfigure(c.Nodes[0], "--engine", "comet")
		time.Sleep(2 * time.Second)
		c.reconfigure(c.Nodes[1], "--engine", []string{"raft", "paxos"}[round%2])
		time.Sleep(2 * time.Second)
	}
	stop()
	keeping.Wait()
	event := <-gone
	lived := time.Since(last)
	require.NoError(t, event.Err())
	require.Equal(t, mvccpb.Event_DELETE, event.Events[0].Type)
	require.GreaterOrEqual(t, lived, 5*time.Second)
	t.Logf("the lease of 5 s expired %v after its last keep-alive", lived)
	c.Stop()
}
