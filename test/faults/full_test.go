package faults

import (
	"io"
	"log"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

func dialKafka(t *testing.T, brokers []string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(brokers...))...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// inOrder is a zk.HostProvider that begins with the first server. The library's own shuffles them.
type inOrder struct {
	servers     []string
	next, tried int
}

func (*inOrder) Init([]string) error { return nil }
func (p *inOrder) Len() int          { return len(p.servers) }
func (p *inOrder) Connected()        { p.tried = 0 }

func (p *inOrder) Next() (server string, retryStart bool) {
	server, retryStart = p.servers[p.next%p.Len()], p.tried >= p.Len()
	p.next, p.tried = p.next+1, p.tried%p.Len()+1
	return server, retryStart
}

func dialTree(t *testing.T, servers ...string) *zk.Conn {
	t.Helper()
	c, _, err := zk.Connect(servers, 40*time.Second, zk.WithHostProvider(&inOrder{servers: servers}), zk.WithLogger(log.New(io.Discard, "", 0)))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	testenv.Eventually(t, "a session", func() bool { return c.State() == zk.StateHasSession })
	return c
}

func errorOf[T any](_ T, err error) error { return err }

// TestCuresPassOnAFullDisk: below the reserve, writes are refused, but deletions, revocations and
// reconfigurations pass. The clients use an observer, so two nodes judge each record.
func TestCuresPassOnAFullDisk(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := process.NewCluster(t, 1, "--apps", "kv,zookeeper,topics", "--observers", "1", "--block-period", "1s")
	member, observer, ctx := n.Nodes[0], n.Nodes[1], testenv.Context(t)
	n.Env = []string{"LEDGERD_TOPICS_BROKERS=node1"}
	n.Start()
	n.Reconfigure("--app-param", "kv.writers=*,node1", "--app-param", "zookeeper.writers=*,node1", "--app-param", "topics.writers=*,node1")
	var store *clientv3.Client
	var tree *zk.Conn
	var topics *kgo.Client
	connect := func(at *process.Replica) {
		store, tree = dialStore(t, clientv3.Config{Endpoints: []string{at.KV}}), dialTree(t, at.Address(process.PortZooKeeper))
		topics = dialKafka(t, []string{at.Address(process.PortKafka)}, kgo.DefaultProduceTopic("t"), kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
	}
	must := func(_ any, err error) { t.Helper(); require.NoError(t, err) }

	connect(member)
	lease, err := store.Grant(ctx, 3600)
	require.NoError(t, err)
	for _, name := range []string{"/a", "/b"} {
		must(store.Put(ctx, name, "v"))
		must(tree.Create(name, nil, 0, zk.WorldACL(zk.PermAll)))
	}
	end := kadm.Offsets{"t": {0: {Topic: "t", At: 1, LeaderEpoch: -1}}}
	must(kadm.NewClient(topics).CreateTopic(ctx, 1, 1, nil, "t"))
	must(topics.ProduceSync(ctx, kgo.StringRecord("m")).First())
	require.NoError(t, kadm.NewClient(topics).CommitAllOffsets(ctx, "g", end))
	n.Stop(observer, member)
	n.Env = append(n.Env, "LEDGERD_LOG_RESERVE=1000000GiB")
	n.Start()
	connect(observer)

	require.ErrorIs(t, errorOf(store.Put(ctx, "/c", "v")), rpctypes.ErrNoSpace)
	require.ErrorIs(t, errorOf(store.Txn(ctx).Then(clientv3.OpDelete("/a"), clientv3.OpPut("/c", "v")).Commit()), rpctypes.ErrNoSpace)
	must(store.Txn(ctx).Then(clientv3.OpDelete("/a")).Commit())
	deleted, err := store.Delete(ctx, "/b")
	require.NoError(t, err)
	require.EqualValues(t, 1, deleted.Deleted)
	must(store.Compact(ctx, deleted.Header.Revision))
	must(store.KeepAliveOnce(ctx, lease.ID))
	must(store.Revoke(ctx, lease.ID))

	require.NoError(t, tree.Delete("/a", -1))
	require.ErrorIs(t, tree.Delete("/a", -1), zk.ErrNoNode)
	must(tree.Multi(&zk.DeleteRequest{Path: "/b", Version: -1}))
	require.ErrorIs(t, errorOf(tree.Multi(&zk.CreateRequest{Path: "/c", Acl: zk.WorldACL(zk.PermAll)})), zk.ErrConnectionClosed)

	admin := kadm.NewClient(topics)
	require.ErrorIs(t, topics.ProduceSync(ctx, kgo.StringRecord("m")).FirstErr(), kerr.KafkaStorageError)
	trimmed, err := admin.DeleteRecords(ctx, end)
	require.NoError(t, err)
	require.EqualValues(t, 1, trimmed["t"][0].LowWatermark)
	must(admin.DeleteGroup(ctx, "g"))
	must(admin.DeleteTopic(ctx, "t"))

	change := func(verb string) []string {
		return []string{"permissions", verb, crypto.PubkeyToAddress(n.Keys(t)[1].PublicKey).Hex(), "send", "--key", n.Accounts, "--rpc", observer.HTTP}
	}
	n.Must(change("revoke")...)
	require.Contains(t, n.Refused(change("grant")...), "disk almost full")

	n.Must(member.Reconfiguration("--apps", "+access")...)
	testenv.Eventually(t, "the member knows the clients", func() bool {
		_, _, code := n.Run("clients", "list", "--home", member.Home)
		return code == 0
	})
	n.Must("clients", "add", "flood", "kv:write", "--home", member.Home)
	n.Must("clients", "revoke", "flood", "--home", member.Home)
}
