package etcd

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// startFilled starts a node with a budget of 16 MiB, and puts 100 keys with values of some bytes.
func startFilled(t *testing.T, size int) (*testNode, *clientv3.Client) {
	n := startNodeOn(t, listentest.OpenWithin(t, listen.Options{}, 16<<20), newLog(), settings{}, nowhere(t))
	c := n.connect(clientv3.Config{})
	for i := range 100 {
		require.NoError(t, second(c.Put(t.Context(), fmt.Sprintf("k%02d", i), strings.Repeat("v", size))))
	}
	return n, c
}

func (n *testNode) awaitMemory(what string, holds func(port.MemoryStats) bool) {
	n.t.Helper()
	testenv.Eventually(n.t, what, func() bool { return holds(n.port.Memory().Stats()) })
}

func unused(s port.MemoryStats) bool { return s.Used == 0 }

// TestLargeReads: a read that exceeds the budget fails, also as a comparison. Others are read in
// pages, with the same answers.
func TestLargeReads(t *testing.T) {
	n, c := startFilled(t, 100_000)
	ctx, all := testenv.Context(t), clientv3.WithPrefix()
	const refused = "out of memory for requests"
	require.ErrorContains(t, second(c.Get(ctx, "k", all)), refused)
	require.ErrorContains(t, second(c.Txn(ctx).If(clientv3.Compare(clientv3.Version("k"), "=", 1).WithPrefix()).Commit()), refused)
	var gets []clientv3.Op
	for range 100 {
		gets = append(gets, clientv3.OpGet("k00"))
	}
	require.ErrorContains(t, second(c.Txn(ctx).Then(gets...).Commit()), refused)
	require.Equal(t, http.StatusTooManyRequests, n.post("/v3/kv/range", strings.NewReader(`{"key":"aw==","range_end":"bA==","limit":40}`)).StatusCode)

	for _, limit := range []int64{1, 15, 16, 31, 32, 33} {
		got, err := c.Get(ctx, "k", all, clientv3.WithLimit(limit))
		require.NoError(t, err)
		require.Len(t, got.Kvs, int(limit))
		require.Equal(t, []any{int64(100), true, fmt.Sprintf("k%02d", limit-1)}, []any{got.Count, got.More, string(got.Kvs[limit-1].Key)})
	}
	names, err := c.Get(ctx, "k", all, clientv3.WithKeysOnly())
	require.NoError(t, err)
	require.Len(t, names.Kvs, 100)
	n.awaitMemory("the answers are released", unused)
}

// TestLongHistory: a watch gets a history that is larger than the budget, in order and once.
func TestLongHistory(t *testing.T) {
	testenv.NotShort(t)
	n, c := startFilled(t, 200_000)
	ctx := testenv.Context(t)
	require.NoError(t, second(c.Delete(ctx, "k00")))
	require.NoError(t, second(c.Put(ctx, "other", "")))
	events, next := c.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithRev(2)), int64(2)
	require.NoError(t, second(c.Put(ctx, "k01", "new")))
	for next <= 104 {
		got := testenv.Receive(t, events)
		require.NoError(t, got.Err())
		for _, e := range got.Events {
			require.Equal(t, next, e.Kv.ModRevision)
			require.Equal(t, next == 102, e.Type == clientv3.EventTypeDelete)
			if next++; next == 103 {
				next++ // another key
			}
		}
	}
	n.awaitMemory("the events are released", unused)
}

// TestHistoryOfLargeRevisions: a watch needs memory for only a few large revisions at a time.
func TestHistoryOfLargeRevisions(t *testing.T) {
	_, c := startFilled(t, 1)
	for range pageRevisions {
		require.NoError(t, second(c.Put(t.Context(), "large", string(make([]byte, partBytes)))))
	}
	w := openWatch(t, c)
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("large"), StartRevision: 102})
	for next := 102; next < 102+pageRevisions; {
		for _, e := range w.next().Events {
			require.EqualValues(t, next, e.Kv.ModRevision)
			next++
		}
	}
}

// rawCalls begins some calls on a new connection, and sends the same bytes for each. It returns
// at the server's first frame of some type, and never opens its windows.
func (n *testNode) rawCalls(method string, calls int, message []byte, until http2.FrameType) {
	conn, err := net.Dial("tcp", n.port.Addr().String())
	require.NoError(n.t, err)
	n.t.Cleanup(func() { conn.Close() })
	_, err = io.WriteString(conn, http2.ClientPreface)
	require.NoError(n.t, err)
	frames := http2.NewFramer(conn, conn)
	require.NoError(n.t, frames.WriteSettings())
	for i := range calls {
		var block bytes.Buffer
		fields := hpack.NewEncoder(&block)
		for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", method}, {":authority", "localhost"}, {"content-type", "application/grpc"}} {
			require.NoError(n.t, fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]}))
		}
		stream := uint32(2*i + 1)
		require.NoError(n.t, frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true}))
		for part := range slices.Chunk(message, 16<<10) {
			require.NoError(n.t, frames.WriteData(stream, len(message) < 100, part))
		}
	}
	require.NoError(n.t, frames.WritePing(false, [8]byte{}))
	for {
		frame, err := frames.ReadFrame()
		require.NoError(n.t, err)
		if frame.Header().Type == until {
			return
		}
	}
}

// TestSlowClients: incomplete requests and unread answers count, and make way for other clients.
func TestSlowClients(t *testing.T) {
	n, c := startFilled(t, 60_000)
	for i, stall := range []func(){
		func() {
			n.rawCalls(etcdserverpb.KV_Put_FullMethodName, 50, append([]byte{0, 0, 0x10, 0, 0}, make([]byte, 200_000)...), http2.FramePing)
		},
		func() {
			n.rawCalls(etcdserverpb.KV_Range_FullMethodName, 1, []byte{0, 0, 0, 0, 6, 0x0a, 1, 'k', 0x12, 1, 'l'}, http2.FrameData)
		},
	} {
		n.awaitMemory("nothing is reserved", unused)
		stall() // a client that still reserves would be refused instead of evicted
		n.awaitMemory("the slow client holds memory", func(s port.MemoryStats) bool { return s.Used > 9<<20 })
		testenv.Retry(t, "another client reads", func() error { return second(c.Get(t.Context(), "k", clientv3.WithPrefix())) })
		n.awaitMemory("the slow client is evicted", func(s port.MemoryStats) bool { return s.Evicted > int64(i) })
	}
}

// TestWatchedKeysCount: watches cannot take the whole budget.
func TestWatchedKeysCount(t *testing.T) {
	n, c := startFilled(t, 1)
	w, large := openWatch(t, c), &etcdserverpb.WatchCreateRequest{Key: make([]byte, 1_000_000)}
	for range 4 {
		require.False(t, w.create(large).Canceled)
	}
	require.Contains(t, w.create(large).CancelReason, "too many requests")
	require.NoError(t, second(c.Put(t.Context(), "k", string(large.Key))))
	require.NoError(t, c.Close())
	n.awaitMemory("the watches are released", unused)
}

// TestWatchWaitsForMemory: events wait while other requests have the memory. Events that can never fit end their stream.
func TestWatchWaitsForMemory(t *testing.T) {
	n, c := startFilled(t, 200_000)
	w := openWatch(t, c)
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
	other := n.port.Memory().Open("", io.NopCloser(nil))
	require.NoError(t, other.Reserve(12<<20))
	require.NoError(t, second(c.Delete(t.Context(), "k0", clientv3.WithRange("k15"))))
	n.awaitMemory("the events are refused", func(s port.MemoryStats) bool { return s.Refused > 0 })
	other.Close()
	require.Len(t, w.next().Events, 15)
	require.NoError(t, second(c.Delete(t.Context(), "k15", clientv3.WithRange("k43")))) // the pairs fit, or their answer
	require.ErrorContains(t, second(w.Recv()), "raise node.memory")
}

// TestWaitingWatchReadsOnce: a stream that lacks memory does not read the previous pairs again for each attempt.
func TestWaitingWatchReadsOnce(t *testing.T) {
	const keys = 15
	n, c := startFilled(t, 200_000)
	w := openWatch(t, c)
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
	other := n.port.Memory().Open("", io.NopCloser(nil))
	require.NoError(t, other.Reserve(8<<20)) // the pairs fit, but not their answer
	require.NoError(t, second(c.Delete(t.Context(), "k0", clientv3.WithRange("k15"))))
	n.awaitMemory("the events are refused", func(s port.MemoryStats) bool { return s.Refused > 0 })
	reads := sums(t, etcdMetrics)["etcd_mvcc_range_total"]
	require.GreaterOrEqual(t, reads, float64(keys))
	n.awaitMemory("the stream tries again", func(s port.MemoryStats) bool { return s.Refused > 1 })
	require.Equal(t, reads, sums(t, etcdMetrics)["etcd_mvcc_range_total"])
	other.Close()
	require.Len(t, w.next().Events, keys)
}
