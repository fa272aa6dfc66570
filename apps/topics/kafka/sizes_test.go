package kafka

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ledgerd/test/testenv"
)

// fill gives each list two items, and each other field an unusual value.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fill(value)
			}
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0))
	case reflect.Pointer:
		v.Set(reflect.ValueOf(new("nullable")))
	case reflect.String:
		v.SetString("a string")
	default:
		change(v)
	}
}

// TestLayouts: the scanner ends exactly at the end of each version of each request.
func TestLayouts(t *testing.T) {
	for _, a := range apis() {
		for version := a.min; version <= a.max; version++ {
			empty, full := kmsg.RequestForKey(a.key), kmsg.RequestForKey(a.key)
			fill(reflect.ValueOf(full).Elem())
			for _, r := range []kmsg.Request{empty, full} {
				r.SetVersion(version)
				s := scanner{Reader: kbin.Reader{Src: r.AppendTo(nil)}, flexible: r.IsFlexible()}
				s.scan(a.layouts[version])
				require.True(t, s.ok() && len(s.Src) == 0, "%s of version %d", kmsg.NameForKey(a.key), version)
			}
		}
	}
}

// TestFalseLength: a list that claims an item for each byte of a large frame gets no memory.
func TestFalseLength(t *testing.T) {
	const length = 8 << 20
	frame := frameOf(&kmsg.CreateTopicsRequest{})[4:]
	frame = append(kbin.AppendInt32(frame[:len(frame)-8], length), make([]byte, length)...)
	known := apis()
	before := allocated()
	_, _, err := decode(frame, known, nil)
	require.ErrorIs(t, err, errMalformed)
	require.Less(t, allocated()-before, uint64(length))
}

// defaultMemory is what one client's requests may have with the default of node.memory.
const defaultMemory = 225 << 20

func (n *node) franz(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(n.Addr().String()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RequestTimeoutOverhead(testenv.Timeout))...)
	require.NoError(n, err)
	n.Cleanup(client.Close)
	return client
}

// TestWideTransaction: one transaction writes to all partitions of the widest topic, with and without KIP-890.
func TestWideTransaction(t *testing.T) {
	testenv.NotShort(t)
	const partitions = 4096
	n, ctx := start(t, newLog(), defaultMemory), testenv.Context(t)
	require.NoError(t, n.dial().create("a", partitions))
	for round, versions := range []*kversion.Versions{kversion.Stable(), kversion.V3_5_0()} {
		client := n.franz(kgo.TransactionalID("wide"), kgo.TransactionTimeout(testenv.Timeout), kgo.MaxVersions(versions))
		var records []*kgo.Record
		for p := range int32(partitions) {
			records = append(records, &kgo.Record{Topic: "a", Partition: p})
		}
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, records...).FirstErr())
		require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
		stable, err := kadm.NewClient(client).ListCommittedOffsets(ctx, "a")
		require.NoError(t, err)
		for p := range int32(partitions) {
			require.EqualValues(t, 2*(round+1), stable["a"][p].Offset)
		}
	}
}

// TestRequestsForEverything: a request can name all topics and partitions that fit the default pool.
func TestRequestsForEverything(t *testing.T) {
	testenv.GateAndShard(t, "kafka-java")
	testenv.NotShort(t)
	count, partitions := testenv.Size(0, 4500, 25_000), testenv.Size[int32](0, 1, 4)
	n, ctx := start(t, newLog(), defaultMemory), t.Context() // each request has its own timeout
	admin := kadm.NewClient(n.franz(kgo.BrokerMaxReadBytes(1 << 30)))
	var names []string
	fetch, produce := fetching("", 0, 0), production("", batchOf(nil))
	fetch.Topics, produce.Topics = nil, nil
	for i := range count {
		name := fmt.Sprint(strings.Repeat("x", testenv.Size(0, 240, 60)), i) // together above 1 MiB
		names, produce.Topics = append(names, name), append(produce.Topics, production(name, batchOf(nil)).Topics...)
		topic := fetching(name, 0, 0).Topics[0]
		topic.Partitions = slices.Repeat(topic.Partitions, int(partitions))
		for p := range partitions {
			topic.Partitions[p].Partition = p
		}
		fetch.Topics = append(fetch.Topics, topic)
	}
	succeeds := func(answer interface{ Error() error }, err error) {
		t.Helper()
		require.NoError(t, err)
		require.NoError(t, answer.Error())
	}

	succeeds(admin.CreateTopics(ctx, partitions, 1, nil, names...))
	succeeds(admin.ListTopics(ctx, names...))
	configs, err := admin.DescribeTopicConfigs(ctx, names...)
	require.NoError(t, err)
	require.NotEmpty(t, configs[count-1].Configs)
	ask[*kmsg.ProduceResponse](n.dial(), produce)
	fetched := ask[*kmsg.FetchResponse](n.dial(), fetch)
	for i := range count {
		require.NotEmpty(t, fetched.Topics[i].Partitions[0].RecordBatches)
	}
	ends, err := admin.ListEndOffsets(ctx, names...)
	succeeds(ends, err)
	succeeds(admin.CommitOffsets(ctx, "g", ends.Offsets()))
	committed, err := admin.FetchOffsets(ctx, "g")
	succeeds(committed, err)
	require.Len(t, committed.Sorted(), count*int(partitions))
	succeeds(admin.DeleteGroups(ctx, "g"))
	succeeds(admin.DeleteTopics(ctx, names...))
}

// TestRepeatedGroup: a short request cannot ask for the offsets of a large group many times.
func TestRepeatedGroup(t *testing.T) {
	r := &kmsg.OffsetFetchRequest{Version: 8, Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g"}, {Group: "other"}, {Group: "g"}}}
	groups := ask[*kmsg.OffsetFetchResponse](start(t, newLog(), defaultMemory).dial(), r).Groups
	require.Zero(t, groups[1].ErrorCode)
	require.Equal(t, kerr.InvalidRequest.Code, groups[2].ErrorCode)
}

// TestDescribeProducers follows a producer through a transaction of KIP-890, whose marker raises the epoch.
func TestDescribeProducers(t *testing.T) {
	n, ctx := start(t, newLog(), defaultMemory), testenv.Context(t)
	c, client := n.dial(), n.franz(kgo.TransactionalID("w"))
	require.NoError(t, c.create("a", 1))
	describe := func(topic string, index int32) kmsg.DescribeProducersResponseTopicPartition {
		r := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{index}}}}
		return ask[*kmsg.DescribeProducersResponse](c, r).Topics[0].Partitions[0]
	}
	require.NoError(t, c.produce(production("a", batchOf(nil))))
	require.Zero(t, describe("a", 0))
	require.Equal(t, kerr.UnknownTopicOrPartition.Code, describe("a", 1).ErrorCode)
	require.Equal(t, kerr.InvalidTopicException.Code, describe("?", 0).ErrorCode)

	last := &kgo.Record{Topic: "a"}
	require.NoError(t, client.BeginTransaction())
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "a"}, last).FirstErr())
	type producers = []kmsg.DescribeProducersResponseTopicPartitionActiveProducer
	want := producers{{ProducerID: last.ProducerID, LastSequence: 1, LastTimestamp: last.Timestamp.UnixMilli(), CoordinatorEpoch: -1, CurrentTxnStartOffset: 1}}
	require.Equal(t, want, describe("a", 0).ActiveProducers)

	require.NoError(t, client.EndTransaction(ctx, kgo.TryCommit))
	fetched, err := c.fetch("a", 3)
	require.NoError(t, err)
	var marker kmsg.RecordBatch
	require.NoError(t, marker.ReadFrom(fetched.RecordBatches))
	want = producers{{ProducerID: last.ProducerID, ProducerEpoch: 1, LastSequence: -1, LastTimestamp: marker.MaxTimestamp, CurrentTxnStartOffset: -1}}
	require.Equal(t, want, describe("a", 0).ActiveProducers)
}
