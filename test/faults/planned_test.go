package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A crowd has long-lived clients that know all nodes, and that begin at the node that will leave.
type crowd struct {
	t       *testing.T
	nodes   []*process.Replica // the first one leaves
	writers []*steadyWriter
	checks  []func() // after the writers have ended
}

// A steadyWriter makes the writes 0, 1, 2 and so on.
type steadyWriter struct {
	name  string
	write func(ctx context.Context, i int64) error
	done  atomic.Int64
	pause atomic.Int64 // the longest time between two writes, in nanoseconds
}

// errAgain stands for an error after which the protocol leaves the repetition to the program.
var errAgain = errors.New("again")

func (c *crowd) add(name string, write func(context.Context, int64) error) *steadyWriter {
	c.writers = append(c.writers, &steadyWriter{name: name, write: write})
	return c.writers[len(c.writers)-1]
}

func (c *crowd) addresses(offset int) (all []string) {
	for _, n := range c.nodes {
		all = append(all, n.Address(offset))
	}
	return all
}

// run writes until running ends, or until a final error.
func (w *steadyWriter) run(running context.Context, t *testing.T) {
	last, ctx := time.Now(), testenv.Context(t)
	for range wait.Ticks(running, 20*time.Millisecond) {
		if err := w.write(ctx, w.done.Load()); errors.Is(err, errAgain) {
			continue
		} else if !assert.NoError(t, err, w.name) {
			return
		}
		w.pause.Store(max(w.pause.Load(), int64(time.Since(last))))
		w.done.Add(1)
		last = time.Now()
	}
}

// advance waits until each writer has made some more writes.
func (c *crowd) advance() {
	for _, w := range c.writers {
		want := w.done.Load() + 4
		testenv.Eventually(c.t, w.name+" writes", func() bool { return w.done.Load() >= want || c.t.Failed() })
	}
}

// TestPlannedChanges: clients of all five protocols get no final error when their node is removed, becomes
// an observer or stops, and write again within 10 s. That node is also PostgreSQL's writer.
func TestPlannedChanges(t *testing.T) {
	testenv.Shard(t, "faults")
	for name, change := range map[string]func(t *testing.T, leaves, stays *process.Replica){
		"removed": func(t *testing.T, leaves, stays *process.Replica) {
			stays.Reconfigure("--remove", leaves.Name)
			testenv.Eventually(t, "balancers learn of it", func() bool { return strings.Contains(leaves.Page("/readyz"), "was removed") })
			require.Contains(t, exchange(t, leaves.Address(process.PortKV), "GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n", 12), "503")
		},
		"observer": func(t *testing.T, leaves, stays *process.Replica) {
			stays.Reconfigure("--remove", leaves.Name, "--add-observer", leaves.Name)
			testenv.Eventually(t, "an observer is ready", func() bool { return leaves.Page("/readyz") == "ready\n" })
			port := leaves.Address(process.PortZooKeeper)
			testenv.Eventually(t, "ZooKeeper's read-only mode", func() bool { return exchange(t, port, "isro", 2) == "ro" })
			hello := "\x00\x00\x00\x1d" + strings.Repeat("\x00", 28) + "\x01" // a new session that allows this mode
			require.Equal(t, "\x01", exchange(t, port, hello, 41)[40:])
		},
		"stopped": func(t *testing.T, leaves, _ *process.Replica) { leaves.Terminate(t) },
	} {
		t.Run(name, func(t *testing.T) {
			n := postgres.StartNetwork(t, process.Binary(t), "--apps", "kv,zookeeper,topics")
			first := n.Writer(t, 0)
			c := &crowd{t: t, nodes: slices.Concat(n.Nodes[first:], n.Nodes[:first])}
			c.useKafka()
			c.useEtcd()
			c.useZooKeeper()
			c.usePostgres()
			c.useEthereum(n.Cluster)

			running, stop := context.WithCancel(t.Context())
			var writing sync.WaitGroup
			defer writing.Wait()
			defer stop()
			for _, w := range c.writers {
				writing.Go(func() { w.run(running, t) })
			}
			c.advance()
			for _, w := range c.writers {
				w.pause.Store(0)
			}
			change(t, c.nodes[0], c.nodes[1])
			c.advance()
			stop()
			writing.Wait()
			for _, w := range c.writers {
				pause := time.Duration(w.pause.Load()).Round(10 * time.Millisecond)
				t.Logf("%s: %d writes, longest pause %v", w.name, w.done.Load(), pause)
				assert.Less(t, pause, testenv.Full[time.Duration](20, 10)*time.Second, w.name) // a shard shares its machine
			}
			for _, check := range c.checks {
				check()
			}
			if name != "stopped" {
				c.askFormerBroker()
			}
		})
	}
}

// exchange sends a request on a new connection, and returns the first bytes of the answer.
func exchange(t *testing.T, address, request string, bytes int) string {
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, request)
	require.NoError(t, errors.Join(err, conn.SetDeadline(time.Now().Add(testenv.Timeout))))
	answer := make([]byte, bytes)
	_, err = io.ReadFull(conn, answer)
	require.NoError(t, err)
	return string(answer)
}

// useKafka adds clients of franz-go, which must see no error at all.
func (c *crowd) useKafka() {
	t, ctx, brokers := c.t, testenv.Context(c.t), c.addresses(process.PortKafka)
	admin := kadm.NewClient(dialKafka(t, brokers))
	// The leaving node leads partition 0 of a topic with this name, and coordinates such a group or transaction.
	var name string
	testenv.Eventually(t, "a name of the leaving node", func() bool {
		name += "n"
		all, err := admin.BrokerMetadata(ctx)
		return err == nil && len(all.Brokers) == 3 && int(admin.FindGroupCoordinators(ctx, name)[name].NodeID) == c.nodes[0].Index+1
	})
	require.NoError(t, errorOf(admin.CreateTopic(ctx, 1, 1, nil, name)))

	producer := dialKafka(t, brokers, kgo.DefaultProduceTopic(name))
	plain := c.add("Kafka producer", func(ctx context.Context, _ int64) error {
		return producer.ProduceSync(ctx, kgo.StringRecord("m")).FirstErr()
	})
	tx := dialKafka(t, brokers, kgo.DefaultProduceTopic(name), kgo.TransactionalID(name))
	committed := c.add("Kafka transactions", func(ctx context.Context, _ int64) error {
		return errors.Join(tx.BeginTransaction(), tx.ProduceSync(ctx, kgo.StringRecord("m")).FirstErr(), tx.EndTransaction(ctx, kgo.TryCommit))
	})
	consumer := dialKafka(t, brokers, kgo.ConsumeTopics(name), kgo.ConsumerGroup(name), kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	var consumed int64
	c.add("Kafka group", func(ctx context.Context, _ int64) error {
		fetches := consumer.PollFetches(nil) //nolint:staticcheck // without a context, the call does not wait
		if consumed += int64(fetches.NumRecords()); fetches.Empty() {
			return cmp.Or(fetches.Err(), errAgain)
		}
		return errors.Join(fetches.Err(), consumer.CommitUncommittedOffsets(ctx))
	})
	c.add("Kafka admin", func(ctx context.Context, i int64) error {
		_, err := admin.CreateTopic(ctx, 1, 1, nil, fmt.Sprint("t", i))
		if errors.Is(err, kerr.TopicAlreadyExists) { // the library has repeated a request whose answer was lost
			return nil
		}
		return err
	})
	c.checks = append(c.checks, func() {
		want := plain.done.Load() + committed.done.Load()
		for consumed < want && ctx.Err() == nil {
			consumed += int64(consumer.PollFetches(ctx).NumRecords())
		}
		require.Equal(t, want, consumed)
	})
}

// askFormerBroker sends the requests that the clients send to the leaving node only by chance.
func (c *crowd) askFormerBroker() {
	t, ctx := c.t, testenv.Context(c.t)
	broker := dialKafka(t, c.addresses(process.PortKafka)[:1]).SeedBrokers()[0]
	create := kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "late", NumPartitions: 1, ReplicationFactor: 1}}}
	created, err := create.RequestWith(ctx, broker)
	require.NoError(t, err)
	require.Equal(t, kerr.NotController.Code, created.Topics[0].ErrorCode)
	beat, err := (&kmsg.HeartbeatRequest{Group: "g"}).RequestWith(ctx, broker)
	require.NoError(t, err)
	require.Equal(t, kerr.NotCoordinator.Code, beat.ErrorCode)
}

// useEtcd adds etcd's client, which must see no error at all. It sends its calls to the nodes in turn.
func (c *crowd) useEtcd() {
	t, ctx, endpoints := c.t, testenv.Context(c.t), c.addresses(process.PortKV)
	store := dialStore(t, clientv3.Config{Endpoints: endpoints[:1]})
	events := store.Watch(ctx, "k", clientv3.WithCreatedNotify())
	require.True(t, testenv.Receive(t, events).Created)
	lease, err := store.Grant(ctx, 10)
	require.NoError(t, err)
	renewals, err := store.KeepAlive(ctx, lease.ID)
	require.NoError(t, err)
	require.NotNil(t, testenv.Receive(t, renewals))
	store.SetEndpoints(endpoints...)
	c.add("etcd put and watch", func(ctx context.Context, i int64) error {
		if _, err := store.Put(ctx, "k", "v", clientv3.WithLease(lease.ID)); err != nil {
			return err
		}
		if got := <-events; len(got.Events) != 1 || got.Events[0].Kv.Version != i+1 {
			return errors.Join(got.Err(), fmt.Errorf("events of put %d: %v", i, got.Events))
		}
		return nil
	})
	c.add("etcd lease", func(ctx context.Context, _ int64) error { return errorOf(store.KeepAliveOnce(ctx, lease.ID)) })
	c.checks = append(c.checks, func() {
		for range len(renewals) + 1 {
			require.NotNil(t, testenv.Receive(t, renewals))
		}
	})
}

// useZooKeeper adds a busy session and an idle one. They may lose their connections, but not their nodes.
func (c *crowd) useZooKeeper() {
	t, servers := c.t, c.addresses(process.PortZooKeeper)
	busy, idle := dialTree(t, servers...), dialTree(t, servers...)
	require.NoError(t, errorOf(busy.Create("/busy", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))))
	require.NoError(t, errorOf(idle.Create("/idle", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))))
	c.add("ZooKeeper", func(context.Context, int64) error {
		_, err := busy.Set("/busy", nil, -1)
		if errors.Is(err, zk.ErrConnectionClosed) || errors.Is(err, zk.ErrNoServer) || errors.As(err, new(*net.OpError)) {
			return errAgain
		}
		return err
	})
	c.checks = append(c.checks, func() {
		require.NotEqual(t, servers[0], idle.Server(), "the idle session has moved")
		require.NoError(t, errorOf(dialTree(t, servers...).Set("/idle", nil, -1)), "a new session")
	})
}

// usePostgres adds a client of pgx that replaces a closed connection, as a pool does.
func (c *crowd) usePostgres() {
	t, url := c.t, postgres.URL(strings.Join(c.addresses(process.PortSQL), ","), "postgres")
	conn := postgres.Connect(t, url)
	postgres.Exec(t, conn, "CREATE TABLE t (i bigint PRIMARY KEY)")
	for _, address := range c.addresses(process.PortSQL)[1:] { // a new network is still making its standbys
		standby := postgres.Connect(t, postgres.Standby(postgres.URL(address, "postgres")))
		testenv.Retry(t, "the standby follows", func() error { return errorOf(standby.Exec(t.Context(), "SELECT FROM t")) })
		require.NoError(t, standby.Close(t.Context()))
	}
	w := c.add("PostgreSQL", func(ctx context.Context, i int64) error {
		if conn.IsClosed() {
			next, err := pgx.Connect(ctx, url)
			if err != nil {
				return err
			}
			conn = next
		}
		_, err := conn.Exec(ctx, "INSERT INTO t VALUES ($1) ON CONFLICT DO NOTHING", i)
		if refusal, ok := errors.AsType[*pgconn.PgError](err); err != nil && conn.IsClosed() && (!ok || refusal.Code == "57P01") {
			return errAgain
		}
		return err
	})
	c.checks = append(c.checks, func() {
		defer conn.Close(t.Context())
		require.Equal(t, w.done.Load(), postgres.Value[int64](t, conn, "SELECT count(*) FROM t"))
	})
}

// useEthereum adds go-ethereum's client. It knows one node, so the test turns to the next one after a
// failed connection or the code -32005. It never repeats a transaction that has got a hash.
func (c *crowd) useEthereum(n *process.Cluster) {
	t, key := c.t, n.Keys(c.t)[0]
	client, err := ethclient.Dial(c.nodes[0].HTTP)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	price, err := client.SuggestGasPrice(t.Context())
	require.NoError(t, err)
	next := c.nodes[1].Client
	w := c.add("Ethereum", func(ctx context.Context, i int64) error {
		tx := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(1337)), &types.LegacyTx{Nonce: uint64(i), To: &common.Address{1}, Gas: 21_000, GasPrice: price})
		err := client.SendTransaction(ctx, tx)
		if refusal, ok := errors.AsType[gethrpc.Error](err); err != nil && client != next && (!ok || refusal.ErrorCode() == -32005) {
			client, err = next, errAgain
		}
		return err
	})
	c.checks = append(c.checks, func() {
		testenv.Eventually(t, "all accepted transactions are in blocks", func() bool {
			nonce, err := next.NonceAt(t.Context(), crypto.PubkeyToAddress(key.PublicKey), nil)
			return err == nil && int64(nonce) == w.done.Load()
		})
	})
}
