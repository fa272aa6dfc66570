package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const trades, messageBytes, perMiB = "trades", 16 << 10, 64

// message returns the incompressible value at an offset.
func message(offset int) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], uint64(offset))
	value := make([]byte, messageBytes)
	_, _ = rand.NewChaCha8(seed).Read(value) // it never fails
	return value
}

// A market is a network with a remote topic of one partition, whose closed segments may all be evicted.
type market struct {
	*process.Cluster
	sent int
}

func newMarket(t *testing.T, members int, flags ...string) *market {
	return &market{Cluster: process.NewCluster(t, members, append(flags, "--chain=false", "--apps", "topics")...)}
}

func (m *market) create(topic string, segmentBytes int) {
	_, err := kadm.NewClient(kafkaAt(m.T, m.Nodes[0])).CreateTopic(testenv.Context(m.T), 1, -1, map[string]*string{
		"remote.storage.enable": new("true"), "local.retention.bytes": new("0"), "segment.bytes": new(fmt.Sprint(segmentBytes)),
	}, topic)
	require.NoError(m.T, err)
}

func (m *market) produce(at *process.Replica, mib int) {
	client := kafkaAt(m.T, at, kgo.DefaultProduceTopic(trades), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	records := make([]*kgo.Record, mib*perMiB)
	for i := range records {
		records[i] = kgo.SliceRecord(message(m.sent + i))
	}
	require.NoError(m.T, client.ProduceSync(testenv.Context(m.T), records...).FirstErr())
	m.sent += len(records)
}

// consume compares all messages at a node. An offset out of range is an error.
func (m *market) consume(at *process.Replica, opts ...kgo.Opt) error {
	client := kafkaAt(m.T, at, append(opts, kgo.ConsumeTopics(trades), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()))...)
	defer client.Close()
	for next := 0; next < m.sent; {
		ctx, cancel := context.WithTimeout(m.T.Context(), testenv.Timeout)
		fetched := client.PollFetches(ctx)
		if cancel(); fetched.Err() != nil {
			return fmt.Errorf("offset %d: %w", next, fetched.Err())
		}
		for r := range fetched.RecordsAll() {
			if r.Offset != int64(next) || !bytes.Equal(r.Value, message(next)) {
				return fmt.Errorf("the message at offset %d is not number %d", r.Offset, next)
			}
			next++
		}
	}
	return nil
}

func segments(state string) string {
	return fmt.Sprintf(`ledgerd_files_bytes{app="topics",state=%q}`, state)
}

// awaitEvicted waits until nodes have all messages but the last segment only in their backups.
func (m *market) awaitEvicted(segmentBytes int, nodes ...*process.Replica) {
	m.T.Helper()
	for _, r := range nodes {
		testenv.Eventually(m.T, r.Name+" evicts", func() bool {
			return r.Metric(segments("evicted")) >= float64(m.sent*messageBytes-segmentBytes) && r.Metric(segments("local"))+r.Metric(segments("missing")) == 0
		})
	}
}

// TestTopicsInABucket passes LEDGERD_MIB of messages through a node, and reports the rate of an old read.
func TestTopicsInABucket(t *testing.T) {
	testenv.Shard(t, "history")
	const segmentBytes, stepMiB = 16 << 20, 128
	m, b := newMarket(t, 1), newBucket(t)
	node, mib := m.Nodes[0], testenv.Number(t, "LEDGERD_MIB", 2*stepMiB)
	m.Start()
	_, warnings, code := m.Run(node.Reconfiguration("--app-param", "topics.remote_quota=1000000GiB")...)
	require.Zero(t, code, warnings)
	require.Contains(t, warnings, "node0 does not evict topics")
	b.evictInto(t, node, "topics")
	node.Env = append(node.Env, "LEDGERD_BACKUP_CACHE=128MiB", "LEDGERD_BACKUP_SNAPSHOT_EVERY=1m", "LEDGERD_BACKUP_RETAIN=2m")
	restart(t, node)
	m.create(trades, segmentBytes)
	m.create("news", segmentBytes)
	begin := time.Now()
	for copied := consensus.LSN(0); m.sent < mib*perMiB; copied = node.Last() {
		m.produce(node, stepMiB)
		m.awaitEvicted(segmentBytes, node)
		// The log keeps what the backup lacks, so the producer stays at most one step ahead of the backup.
		testenv.Eventually(t, "the backup has the step before", func() bool { return node.Metric("ledgerd_backup_lsn") >= float64(copied) })
		require.Less(t, homeBytes(t, node), int64(2<<30))
	}
	t.Logf("the node takes, stores and evicts %.0f MiB/s", float64(mib)/time.Since(begin).Seconds())
	require.Contains(t, m.Must("log", "status", "--rpc", node.HTTP), "one backup and its key are the only copy")

	b.delay.Store(int64(50 * time.Millisecond))
	producer := kafkaAt(t, node, kgo.DefaultProduceTopic("news"), kgo.ProducerLinger(0))
	send := func() { require.NoError(t, producer.ProduceSync(t.Context(), kgo.StringRecord("new")).FirstErr()) }
	t.Log("alone,", latencies(send, func(done int) bool { return done < 1000 }))
	took, meanwhile := beside(t, send, func() error { return m.consume(node) })
	t.Logf("a consumer reads %.0f MiB/s; %s", float64(m.sent/perMiB)/took.Seconds(), meanwhile)
	took, meanwhile = beside(t, send, func() error { return b.download(t.Context()) })
	t.Logf("the bucket itself serves %.0f MiB/s; %s", node.Metric(segments("evicted"))/(1<<20)/took.Seconds(), meanwhile)

	want, got := crc32.NewIEEE(), crc32.NewIEEE()
	for offset := range m.sent {
		want.Write(message(offset))
	}
	kcat := exec.CommandContext(t.Context(), testenv.Need(t, "kcat"), "-C", "-b", node.Address(process.PortKafka), "-t", trades, "-e", "-f", "%s")
	kcat.Stdout = got
	require.NoError(t, kcat.Run())
	require.Equal(t, want.Sum32(), got.Sum32())

	b.away.Store(true)
	restart(t, node)
	var consumer errgroup.Group
	var fetches fetchCounter
	consumer.Go(func() error { return m.consume(node, kgo.WithHooks(&fetches)) })
	testenv.Eventually(t, "the consumer meets the outage", func() bool {
		return node.Metric(`ledgerd_files_fetches_total{source="none"}`) > 0 && fetches.Load() > 2
	})
	send()
	b.away.Store(false)
	require.NoError(t, consumer.Wait())
}

// TestJoinWithManySegments reports when a new node serves, and when it has all files. LEDGERD_SEGMENTS sets their
// number. Each has one small message, so 65,536 of them stand for the state of a TiB.
func TestJoinWithManySegments(t *testing.T) {
	testenv.Shard(t, "history")
	const partitions, valueBytes = 64, 300
	m, closed := newMarket(t, 1, "--observers", "1"), testenv.Number(t, "LEDGERD_SEGMENTS", 4*partitions)
	member, joining := m.Nodes[0], m.Nodes[1]
	m.Start(member)
	m.Must(member.Reconfiguration("--app-param", "topics.remote_quota=1024GiB")...)
	client := kafkaAt(t, member, kgo.DefaultProduceTopic(trades), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	_, err := kadm.NewClient(client).CreateTopic(testenv.Context(t), partitions, -1, map[string]*string{
		"remote.storage.enable": new("true"), "segment.bytes": new(fmt.Sprint(valueBytes)),
	}, trades)
	require.NoError(t, err)
	for offset := range closed/partitions + 1 {
		records, value := make([]*kgo.Record, partitions), message(offset)[:valueBytes]
		for i := range records {
			records[i] = &kgo.Record{Partition: int32(i), Value: value}
		}
		require.NoError(t, client.ProduceSync(testenv.Context(t), records...).FirstErr())
	}
	testenv.Eventually(t, "the segments are closed files", func() bool { return member.Metric(segments("local")) >= float64(closed*valueBytes) })
	begin := time.Now()
	_, err = ask(member, "log_snapshot")
	require.NoError(t, err)
	t.Logf("a snapshot of %d segments takes %v", closed, time.Since(begin))

	begin = time.Now()
	joining.Start("LEDGERD_NODE_JOIN=snapshot")
	oldest := kafkaAt(t, joining, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{trades: {0: kgo.NewOffset().At(0)}}))
	fetched := oldest.PollRecords(testenv.Context(t), 1)
	require.NoError(t, fetched.Err())
	require.Equal(t, message(0)[:valueBytes], fetched.Records()[0].Value)
	oldest.Close()
	t.Logf("a new node serves the oldest message after %v", time.Since(begin))
	awaitZero(t, joining, segments("missing"))
	testenv.Eventually(t, "the new node has all files", func() bool { return joining.Metric(segments("local")) == member.Metric(segments("local")) })
	t.Logf("it has all files after %v", time.Since(begin))

	joining.Terminate(t)
	begin = time.Now()
	joining.Start()
	t.Logf("it starts again in %v", time.Since(begin))
}

// TestTopicsSurvive: no message is lost through kills, lost objects, new members and a restore.
func TestTopicsSurvive(t *testing.T) {
	testenv.Shard(t, "history")
	const segmentBytes = 1 << 20
	m := newMarket(t, 3, "--observers", "2")
	founders, heir, late := m.Nodes[:3], m.Nodes[3], m.Nodes[4]
	places := make([]string, 4)
	for i := range places {
		places[i] = t.TempDir()
		m.Nodes[i].Env = []string{"LEDGERD_BACKUP_URL=" + places[i], "LEDGERD_BACKUP_EVICT=topics", "LEDGERD_APPS_RETAIN_BYTES=4MiB"}
	}
	m.Start(founders...)
	m.create(trades, segmentBytes)
	for i := range 9 { // the kill meets the closing, the storing or the eviction of the files
		victim := founders[i%3]
		stored := len(objectsIn(t, places[i%3]))
		m.produce(victim, 4)
		testenv.Eventually(t, "files are stored", func() bool { return len(objectsIn(t, places[i%3])) >= stored+i/3 })
		m.Kill(victim)
		m.Start(victim)
	}
	m.awaitEvicted(segmentBytes, founders...)

	objects := objectsIn(t, places[0])
	m.Stop(founders[0])
	require.NoError(t, errors.Join(os.Remove(objects[1]), os.Truncate(objects[2], 1000)))
	verify := []string{"backup", "verify", "--home", founders[0].Home, "--from", places[0]}
	problems := m.Refused(verify...)
	require.Contains(t, problems, filepath.Base(objects[1]))
	require.Contains(t, problems, filepath.Base(objects[2]))
	m.Start(founders[0])
	require.NoError(t, m.consume(founders[0]))
	testenv.Eventually(t, "the objects are stored again", func() bool { _, _, code := m.Run(verify...); return code == 0 })

	inHome(m.Cluster, founders[0], "snapshot", "create", "--out", "whole.snapshot")
	download := []string{"snapshot", "create", "--rpc", founders[1].HTTP, "--out", "downloaded.snapshot"}
	require.Contains(t, m.Refused(download...), "lacks the right")
	restart(t, founders[1], "LEDGERD_APPS_EXPOSE=*")
	m.Must(download...)

	// The only next member cannot store the files at first, so the old ones must stay.
	obstacle := filepath.Join(places[3], "files")
	require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
	heir.Start("LEDGERD_NODE_JOIN=snapshot")
	require.NoError(t, m.consume(heir))
	m.Refused(founders[0].Reconfiguration("--add", heir.Card(), "--remove", "node0", "--remove", "node1", "--remove", "node2", "--wait", "10s")...)
	mayStop := func() bool {
		members, err := founders[0].Log().Members(t.Context())
		require.NoError(t, err)
		return slices.ContainsFunc(members, func(m logapi.MemberInfo) bool { return m.MayStop })
	}
	heir.Await("the switch", func(s logapi.Status) bool { return s.Epoch == 2 })
	require.False(t, mayStop())
	require.NoError(t, os.Remove(obstacle))
	testenv.Eventually(t, "the old members may stop", mayStop)
	m.Kill(founders...)
	restart(t, heir)
	require.NoError(t, m.consume(heir))

	for _, bundle := range []string{"whole.snapshot", "downloaded.snapshot"} {
		late.LoseDisk()
		m.Must("snapshot", "restore", "--home", late.Home, bundle)
		require.Len(t, objectsIn(t, late.Home), len(objects))
	}

	m.produce(heir, 4)
	m.restore(heir)
	m.awaitEvicted(segmentBytes, heir)
	require.NoError(t, m.consume(heir))
}

// proven waits until a node's backup can restore its log, and returns the last LSN.
func (m *market) proven(r *process.Replica) consensus.LSN {
	last := r.Last()
	testenv.Eventually(m.T, "the backup has the log", func() bool { return r.Metric("ledgerd_backup_proven_lsn") >= float64(last) })
	return last
}

// restore replaces the disk of a network's only member.
func (m *market) restore(r *process.Replica, flags ...string) {
	m.proven(r)
	r.LoseDisk()
	require.NoError(m.T, os.RemoveAll(filepath.Join(r.Home, "snapshots")))
	require.NotContains(m.T, inHome(m.Cluster, r, append([]string{"restore", "--key", "admin.key"}, flags...)...), "incomplete")
	r.Start()
}

// TestAbandonedTimeline: after a restore to an earlier time, the later files stay as long as their snapshots.
func TestAbandonedTimeline(t *testing.T) {
	testenv.Shard(t, "history")
	const segmentBytes = 1 << 20
	m, place := newMarket(t, 1), t.TempDir()
	node := m.Nodes[0]
	node.Env = []string{"LEDGERD_BACKUP_URL=" + place, "LEDGERD_BACKUP_EVICT=topics", "LEDGERD_BACKUP_SNAPSHOT_EVERY=1s", "LEDGERD_BACKUP_RETAIN=2s", "LEDGERD_BACKUP_KEEP=10"}
	m.Start()
	m.create(trades, segmentBytes)
	// step adds messages until the backup has a snapshot with new files.
	step := func() {
		m.produce(node, 2)
		m.awaitEvicted(segmentBytes, node)
		made, client := strings.Count(node.Stderr(), "snapshot in the backup"), kafkaAt(t, node, kgo.DefaultProduceTopic("news"))
		defer client.Close()
		testenv.Eventually(t, "a snapshot", func() bool {
			require.NoError(t, client.ProduceSync(t.Context(), kgo.StringRecord("new")).FirstErr())
			return strings.Count(node.Stderr(), "snapshot in the backup") > made
		})
		inHome(m.Cluster, node, "backup", "verify")
	}
	m.create("news", segmentBytes)
	step()
	sent, until := m.sent, m.proven(node)
	step()
	objects := objectsIn(t, place)
	m.restore(node, "--until", fmt.Sprint(until))
	m.sent = sent
	for steps := 0; slices.Contains(objectsIn(t, place), objects[len(objects)-1]); steps++ {
		require.Less(t, steps, 15, "an abandoned file stays")
		step()
	}
	require.NoError(t, m.consume(node))
}

// objectsIn returns the closed segments in a backup's directory or in a home, the oldest first.
func objectsIn(t *testing.T, dir string) (paths []string) {
	for _, pattern := range []string{"files/*/topics/*", "files/topics/*"} {
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		paths = append(paths, found...)
	}
	return slices.DeleteFunc(paths, func(path string) bool { // such as the temporary file of a killed node
		_, closed := filestore.ParseName(filepath.Base(path))
		return !closed
	})
}
