package peers

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/apache"
	"ledgerd/test/process"
)

// BenchmarkKafka compares the topics with Apache Kafka, on one server and on three. Kafka runs as by default, and
// with a sync before each acknowledgement, as in ledgerd. Each round has new servers, and warms them up with the same
// load. LEDGERD_MIB is the size of the messages, 256 by default. The other variables are as in BenchmarkPeers.
func BenchmarkKafka(b *testing.B) {
	mib, err := strconv.Atoi(env("LEDGERD_MIB", "256"))
	require.NoError(b, err)
	type broker struct {
		name   string
		report *report
		start  func(*testing.B) *server
	}
	var brokers []broker
	var reports []*report
	for _, servers := range []int{1, 3} {
		r := new(report)
		add := func(name string, start func(*testing.B) *server) {
			name = fmt.Sprint(servers, " × ", name)
			r.kinds, brokers = append(r.kinds, name), append(brokers, broker{name, r, start})
		}
		add("ledgerd", func(b *testing.B) *server { return startTopics(b, servers, mib) })
		add("Kafka, synced", func(b *testing.B) *server { return startKafka(b, servers, "log.flush.interval.messages=1") })
		add("Kafka", func(b *testing.B) *server { return startKafka(b, servers) })
		r.yardstick, reports = r.kinds[1], append(reports, r)
	}
	rounds := takeTurns(b, brokers, func(k broker) string { return k.name }, func(b *testing.B, k broker) {
		b.ReportMetric(0, "ns/op")
		s := k.start(b)
		k.report.describe(k.name, s.about)
		period := min(time.Duration(mib)*time.Second/64, 4*time.Second)
		kafkaLoad{b, s, "warm", func(string, string, float64) {}}.run(min(mib, 256), period)
		disk := fsyncs(b, b.TempDir())
		kafkaLoad{b, s, "load", func(name, unit string, figure float64) { k.report.add(k.name, name, unit, figure) }}.run(mib, period)
		k.report.fsyncs = append(k.report.fsyncs, disk()...)
	})
	publish(b, rounds, reports...)
}

func startTopics(b *testing.B, servers, mib int) *server {
	flags := []string{"--engine", engineOf(servers), "--apps", "topics"}
	network := process.Init(b, process.Binary(b), filepath.Join(b.TempDir(), "net"), servers, flags...)
	network.Start()
	if mib > 3<<10 {
		network.Reconfigure("--app-param", fmt.Sprintf("topics.quota=%dMiB", 2*mib))
	}
	s := serverOf(b, "ledgerd", network)
	s.dir, s.urls, s.about = network.Dir, network.Addresses(process.PortKafka), aboutLedgerd(b, process.Binary(b), "testnet init "+strings.Join(flags, " "))
	return s
}

func startKafka(b *testing.B, servers int, properties ...string) *server {
	properties = append(properties, fmt.Sprint("min.insync.replicas=", servers/2+1))
	c := apache.Start(b, apache.Production, servers, properties...)
	version := apache.Java(b, apache.Quick, "kafka.Kafka", "--version")
	s := &server{dir: c.Dir, urls: c.Addresses, about: fmt.Sprintf("%s; `%s %s`", firstLine(b, version[0], version[1:]...), apache.Production, strings.Join(properties, " "))}
	for _, p := range c.Processes {
		s.pids = append(s.pids, p.Cmd.Process.Pid)
	}
	return s
}

// A kafkaLoad sends incompressible messages of 1 KiB to topics with six partitions. It has the defaults of
// franz-go, whose producers are idempotent and wait for all replicas.
type kafkaLoad struct {
	*testing.B
	server *server
	topic  string
	note   func(name, unit string, figure float64)
}

const messageBytes = 1 << 10

func (l kafkaLoad) run(mib int, period time.Duration) {
	bulk, size, servers := l.on("bulk"), float64(mib), float64(len(l.server.pids))
	timed := func(name string, step func(messages int)) {
		cpu, begun := l.server.cpu(l), time.Now()
		step(mib << 20 / messageBytes)
		l.note(name, "MiB/s", size/time.Since(begun).Seconds())
		l.note(name+", the servers' CPU for a MiB", "ms", milliseconds(l.server.cpu(l)-cpu)/size)
	}
	written, stored := l.written(), l.stored()
	timed("produce", bulk.produce)
	timed("consume", bulk.consume)
	l.note("written by each server for a MiB", "MiB", (l.written()-written)/size/servers)
	l.note("on each disk for a MiB", "MiB", (l.stored()-stored)/size/servers)
	l.note("produce to consume at 1,000 a second, p99", "ms", milliseconds(l.on("latency").latency(period)))
	l.note("transactions, 8 producers", "1/s", l.on("transactions").transact(period))
}

// on returns the load for a new topic.
func (l kafkaLoad) on(step string) kafkaLoad {
	l.topic += "-" + step
	client := l.client()
	defer client.Close()
	_, err := kadm.NewClient(client).CreateTopic(l.Context(), 6, int16(len(l.server.urls)), nil, l.topic)
	require.NoError(l, err)
	require.Eventually(l, func() bool {
		ends, err := kadm.NewClient(client).ListEndOffsets(l.Context(), l.topic)
		return err == nil && ends.Error() == nil && len(ends[l.topic]) == 6
	}, time.Minute, 50*time.Millisecond, "all partitions have leaders")
	return l
}

func (l kafkaLoad) client(more ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(more, kgo.SeedBrokers(l.server.urls...), kgo.DefaultProduceTopic(l.topic), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	require.NoError(l, err)
	return client
}

func (l kafkaLoad) produce(messages int) {
	const producers = 4
	pool := make([]byte, 2<<20) // more than a batch
	rand.Read(pool)
	var all errgroup.Group
	for range producers {
		client := l.client()
		defer client.Close()
		all.Go(func() error {
			first := kgo.AbortingFirstErrPromise(client)
			for i := range messages / producers {
				client.Produce(l.Context(), kgo.SliceRecord(pool[i*messageBytes%len(pool):][:messageBytes]), first.Promise())
			}
			return first.Err()
		})
	}
	require.NoError(l, all.Wait())
}

func (l kafkaLoad) consume(messages int) {
	client := l.client(kgo.ConsumeTopics(l.topic))
	defer client.Close()
	for messages > 0 {
		messages -= l.poll(client).NumRecords()
	}
	require.Zero(l, messages)
}

func (l kafkaLoad) poll(client *kgo.Client) kgo.Fetches {
	ctx, cancel := context.WithTimeout(l.Context(), time.Minute)
	defer cancel()
	fetches := client.PollFetches(ctx)
	require.NoError(l, fetches.Err())
	return fetches
}

// latency counts from the time at which a message was due, so that a stalled sender hides nothing.
func (l kafkaLoad) latency(period time.Duration) time.Duration {
	client := l.client(kgo.ConsumeTopics(l.topic), kgo.ProducerLinger(0))
	defer client.Close()
	require.NoError(l, client.ProduceSync(l.Context(), kgo.StringRecord("connect")).FirstErr())
	l.poll(client)
	var sender errgroup.Group
	begun, total := time.Now(), int(period.Milliseconds())
	sender.Go(func() error {
		first := kgo.AbortingFirstErrPromise(client)
		for i := range total {
			due := time.Duration(i) * time.Millisecond
			time.Sleep(due - time.Since(begun))
			m := make([]byte, messageBytes)
			rand.Read(m)
			binary.BigEndian.PutUint64(m, uint64(due))
			client.Produce(l.Context(), kgo.SliceRecord(m), first.Promise())
		}
		return first.Err()
	})
	var delays []time.Duration
	for len(delays) < total {
		l.poll(client).EachRecord(func(r *kgo.Record) {
			delays = append(delays, time.Since(begun)-time.Duration(binary.BigEndian.Uint64(r.Value)))
		})
	}
	require.NoError(l, sender.Wait())
	slices.Sort(delays)
	return quantile(delays, 0.99)
}

// transact returns the transactions a second. Each has one message.
func (l kafkaLoad) transact(period time.Duration) float64 {
	m := make([]byte, messageBytes)
	rand.Read(m)
	commit := func(client *kgo.Client) error {
		if err := client.BeginTransaction(); err != nil {
			return err
		} else if err := client.ProduceSync(l.Context(), kgo.SliceRecord(m)).FirstErr(); err != nil {
			return err
		}
		return client.EndTransaction(l.Context(), kgo.TryCommit)
	}
	clients := make([]*kgo.Client, 8)
	for i := range clients {
		clients[i] = l.client(kgo.TransactionalID(fmt.Sprint(l.topic, i)), kgo.ProducerLinger(0))
		defer clients[i].Close()
		require.NoError(l, commit(clients[i]))
	}
	var all errgroup.Group
	var count atomic.Int64
	begun := time.Now()
	for _, client := range clients {
		all.Go(func() (err error) {
			for ; err == nil && time.Since(begun) < period; count.Add(1) {
				err = commit(client)
			}
			return err
		})
	}
	require.NoError(l, all.Wait())
	return float64(count.Load()) / time.Since(begun).Seconds()
}

// written returns the MiB that the servers have written to their files.
func (l kafkaLoad) written() (mib float64) {
	for _, pid := range l.server.pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		require.NoError(l, err)
		_, rest, _ := strings.Cut(string(text), "\nwrite_bytes:")
		mib += l.number(rest) / (1 << 20)
	}
	return mib
}

// stored returns the MiB on the servers' disks.
func (l kafkaLoad) stored() float64 {
	out, _, _ := process.Run(l, "du", "-sk", l.server.dir) // fails if a file vanishes, but still has the sum
	return l.number(out) / (1 << 10)
}

func (l kafkaLoad) number(text string) (n float64) {
	_, err := fmt.Sscan(text, &n)
	require.NoError(l, err)
	return n
}
