package kafka

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/testenv"
)

// TestOptions: ledgerd lists Kafka's options, and takes each value that Kafka takes.
func TestOptions(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	kafka, ours := startApache(t).nodes[0].connect(t), start(t, "dev").nodes[0].connect(t)
	try := func(c conn, options ...kmsg.CreateTopicsRequestTopicConfig) kmsg.CreateTopicsResponseTopic {
		return c.call(&kmsg.CreateTopicsRequest{Version: 7, ValidateOnly: true, TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{
			{Topic: "a", NumPartitions: 1, ReplicationFactor: 1, Configs: options},
		}}).(*kmsg.CreateTopicsResponse).Topics[0]
	}
	want, got := try(kafka).Configs, try(ours).Configs
	require.Len(t, got, len(want))
	require.Greater(t, len(want), 30)
	var otherDefaults, laxer []string
	for i, o := range want {
		if require.Equal(t, o.Name, got[i].Name); *o.Value != *got[i].Value {
			otherDefaults = append(otherDefaults, o.Name)
		}
		for value := range strings.SplitSeq(*o.Value+"||-131073|-131072|-3|-2|-1|0|1|4|9|10|17|18|22|23|0.5|1048576|2147483647|2147483648|TRUE|x|*|0:1|zstd|compact|delete, compact|LogAppendTime", "|") {
			option := kmsg.CreateTopicsRequestTopicConfig{Name: o.Name, Value: &value}
			if want, got := try(kafka, option).ErrorCode, try(ours, option).ErrorCode; want != 0 && got == 0 {
				laxer = append(laxer, o.Name)
			} else if want != got {
				t.Errorf("%s=%s: %v, want %v", o.Name, value, kerr.ErrorForCode(got), kerr.ErrorForCode(want))
			}
		}
	}
	require.Equal(t, strings.Fields("flush.messages flush.ms index.interval.bytes segment.bytes"), otherDefaults)
	require.Equal(t, strings.Fields(`compression.gzip.level follower.replication.throttled.replicas leader.replication.throttled.replicas
		remote.storage.enable segment.bytes`), slices.Compact(laxer))
}

// produceChecked sends a batch whose keys, times, sizes and attributes the topic's options may refuse.
func (p *player) produceChecked() {
	topic := p.prefix + "checked"
	if p.topicIDs[topic] == [16]byte{} {
		created := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}
		for _, o := range [][2]string{
			{"cleanup.policy", "compact"}, {"message.timestamp.type", "LogAppendTime"}, {"message.timestamp.before.max.ms", "3600000"},
			{"max.message.bytes", "200"}, {"max.decompressed.message.bytes", "40"}, {"retention.ms", "-1"},
		} {
			if p.IntN(2) == 0 {
				created.Configs = append(created.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: o[0], Value: &o[1]})
			}
		}
		p.call(&kmsg.CreateTopicsRequest{Version: 4, TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{created}})
		p.describeTopic(topic, 12)
	}
	b := kmsg.RecordBatch{PartitionLeaderEpoch: -1, Magic: 2, NumRecords: 1 + p.Int32N(4), FirstTimestamp: epoch, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	if p.twist(8, "append time") {
		b.Attributes = 0x08
	}
	for i := range b.NumRecords {
		r := kmsg.Record{OffsetDelta: i, Key: []byte{byte(i)}, Value: make([]byte, p.IntN(40))}
		if p.IntN(8) == 0 {
			r.Key = nil
		}
		if b.Attributes == 0 && p.IntN(6) == 0 {
			r.TimestampDelta64 = pick(p, -3*time.Hour.Milliseconds(), 999*epoch)
		}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records, b.LastOffsetDelta, b.MaxTimestamp = r.AppendTo(b.Records), i, max(b.MaxTimestamp, epoch+r.TimestampDelta64)
	}
	if p.twist(2, "snappy") {
		b.Attributes, b.Records = b.Attributes|2, snappy.Encode(nil, b.Records)
	}
	written := call[*kmsg.ProduceResponse](p, &kmsg.ProduceRequest{Version: p.version(kmsg.Produce, 3, 12), Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: sealed(b, 0)}},
	}}})
	p.call(fetchOf(topic, max(written.Topics[0].Partitions[0].BaseOffset, 0), 1))
}

// fetchOf asks for the first partitions of a topic, with the limits of Java's client.
func fetchOf(topic string, offset int64, partitions int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxBytes, req.Topics = 12, 50<<20, []kmsg.FetchRequestTopic{{Topic: topic}}
	for i := range partitions {
		part := kmsg.NewFetchRequestTopicPartition()
		part.Partition, part.FetchOffset, part.PartitionMaxBytes = i, offset, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, part)
	}
	return req
}

// TestCompaction: after generated transactions with tombstones, both cleaners leave the same messages, with the same
// offsets, times and codecs.
func TestCompaction(t *testing.T) {
	testenv.Shard(t, "apache-kafka")
	const keys = 40
	brokers := []*cluster{startApache(t, "log.cleaner.backoff.ms=200"), start(t, "dev")}
	for seed, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression().WithLevel(9), kgo.SnappyCompression(), kgo.Lz4Compression().WithLevel(1 << 17), kgo.ZstdCompression(),
	} {
		var left [2][]string
		for side, c := range brokers {
			topic, random := fmt.Sprint("codec", seed), rand.New(rand.NewPCG(uint64(seed), 0))
			writer := c.client(t, kgo.TransactionalID(topic), kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(codec), kgo.ManualFlushing())
			createTopic(t, writer, topic, 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0", "delete.retention.ms=0")
			send := func(commit bool, records ...*kgo.Record) {
				require.NoError(t, writer.BeginTransaction())
				for _, r := range records {
					writer.Produce(t.Context(), r, nil)
				}
				require.NoError(t, writer.Flush(t.Context()))
				require.NoError(t, writer.EndTransaction(t.Context(), kgo.TransactionEndTry(commit)))
			}
			for range 12 {
				records := make([]*kgo.Record, 12)
				for i := range records {
					records[i] = &kgo.Record{Key: fmt.Append(nil, random.IntN(keys)), Timestamp: time.UnixMilli(1e12 + random.Int64N(1000))}
					for field := range 30 * min(random.IntN(5), 1) {
						records[i].Value = fmt.Appendf(records[i].Value, `"flag%d":%t,`, field, random.IntN(2) == 0)
					}
				}
				send(random.IntN(4) > 0, records...)
			}
			testenv.Eventually(t, "each key has at most one message, and no tombstone", func() bool {
				send(true, kgo.KeyStringRecord("end", "rolls the segment"))
				reader, seen := c.client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())), map[string]bool{}
				defer reader.Close()
				for left[side] = nil; ; {
					r := consume(t, reader, 1)[0]
					if key := string(r.Key); key == "end" || seen[key] || r.Value == nil {
						return key == "end"
					}
					seen[string(r.Key)], left[side] = true, append(left[side], fmt.Sprint(r.Offset, r.Attrs.CompressionType(), " ", contentOf(r)))
				}
			})
		}
		require.Greater(t, len(left[0]), keys/2)
		require.Equal(t, left[0], left[1])
	}
}

// TestFetchServesAll: the node's limit for one answer does not starve the last partitions of a request.
func TestFetchServesAll(t *testing.T) {
	t.Parallel()
	const partitions = 24
	n := start(t, "dev").nodes[0]
	client := n.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	createTopic(t, client, "wide", partitions)
	for i := range int32(partitions) {
		produce(t, client, &kgo.Record{Topic: "wide", Partition: i, Value: make([]byte, 990_000)})
	}
	c, served := n.connect(t), map[int32]bool{}
	for range 3 {
		for _, p := range c.call(fetchOf("wide", 0, partitions)).(*kmsg.FetchResponse).Topics[0].Partitions {
			if len(p.RecordBatches) > 0 {
				served[p.Partition] = true
			}
		}
	}
	require.Len(t, served, partitions)

	asked := c.call(&kmsg.MetadataRequest{Version: 9, AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("__consumer_offsets")}}})
	require.Equal(t, kerr.UnknownTopicOrPartition.Code, asked.(*kmsg.MetadataResponse).Topics[0].ErrorCode, "Kafka's own topics are not created on use")
}
