package kafka

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// TestReplicas: all nodes serve the same topics and groups. Each client stays at its node.
func TestReplicas(t *testing.T) {
	t.Parallel()
	all := newNetwork(t, 3, "--observers", "1", "--chain=false").apart()
	c, joiner := (&cluster{all.Cluster, all.nodes[:3]}).start(), all.nodes[3]
	t.Run("one group at three nodes", func(t *testing.T) { startStream(t, c.nodes).finish(t) })
	t.Run("lagging node", c.testLag)
	t.Run("cleanup", c.testCleanup)
	t.Run("join by snapshot", func(t *testing.T) { c.testJoin(t, joiner) })
	t.Run("idle", func(t *testing.T) {
		quiet := testenv.Size(0, 3*time.Second, time.Minute)
		testenv.Eventually(t, fmt.Sprint("nothing is appended for ", quiet), func() bool {
			before := c.nodes[0].tail(t)
			time.Sleep(quiet)
			return c.nodes[0].tail(t) == before
		})
	})
	c.verify(t)
}

// apart makes each node name only itself as a broker.
func (c *cluster) apart() *cluster {
	for i, n := range c.nodes {
		n.Env = append(n.Env, fmt.Sprint("LEDGERD_TOPICS_BROKERS=node", i))
	}
	return c
}

func (n *node) tail(t *testing.T) consensus.LSN {
	return must(n.Log().Tail(testenv.Context(t), consensus.Consistent))(t)
}

// testLag: a node that has been paused catches up before it answers. The requests wait in its
// sockets, each in its own, so that no request profits from an earlier one.
func (c *cluster) testLag(t *testing.T) {
	client, lagging := c.nodes[0].client(t), c.nodes[2]
	createTopic(t, client, "old", 1)
	var conns [5]conn
	for i := range conns {
		conns[i] = lagging.connect(t)
		conns[i].call(&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("old")}}})
	}
	require.NoError(t, lagging.Cmd.Process.Signal(syscall.SIGSTOP))
	defer lagging.Cmd.Process.Signal(syscall.SIGCONT)
	produce(t, client, random("old", 4000)...)
	createTopic(t, client, "new", 1)
	require.NoError(t, kadm.NewClient(client).CommitAllOffsets(testenv.Context(t), "lag", at("old", 3999)))

	fetch := func(topic string, offset int64) kmsg.Request {
		return &kmsg.FetchRequest{Version: 11, ReplicaID: -1, MaxBytes: 1 << 20, SessionEpoch: -1, Topics: []kmsg.FetchRequestTopic{
			{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1, FetchOffset: offset, PartitionMaxBytes: 1 << 20}}},
		}}
	}
	var answers []func() kmsg.Response
	for i, req := range []kmsg.Request{
		fetch("old", 3999), fetch("new", 0),
		&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("new")}}},
		&kmsg.ListOffsetsRequest{Version: 2, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "old", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}}},
		&kmsg.OffsetFetchRequest{Version: 5, Group: "lag", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "old", Partitions: []int32{0}}}},
	} {
		answers = append(answers, conns[i].send(req))
	}
	require.NoError(t, lagging.Cmd.Process.Signal(syscall.SIGCONT))
	assert.Zero(t, answers[0]().(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode, "a fetch beyond the node's end")
	assert.Zero(t, answers[1]().(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode, "a fetch from the new topic")
	assert.Zero(t, answers[2]().(*kmsg.MetadataResponse).Topics[0].ErrorCode)
	assert.EqualValues(t, 4000, answers[3]().(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset)
	assert.EqualValues(t, 3999, answers[4]().(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset)
}

// random returns messages of 1 KiB that no codec can shorten.
func random(topic string, n int) (records []*kgo.Record) {
	values := make([]byte, n<<10)
	rand.Read(values)
	for value := range slices.Chunk(values, 1<<10) {
		records = append(records, &kgo.Record{Topic: topic, Value: value})
	}
	return records
}

// testCleanup: retention, compaction and DeleteRecords have the same effect at all nodes.
func (c *cluster) testCleanup(t *testing.T) {
	ctx, client := testenv.Context(t), c.nodes[0].client(t, kgo.ProducerBatchMaxBytes(16<<10))
	admin := kadm.NewClient(client)
	createTopic(t, client, "bytes", 1, "retention.bytes=50000", "segment.bytes=20000")
	createTopic(t, client, "time", 1, "retention.ms=1000")
	createTopic(t, client, "deleted", 1, "segment.bytes=20000")
	createTopic(t, client, "compacted", 1, "cleanup.policy=compact", "segment.bytes=20000", "delete.retention.ms=1", "min.cleanable.dirty.ratio=0.01", "max.compaction.lag.ms=1000")
	// Ten keys get twenty values each. Then the first five keys are deleted.
	keyed := random("compacted", 205)
	for i, r := range keyed {
		if r.Key = fmt.Append(nil, i%10); i >= 200 {
			r.Value = nil
		}
	}
	produce(t, client, slices.Concat(random("bytes", 200), random("time", 200), random("deleted", 200), keyed)...)
	require.NoError(t, must(admin.DeleteRecords(ctx, at("deleted", 123)))(t).Error())

	for _, n := range c.nodes {
		admin := kadm.NewClient(n.client(t))
		testenv.Retry(t, "the old messages are gone", func() error {
			starts := must(admin.ListStartOffsets(ctx, "bytes", "time", "deleted"))(t)
			if bytes := starts["bytes"][0].Offset; bytes < 120 || bytes > 152 || starts["time"][0].Offset != 200 || starts["deleted"][0].Offset != 123 {
				return fmt.Errorf("the topics start at %v", starts.KOffsets())
			}
			return nil
		})
	}
	// As in Kafka, the newest segment is not compacted. So further messages follow.
	last := random("compacted", 40)
	for i, r := range last {
		r.Key = fmt.Append(nil, "last-", i)
	}
	produce(t, client, last...)
	for _, n := range c.nodes {
		testenv.Eventually(t, "only the newest values are left", func() bool {
			reader := n.client(t, kgo.ConsumeTopics("compacted"))
			defer reader.Close()
			return slices.Equal(lines(slices.Concat(keyed[195:200], last)), lines(consume(t, reader, 45)))
		})
	}
}

// testJoin: a node that joins by snapshot has messages, offsets, and aborted and open transactions.
func (c *cluster) testJoin(t *testing.T, joiner *node) {
	const name = "join"
	ctx, client, producer := testenv.Context(t), c.nodes[0].client(t), c.nodes[1].client(t, kgo.TransactionalID(name), kgo.TransactionTimeout(10*time.Minute))
	createTopic(t, client, name, 1)
	plain, open := batch(name, "plain"), batch(name, "open")
	produce(t, client, plain...)
	require.NoError(t, kadm.NewClient(client).CommitAllOffsets(ctx, name, at(name, 4)))
	require.NoError(t, producer.BeginTransaction())
	produce(t, producer, batch(name, "aborted")...)
	require.NoError(t, producer.EndTransaction(ctx, kgo.TryAbort))
	require.NoError(t, producer.BeginTransaction())
	produce(t, producer, open...)
	snapshot := must(c.nodes[1].Log().Snapshot(ctx))(t)

	joiner.Start("LEDGERD_NODE_JOIN=snapshot")
	t.Cleanup(joiner.Kill)
	require.Contains(t, joiner.Stderr(), fmt.Sprintf(`msg="joined by a snapshot" lsn=%d`, snapshot.LSN))
	reader := joiner.client(t, kgo.ConsumeTopics(name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	admin := kadm.NewClient(reader)
	assert.Equal(t, lines(plain), lines(consume(t, reader, 10)))
	assert.EqualValues(t, 4, must(admin.FetchOffsets(ctx, name))(t)[name][0].At)
	assert.Equal(t, open[0].Offset, must(admin.ListCommittedOffsets(ctx, name))(t)[name][0].Offset)
	assert.Equal(t, "Ongoing", must(admin.DescribeTransactions(ctx, name))(t)[name].State)
	require.NoError(t, producer.EndTransaction(ctx, kgo.TryCommit))
	assert.Equal(t, lines(open), lines(consume(t, reader, 10)))
}

// verify stops the nodes of an idle network. Their topics must have one state hash, which a replay
// of the log has too. The groups and transactions of former clients may expire while the nodes stop
// one after the other. The nodes then start again, and catch up.
func (c *cluster) verify(t *testing.T) {
	for range 4 {
		for _, n := range c.nodes { // a node catches up before it answers
			n.connect(t).call(&kmsg.OffsetFetchRequest{Version: 5, Group: "stream"})
		}
		all, hashes := c.Verify(c.Nodes[:len(c.nodes)]...), make(map[string]bool)
		for _, states := range all {
			require.Equal(t, "topics", states[0].App)
			hashes[states[0].Stored] = true
		}
		if len(hashes) == 1 {
			return
		}
		t.Logf("the nodes have stopped at different positions: %v", all)
		c.start()
	}
	t.Fatal("the nodes never have one state")
}

// TestHomeStaysSmall: with the default settings, a node's home stays below 2 GB while 5 GB pass
// through a topic that retains 256 MiB.
func TestHomeStaysSmall(t *testing.T) {
	testenv.Shard(t, "topics")
	n := newNetwork(t, 1).start().nodes[0]
	client, total, begun := n.client(t), testenv.Full(2500, 5000), time.Now()
	createTopic(t, client, "large", 1, fmt.Sprint("retention.bytes=", 256<<20))
	var peaks [5]int64 // in MB, in each fifth of the messages
	for mb := 0; mb < total; mb += 20 {
		produce(t, client, random("large", 20_000)...)
		var size int64
		filepath.WalkDir(n.Home, func(_ string, d fs.DirEntry, err error) error {
			if err == nil { // the node removes files meanwhile
				if info, err := d.Info(); err == nil {
					size += info.Size()
				}
			}
			return nil
		})
		peaks[mb*len(peaks)/total] = max(peaks[mb*len(peaks)/total], size/1e6)
	}
	t.Logf("%d MB in %v; the largest home in each fifth: %v MB", total, time.Since(begun).Round(time.Second), peaks)
	require.Less(t, slices.Max(peaks[:]), int64(2000))
	require.GreaterOrEqual(t, peaks[4], int64(min(total/2, 256)), "the home does not hold the messages")
}

// TestOnlyWritersLead: no node sends its clients to a member that would refuse their requests.
func TestOnlyWritersLead(t *testing.T) {
	t.Parallel()
	c := start(t, "raft")
	c.Reconfigure("--app-param", "topics.writers=node0,node1")
	createTopic(t, c.nodes[0].client(t), "wide", 32)
	for _, n := range c.nodes {
		client := n.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		testenv.Eventually(t, "the node names only the writers", func() bool {
			found, err := kadm.NewClient(n.client(t)).BrokerMetadata(testenv.Context(t))
			return err == nil && len(found.Brokers) == 2 && !slices.ContainsFunc(found.Brokers, func(b kadm.BrokerDetail) bool {
				return fmt.Sprint(b.Host, ":", b.Port) == c.nodes[2].address
			})
		})
		var records []*kgo.Record
		for partition := range int32(32) {
			records = append(records, &kgo.Record{Topic: "wide", Partition: partition})
		}
		produce(t, client, records...)
	}
}
