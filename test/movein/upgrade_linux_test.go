package movein

import (
	"context"
	"fmt"
	"math/big"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// nextReleases are the edits that make later releases of this source. Each of them lets the shortest
// lease live two seconds longer. The variable LATER_RULES says how many releases later the binary is.
var nextReleases = map[string][]string{
	"apps/kv/lessor.go": {
		"type lessor struct {", "type lessor struct {\nrules uint32",
		"max(ttl, minTTL)", "max(ttl, minTTL+2*int64(l.rules-Rules))",
	},
	"apps/kv/store.go": {"s.leases.setClock(b.Clock.Now())", "s.leases.rules = b.Rules\ns.leases.setClock(b.Clock.Now())"},
	"apps/kv/etcd/app.go": {
		"Rules: kv.Rules,", `Rules: kv.Rules + uint32(later.Getenv("LATER_RULES")[0]-'0'),`,
		"import (", "import (\nlater \"os\"",
	},
}

// A writer repeats a write until it is acknowledged, and then goes on to the next one.
type writer struct {
	name  string
	done  atomic.Int64 // the writes from 0 up to here are acknowledged
	pause time.Duration
}

// write runs a writer until ctx ends. An attempt that fails or takes a second goes to the next of four nodes.
func (w *writer) write(ctx context.Context, attempt func(ctx context.Context, node int, number int64) error) {
	for node, last := 0, time.Now(); wait.Sleep(ctx, 50*time.Millisecond) == nil; {
		one, cancel := context.WithTimeout(ctx, time.Second)
		err := attempt(one, node, w.done.Load())
		if cancel(); err != nil {
			node = (node + 1) % 4
			continue
		}
		w.done.Add(1)
		w.pause, last = max(w.pause, time.Since(last)), time.Now()
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestUpgrade follows docs/upgrade.md with four members and new rules for leases: an upgrade of the
// binaries, a return, a second upgrade, and its signed step. Real programs work all the time. After one more
// release, a new node replays the whole log. The test reports the longest pause of each writer.
func TestUpgrade(t *testing.T) {
	testenv.Shard(t, "operations")
	s := newSite(t, "kube-apiserver", "kubectl", "vault")
	next, dir := process.Edited(t, nextReleases), filepath.Join(postgres.TempDir(t), "net")
	releases := [3][]string{{"env", process.Binary(t)}, {"env", "LATER_RULES=1", next}, {"env", "LATER_RULES=2", next}}
	network := process.Init(t, process.Binary(t), dir, 4, "--observers", "1", "--apps", "kv,postgres,topics,zookeeper", "--permissioned=false")
	addresses := func(port int) []string { return network.Addresses(port)[:4] }
	observer := network.Nodes[4]
	nodes := network.Nodes[:4]
	network.Start(nodes...)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	kubectl, flags := s.kubernetesFlags()
	s.start("kube-apiserver --etcd-servers http://" + strings.Join(addresses(process.PortKV), ",http://") + flags)
	s.await(kubectl + "get --raw /readyz")
	version := s.await(kubectl + "create configmap first -o jsonpath={.metadata.resourceVersion}")
	objects := s.start(kubectl + "get --request-timeout 0 --raw '/api/v1/namespaces/default/configmaps?watch=1&resourceVersion=" + version + "'")
	active := s.startVault(fmt.Sprintf("storage \"zookeeper\" {\naddress = %q\npath = \"vault/\"\n}", strings.Join(addresses(process.PortZooKeeper), ",")))
	s.initVault(active)
	sql := addresses(process.PortSQL)
	postgres.Exec(t, postgres.Connect(t, postgres.URL(sql[0], "postgres")), "CREATE TABLE writes (id bigint PRIMARY KEY)")
	postgres.Run(t, "pgbench", "--initialize", postgres.URL(sql[0], "postgres"))
	sessions := zookeeper.StartTraffic(t, 2, addresses(process.PortZooKeeper)...)
	kv := must(clientv3.New(clientv3.Config{Endpoints: addresses(process.PortKV), Logger: zap.NewNop()}))
	defer kv.Close()
	lock := concurrency.NewMutex(must(concurrency.NewSession(kv, concurrency.WithTTL(10))), "/lock")
	require.NoError(t, lock.Lock(ctx))
	changes := kv.Watch(t.Context(), "/write/", clientv3.WithPrefix(), clientv3.WithRev(lock.Header().Revision))
	kafka := must(kgo.NewClient(kgo.SeedBrokers(addresses(process.PortKafka)...), kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("writes"), kgo.MetadataMinAge(250*time.Millisecond)))
	defer kafka.Close()
	must(kadm.NewClient(kafka).CreateTopic(ctx, 1, -1, nil, "writes"))

	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	var consumed sync.Map
	working.Go(func() {
		for ctx.Err() == nil {
			kafka.PollFetches(ctx).EachRecord(func(r *kgo.Record) { consumed.Store(string(r.Value), true) })
		}
	})
	working.Go(func() { // pgbench ends with its connection
		for i := 0; wait.Sleep(ctx, 200*time.Millisecond) == nil; i++ {
			_ = exec.CommandContext(ctx, "pgbench", "--no-vacuum", "--rate=10", "--time=600", postgres.URL(sql[i%4], "postgres")).Run()
		}
	})
	puts, messages, rows, transfers := &writer{name: "puts"}, &writer{name: "messages"}, &writer{name: "rows"}, &writer{name: "transfers"}
	working.Go(func() {
		puts.write(ctx, func(ctx context.Context, _ int, number int64) error {
			_, err := kv.Put(ctx, fmt.Sprint("/write/", number), "")
			return err
		})
	})
	working.Go(func() {
		messages.write(ctx, func(ctx context.Context, _ int, number int64) error {
			return kafka.ProduceSync(ctx, &kgo.Record{Topic: "writes", Value: fmt.Append(nil, number)}).FirstErr()
		})
	})
	working.Go(func() {
		var conn *pgx.Conn
		rows.write(ctx, func(ctx context.Context, node int, number int64) (err error) {
			if conn == nil {
				conn, err = pgx.Connect(ctx, postgres.URL(sql[node], "postgres"))
			}
			if err == nil {
				if _, err = conn.Exec(ctx, "INSERT INTO writes VALUES ($1) ON CONFLICT DO NOTHING", number); err != nil {
					conn, _ = nil, conn.Close(ctx)
				}
			}
			return err
		})
	})
	key, receiver := network.Keys(t)[0], common.Address{0xb0}
	working.Go(func() {
		transfers.write(ctx, func(ctx context.Context, node int, number int64) error {
			c := must(ethclient.Dial(network.Nodes[node].HTTP))
			defer c.Close()
			tx := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)),
				&types.LegacyTx{Nonce: uint64(number), Gas: 21_000, GasPrice: big.NewInt(2e9), To: &receiver, Value: common.Big1})
			if _, err := c.SendTransactionSync(ctx, tx, nil); err == nil {
				return nil
			}
			_, err := c.TransactionReceipt(ctx, tx.Hash()) // of an earlier attempt
			return err
		})
	})

	var stages []string
	// stage lets each program write. It also takes a key as soon as a lease has ended: the replay of that
	// command would fail under the next rules.
	stage := func(name string, leaseSeconds int64) {
		stages = append(stages, name)
		s.await(kubectl + "create configmap " + name)
		s.await(active.cli + "kv put secret/" + name + " value=" + name)
		ctx := testenv.Context(t)
		lease := must(kv.Grant(ctx, 1))
		require.Equal(t, leaseSeconds, lease.TTL, name)
		must(kv.Put(ctx, "/stage/"+name, "leased", clientv3.WithLease(lease.ID)))
		testenv.Eventually(t, "the lease ends", func() bool {
			time.Sleep(100 * time.Millisecond)
			return must(kv.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision("/stage/"+name), "=", 0)).Then(clientv3.OpPut("/stage/"+name, "taken")).Commit()).Succeeded
		})
	}
	follow := func(release int, heading string) (string, error) {
		_, command, _ := strings.Cut(guide.Section(t, "docs/upgrade.md", heading), "a$ ledgerd log ")
		command, _, _ = strings.Cut(command, "\n")
		oneOwner := strings.NewReplacer("--home node", "--rpc "+network.Nodes[0].HTTP, "--propose ", "", "node/admin.key", filepath.Join(dir, "admin.key"))
		return s.try(strings.Join(releases[release], " ") + " log " + oneOwner.Replace(command))
	}
	replace := func(release int, some ...int) {
		for _, i := range some {
			nodes[i].Terminate(t)
			nodes[i].Node = process.Start(t, exec.Command("env", append(releases[release][1:], "start", "--home", network.Nodes[i].Home)...))
			s.await(fmt.Sprintf("curl -f %s/readyz", network.Nodes[i].HTTP))
			require.NoError(t, postgres.Connect(t, postgres.Standby(postgres.URL(sql[i], "postgres"))).Close(ctx))
		}
	}
	stage("old", 2)
	replace(1, 0, 1)
	_, err := follow(1, "3. Sign")
	require.ErrorContains(t, err, "node2 cannot follow the upgrade")
	replace(1, 2, 3)
	stage("new", 2)
	replace(0, 0, 1, 2, 3)
	stage("returned", 2)
	replace(1, 0, 1, 2, 3)
	t.Log(must(follow(1, "1. Replace the binaries")))
	report := must(follow(1, "2. Rehearse"))
	t.Log(report)
	require.Contains(t, report, "the comparisons hold -> the comparisons fail")
	must(follow(1, "3. Sign"))
	stage("signed", 4)
	replace(2, 0, 1, 2, 3)
	must(follow(2, "3. Sign"))
	stage("later", 6)

	written := messages.done.Load()
	testenv.Eventually(t, "the consumer has each message", func() bool {
		for number := range written {
			if _, has := consumed.Load(fmt.Sprint(number)); !has {
				return false
			}
		}
		return true
	})
	stop()
	working.Wait()
	for _, w := range []*writer{puts, messages, rows, transfers} {
		t.Logf("%d %s, longest pause %v", w.done.Load(), w.name, w.pause.Round(time.Millisecond))
		require.NotZero(t, w.done.Load(), w.name)
	}
	ctx = testenv.Context(t)
	require.NoError(t, sessions.Finish())
	require.True(t, must(kv.Txn(ctx).If(lock.IsOwner()).Commit()).Succeeded, "the lock is still held")
	for seen := make(map[string]bool); int64(len(seen)) < puts.done.Load(); {
		answer := testenv.Receive(t, changes)
		require.NoError(t, answer.Err())
		for _, event := range answer.Events {
			seen[string(event.Kv.Key)] = true
		}
	}
	database := postgres.Connect(t, postgres.URL(sql[0], "postgres"))
	require.Equal(t, rows.done.Load(), postgres.Value[int64](t, database, "SELECT count(*) FROM writes WHERE id < $1", rows.done.Load()))
	require.Positive(t, postgres.Value[int64](t, database, "SELECT count(*) FROM pgbench_history"))
	postgres.CheckBalances(t, database)
	require.GreaterOrEqual(t, must(nodes[0].Client.BalanceAt(ctx, receiver, nil)).Int64(), transfers.done.Load())
	require.Equal(t, 1, strings.Count(active.Stderr(), "acquired lock, enabling active operation"), "Vault has kept its lock")
	for _, name := range stages {
		require.Equal(t, name, s.run(active.cli+"kv get -field value secret/"+name))
		testenv.Eventually(t, "kubectl's watch has "+name, func() bool { return strings.Contains(objects.Stderr(), `"name":"`+name+`"`) })
	}

	fresh := process.Start(t, exec.Command("env", append(releases[2][1:], "start", "--home", observer.Home)...))
	replayed := must(clientv3.New(clientv3.Config{Endpoints: []string{fresh.KV}, Logger: zap.NewNop()}))
	defer replayed.Close()
	taken := must(replayed.Get(ctx, "/stage/", clientv3.WithPrefix()))
	require.Equal(t, must(kv.Get(ctx, "/stage/", clientv3.WithPrefix())).Kvs, taken.Kvs)
	require.Len(t, taken.Kvs, len(stages))
	// The members sign a snapshot only if they have its state hashes.
	require.NoError(t, fresh.Client.Client().CallContext(ctx, nil, "log_snapshot"))
	fresh.Terminate(t)
	require.NotRegexp(t, "too few members have signed|diverged|application restored", fresh.Stderr())
	_, messagesOfOld, code := process.Run(t, process.Binary(t), "start", "--home", observer.Home)
	require.Equal(t, 81, code, messagesOfOld)
}
