package kafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// Package test/kafka runs the programs that were written for Kafka. These tests send what no such
// program sends, or need control of the log.

// A node is a server on a log in memory.
type node struct {
	*testing.T
	listentest.Port
	log *slowLog
	app *app
}

// A slowLog lets a node lag until it asks for the consistent tail.
type slowLog struct {
	*apptest.Log
	mu   sync.Mutex
	held chan struct{} // closed unless the node lags
}

func (l *slowLog) lag() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = make(chan struct{})
}

func (l *slowLog) Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error) {
	l.mu.Lock()
	if c == consensus.Consistent && l.held != nil {
		close(l.held)
		l.held = nil
	}
	l.mu.Unlock()
	return l.Log.Tail(ctx, c)
}

func (l *slowLog) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := l.Log.FollowApp(ctx, app, from, limit)
	l.mu.Lock()
	held := l.held
	l.mu.Unlock()
	if held != nil {
		select {
		case <-held:
		case <-ctx.Done():
		}
	}
	return entries, err
}

func newLog() *apptest.Log {
	log := apptest.NewLog(consensus.NetworkID{1})
	log.Now = func() uint64 { return uint64(time.Now().UnixMilli()) }
	return log
}

func start(t *testing.T, log *apptest.Log, memory int64) *node {
	return startKind(t, Kind(""), log, memory)
}

func startKind(t *testing.T, kind apps.Kind, log *apptest.Log, memory int64) *node {
	a := apptest.InMemory(kind)(t).Open(t).(*app)
	n := &node{t, listentest.OpenWithin(t, listen.DefaultOptions(), memory), &slowLog{Log: log}, a}
	applier, stop := apptest.Start(t, n.log, topics.App, a, false)
	ctx, cancel := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() { a.Serve(ctx, n.Port, applier) })
	t.Cleanup(func() {
		cancel()
		serving.Wait()
		stop()
		require.NoError(t, a.Close())
		require.Zero(t, n.Memory().Stats().Used, "a request has kept its memory")
	})
	return n
}

type client struct {
	*testing.T
	net.Conn
	in *bufio.Reader
}

func (n *node) dial() *client {
	conn, err := net.Dial("tcp", n.Addr().String())
	require.NoError(n, err)
	deadline, _ := testenv.Context(n).Deadline()
	conn.SetDeadline(deadline)
	n.Cleanup(func() { conn.Close() })
	return &client{n.T, conn, bufio.NewReader(conn)}
}

func frameOf(r kmsg.Request) []byte { return kmsg.NewRequestFormatter().AppendRequest(nil, r, 1) }

func (c *client) send(requests ...kmsg.Request) {
	var frames []byte
	for _, r := range requests {
		frames = append(frames, frameOf(r)...)
	}
	_, err := c.Write(frames)
	require.NoError(c, err)
}

func (c *client) receive(r kmsg.Request) kmsg.Response {
	c.Helper()
	var length int32
	require.NoError(c, binary.Read(c.in, binary.BigEndian, &length))
	body := make([]byte, length)
	_, err := io.ReadFull(c.in, body)
	require.NoError(c, err)
	answer := r.ResponseKind()
	if body = body[4:]; answer.IsFlexible() && r.Key() != apiVersionsKey {
		body = body[1:]
	}
	require.NoError(c, answer.ReadFrom(body))
	return answer
}

func ask[Out kmsg.Response](c *client, r kmsg.Request) Out {
	c.Helper()
	c.send(r)
	return c.receive(r).(Out)
}

// closed demands that the server closes the connection without an answer.
func (c *client) closed() {
	c.Helper()
	_, err := c.in.ReadByte()
	require.Error(c, err)
	timeout, _ := err.(net.Error)
	require.False(c, timeout != nil && timeout.Timeout(), "the connection is still open")
}

func (c *client) create(name string, partitions int32) error {
	r := &kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: partitions, ReplicationFactor: 3}}}
	return kerr.ErrorForCode(ask[*kmsg.CreateTopicsResponse](c, r).Topics[0].ErrorCode)
}

func batchOf(value []byte) []byte { return topics.NewBatch([]topics.Message{{Value: value}}) }

func production(name string, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{{Topic: name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}}
}

func (c *client) produce(r *kmsg.ProduceRequest) error {
	return kerr.ErrorForCode(ask[*kmsg.ProduceResponse](c, r).Topics[0].Partitions[0].ErrorCode)
}

func fetching(name string, from int64, wait time.Duration) *kmsg.FetchRequest {
	r, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset, p.PartitionMaxBytes = from, 50<<20
	r.Version, r.MinBytes, r.MaxWaitMillis, r.Topics = 12, 1, int32(wait.Milliseconds()), []kmsg.FetchRequestTopic{{Topic: name, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return r
}

func (c *client) fetch(name string, from int64) (kmsg.FetchResponseTopicPartition, error) {
	p := ask[*kmsg.FetchResponse](c, fetching(name, from, 0)).Topics[0].Partitions[0]
	return p, kerr.ErrorForCode(p.ErrorCode)
}

func (c *client) commit(group, name string, offset int64) error {
	r := &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}}
	return kerr.ErrorForCode(ask[*kmsg.OffsetCommitResponse](c, r).Topics[0].Partitions[0].ErrorCode)
}

func (c *client) offsets(group string) *kmsg.OffsetFetchResponse {
	return ask[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{Version: 7, Group: group})
}

func joining(group string) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{Version: 3, Group: group, SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}
}

// TestLaggingNode: invariant 5 of package topics.
func TestLaggingNode(t *testing.T) {
	log := newLog()
	slow := start(t, log, 1<<30)
	ahead, behind := start(t, log, 1<<30).dial(), slow.dial()

	slow.log.lag()
	require.NoError(t, ahead.create("a", 1))
	_, err := behind.fetch("a", 0)
	require.NoError(t, err, "the topic")

	slow.log.lag()
	require.NoError(t, ahead.produce(production("a", batchOf(nil))))
	_, err = behind.fetch("a", 1)
	require.NoError(t, err, "the offset")
	_, err = behind.fetch("a", 2)
	require.ErrorIs(t, err, kerr.OffsetOutOfRange)

	slow.log.lag()
	require.NoError(t, ahead.produce(production("a", batchOf(nil))))
	end := &kmsg.ListOffsetsRequest{Version: 1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "a", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: latest}}}}}
	require.EqualValues(t, 2, ask[*kmsg.ListOffsetsResponse](behind, end).Topics[0].Partitions[0].Offset)

	slow.log.lag()
	require.NoError(t, ahead.commit("g", "a", 2))
	require.Len(t, behind.offsets("g").Topics, 1)

	slow.log.lag()
	joined := ask[*kmsg.JoinGroupResponse](ahead, joining("g"))
	require.Zero(t, ask[*kmsg.HeartbeatResponse](behind, &kmsg.HeartbeatRequest{Group: "g", MemberID: joined.MemberID, Generation: joined.Generation}).ErrorCode)
}

// TestPipelinedRequests: waiting Produce requests share a command and keep their order (invariant 1).
func TestPipelinedRequests(t *testing.T) {
	log := newLog()
	log.Delay = 20 * time.Millisecond
	c := start(t, log, 1<<30).dial()
	require.NoError(t, c.create("a", 1))
	var requests []kmsg.Request
	for i := range 200 {
		if requests = append(requests, production("a", batchOf([]byte{byte(i)}))); i%50 == 49 {
			requests = append(requests, fetching("a", int64(i), 0))
		}
	}
	c.send(requests...)
	next := int64(0)
	for _, r := range requests {
		switch answer := c.receive(r).(type) {
		case *kmsg.ProduceResponse:
			require.Equal(t, next, answer.Topics[0].Partitions[0].BaseOffset)
			next++
		case *kmsg.FetchResponse:
			require.Equal(t, next, answer.Topics[0].Partitions[0].HighWatermark)
		}
	}
	tail, _ := log.Tail(t.Context(), consensus.Fast)
	require.Less(t, tail, consensus.LSN(100))
}

func TestLongPollAndNoAcknowledgement(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	consumer, producer := n.dial(), n.dial()
	require.NoError(t, producer.create("a", 1))
	poll, quiet := fetching("a", 0, time.Hour), production("a", batchOf(make([]byte, 100)))
	poll.MinBytes, quiet.Acks = 250, 0
	consumer.send(poll)
	producer.send(quiet, quiet)
	require.NoError(t, producer.Conn.Close())
	require.EqualValues(t, 2, consumer.receive(poll).(*kmsg.FetchResponse).Topics[0].Partitions[0].HighWatermark)

	quiet.Topics[0].Topic = "unknown"
	consumer.send(quiet)
	consumer.closed()
}

// TestWithoutQuorum: a consumer must not wait at a node that gets no messages (invariant 2).
func TestWithoutQuorum(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := start(t, newLog(), 1<<30)
	c := n.dial()
	require.NoError(t, c.create("a", 1))
	c.send(fetching("a", 0, time.Hour))
	n.log.CutOff(true)
	c.closed()
	n.dial().closed()
}
