package etcd

import (
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

const (
	greedy, modest, local = "192.0.2.1", "192.0.2.2", "127.0.0.1"

	rangeA = `{"key":"YQ=="}`
	watchA = `{"create_request":{"key":"YQ=="}}`
)

// connectFrom returns a client that has connected from an IP address.
func (n *testNode) connectFrom(ip string) *clientv3.Client {
	n.t.Helper()
	n.port.From(ip)
	c := n.connect(clientv3.Config{})
	require.NoError(n.t, second(c.Get(testenv.Context(n.t), "a")))
	return c
}

// TestEviction: at the limit, a new connection replaces an idle one, and never one with a watch.
func TestEviction(t *testing.T) {
	n := startNodeOn(t, listentest.Open(t, listen.Options{MaxConnections: 2}), newLog(), settings{}, nowhere(t))
	w := openWatch(t, n.connectFrom(local))
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("a")})
	n.connectFrom(local)
	c := n.connect(clientv3.Config{})
	// The evicted client connects again by itself, and may evict this one.
	testenv.Retry(t, "a third client writes", func() error { return second(c.Put(testenv.Context(t), "a", "v")) })
	require.Len(t, w.next().Events, 1)
}

// TestStreamLimit: the calls of a client count together, on all its connections and protocols.
func TestStreamLimit(t *testing.T) {
	n, ctx := startNode(t, newLog(), settings{MaxClientStreams: 2}, nowhere(t)), testenv.Context(t)
	other, a, b := n.connectFrom(modest), n.connectFrom(greedy), n.connectFrom(greedy)
	n.stream("/v3/watch", watchA)(new(etcdserverpb.WatchResponse))
	get := func() error { return second(b.Get(ctx, "a")) }
	require.NoError(t, get())

	// A unary call counts before its request has arrived.
	silent, end := context.WithCancel(ctx)
	defer end()
	testenv.Eventually(t, "the silent call counts", func() bool {
		_, err := a.ActiveConnection().NewStream(silent, &grpc.StreamDesc{ClientStreams: true}, etcdserverpb.KV_Put_FullMethodName)
		return err == nil && get() != nil
	})
	end()
	testenv.Eventually(t, "an ended call does not count", func() bool { return get() == nil })

	testenv.Eventually(t, "a second stream begins", func() bool {
		w := openWatch(t, a)
		w.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{}}})
		return second(w.Recv()) == nil
	})
	require.ErrorIs(t, get(), rpctypes.ErrTooManyRequests)
	require.ErrorIs(t, second(openWatch(t, b).Recv()), rpctypes.ErrGRPCRequestTooManyRequests)
	require.Equal(t, http.StatusTooManyRequests, n.post("/v3/kv/range", strings.NewReader(rangeA)).StatusCode)
	require.NoError(t, second(other.Get(ctx, "a")))
}

// TestWatchLimit: watches over gRPC and JSON count together, and a client cannot claim another
// name.
func TestWatchLimit(t *testing.T) {
	n := startNode(t, newLog(), settings{MaxClientWatches: 2}, nowhere(t))
	own := openWatch(t, n.connectFrom(local))
	for range 3 {
		require.False(t, own.create(&etcdserverpb.WatchCreateRequest{}).Canceled)
	}
	w := openWatch(t, n.connectFrom(greedy))
	first := w.create(&etcdserverpb.WatchCreateRequest{})
	next, resp := n.stream("/v3/watch", watchA+watchA, "Grpc-Metadata-"+originField, ""), new(etcdserverpb.WatchResponse)
	next(resp)
	require.False(t, resp.Canceled)
	next(resp)
	require.Contains(t, resp.CancelReason, "too many requests")
	require.Contains(t, w.create(&etcdserverpb.WatchCreateRequest{}).CancelReason, "too many requests")

	cancel := &etcdserverpb.WatchCancelRequest{WatchId: first.WatchId}
	require.NoError(t, w.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CancelRequest{CancelRequest: cancel}}))
	require.True(t, w.next().Canceled)
	require.False(t, w.create(&etcdserverpb.WatchCreateRequest{}).Canceled)
}

// TestBodyLimit: the gateway accepts the largest request, but no endless body.
func TestBodyLimit(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	value := base64.StdEncoding.EncodeToString(make([]byte, maxRequest-100))
	require.Equal(t, http.StatusOK, n.post("/v3/kv/put", strings.NewReader(`{"key":"YQ==","value":"`+value+`"}`)).StatusCode)
	resp := n.post("/v3/kv/range", strings.NewReader(strings.Repeat(" ", maxBody)+rangeA))
	require.Equal(t, http.StatusBadRequest, resp.StatusCode)
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Contains(t, string(text), "etcdserver: request is too large")
}

type idle struct{ port.Conn }

func (idle) Hold() error { return nil }
func (idle) Release()    {}

// TestLimitsAllocateLittle: puts and gets pass the limits and the rights with one new context.
func TestLimitsAllocateLittle(t *testing.T) {
	s := &server{clients: newClients(defaultSettings())}
	ctx, r := peer.NewContext(t.Context(), &peer.Peer{Addr: &origin{conn: idle{}, client: s.clients.named(greedy)}}), &etcdserverpb.PutRequest{Key: []byte("k")}
	call := limited{clients: s.clients, gate: accesstest.New(t).Gate(access.GateOptions{})}.unary(method{level: access.Read}, func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		return s.unary(ctx, r, nil, func(context.Context, any) (any, error) { return r, nil })
	})
	require.NoError(t, second(call(nil, ctx, nil, nil)))
	require.EqualValues(t, 1, testing.AllocsPerRun(100, func() { call(nil, ctx, nil, nil) }))
}

// TestOverlappingWatches: only the ranges that cover one key count, in whatever order they come.
func TestOverlappingWatches(t *testing.T) {
	n := startNode(t, newLog(), settings{MaxOverlappingWatches: 2}, nowhere(t))
	w := openWatch(t, n.connectFrom(local))
	create := func(key, end string) *etcdserverpb.WatchResponse {
		return w.create(&etcdserverpb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end)})
	}
	first := create("c", "d")
	for _, keys := range [][2]string{{"b", "c"}, {"d", "e"}, {"c", ""}, {"a", "\x00"}, {"a", "b"}} {
		require.False(t, create(keys[0], keys[1]).Canceled, keys)
	}
	require.Contains(t, create("c", "d").CancelReason, "too many requests")
	require.Contains(t, create("0", "\x00").CancelReason, "too many requests")
	cancel := &etcdserverpb.WatchCancelRequest{WatchId: first.WatchId}
	require.NoError(t, w.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CancelRequest{CancelRequest: cancel}}))
	require.True(t, w.next().Canceled)
	require.False(t, create("c", "d").Canceled)
}
