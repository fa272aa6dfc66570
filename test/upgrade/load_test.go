package upgrade

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	maxPause    = 5 * time.Second // between two acknowledged writes of a client, on an idle machine
	keptEvery   = 100
	attemptTime = 2 * time.Second // after which a client tries again
)

// A writer is a client that writes the numbers from 0 on. It repeats a number until it is acknowledged.
type writer struct {
	name string
	// write makes one attempt at a member. The members take turns, as behind a load balancer. The clients of
	// etcd, ZooKeeper and Kafka know all members, and choose by themselves.
	write  func(ctx context.Context, member, number int) error
	places []place // each gets every number
	pruned int     // of the numbers below, the places need only have the multiples of keptEvery

	mu struct {
		sync.Mutex
		done    int     // the numbers below are acknowledged
		served  []int   // the acknowledgements, by member
		errs    []error // the last error, by member
		longest pause   // in this phase
	}
}

// A place returns the numbers that a node has stored for a writer, in decimal. It may leave out those that are not wanted.
type place func(at *process.Replica, writer string, wanted []int) ([]string, error)

// A pause is the time between two acknowledgements.
type pause struct {
	time.Duration
	errs []string // the different errors within it
}

func (w *writer) run(ctx context.Context) {
	var errs []string
	for member, number, last := 0, w.mu.done, time.Now(); wait.Sleep(ctx, 100*time.Millisecond) == nil; member = (member + 1) % len(w.mu.served) {
		attempt, cancel := context.WithTimeout(ctx, attemptTime)
		err := w.write(attempt, member, number)
		cancel()
		w.mu.Lock()
		if err == nil {
			if since := time.Since(last); since > w.mu.longest.Duration {
				w.mu.longest = pause{since.Round(time.Millisecond), errs}
			}
			number, last, errs = number+1, time.Now(), nil
			w.mu.done, w.mu.served[member] = number, w.mu.served[member]+1
		} else if w.mu.errs[member] = err; !slices.Contains(errs, err.Error()) {
			errs = append(errs, err.Error())
		}
		w.mu.Unlock()
	}
}

// A load has a writer for each protocol, and for both ways to an atomic commit.
type load struct {
	*network
	writers []*writer
	stop    func() // returns when no writer runs
	chains  []*ethclient.Client
	keys    map[string]*ecdsa.PrivateKey // of the writers that pay
}

func (n *network) startLoad() *load {
	l := n.newLoad()
	l.start()
	return l
}

func (n *network) newLoad() *load {
	t, keys := n.t, n.Keys(n.t)
	l := &load{network: n, keys: map[string]*ecdsa.PrivateKey{"ethereum": keys[0], "sql-commit": keys[1]}}
	for member := range n.members {
		l.chains = append(l.chains, must(ethclient.Dial(n.rpc(member))))
	}
	kv, tree, kafka := l.dialEtcd(n.members...), l.dialZooKeeper(n.members...), l.dialKafka(n.members)
	l.writers = []*writer{
		{name: "ethereum", write: l.transfer, places: []place{l.inChain}},
		{name: "etcd", places: []place{l.inKeys}, write: func(ctx context.Context, _, number int) error {
			_, err := kv.Put(ctx, fmt.Sprint("/etcd/", number), "")
			return err
		}},
		{name: "zookeeper", places: []place{l.inTree}, write: func(_ context.Context, _, number int) error {
			return create(tree, fmt.Sprint("/zookeeper-writes/", number))
		}},
		{name: "kafka", places: []place{l.inTopic}, write: func(ctx context.Context, _, number int) error {
			return kafka.ProduceSync(ctx, &kgo.Record{Topic: "kafka", Value: fmt.Append(nil, number)}).FirstErr()
		}},
		{name: "postgres", places: []place{l.inTable}, write: l.transact(func(number int) string {
			return fmt.Sprintf("INSERT INTO writes VALUES ('postgres', %d)", number)
		})},
		{name: "outbox", places: []place{l.inTable, l.inTopic}, write: l.transact(func(number int) string {
			return fmt.Sprintf("INSERT INTO writes VALUES ('outbox', %d); SELECT topics.enqueue('outbox', 'key', '%[1]d')", number)
		})},
		{name: "sql-commit", places: []place{l.inTable, l.inKeys, l.inTree, l.inTopic, l.inChain}, write: l.transact(func(number int) string {
			return fmt.Sprintf(`INSERT INTO writes VALUES ('sql-commit', %d); SELECT kv.get_for_update('/sql-commit/%[1]d'), kv.put('/sql-commit/%[1]d', ''),
				zookeeper.create('/sql-commit-writes/%[1]d', ''), topics.publish('sql-commit', 'key', '%[1]d'), chain.send('%s')`,
				number, hexutil.Encode(must(l.payment("sql-commit", number).MarshalBinary())))
		})},
		{name: "log-commit", write: l.commit, places: []place{l.inKeys, l.inTree, l.inTopic}},
	}

	n.awaitColumn(n.sql(n.members[0], "shop", ""), "CREATE TABLE IF NOT EXISTS writes (writer text, number int, PRIMARY KEY (writer, number))")
	for _, name := range []string{"kafka", "outbox", "sql-commit", "log-commit"} {
		if _, err := kadm.NewClient(kafka).CreateTopic(testenv.Context(t), 1, -1, nil, name); !errors.Is(err, kerr.TopicAlreadyExists) {
			require.NoError(t, err)
		}
	}
	for _, name := range []string{"zookeeper", "sql-commit", "log-commit"} {
		testenv.Retry(t, "a znode for "+name, func() error { return create(tree, "/"+name+"-writes") })
	}
	l.stop = func() {}
	t.Cleanup(func() { kafka.Close(); tree.Close(); l.stop(); kv.Close() }) // the first two would wait for a node for ever
	return l
}

// start lets each writer continue with its first number that is not acknowledged.
func (l *load) start() {
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	for _, w := range l.writers {
		w.mu.served, w.mu.errs = make([]int, len(l.members)), make([]error, len(l.members))
		running.Go(func() { w.run(ctx) })
	}
	l.stop = func() { cancel(); running.Wait() }
}

func addresses(nodes []*process.Replica, port int) (all []string) {
	for _, r := range nodes {
		all = append(all, r.Address(port))
	}
	return all
}

func (l *load) dialEtcd(nodes ...*process.Replica) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: addresses(nodes, process.PortKV), TLS: l.shop, Logger: zap.NewNop()}))
}

func (l *load) dialZooKeeper(nodes ...*process.Replica) *zk.Conn {
	conn, _, err := zk.Connect(addresses(nodes, process.PortZooKeeper), 10*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(network, address string, timeout time.Duration) (net.Conn, error) {
			return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, network, address, l.shop)
		}))
	return must(conn, err)
}

// dialKafka returns a client that asks for another leader as soon as Kafka's own client does.
func (l *load) dialKafka(nodes []*process.Replica, more ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(more, kgo.SeedBrokers(addresses(nodes, process.PortKafka)...), kgo.DialTLSConfig(l.shop), kgo.MetadataMinAge(100*time.Millisecond))...))
}

// payment returns the same transaction for the same number, which is its nonce.
func (l *load) payment(writer string, number int) *types.Transaction {
	return types.MustSignNewTx(l.keys[writer], types.LatestSignerForChainID(big.NewInt(process.ChainID)),
		&types.LegacyTx{Nonce: uint64(number), Gas: 21_000, GasPrice: big.NewInt(2e9), To: &common.Address{0xb0}, Value: common.Big1})
}

func (l *load) transfer(ctx context.Context, member, number int) error {
	tx := l.payment("ethereum", number)
	_, err := l.chains[member].SendTransactionSync(ctx, tx, nil)
	if err != nil {
		if _, missing := l.chains[member].TransactionReceipt(ctx, tx.Hash()); missing == nil { // of an earlier attempt
			return nil
		}
	}
	return err
}

// create makes a znode, unless an earlier attempt has made it.
func create(tree *zk.Conn, path string) error {
	if _, err := tree.Create(path, nil, 0, zk.WorldACL(zk.PermAll)); !errors.Is(err, zk.ErrNodeExists) {
		return err
	}
	return nil
}

// transact returns the attempts of a writer that has a session at each member. Its statements begin with
// the row in the table writes, which fails if an earlier attempt has committed.
func (l *load) transact(statements func(number int) string) func(context.Context, int, int) error {
	conns := make([]*pgx.Conn, len(l.members))
	return func(ctx context.Context, member, number int) (err error) {
		if conns[member] == nil {
			if conns[member], err = pgx.ConnectConfig(ctx, l.sql(l.members[member], "shop", "")); err != nil {
				return err
			}
		}
		conn := conns[member]
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, statements(number))
			return err
		})
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.ConstraintName == "writes_pkey" {
			return nil
		} else if conn.IsClosed() {
			conns[member] = nil
		}
		return err
	}
}

type object = map[string]any

func put(key string) object {
	return object{"success": []object{{"requestPut": object{"key": []byte(key)}}}}
}

func (l *load) commit(ctx context.Context, member, number int) error {
	err := l.chains[member].Client().CallContext(ctx, new(logapi.Committed), "log_commit", object{
		"kv":        put(fmt.Sprint("/log-commit/", number)),
		"zookeeper": []object{{"op": "create", "path": fmt.Sprint("/log-commit-writes/", number)}},
		"topics":    []object{{"topic": "log-commit", "value": strconv.Itoa(number)}},
	})
	if refusal, ok := errors.AsType[interface {
		error
		ErrorData() any
	}](err); ok {
		if data, _ := refusal.ErrorData().(object); data["class"] == "exists" { // the znode of an earlier attempt
			return nil
		}
	}
	return err
}

func (l *load) inChain(at *process.Replica, writer string, wanted []int) (numbers []string, err error) {
	for _, number := range wanted {
		receipt, err := at.Client.TransactionReceipt(l.t.Context(), l.payment(writer, number).Hash())
		if err != nil {
			return nil, fmt.Errorf("the receipt of %d: %w", number, err)
		} else if receipt.Status == types.ReceiptStatusSuccessful {
			numbers = append(numbers, strconv.Itoa(number))
		}
	}
	return numbers, nil
}

func (l *load) inKeys(at *process.Replica, writer string, _ []int) (numbers []string, err error) {
	kv := l.dialEtcd(at)
	defer kv.Close()
	found, err := kv.Get(testenv.Context(l.t), "/"+writer+"/", clientv3.WithPrefix())
	for i := 0; err == nil && i < len(found.Kvs); i++ {
		numbers = append(numbers, path.Base(string(found.Kvs[i].Key)))
	}
	return numbers, err
}

func (l *load) inTree(at *process.Replica, writer string, _ []int) ([]string, error) {
	tree := l.dialZooKeeper(at)
	defer tree.Close()
	numbers, _, err := tree.Children("/" + writer + "-writes")
	return numbers, err
}

// inTopic reads by SQL, because a client of Kafka would go to the node that leads the partition.
func (l *load) inTopic(at *process.Replica, writer string, _ []int) ([]string, error) {
	return l.column(l.sql(at, "shop", standby), fmt.Sprintf("SELECT convert_from(value, 'UTF8') FROM topics.messages WHERE topic = '%s'", writer))
}

func (l *load) inTable(at *process.Replica, writer string, _ []int) ([]string, error) {
	return l.column(l.sql(at, "shop", standby), fmt.Sprintf("SELECT number::text FROM writes WHERE writer = '%s'", writer))
}

// awaitWrites waits until each member has acknowledged a further write of each writer.
func (l *load) awaitWrites() {
	l.t.Helper()
	before := make(map[*writer][]int)
	for _, w := range l.writers {
		w.mu.Lock()
		before[w] = slices.Clone(w.mu.served)
		w.mu.Unlock()
	}
	for _, w := range l.writers {
		testenv.Retry(l.t, "each member serves the writer "+w.name, func() error {
			w.mu.Lock()
			defer w.mu.Unlock()
			for member, served := range w.mu.served {
				if served < before[w][member]+2 { // the first may have begun earlier
					return fmt.Errorf("%s does not; its last error: %w", l.members[member].Name, w.mu.errs[member])
				}
			}
			return nil
		})
	}
}

// endPhase logs the longest pause of each writer since the last call. A single member pauses for its restart.
func (l *load) endPhase(name string) {
	l.t.Helper()
	l.awaitWrites()
	var report, causes strings.Builder
	for _, w := range l.writers {
		w.mu.Lock()
		longest := w.mu.longest
		w.mu.longest = pause{}
		w.mu.Unlock()
		if fmt.Fprintf(&report, " %s %v", w.name, longest.Duration); longest.Duration > maxPause && len(l.members) > 1 {
			fmt.Fprintf(&causes, "\n%s has met %q", w.name, longest.errs)
		}
	}
	l.t.Logf("%s, the longest pauses:%s%s", name, &report, &causes)
	if testenv.Full(false, true) { // a busy machine may be slower
		assert.Empty(l.t, causes.String(), "%s: a client has waited more than %v", name, maxPause)
	}
}

// check stops the writers, and finds each acknowledged write at each of the nodes.
func (l *load) check(nodes ...*process.Replica) {
	l.t.Helper()
	l.stop()
	for _, w := range l.writers {
		l.t.Logf("%s: %d writes are acknowledged", w.name, w.mu.done)
		var wanted []int
		for number := range w.mu.done {
			if number >= w.pruned || number%keptEvery == 0 {
				wanted = append(wanted, number)
			}
		}
		for _, r := range nodes {
			for i, stored := range w.places {
				testenv.Retry(l.t, fmt.Sprintf("%s has the writes of %s in place %d", r.Name, w.name, i), func() error {
					numbers, err := stored(r, w.name, wanted)
					slices.Sort(numbers)
					for _, number := range wanted {
						if _, found := slices.BinarySearch(numbers, strconv.Itoa(number)); err == nil && !found {
							err = fmt.Errorf("it lacks %d of %d", number, w.mu.done)
						}
					}
					return err
				})
			}
		}
	}
}
