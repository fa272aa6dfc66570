package kept

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/go-zookeeper/zk"
	"github.com/holiman/uint256"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/apps/kit/outcome"
	"ledgerd/node/devkeys"
	"ledgerd/test/internal/emitter"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// clients has a client of each application. Their commands should reach many branches of each Apply, also
// refusals and expiry, and leave traces in the state.
type clients struct {
	*testing.T
	ctx   context.Context
	node  node
	kv    *clientv3.Client
	tree  *zk.Conn
	kafka *kgo.Client
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func connect(t *testing.T, n node) *clients {
	c := &clients{T: t, ctx: testenv.Context(t), node: n}
	c.kv = must(clientv3.New(clientv3.Config{Endpoints: []string{n.ports["kv"]}, Logger: zap.NewNop()}))
	c.kafka = must(kgo.NewClient(kgo.SeedBrokers(n.ports["topics"])))
	var err error
	c.tree, _, err = zk.Connect([]string{n.ports["zookeeper"]}, 20*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)))
	require.NoError(t, err)
	return c
}

func (c *clients) close() {
	c.tree.Close()
	c.kafka.Close()
	require.NoError(c, c.kv.Close())
}

// work sends one round of commands.
func (c *clients) work(round int, sql *pgx.Conn) {
	name := fmt.Sprint("round", round)
	c.useLedger()
	c.useTopics(name)
	c.useTree("/" + name)
	c.useKeys("/" + name)
	for range 2 { // it counts once
		c.request(http.MethodPost, "/counters/orders", fmt.Sprintf(`{"add": %d, "request": %q}`, round, name))
	}
	c.useSQL(round, sql)
}

// checkFirstRound reads what the first round has written.
func (c *clients) checkFirstRound() {
	require.Equal(c, "second", string(must(c.kv.Get(c.ctx, "/round1/plain")).Kvs[0].Value))
	require.Equal(c, "after the lease", string(must(c.kv.Get(c.ctx, "/round1/leased")).Kvs[0].Value))
	testenv.Retry(c, "the znode", func() error {
		data, _, err := c.tree.Get("/round1")
		if err == nil {
			require.Equal(c, "second", string(data))
		}
		return err
	})
	reader := must(kgo.NewClient(kgo.SeedBrokers(c.node.ports["topics"]), kgo.ConsumeTopics("round1")))
	defer reader.Close()
	fetched := reader.PollRecords(c.ctx, 1)
	require.NoError(c, fetched.Err())
	require.Equal(c, "message 2", string(fetched.Records()[0].Value))
	require.Regexp(c, `"value":[1-9]`, c.request(http.MethodGet, "/counters/orders", ""))
	require.NotEmpty(c, must(c.node.Client.BlockByNumber(c.ctx, common.Big1)).Transactions())
}

func (c *clients) request(method, path, content string) string {
	r := must(http.NewRequestWithContext(c.ctx, method, "http://"+c.node.ports["apps"]+path, strings.NewReader(content)))
	r.Close = true
	answer := must(http.DefaultClient.Do(r))
	defer answer.Body.Close()
	body := string(must(io.ReadAll(answer.Body)))
	require.Equal(c, http.StatusOK, answer.StatusCode, body)
	return body
}

var (
	sender, delegator = devkeys.Accounts()[0], devkeys.Accounts()[1]
	chainID           = big.NewInt(process.ChainID)
	price             = big.NewInt(2e9)
)

func (c *clients) nonce() uint64 { return must(c.node.Client.PendingNonceAt(c.ctx, sender.Address)) }

func sign(data types.TxData) hexutil.Bytes {
	return must(types.MustSignNewTx(sender.Key, types.LatestSignerForChainID(chainID), data).MarshalBinary())
}

func (c *clients) send(data types.TxData) (receipt *types.Receipt) {
	require.NoError(c, c.node.Client.Client().CallContext(c.ctx, &receipt, "eth_sendRawTransactionSync", sign(data)))
	return receipt
}

func (c *clients) call(to *common.Address, input []byte) *types.DynamicFeeTx {
	return &types.DynamicFeeTx{ChainID: chainID, Nonce: c.nonce(), Gas: 300_000, GasFeeCap: price, GasTipCap: common.Big3, To: to, Value: common.Big1, Data: input}
}

func (c *clients) transfer() {
	require.Equal(c, types.ReceiptStatusSuccessful, c.send(c.call(&common.Address{0xb0}, nil)).Status)
}

func (c *clients) useLedger() {
	c.transfer()
	contract := c.send(c.call(nil, emitter.Code)).ContractAddress
	c.send(&types.LegacyTx{Nonce: c.nonce(), Gas: 300_000, GasPrice: price, To: &contract, Data: emitter.Input(1, 3)})
	c.send(&types.AccessListTx{ChainID: chainID, Nonce: c.nonce(), Gas: 40_000, GasPrice: price, To: &contract, Data: emitter.Input(1, 1000), // out of gas
		AccessList: types.AccessList{{Address: contract, StorageKeys: []common.Hash{{1}}}}})
	// It stores TIMESTAMP, PREVRANDAO, BASEFEE, COINBASE, GASLIMIT and the parent's BLOCKHASH.
	c.send(c.call(nil, common.FromHex("42600055"+"44600155"+"48600255"+"41600355"+"45600455"+"6001430340600555")))
	c.send(c.call(nil, common.FromHex("60006000fd"))) // reverts
	delegation := must(types.SignSetCode(delegator.Key, types.SetCodeAuthorization{Address: contract, Nonce: must(c.node.Client.NonceAt(c.ctx, delegator.Address, nil))}))
	c.send(&types.SetCodeTx{ChainID: uint256.MustFromBig(chainID), Nonce: c.nonce(), Gas: 300_000, GasFeeCap: uint256.MustFromBig(price), GasTipCap: uint256.NewInt(1),
		To: delegator.Address, Data: emitter.Input(7, 1), AuthList: []types.SetCodeAuthorization{delegation}})
}

// useLargeCode deploys 30,000 bytes. Their gas leaves a debt on the sender's budget, for which the transfer waits.
func (c *clients) useLargeCode() {
	deployment := c.call(nil, common.FromHex("6175305ff3"))
	deployment.Gas = 7_000_000
	require.Equal(c, types.ReceiptStatusSuccessful, c.send(deployment).Status)
	c.transfer()
}

// useLargeCommands sends each application a request that exceeds the budget of an ordinary command.
func (c *clients) useLargeCommands() {
	const keys, znodes, partitions = 5000, 10_000, 600
	var puts []clientv3.Op
	for i := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("/large/", i), ""))
	}
	for some := range slices.Chunk(puts, 100) {
		must(c.kv.Txn(c.ctx).Then(some...).Commit())
	}
	guarded := c.kv.Txn(c.ctx).If(clientv3.Compare(clientv3.Version("/large/0"), "=", 1))
	require.True(c, must(guarded.Then(clientv3.OpDelete("/large/", clientv3.WithPrefix())).Commit()).Succeeded)

	parts := make([]any, znodes)
	for i := range parts { // they end with the session
		parts[i] = &zk.CreateRequest{Path: fmt.Sprint("/", i), Acl: zk.WorldACL(zk.PermAll), Flags: zk.FlagEphemeral}
	}
	testenv.Retry(c, "a session", func() error { _, _, err := c.tree.Exists("/"); return err })
	must(c.tree.Multi(parts...))

	admin := kadm.NewClient(c.kafka)
	require.NoError(c, must(admin.CreateTopic(c.ctx, partitions, -1, nil, "wide")).Err)
	writer := must(kgo.NewClient(kgo.SeedBrokers(c.node.ports["topics"]), kgo.TransactionalID("wide"), kgo.RecordPartitioner(kgo.ManualPartitioner())))
	defer writer.Close()
	records := make([]*kgo.Record, partitions)
	for i := range records {
		records[i] = &kgo.Record{Topic: "wide", Partition: int32(i)}
	}
	require.NoError(c, writer.BeginTransaction())
	require.NoError(c, writer.ProduceSync(c.ctx, records...).FirstErr())
	require.NoError(c, writer.EndTransaction(c.ctx, kgo.TryCommit))
	require.NoError(c, must(admin.DeleteTopic(c.ctx, "wide")).Err)
}

// useNotary fills a bundle of leaves, and commits one statement of two.
func (c *clients) useNotary() {
	hashes := slices.Repeat([]common.Hash{{1}}, 300)
	require.NoError(c, c.node.Client.Client().CallContext(c.ctx, nil, "notary_add", hashes))
	for _, commits := range []bool{true, false} {
		err := c.node.Client.Client().CallContext(c.ctx, nil, "log_commit", map[string]any{"notary": hashes[:1], "counter": map[string]any{"name": "notarised", "if": 0}})
		require.Equal(c, commits, err == nil, "%v", err)
	}
}

// useConsumerProtocol lets a static member of a group of KIP-848 hand a partition over. Its row stays after it has stopped.
func (c *clients) useConsumerProtocol() {
	for _, kind := range []kgo.Opt{kgo.InstanceID("static"), kgo.ConsumeRegex()} {
		member := must(kgo.NewClient(kgo.SeedBrokers(c.node.ports["topics"]), kgo.ServerSideBalancer(), kind,
			kgo.ConsumerGroup("modern"), kgo.ConsumeTopics("round1", "round2"), kgo.DisableAutoCommit()))
		defer member.Close()
		fetched := member.PollRecords(c.ctx, 1)
		require.NoError(c, fetched.Err())
		require.NoError(c, member.CommitRecords(c.ctx, fetched.Records()...))
	}
}

func (c *clients) useKeys(prefix string) {
	kv, ctx, plain := c.kv, c.ctx, prefix+"/plain"
	first := must(kv.Put(ctx, plain, "first")).Header.Revision
	for _, key := range []string{"/a", "/b", "/c"} {
		must(kv.Put(ctx, prefix+"/range"+key, key))
	}
	for _, value := range []string{"second", "third"} { // only the first comparison holds
		must(kv.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(plain), "=", first)).Then(clientv3.OpPut(plain, value)).Else(clientv3.OpPut(prefix+"/else", value)).Commit())
	}
	must(kv.Delete(ctx, prefix+"/range/a", clientv3.WithRange(prefix+"/range/c")))
	must(kv.Compact(ctx, first+1))
	for _, revoked := range []bool{true, false} {
		lease := must(kv.Grant(ctx, 3600)).ID
		must(kv.Put(ctx, fmt.Sprint(prefix, "/revoked/", revoked), "", clientv3.WithLease(lease)))
		if must(kv.KeepAliveOnce(ctx, lease)); revoked {
			must(kv.Revoke(ctx, lease))
		}
	}
	must(kv.RoleAdd(ctx, prefix))
	must(kv.RoleGrantPermission(ctx, prefix, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermRead)))

	// Each attempt adds a revision, so the state shows at which entry the lease has expired.
	leased := prefix + "/leased"
	must(kv.Put(ctx, leased, "", clientv3.WithLease(must(kv.Grant(ctx, 1)).ID)))
	for range time.Tick(100 * time.Millisecond) {
		attempt := kv.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(leased), "=", 0))
		if must(attempt.Then(clientv3.OpPut(leased, "after the lease")).Else(clientv3.OpPut(prefix+"/waits", "")).Commit()).Succeeded {
			return
		}
	}
}

func (c *clients) useTree(root string) {
	tree, open := c.tree, zk.WorldACL(zk.PermAll)
	testenv.Retry(c, "a session", func() error { _, _, err := tree.Exists("/"); return err })
	must(tree.Create(root, []byte("first"), 0, open))
	must(tree.Set(root, []byte("second"), 0))
	_, err := tree.Set(root, []byte("third"), 0)
	require.ErrorIs(c, err, zk.ErrBadVersion)
	for _, flags := range []int32{zk.FlagSequence, zk.FlagEphemeralSequential, zk.FlagSequence} {
		must(tree.Create(root+"/item-", nil, flags, open))
	}
	require.NoError(c, tree.Delete(root+"/item-0000000000", -1))
	require.ErrorIs(c, tree.Delete(root, -1), zk.ErrNotEmpty)
	must(tree.Multi(&zk.CheckVersionRequest{Path: root, Version: 1}, &zk.CreateRequest{Path: root + "/multi", Acl: open}))
	_, err = tree.Multi(&zk.CreateRequest{Path: root + "/undone", Acl: open}, &zk.DeleteRequest{Path: root + "/absent", Version: -1})
	require.Error(c, err)
	must(tree.SetACL(root+"/multi", zk.WorldACL(zk.PermRead), 0))
	_, err = tree.Create(root+"/multi/forbidden", nil, 0, open)
	require.ErrorIs(c, err, zk.ErrNoAuth)
	// Only Apply can refuse this one.
	_, err = tree.Multi(&zk.CreateRequest{Path: root + "/closed", Acl: zk.WorldACL(zk.PermRead)}, &zk.CreateRequest{Path: root + "/closed/child", Acl: open})
	require.Error(c, err)
	must(tree.CreateContainer(root+"/container", nil, zk.FlagContainer, open))
	must(tree.Create(root+"/container/only", nil, 0, open))
	require.NoError(c, tree.Delete(root+"/container/only", -1))

	lost := must(zookeeper.Connect(c.node.ports["zookeeper"], zookeeper.Session{Timeout: 4 * time.Second})) // it expires in a later round
	must(lost.Create(root+"/lost", nil, zk.FlagEphemeral))
	lost.Drop()
}

func (c *clients) useTopics(topic string) {
	ctx, admin, brokers := c.ctx, kadm.NewClient(c.kafka), kgo.SeedBrokers(c.node.ports["topics"])
	for _, name := range []string{topic, topic + "-deleted"} {
		require.NoError(c, must(admin.CreateTopic(ctx, 1, -1, nil, name)).Err)
	}
	for i := range 5 {
		require.NoError(c, c.kafka.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte{byte(i % 2)}, Value: fmt.Append(nil, "message ", i)}).FirstErr())
	}
	writer := must(kgo.NewClient(brokers, kgo.TransactionalID("writer")))
	defer writer.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		require.NoError(c, writer.BeginTransaction())
		require.NoError(c, writer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: fmt.Append(nil, end)}).FirstErr())
		require.NoError(c, writer.EndTransaction(ctx, end))
	}
	reader := must(kgo.NewClient(brokers, kgo.ConsumerGroup("readers"), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit()))
	require.NoError(c, reader.CommitRecords(ctx, reader.PollRecords(ctx, 3).Records()...))
	reader.Close()

	var start kadm.Offsets
	start.AddOffset(topic, 0, 2, -1)
	require.NoError(c, must(admin.DeleteRecords(ctx, start)).Error())
	must(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("-1")}}, topic)) // the tests run for years
	must(admin.CreatePartitions(ctx, 1, topic+"-deleted"))
	require.NoError(c, must(admin.DeleteTopic(ctx, topic+"-deleted")).Err)
}

func (c *clients) useSQL(round int, sql *pgx.Conn) {
	defer sql.Close(c.ctx)
	postgres.Exec(c, sql, "CREATE TABLE IF NOT EXISTS invoices (id int PRIMARY KEY, state text)", fmt.Sprintf("INSERT INTO invoices VALUES (%d, 'open')", round))
	pay := strings.NewReplacer(":round", fmt.Sprint(round), ":signed", sign(c.call(&common.Address{0xb1}, nil)).String()).Replace(`BEGIN;
		UPDATE invoices SET state = 'paid' WHERE id = :round;
		SELECT kv.put('/paid', ':round'), zookeeper.set('/round:round/item-0000000002', 'paid'), topics.publish('round:round', 'key', 'paid');
		SELECT chain.send(':signed');
		COMMIT`)
	postgres.Exec(c, sql, pay)
	_, err := sql.Exec(c.ctx, pay)
	require.ErrorContains(c, err, "nonce too low")
}

// useParent makes a commit with the parent network, and one that the parent refuses. No replay has that parent.
func (c *clients) useParent() {
	for _, commits := range []bool{true, false} {
		err := c.node.Client.Client().CallContext(c.ctx, nil, "log_commit", map[string]any{
			"counter": map[string]any{"name": "private"}, "parent": map[string]any{"counter": map[string]any{"name": "shared", "if": 0}},
		})
		require.Equal(c, commits, err == nil, "%v", err)
	}
}

// useChildren commits, repeats and aborts as a child would.
func (c *clients) useChildren() {
	var offer outcome.Offer
	call := func(result any, method string, params ...any) error {
		return c.node.Client.Client().CallContext(c.ctx, result, method, params...)
	}
	require.NoError(c, call(&offer, "children_getOffer"))
	id := outcome.ID{Time: 1, Apps: "children+counter", Terms: outcome.Terms{Sender: offer.Sender, Timeline: offer.Timeline, Deadline: offer.Time + 50_000}}
	for _, commits := range []bool{true, false} {
		err := call(nil, "log_commit", map[string]any{"children": outcome.Part{ID: id, Settled: 1}, "counter": map[string]any{"name": "of-a-child"}})
		require.Equal(c, commits, err == nil, "%v", err)
	}
	id.Time++
	require.NoError(c, call(nil, "children_getOutcome", id, true))
}
