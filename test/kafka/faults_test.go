package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/testenv"
)

// TestFaults: a numbered stream and franz-go's chains lose, repeat and reorder nothing while nodes
// are killed and the log moves between the engines. Speed never fails a test, so read the pauses
// with -v.
func TestFaults(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	c := newNetwork(t, 4, "--chain=false").start()
	s := startStream(t, c.nodes)
	admin := kadm.NewClient(c.client(t, kgo.AlwaysRetryEOF()))

	var chains sync.WaitGroup
	var over atomic.Bool
	defer chains.Wait()
	defer over.Store(true)
	if testenv.Long() {
		built("kgo")(t) // or the loop below would skip its rounds without end
		chains.Go(func() {
			for round := 1; !over.Load() && !t.Failed(); round++ {
				t.Run(fmt.Sprint("chains ", round), func(t *testing.T) { runChains(t, c.addresses(), 50_000) })
			}
		})
	}

	var pauses []time.Duration
	for i := range testenv.Size(0, 3, testenv.Full(8, 20)) {
		// Each victim serves the stream: as the group's coordinator, or as the leader of a partition.
		ctx := testenv.Context(t)
		port := admin.FindGroupCoordinators(ctx, s.name)[s.name].Port
		if metadata := must(admin.Metadata(ctx, s.name))(t); i%3 > 0 {
			leader := metadata.Topics[s.name].Partitions[int32(i%partitions)].Leader
			if b := slices.IndexFunc(metadata.Brokers, func(b kadm.BrokerDetail) bool { return b.NodeID == leader }); b >= 0 {
				port = metadata.Brokers[b].Port
			}
		}
		victim := c.nodes[slices.Index(c.addresses(), fmt.Sprint("127.0.0.1:", port))]
		victim.Kill()
		pauses = append(pauses, s.await(t))
		victim.Start()

		if i%2 == 0 {
			engine, before := []string{"comet", "paxos", "raft"}[i/2%3], s.settle(t)
			victim.Reconfigure("--engine", engine)
			t.Logf("after the switch to %s, the stream continued in %v", engine, s.await(t))
			require.Equal(t, before, s.settle(t), "the switch has caused a rebalance")
		}
	}
	t.Logf("after the kills, the stream continued in %v; the longest pause was %v", pauses, slices.Max(pauses))
	over.Store(true)
	chains.Wait()
	s.finish(t)
	c.verify(t)
}

const partitions = 6 // of a stream

// A stream is an idempotent producer and a group. Message i of each partition has the value i, so
// it must have the offset i. The clients have their default settings but AlwaysRetryEOF: franz-go
// otherwise takes a kill during the first request of a connection for a missing login.
type stream struct {
	name     string
	members  []*kgo.Client
	sent     atomic.Int64 // messages in each partition
	received [partitions]atomic.Int64
	stop     func() // the producer
}

// startStream starts a stream. Each node is the seed of one member.
func startStream(t *testing.T, nodes []*node) *stream {
	s, producer := &stream{name: "stream"}, (&cluster{nodes: nodes}).client(t, kgo.AlwaysRetryEOF(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	createTopic(t, producer, s.name, partitions)
	var members, producing sync.WaitGroup
	t.Cleanup(members.Wait)
	for _, n := range nodes {
		member := n.client(t, kgo.AlwaysRetryEOF(), kgo.ConsumerGroup(s.name), kgo.ConsumeTopics(s.name), kgo.BlockRebalanceOnPoll())
		s.members = append(s.members, member)
		members.Go(func() { s.consume(t, member) })
	}
	s.settle(t)

	ctx, cancel := context.WithCancel(t.Context())
	producing.Go(func() {
		for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
			number := s.sent.Add(1) - 1
			for p := range int32(partitions) {
				producer.Produce(t.Context(), &kgo.Record{Topic: s.name, Partition: p, Value: strconv.AppendInt(nil, number, 10)}, func(r *kgo.Record, err error) {
					if t.Context().Err() == nil && !t.Failed() && assert.NoError(t, err) {
						assert.Equal(t, number, r.Offset, "the acknowledged offset in partition %d", p)
					}
				})
			}
		}
	})
	s.stop = func() { cancel(); producing.Wait() }
	t.Cleanup(s.stop)
	s.await(t)
	return s
}

// consume checks a member's messages. The member commits before it allows a rebalance, so that no
// message may come twice.
func (s *stream) consume(t *testing.T, member *kgo.Client) {
	defer member.AllowRebalance()
	for ctx := t.Context(); ; member.AllowRebalance() {
		fetches := member.PollFetches(ctx)
		if ctx.Err() != nil || fetches.IsClientClosed() {
			return
		}
		for _, failed := range fetches.Errors() { // the client reports a coordinator that is gone, and finds another
			if _, retries := errors.AsType[*kgo.ErrGroupSession](failed.Err); !assert.True(t, retries && !errors.As(failed.Err, new(*kerr.Error)), "%v", failed.Err) {
				return
			}
		}
		for r := range fetches.RecordsAll() {
			want := s.received[r.Partition].Add(1) - 1
			if !assert.Equal(t, fmt.Sprint(want, want), fmt.Sprint(r.Offset, " ", string(r.Value)), "offset and value in partition %d", r.Partition) {
				return
			}
		}
		err := member.CommitUncommittedOffsets(ctx)
		for errors.As(err, new(*net.OpError)) && ctx.Err() == nil { // the client has dialled a dead node
			err = member.CommitUncommittedOffsets(ctx)
		}
		if ctx.Err() == nil && !assert.NoError(t, err) {
			return
		}
	}
}

// await waits until the group has the producer's next message in all partitions.
func (s *stream) await(t *testing.T) time.Duration { return s.reach(t, s.sent.Load()+1) }

func (s *stream) reach(t *testing.T, sent int64) time.Duration {
	begun := time.Now()
	for p := range s.received {
		testenv.Eventually(t, fmt.Sprint("partition ", p, " continues"), func() bool { return s.received[p].Load() >= sent || t.Failed() })
	}
	require.False(t, t.Failed())
	return time.Since(begun).Round(time.Millisecond)
}

// settle waits until the group is stable and each member has partitions, and returns the generation.
func (s *stream) settle(t *testing.T) (generation int32) {
	t.Helper()
	testenv.Eventually(t, "the group is stable", func() bool {
		_, generation = s.members[0].GroupMetadata()
		groups, _ := kadm.NewClient(s.members[0]).DescribeGroups(t.Context(), s.name)
		g := groups[s.name]
		return g.State == "Stable" && len(g.Members) == len(s.members) && len(g.AssignedPartitions()[s.name]) == partitions &&
			!slices.ContainsFunc(s.members, func(m *kgo.Client) bool { _, own := m.GroupMetadata(); return own != generation })
	})
	return generation
}

// finish stops the stream, and checks that the group has read and committed everything.
func (s *stream) finish(t *testing.T) {
	s.stop()
	s.reach(t, s.sent.Load())
	admin := kadm.NewClient(s.members[0])
	for p := range int32(partitions) {
		testenv.Eventually(t, "the last commit", func() bool { return must(admin.FetchOffsets(t.Context(), s.name))(t)[s.name][p].At == s.sent.Load() })
		require.Equal(t, s.sent.Load(), must(admin.ListEndOffsets(t.Context(), s.name))(t)[s.name][p].Offset)
	}
	t.Logf("%d messages, generation %d", partitions*s.sent.Load(), s.settle(t))
	for _, member := range s.members {
		member.Close()
	}
}
