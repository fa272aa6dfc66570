package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A storeNetwork has members with the key-value store and ZooKeeper.
type storeNetwork struct {
	*process.Cluster
	stores []*clientv3.Client
}

// forEngines runs a test on a network of each engine. env has settings for all nodes.
func forEngines(t *testing.T, members int, env []string, test func(*testing.T, storeNetwork)) {
	for _, engine := range []string{"raft", "comet", "paxos"}[:testenv.Size(2, 2, 3)] {
		t.Run(engine, func(t *testing.T) {
			args := []string{"--engine", engine, "--apps", "kv,zookeeper"}
			if engine == "comet" { // on a busy machine, a block of some megabytes needs dozens of rounds by default
				args = append(args, "--param", "timeout_propose_delta=1s")
			}
			n := storeNetwork{Cluster: process.NewCluster(t, members, args...)}
			n.Env = env
			n.Start()
			n.Env = nil
			for _, node := range n.Nodes {
				n.stores = append(n.stores, dialStore(t, clientv3.Config{Endpoints: []string{node.KV}}))
			}
			test(t, n)
		})
	}
}

// eachFile visits the files in a directory of a running node, which may remove some meanwhile.
func eachFile(dir string, visit func(path string, size int64)) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if info, err := d.Info(); err == nil {
				visit(path, info.Size())
			}
		}
		return nil
	})
}

// randomValue returns bytes that no store can compress.
func randomValue(size int) string {
	b := make([]byte, size)
	_, _ = rand.Read(b) // never fails
	return string(b)
}

// TestHomeStopsGrowing rewrites 100 keys with values of 1 MB. The only settings come from the
// store's compaction. The shard has a tenth of the keys, the history and the retained payloads.
func TestHomeStopsGrowing(t *testing.T) {
	testenv.Shard(t, "faults")
	total, keys := testenv.Full(400, 5000), testenv.Full(10, 100)
	env := append(testenv.Full([]string{"LEDGERD_APPS_RETAIN_BYTES=25MiB"}, nil),
		"LEDGERD_KV_AUTO_COMPACTION_MODE=revision", fmt.Sprint("LEDGERD_KV_AUTO_COMPACTION_RETENTION=", keys/2))
	forEngines(t, 4, env, func(t *testing.T, n storeNetwork) {
		var peaks [5]int64 // of the largest home in MB, in each fifth of the puts
		value, begun := randomValue(1_000_000), time.Now()
		for i := range total {
			testenv.Retry(t, "a put", func() error {
				_, err := n.stores[i%len(n.stores)].Put(t.Context(), fmt.Sprint(i%keys), value[i%1000:])
				return err
			})
			var size int64
			eachFile(n.Nodes[i%len(n.Nodes)].Home, func(_ string, bytes int64) { size += bytes })
			peaks[i*len(peaks)/total] = max(peaks[i*len(peaks)/total], size/1e6)
		}
		t.Logf("%d MB in %v; the largest home in each fifth: %v MB", total, time.Since(begun).Round(time.Second), peaks)
		require.Less(t, slices.Max(peaks[:]), testenv.Full[int64](400, 2000))
		require.Less(t, peaks[4], slices.Max(peaks[:3])+testenv.Full[int64](80, 250), "the home still grows")
	})
}

// TestSecretLeavesAllFiles: a value that was deleted and compacted leaves the home with its payload. A
// node that loses its data still gets the whole log, and the store.
func TestSecretLeavesAllFiles(t *testing.T) {
	testenv.NotShort(t)
	forEngines(t, testenv.Size(1, 1, 4), []string{"LEDGERD_APPS_RETAIN=5", "LEDGERD_SNAPSHOT_EVERY=10"}, func(t *testing.T, n storeNetwork) {
		ctx, c, secret := testenv.Context(t), n.stores[0], randomValue(32)
		holders := func() (files []string) {
			eachFile(n.Dir, func(path string, _ int64) {
				if content, err := os.ReadFile(path); err == nil && bytes.Contains(content, []byte(secret[8:24])) {
					files = append(files, path)
				}
			})
			return files
		}
		for _, value := range []string{secret, secret + randomValue(5000)} { // the log stores a large payload apart
			_, err := c.Put(ctx, "secret", value)
			require.NoError(t, err)
		}
		require.NotEmpty(t, holders())
		deleted, err := c.Delete(ctx, "secret")
		require.NoError(t, err)
		_, err = c.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical())
		require.NoError(t, err)
		testenv.Retry(t, "no file has the secret", func() error {
			for i := range 10 {
				_, err := c.Put(ctx, fmt.Sprint(i), "v")
				require.NoError(t, err)
			}
			if files := holders(); len(files) > 0 {
				time.Sleep(200 * time.Millisecond)
				return fmt.Errorf("it is in %v", files)
			}
			return nil
		})
		if last := len(n.Nodes) - 1; last > 0 {
			n.Nodes[last].Terminate(t)
			require.NoError(t, os.RemoveAll(filepath.Join(n.Nodes[last].Home, "data")))
			n.Nodes[last].Start()
			testenv.Retry(t, "the node has the store", func() error { _, err := n.stores[last].Get(ctx, "9"); return err })
		}
	})
}

// TestDamagedValueIsRepaired: a node does not serve a value with a changed bit, but repairs the store.
func TestDamagedValueIsRepaired(t *testing.T) {
	testenv.NotShort(t)
	n := process.NewCluster(t, 1, "--apps", "kv")
	node := n.Nodes[0]
	node.Start()
	c, ctx := dialStore(t, clientv3.Config{Endpoints: []string{node.KV}}), testenv.Context(t)
	_, err := c.Put(ctx, "limit", "balance=1000000")
	require.NoError(t, err)
	for _, running := range []bool{false, true} {
		node.Terminate(t) // it commits
		if running {
			node.Start()
		}
		files, err := filepath.Glob(filepath.Join(n.Nodes[0].Home, "data", "apps", "kv-*", "state", "db"))
		require.NoError(t, err)
		for _, path := range files {
			content, err := os.ReadFile(path)
			require.NoError(t, err)
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = file.WriteAt(bytes.ReplaceAll(content, []byte("balance=1"), []byte("balance=9"))[2*os.Getpagesize():], int64(2*os.Getpagesize()))
			require.NoError(t, err)
			require.NoError(t, file.Close())
		}
		if !running {
			node.Start()
		}
		testenv.Retry(t, "the store answers", func() error {
			got, err := c.Get(ctx, "limit")
			if err == nil {
				require.Equal(t, "balance=1000000", string(got.Kvs[0].Value))
			}
			return err
		})
		require.Contains(t, node.Stderr(), "checksum")
	}
}

// TestIdleLogIsQuiet: a lease of 60 s and a session of 30 s, which their clients keep alive, cost at
// most 30 entries a minute.
func TestIdleLogIsQuiet(t *testing.T) {
	testenv.Shard(t, "faults")
	forEngines(t, 4, nil, func(t *testing.T, n storeNetwork) {
		t.Parallel()
		lease, err := n.stores[0].Grant(t.Context(), 60)
		require.NoError(t, err)
		_, err = n.stores[0].KeepAlive(t.Context(), lease.ID)
		require.NoError(t, err)
		session, err := zookeeper.Connect(n.Addresses(process.PortZooKeeper)[1], zookeeper.Session{Timeout: 30 * time.Second})
		require.NoError(t, err)
		defer session.Drop()
		log := n.Nodes[2].Log()
		idle := func(seconds int) consensus.LSN {
			for range seconds / 10 { // ZooKeeper's clients send a ping after a third of the timeout
				time.Sleep(10 * time.Second)
				require.NoError(t, session.Ping())
			}
			tail, err := log.Tail(t.Context(), consensus.Fast)
			require.NoError(t, err)
			return tail
		}
		before := idle(10)
		entries := idle(60) - before
		t.Logf("%d entries in a minute", entries)
		require.LessOrEqual(t, entries, consensus.LSN(30))
		left, err := n.stores[3].TimeToLive(t.Context(), lease.ID)
		require.NoError(t, err)
		require.InDelta(t, 50, left.TTL, 5, "the last keep-alive was 10 s ago")
	})
}

// TestReceiptsBesideLargePuts reports the median time to a receipt in a quiet network, and beside eight
// clients that put 1 MB each. Speed never fails a test, so read the figures with -v.
func TestReceiptsBesideLargePuts(t *testing.T) {
	testenv.Shard(t, "faults")
	samples := testenv.Full(40, 200)
	env := []string{"LEDGERD_KV_AUTO_COMPACTION_MODE=revision", "LEDGERD_KV_AUTO_COMPACTION_RETENTION=50"}
	forEngines(t, 4, env, func(t *testing.T, n storeNetwork) {
		chain, err := n.Nodes[0].Client.ChainID(t.Context())
		require.NoError(t, err)
		price, err := n.Nodes[0].Client.SuggestGasPrice(t.Context())
		require.NoError(t, err)
		key, nonce := n.Keys(t)[0], uint64(0)
		receipts := func(count int) []time.Duration {
			took := make([]time.Duration, count)
			for i := range took {
				time.Sleep(100*time.Millisecond + time.Duration(i%7)*10*time.Millisecond)
				tx := &types.LegacyTx{Nonce: nonce, To: &common.Address{1}, Value: big.NewInt(1), Gas: 21000, GasPrice: price}
				raw, err := types.MustSignNewTx(key, types.LatestSignerForChainID(chain), tx).MarshalBinary()
				require.NoError(t, err)
				begun := time.Now()
				require.NoError(t, n.Nodes[i%4].Client.Client().CallContext(t.Context(), new(types.Receipt), "eth_sendRawTransactionSync", hexutil.Bytes(raw)))
				took[i] = time.Since(begun)
				nonce++
			}
			slices.Sort(took)
			return took
		}
		receipts(8)
		quiet := receipts(samples)

		var puts atomic.Int64
		var clients sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer clients.Wait()
		defer stop()
		for i := range 8 {
			clients.Go(func() {
				for value := randomValue(1_000_000); ctx.Err() == nil; {
					if _, err := n.stores[i%4].Put(ctx, fmt.Sprint(i), value); err == nil {
						puts.Add(1)
					}
				}
			})
		}
		receipts(8)
		begun, before := time.Now(), puts.Load()
		busy := receipts(samples)
		assert.Greater(t, puts.Load(), before, "the puts starve")
		t.Logf("median %v quiet, %v beside the puts: %.2f times; 90th percentile %v and %v; puts %.1f MB/s", quiet[samples/2], busy[samples/2],
			float64(busy[samples/2])/float64(quiet[samples/2]), quiet[samples*9/10], busy[samples*9/10], float64(puts.Load()-before)/time.Since(begun).Seconds())
	})
}
