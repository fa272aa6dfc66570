// Command load is the client of test/peers' BenchmarkTopics. It prints one figure:
//
//	load kafka|nats ADDRESSES produce   acknowledged messages a second
//	load kafka|nats ADDRESSES latency   p99 from produce to consume at 1,000 messages a second, in ms
//	load kafka ADDRESSES read           MB a second, for all messages of produce
//
// Each step has one ordered log: a topic with one partition, or a stream with a replica on each server.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	size      = 1024 // of a message
	producers = 4    // each with its own connections
	window    = 2048 // unacknowledged messages of a producer
	warmup    = time.Second
	measured  = 4 * time.Second
)

// A broker makes clients for one log.
type broker interface {
	// producer returns a function that sends a message without waiting, and later calls acknowledged.
	producer(acknowledged func()) (send func([]byte))
	// consume calls receive with each message, from the first one on. It returns at once.
	consume(receive func([]byte))
}

var ctx = context.Background()

func main() {
	addresses, step := strings.Split(os.Args[2], ","), os.Args[3]
	var b broker = topic{addresses, step}
	if os.Args[1] == "nats" {
		b = newStream(addresses, step)
	}
	switch step {
	case "produce":
		fmt.Println(produce(b))
	case "latency":
		fmt.Println(latency(b))
	case "read":
		fmt.Println(topic{addresses, "produce"}.read())
	}
}

// messages returns a source of messages that no codec can shorten, also within a large batch.
func messages() func() []byte {
	pool, next := make([]byte, 16<<20), 0
	rand.Read(pool)
	return func() []byte {
		next = (next + size) % len(pool)
		return pool[next : next+size]
	}
}

// produce counts until the last acknowledgement, because JetStream sends them in bursts.
func produce(b broker) float64 {
	var count atomic.Int64
	var all sync.WaitGroup
	begin := make(chan struct{})
	for range producers {
		pending, message := make(chan struct{}, window), messages()
		send := b.producer(func() { count.Add(1); <-pending })
		pending <- struct{}{}
		send(message())
		for len(pending) > 0 { // until the log exists, and the client is connected
			time.Sleep(time.Millisecond)
		}
		all.Go(func() {
			<-begin
			for begun := time.Now(); time.Since(begun) < measured; send(message()) {
				pending <- struct{}{}
			}
			for range window {
				pending <- struct{}{}
			}
		})
	}
	begun := time.Now()
	close(begin)
	all.Wait()
	return float64(count.Load()-producers) / time.Since(begun).Seconds()
}

// latency counts from the time at which a message was due, so that a stalled sender hides nothing.
func latency(b broker) float64 {
	const total, skipped = int((warmup + measured) / time.Millisecond), int(warmup / time.Millisecond)
	send, message, delays := b.producer(func() {}), messages(), make(chan time.Duration, total+1)
	start := time.Now()
	sendAt := func(due time.Duration) {
		time.Sleep(due - time.Since(start))
		m := message()
		binary.BigEndian.PutUint64(m, uint64(due))
		send(m)
	}
	sendAt(0)
	b.consume(func(m []byte) { delays <- time.Since(start) - time.Duration(binary.BigEndian.Uint64(m)) })
	<-delays // the log exists, and both clients are connected
	first, all := time.Since(start), make([]time.Duration, total)
	for i := range total {
		sendAt(first + time.Duration(i)*time.Millisecond)
	}
	for i := range all {
		all[i] = <-delays
	}
	all = slices.Sorted(slices.Values(all[skipped:]))
	return all[len(all)*99/100].Seconds() * 1000
}

// A topic is used with franz-go's defaults: an idempotent producer that waits for all replicas.
type topic struct {
	seeds []string
	name  string
}

func (t topic) producer(acknowledged func()) func([]byte) {
	client := must(kgo.NewClient(kgo.SeedBrokers(t.seeds...), kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression())))
	promise := func(_ *kgo.Record, err error) { check(err); acknowledged() }
	return func(m []byte) { client.Produce(ctx, &kgo.Record{Topic: t.name, Value: m}, promise) }
}

func (t topic) consumer() *kgo.Client {
	return must(kgo.NewClient(kgo.SeedBrokers(t.seeds...), kgo.ConsumeTopics(t.name), kgo.AllowAutoTopicCreation()))
}

func (t topic) consume(receive func([]byte)) {
	go func() {
		for client := t.consumer(); ; {
			fetches := client.PollFetches(ctx)
			check(fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { receive(r.Value) })
		}
	}()
}

func (t topic) read() float64 {
	client, begun := t.consumer(), time.Now()
	for read := int64(0); ; {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		if read += int64(fetches.NumRecords()); read == fetches[0].Topics[0].Partitions[0].HighWatermark {
			return float64(read*size) / 1e6 / time.Since(begun).Seconds()
		}
	}
}

// A stream is used through its leader, which saves JetStream a hop.
type stream struct{ leader, name string }

func newStream(addresses []string, name string) stream {
	var err error
	for range 100 { // until the servers have elected a leader
		for _, address := range addresses {
			var created jetstream.Stream
			conn := must(nats.Connect(address))
			limited, cancel := context.WithTimeout(ctx, time.Second)
			created, err = must(jetstream.New(conn)).CreateStream(limited, jetstream.StreamConfig{Name: name, Storage: jetstream.FileStorage, Replicas: len(addresses)})
			if cancel(); err == nil && (len(addresses) == 1 || created.CachedInfo().Cluster.Leader == conn.ConnectedServerName()) {
				return stream{address, name}
			}
			conn.Close()
		}
		time.Sleep(100 * time.Millisecond)
	}
	panic(fmt.Sprint("the stream has no leader: ", err))
}

func (s stream) producer(acknowledged func()) func([]byte) {
	js := must(jetstream.New(must(nats.Connect(s.leader)), jetstream.WithPublishAsyncMaxPending(1<<20),
		jetstream.WithPublishAsyncAckHandler(func(jetstream.JetStream, *nats.Msg, *jetstream.PubAck) { acknowledged() }),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { check(err) })))
	return func(m []byte) { must(js.PublishAsync(s.name, m)) }
}

func (s stream) consume(receive func([]byte)) {
	consumer := must(must(jetstream.New(must(nats.Connect(s.leader)))).OrderedConsumer(ctx, s.name, jetstream.OrderedConsumerConfig{}))
	must(consumer.Consume(func(m jetstream.Msg) { receive(m.Data()) }))
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
