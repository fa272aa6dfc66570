package peers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A keyStore is etcd, or ledgerd in its place.
type keyStore struct {
	name  string
	about string // version and settings
	start func(t testing.TB, dir string) (addresses []string)
}

// keyStores returns the stores to compare, each followed by its yardstick.
func keyStores(t testing.TB, ledgerd, server string) []keyStore {
	aboutEtcd := about(t, server, etcdSettings...) + ", `" + etcdHeap + "`"
	return []keyStore{
		{"ledgerd", aboutLedgerd(t, ledgerd, "dev"), func(t testing.TB, dir string) []string {
			address := testenv.FreeAddress(t)
			process.Dev(t, ledgerd, filepath.Join(dir, "data"), "--kv", address)
			return []string{address}
		}},
		{"etcd", aboutEtcd, func(t testing.TB, dir string) []string { return startEtcd(t, server, dir, 1) }},
		{"ledgerd, 3 × raft", aboutLedgerd(t, ledgerd, "testnet init --nodes 3 --apps kv"), func(t testing.TB, dir string) []string {
			return startMembers(t, ledgerd, dir, "kv", process.PortKV)
		}},
		{"etcd, 3 nodes", aboutEtcd, func(t testing.TB, dir string) []string { return startEtcd(t, server, dir, 3) }},
	}
}

// startMembers starts three members that have one application beside the ledger. It returns the
// addresses of the application.
func startMembers(t testing.TB, ledgerd, dir, app string, port int) (addresses []string) {
	t.Helper()
	network := process.Init(t, ledgerd, filepath.Join(dir, "net"), 3, "--apps", app)
	network.Start()
	return network.Addresses(port)
}

// etcdSettings suit many writes. etcd still syncs its log before it answers, as ledgerd does.
var etcdSettings = []string{
	"--backend-batch-interval=500ms", // commits bbolt as often as ledgerd, instead of every 100 ms
	"--snapshot-count=100000",        // the default of 10,000 would take a snapshot every second
	"--log-level=error",              // no warning for each slow request
}

// etcdHeap lets the heap grow between two garbage collections as far as ledgerd's.
const etcdHeap = "GOGC=300"

// startEtcd starts a cluster of etcd.
func startEtcd(t testing.TB, binary, dir string, n int) (addresses []string) {
	t.Helper()
	base := testenv.FreePorts(t, 2*n)
	peer := func(i int) string { return "http://127.0.0.1:" + strconv.Itoa(base+2*i+1) }
	var cluster []string
	for i := range n {
		cluster = append(cluster, fmt.Sprintf("n%d=%s", i, peer(i)))
	}
	for i := range n {
		address := "127.0.0.1:" + strconv.Itoa(base+2*i)
		cmd := exec.Command(binary, "--name", fmt.Sprint("n", i), "--data-dir", filepath.Join(dir, fmt.Sprint("etcd", i)),
			"--listen-client-urls", "http://"+address, "--advertise-client-urls", "http://"+address,
			"--listen-peer-urls", peer(i), "--initial-advertise-peer-urls", peer(i), "--initial-cluster", strings.Join(cluster, ","))
		cmd.Args, cmd.Env = append(cmd.Args, etcdSettings...), append(cmd.Environ(), etcdHeap)
		process.Launch(t, nil, cmd)
		addresses = append(addresses, address)
	}
	return addresses
}

// BenchmarkEtcd compares the key-value store with etcd: values of 100 bytes, 10,000 keys. The
// variables are as in BenchmarkPeers.
func BenchmarkEtcd(b *testing.B) {
	server := etcd.Program(b, "server")
	require.Equal(b, "etcd Version: "+version.Version, firstLine(b, server, "--version"), "not the etcd of go.mod")
	stores := keyStores(b, process.Binary(b), server)
	var reports []*report
	for pair := range slices.Chunk(stores, 2) {
		r := &report{yardstick: pair[1].name, kinds: []string{pair[0].name, pair[1].name}}
		for round := range rounds(b) {
			slices.Reverse(pair) // nobody is always the first
			if matches(b, "LEDGERD_KINDS", r.kinds[0]) {
				b.Run(fmt.Sprintf("%d/%s", round+1, r.kinds[0]), func(b *testing.B) { compareStores(b, pair, r) })
			}
		}
		reports = append(reports, r)
	}
	publish(b, rounds(b), reports...)
}

var keyOperations = []struct {
	name string
	do   func(context.Context, *clientv3.Client, string) error
}{
	{"puts", func(ctx context.Context, c *clientv3.Client, key string) error {
		_, err := c.Put(ctx, key, strings.Repeat("v", 100))
		return err
	}},
	{"gets", func(ctx context.Context, c *clientv3.Client, key string) error { _, err := c.Get(ctx, key); return err }},
}

// compareStores measures one round. The stores run side by side and take short turns, because the
// speed of a shared machine changes within seconds.
func compareStores(b *testing.B, stores []keyStore, r *report) {
	conns := make([][]*clientv3.Client, len(stores))
	for i, s := range stores {
		r.describe(s.name, s.about)
		conns[i] = connect(b, s.start(b, b.TempDir()), 32)
		repeat(b, conns[i], 64, 2*time.Second, keyOperations[0].do) // keys to read, and a grown heap
	}
	disk := fsyncs(b, b.TempDir())
	for _, clients := range []int{1, 64, 256} {
		turns, turn := 4, 500*time.Millisecond
		if clients == 1 { // needs no time to fill queues
			turns, turn = 8, 250*time.Millisecond
		}
		for _, op := range keyOperations {
			times, took := make([][]time.Duration, len(stores)), make([]time.Duration, len(stores))
			for n := range turns * len(stores) {
				i := n % len(stores)
				more, lasted := repeat(b, conns[i], clients, turn, op.do)
				times[i], took[i] = append(times[i], more...), took[i]+lasted
			}
			name := fmt.Sprintf("%s, %d clients", op.name, clients)
			for i, s := range stores {
				r.add(s.name, name, "1/s", float64(len(times[i]))/took[i].Seconds())
				r.add(s.name, name+", p99", "ms", milliseconds(quantile(slices.Sorted(slices.Values(times[i])), 0.99)))
			}
		}
	}
	for i, s := range stores {
		if matches(b, "LEDGERD_SCENARIOS", "watch") {
			r.latencies(s.name, "a change to 10,000 watchers", watched(b, conns[i][:20], 10_000, 10))
		}
	}
	r.fsyncs = append(r.fsyncs, disk()...)
}

// watched returns the times from a put to each of n watchers of the key, for some changes. Every
// watcher must see every change.
func watched(b *testing.B, conns []*clientv3.Client, n, changes int) []time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), 5*time.Minute)
	defer cancel()
	var begun [1000]atomic.Int64 // by change
	times := make([][]time.Duration, n)
	errs := make([]error, n)
	var ready, watching sync.WaitGroup
	ready.Add(n)
	for i := range n {
		events := conns[i%len(conns)].Watch(ctx, "watched", clientv3.WithCreatedNotify())
		watching.Go(func() {
			if created := <-events; !created.Created {
				errs[i] = fmt.Errorf("not created: %w", created.Err())
			}
			ready.Done()
			for len(times[i]) < changes && errs[i] == nil {
				got, open := <-events
				if !open || got.Err() != nil {
					errs[i] = fmt.Errorf("the watch ended after %d changes: %w", len(times[i]), got.Err())
					return
				}
				for _, e := range got.Events {
					change, err := strconv.Atoi(string(e.Kv.Value))
					if err != nil || change != len(times[i]) {
						errs[i] = fmt.Errorf("change %s instead of %d", e.Kv.Value, len(times[i]))
						return
					}
					times[i] = append(times[i], time.Duration(time.Now().UnixNano()-begun[change].Load()))
				}
			}
		})
	}
	ready.Wait()
	for change := range changes {
		begun[change].Store(time.Now().UnixNano())
		_, err := conns[0].Put(ctx, "watched", strconv.Itoa(change))
		require.NoError(b, err)
		time.Sleep(500 * time.Millisecond)
	}
	watching.Wait()
	for _, err := range errs {
		require.NoError(b, err)
	}
	return slices.Concat(times...)
}

// connect returns n clients, each connected to all addresses.
func connect(b *testing.B, addresses []string, n int) (all []*clientv3.Client) {
	b.Helper()
	for range n {
		c, err := clientv3.New(clientv3.Config{Endpoints: addresses, DialTimeout: testenv.Timeout, Logger: zap.NewNop()})
		require.NoError(b, err)
		b.Cleanup(func() { c.Close() })
		require.Eventually(b, func() bool {
			ctx, cancel := context.WithTimeout(b.Context(), time.Second)
			defer cancel()
			_, err := c.Get(ctx, "x")
			return err == nil
		}, testenv.Timeout, 50*time.Millisecond)
		all = append(all, c)
	}
	return all
}

// repeat lets clients repeat an operation for a time, each as soon as the last one is answered.
func repeat[C any](b *testing.B, conns []C, clients int, lasting time.Duration, do func(context.Context, C, string) error) ([]time.Duration, time.Duration) {
	b.Helper()
	times := make([][]time.Duration, clients)
	errs := make([]error, clients)
	var running sync.WaitGroup
	begun := time.Now()
	for i := range clients {
		running.Go(func() {
			for time.Since(begun) < lasting && errs[i] == nil {
				from := time.Now()
				errs[i] = do(b.Context(), conns[i%len(conns)], fmt.Sprintf("key-%05d", rand.N(10_000)))
				times[i] = append(times[i], time.Since(from))
			}
		})
	}
	running.Wait()
	took := time.Since(begun)
	var all []time.Duration
	for i := range clients {
		require.NoError(b, errs[i])
		all = append(all, times[i]...)
	}
	return all, took
}
