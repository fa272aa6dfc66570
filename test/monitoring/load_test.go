// Package monitoring tests the metrics, the alert rules and the dashboard with real nodes and a real
// Prometheus.
package monitoring

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// allApps are the flags of a network with every application.
var allApps = []string{"--engine", "raft", "--apps", "counter,kv,postgres,topics,zookeeper"}

// A client uses one protocol of a network's first node. Only one goroutine may call it.
type client struct {
	good func(ctx context.Context, i int) error // the i-th request, which should succeed
	bad  func(ctx context.Context) error        // a request that the node must refuse
}

// keys is the number of keys, znodes and rows that the clients overwrite.
const keys = 1000

// connect returns a client for each value of the label protocol.
func connect(t *testing.T, n *process.Cluster) map[string]client {
	address := func(offset int) string { return n.Addresses(offset)[0] }
	value := strings.Repeat("v", 256)

	eth, err := ethclient.Dial(n.Nodes[0].HTTP)
	require.NoError(t, err)
	t.Cleanup(eth.Close)
	socket, err := ethclient.Dial("ws://" + address(0))
	require.NoError(t, err)
	t.Cleanup(socket.Close)
	key, signer, nonce := n.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID)), uint64(0)

	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{address(process.PortKV)}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { etcd.Close() })

	tree, _, err := zk.Connect([]string{address(process.PortZooKeeper)}, 30*time.Second, zk.WithLogger(silent{}))
	require.NoError(t, err)
	t.Cleanup(tree.Close)

	kafka, err := kgo.NewClient(kgo.SeedBrokers(address(process.PortKafka)), kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("orders"),
		kgo.ProducerLinger(0), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.AutoCommitInterval(time.Second), kgo.MetadataMinAge(100*time.Millisecond))
	require.NoError(t, err)
	t.Cleanup(kafka.Close)

	embedded := postgres.Connect(t, postgres.URL(address(process.PortSQL), "ledger"))
	own := postgres.Connect(t, postgres.URL(address(process.PortSQL), "postgres"))
	postgres.Exec(t, own, "CREATE TABLE notes (id int PRIMARY KEY, note text)")

	return map[string]client{
		"jsonrpc": {func(ctx context.Context, i int) error {
			to := common.BigToAddress(big.NewInt(int64(1<<20 + i%keys)))
			err := eth.SendTransaction(ctx, types.MustSignNewTx(key, signer, &types.LegacyTx{Nonce: nonce, To: &to, Value: big.NewInt(1), Gas: 21_000, GasPrice: new(big.Int)}))
			if err == nil {
				nonce++
			}
			return err
		}, func(ctx context.Context) error { return eth.Client().CallContext(ctx, nil, "eth_nonsense") }},
		"jsonrpc-websocket": {
			func(ctx context.Context, _ int) error { return second(socket.BlockNumber(ctx)) },
			func(ctx context.Context) error { return socket.Client().CallContext(ctx, nil, "eth_getBalance") },
		},
		"feed": {
			func(ctx context.Context, _ int) error {
				return fetch(ctx, "GET", address(0)+"/feed/sse?kind=block", "")
			},
			func(ctx context.Context) error { return fetch(ctx, "GET", address(0)+"/feed/sse?kind=nonsense", "") },
		},
		"etcd": {func(ctx context.Context, i int) error {
			put, err := etcd.Put(ctx, fmt.Sprint("/keys/", i%keys), value)
			if err == nil && i%(10*keys) == 10*keys-1 { // as Kubernetes does
				_, err = etcd.Compact(ctx, put.Header.Revision)
			}
			return err
		}, func(ctx context.Context) error { return second(etcd.Revoke(ctx, 1)) }},
		"etcd-json": {
			func(ctx context.Context, _ int) error {
				return fetch(ctx, "POST", address(process.PortKV)+"/v3/kv/range", `{"key":"aw=="}`)
			},
			func(ctx context.Context) error { return fetch(ctx, "POST", address(process.PortKV)+"/v3/kv/put", `{}`) },
		},
		"zookeeper": {func(_ context.Context, i int) error {
			path := fmt.Sprint("/node", i%keys)
			if i < keys {
				return second(tree.Create(path, []byte(value), 0, zk.WorldACL(zk.PermAll)))
			}
			return second(tree.Set(path, []byte(value), -1))
		}, func(context.Context) error { return tree.Delete("/none", -1) }},
		"kafka": {func(ctx context.Context, _ int) error {
			kafka.PollFetches(nil) //nolint:staticcheck // nil takes what has arrived, without waiting
			return kafka.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr()
		}, func(ctx context.Context) error {
			return kafka.ProduceSync(ctx, &kgo.Record{Topic: "not a name"}).FirstErr()
		}},
		"sql": {
			func(ctx context.Context, _ int) error {
				return second(embedded.Exec(ctx, "SELECT number FROM chain.blocks ORDER BY number DESC LIMIT 1"))
			},
			func(ctx context.Context) error { return second(embedded.Exec(ctx, "SELECT * FROM missing")) },
		},
		"postgres": {func(ctx context.Context, i int) error {
			return second(own.Exec(ctx, "INSERT INTO notes VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET note = $2", i%keys, value))
		}, func(ctx context.Context) error { return second(own.Exec(ctx, "TABLE missing")) }},
		"http": {
			func(ctx context.Context, _ int) error {
				return fetch(ctx, "POST", address(testnet.PortApps)+"/counters/visits", "")
			},
			func(ctx context.Context) error {
				return fetch(ctx, "GET", address(testnet.PortApps)+"/counters/none", "")
			},
		},
	}
}

type silent struct{}

func (silent) Printf(string, ...any) {}

func second[T any](_ T, err error) error { return err }

// fetch makes an HTTP request that must get the status 200. It leaves a stream at once.
func fetch(ctx context.Context, method, url, body string) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+url, strings.NewReader(body))
	if err != nil {
		return err
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if strings.HasPrefix(answer.Header.Get("Content-Type"), "text/event-stream") {
		return nil
	}
	if text, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", answer.Status, text)
	}
	return nil
}

// load makes each client send up to perSecond requests a second, one at a time. stop returns the number
// of successes by protocol, and the first error of each client.
func load(t *testing.T, clients map[string]client, perSecond int) (stop func() (map[string]int, error)) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var mu sync.Mutex
	done, failures := make(map[string]int), make(map[string]error)
	for name, c := range clients {
		pause := time.Second / time.Duration(perSecond)
		if name == "feed" { // each subscription takes a connection
			pause = time.Second
		}
		running.Go(func() {
			i := 0
			for range wait.Ticks(ctx, pause) {
				limited, cancel := context.WithTimeout(context.Background(), testenv.Timeout)
				err := c.good(limited, i)
				cancel()
				mu.Lock()
				if i++; err == nil {
					done[name]++
				} else if failures[name] == nil {
					failures[name] = fmt.Errorf("%s: %w", name, err)
				}
				mu.Unlock()
			}
		})
	}
	t.Cleanup(func() { cancel(); running.Wait() })
	return func() (_ map[string]int, err error) {
		cancel()
		running.Wait()
		for failure := range maps.Values(failures) {
			err = errors.Join(err, failure)
		}
		return done, err
	}
}
