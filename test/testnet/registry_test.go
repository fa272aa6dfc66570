package testnet

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/contracts"
	"ledgerd/contracts/bindings/registry"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestRegistry: a watch at one node sees the entries that transactions at other nodes set in the
// Registry contract, and the keys that clients write in between, in the order of the log. Meanwhile
// the nodes make snapshots, one of them is killed, and the engine changes.
func TestRegistry(t *testing.T) {
	testenv.Shard(t, "etcd")
	c := newCluster(t, "raft4.toml")
	c.Env = append(c.Env, "LEDGERD_SNAPSHOT_EVERY=1000", "LEDGERD_SNAPSHOT_KEEP=2")
	c.start(c.Nodes...)
	b, last := newBook(c), len(c.accounts)-1
	others := *c
	others.accounts = c.accounts[:last]
	stop := newBook(&others).load()
	stores := make([]*clientv3.Client, len(c.Nodes))
	for i := range stores {
		stores[i] = c.store(i)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	owner := fmt.Sprintf("/evm/0x%x/", c.accounts[last].address)
	b.set(last, 0, "early", "1")
	_, err := stores[1].Put(ctx, "/evm/forged", "1")
	require.NoError(t, err)

	c.reconfigure(c.Nodes[0], "--app-param", "kv.evm=true")
	testenv.Retry(t, "the entry of an earlier block appears", func() error {
		got, err := stores[2].Get(ctx, "/evm/", clientv3.WithPrefix())
		if err == nil && (len(got.Kvs) != 1 || string(got.Kvs[0].Key) != owner+"early") {
			return fmt.Errorf("%v", got.Kvs)
		}
		return err
	})
	_, err = stores[1].Put(ctx, "/evm/forged", "1")
	require.Equal(t, codes.PermissionDenied, status.Code(err), err)
	_, err = stores[1].Delete(ctx, "a", clientv3.WithFromKey())
	require.NoError(t, err)
	_, err = stores[1].Delete(ctx, "/", clientv3.WithFromKey())
	require.Equal(t, codes.PermissionDenied, status.Code(err), err)

	now, err := stores[3].Get(ctx, "early")
	require.NoError(t, err)
	events := stores[3].Watch(ctx, "/", clientv3.WithFromKey(), clientv3.WithRev(now.Header.Revision+1))
	var want []string
	for i := range 20 {
		switch i {
		case 5:
			c.do(testnet.Kill, c.Nodes[2])()
		case 10:
			c.reconfigure(c.Nodes[0], "--engine", "comet")
		}
		value := fmt.Sprint(i)
		b.set(last, i%2, "n", value)
		testenv.Retry(t, "the store accepts a write", func() error {
			_, err := stores[(i+1)%2].Put(ctx, "n", value)
			return err
		})
		want = append(want, owner+"n="+value, "n="+value)
	}
	b.set(last, 0, "n", "")
	want = append(want, owner+"n=")
	var have []string
	for len(have) < len(want) {
		got := <-events
		require.NoError(t, got.Err())
		for _, e := range got.Events {
			if line := fmt.Sprintf("%s=%s", e.Kv.Key, e.Kv.Value); len(have) == 0 || have[len(have)-1] != line { // a write may be repeated after a timeout
				have = append(have, line)
			}
		}
	}
	require.Equal(t, want, have)
	require.NoError(t, stop())

	hashes := make(map[uint32]bool)
	for _, store := range stores {
		at, err := store.Get(ctx, "n") // catches up
		require.NoError(t, err)
		hash, err := store.HashKV(ctx, store.Endpoints()[0], at.Header.Revision)
		require.NoError(t, err)
		hashes[hash.Hash] = true
	}
	require.Len(t, hashes, 1)
	c.Stop()
}

// store returns a client of a node's key-value store.
func (c *cluster) store(node int) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address(c.manifest.Port(node, process.PortKV))}, Logger: zap.NewNop()})
	require.NoError(c.T, err)
	c.T.Cleanup(func() { client.Close() })
	return client
}

// set sets an entry of a client in the Registry contract, through a node.
func (b *book) set(client, node int, key, value string) {
	b.c.T.Helper()
	_, err := b.send(b.c.T.Context(), client, node, &types.LegacyTx{
		To: &contracts.RegistryAddress, Gas: 200_000, Data: registry.NewRegistry().PackSet([]byte(key), []byte(value)),
	})
	require.NoError(b.c.T, err)
}
