package etcd

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"ledgerd/test/testenv"
)

// A rawWatch is a stream of watches. Unlike clientv3, it shows every answer.
type rawWatch struct {
	etcdserverpb.Watch_WatchClient
	t *testing.T
}

func openWatch(t *testing.T, c *clientv3.Client) rawWatch {
	t.Helper()
	stream, err := etcdserverpb.NewWatchClient(c.ActiveConnection()).Watch(testenv.Context(t))
	require.NoError(t, err)
	return rawWatch{stream, t}
}

func (w rawWatch) create(r *etcdserverpb.WatchCreateRequest) *etcdserverpb.WatchResponse {
	w.t.Helper()
	require.NoError(w.t, w.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: r}}))
	return w.next()
}

func (w rawWatch) next() *etcdserverpb.WatchResponse {
	w.t.Helper()
	resp, err := w.Recv()
	require.NoError(w.t, err)
	return resp
}

// TestHalfClosed: streams go on after the client's last request. The gateway closes its side at the
// end of the body.
func TestHalfClosed(t *testing.T) {
	n, ctx := startNode(t, newLog(), settings{}, nowhere(t)), t.Context()
	c := n.connect(clientv3.Config{})
	next, resp := n.stream("/v3/watch", `{"create_request":{"key":"YQ=="}}`), new(etcdserverpb.WatchResponse)
	next(resp)
	require.True(t, resp.Created)
	w := openWatch(t, c)
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("a")})
	require.NoError(t, w.CloseSend())
	for _, value := range []string{"1", "2", "3"} {
		require.NoError(t, second(c.Put(ctx, "a", value)))
		next(resp)
		require.Equal(t, value, string(resp.Events[0].Kv.Value))
		require.Equal(t, value, string(w.next().Events[0].Kv.Value))
	}

	granted, err := c.Grant(ctx, 60)
	require.NoError(t, err)
	next = n.stream("/v3/lease/keepalive", strings.Repeat(fmt.Sprintf(`{"ID":"%d"}`, granted.ID), 3))
	for range 3 {
		var renewed etcdserverpb.LeaseKeepAliveResponse
		next(&renewed)
		require.EqualValues(t, 60, renewed.TTL)
	}
}

// TestMalformedStream: the gateway refuses a stream whose requests it cannot decode.
func TestMalformedStream(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	for _, path := range []string{"/v3/watch", "/v3beta/watch", "/v3/lease/keepalive"} {
		for _, body := range []string{"", "xx", "{", `{}{"ID":"x","create_request":{"key":"!!"}}`} {
			require.Equal(t, http.StatusBadRequest, n.post(path, strings.NewReader(body)).StatusCode, "%s %s", path, body)
		}
	}
}

// TestCompactedWatch: a watch that a compaction has ended leaves nothing behind, so its id is free.
func TestCompactedWatch(t *testing.T) {
	c, ctx := node(t, newLog(), settings{}), t.Context()
	for range 3 {
		require.NoError(t, second(c.Put(ctx, "k", "v")))
	}
	require.NoError(t, second(c.Compact(ctx, 4)))
	w := openWatch(t, c)
	w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k"), WatchId: 7, StartRevision: 2})
	ended := w.next()
	require.True(t, ended.Canceled)
	require.EqualValues(t, 4, ended.CompactRevision)
	require.Empty(t, w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k"), WatchId: 7}).CancelReason)
}

func TestWatchFilters(t *testing.T) {
	c, ctx := node(t, newLog(), settings{}), testenv.Context(t)
	for range 2 {
		require.NoError(t, second(c.Put(ctx, "k", "v")))
		require.NoError(t, second(c.Delete(ctx, "k")))
	}
	for want, filter := range map[mvccpb.Event_EventType]clientv3.OpOption{
		mvccpb.Event_DELETE: clientv3.WithFilterPut(), mvccpb.Event_PUT: clientv3.WithFilterDelete(),
	} {
		got := <-c.Watch(ctx, "k", clientv3.WithRev(2), filter)
		require.Len(t, got.Events, 2)
		for _, e := range got.Events {
			require.Equal(t, want, e.Type)
		}
	}
}

// TestWatchFragments: a large answer comes in parts if the client asks for that.
func TestWatchFragments(t *testing.T) {
	c := node(t, newLog(), settings{})
	for i := range 5 {
		require.NoError(t, second(c.Put(t.Context(), fmt.Sprint(i), string(make([]byte, 600<<10)))))
	}
	for fragment, want := range map[bool][]string{true: {"01", "23", "4"}, false: {"01234"}} {
		w := openWatch(t, c)
		w.create(&etcdserverpb.WatchCreateRequest{Key: []byte("0"), RangeEnd: []byte("9"), StartRevision: 2, Fragment: fragment})
		var parts []string
		for more := true; more; {
			resp, keys := w.next(), ""
			require.Equal(t, fragment, proto.Size(resp) < maxRequest)
			for _, e := range resp.Events {
				keys += string(e.Kv.Key)
			}
			parts, more = append(parts, keys), resp.Fragment
		}
		require.Equal(t, want, parts)
	}
}

// TestWatchProgress: a quiet watch gets the revision at intervals, and a stream gets it on request.
func TestWatchProgress(t *testing.T) {
	c := node(t, newLog(), settings{ProgressInterval: 10 * time.Millisecond})
	notified, asking := openWatch(t, c), openWatch(t, c)
	asking.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k")})
	put, err := c.Put(t.Context(), "other", "v")
	require.NoError(t, err)
	notified.create(&etcdserverpb.WatchCreateRequest{Key: []byte("k"), WatchId: 7, ProgressNotify: true})
	for range 3 {
		resp := notified.next()
		require.Empty(t, resp.Events)
		require.EqualValues(t, 7, resp.WatchId)
		require.Equal(t, put.Header.Revision, resp.Header.Revision)
	}
	require.NoError(t, asking.Send(&etcdserverpb.WatchRequest{
		RequestUnion: &etcdserverpb.WatchRequest_ProgressRequest{ProgressRequest: &etcdserverpb.WatchProgressRequest{}},
	}))
	resp := asking.next() // the first answer: this watch has not asked for notifications
	require.EqualValues(t, noWatch, resp.WatchId)
	require.Equal(t, put.Header.Revision, resp.Header.Revision)
}

// TestNestedTxn: the chosen branches of nested transactions make one revision.
func TestNestedTxn(t *testing.T) {
	log, ctx := newLog(), testenv.Context(t)
	a, b := node(t, log, settings{}), node(t, log, settings{})
	require.NoError(t, second(a.Put(ctx, "flag", "off")))
	inner := clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Value("flag"), "=", "on")},
		[]clientv3.Op{clientv3.OpPut("x/2", "then")}, []clientv3.Op{clientv3.OpPut("x/2", "else")})
	txn, err := a.Txn(ctx).Then(clientv3.OpPut("x/1", "outer"), inner).Commit()
	require.NoError(t, err)
	require.False(t, txn.Responses[1].GetResponseTxn().Succeeded)
	got := <-b.Watch(ctx, "x/", clientv3.WithPrefix(), clientv3.WithRev(txn.Header.Revision))
	require.Len(t, got.Events, 2)
	require.Equal(t, txn.Header.Revision, got.Events[1].Kv.ModRevision)

	read, err := b.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet("x/2")}, nil)).Commit()
	require.NoError(t, err)
	require.Equal(t, "else", string(read.Responses[0].GetResponseTxn().Responses[0].GetResponseRange().Kvs[0].Value))
	_, err = a.Txn(ctx).Then(clientv3.OpPut("x/2", "outer"), inner).Commit()
	require.ErrorIs(t, err, rpctypes.ErrDuplicateKey)
}

// TestFleet: 10,000 watches of one prefix get each event.
func TestFleet(t *testing.T) {
	const streams, watches = 20, 500
	c := node(t, newLog(), settings{})
	create := &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte("/services/"), RangeEnd: []byte("/services0")}}
	all := make([]rawWatch, streams)
	for i := range all {
		all[i] = openWatch(t, c)
		for range watches {
			require.NoError(t, all[i].Send(&etcdserverpb.WatchRequest{RequestUnion: create}))
		}
		for range watches {
			require.Empty(t, all[i].next().CancelReason)
		}
	}
	require.NoError(t, second(c.Put(t.Context(), "/services/a", "v")))
	for _, w := range all {
		got := make(map[int64]bool)
		for range watches {
			resp := w.next()
			require.Len(t, resp.Events, 1)
			got[resp.WatchId] = true
		}
		require.Len(t, got, watches)
	}
}

// TestSlowStream: a stream that falls behind the revisions in memory continues from the file, up to a compaction.
// A watch of other keys does not notice.
func TestSlowStream(t *testing.T) {
	const puts = recentBytes>>20 + 8
	n := startNode(t, newLog(), settings{}, nowhere(t))
	c := n.connect(clientv3.Config{DialOptions: []grpc.DialOption{grpc.WithStaticStreamWindowSize(64 << 10)}})
	slow, slower, other := openWatch(t, c), openWatch(t, c), openWatch(t, c)
	for w, key := range map[rawWatch]string{slow: "k", slower: "k", other: "other"} {
		w.create(&etcdserverpb.WatchCreateRequest{Key: []byte(key)})
	}
	slower.create(&etcdserverpb.WatchCreateRequest{Key: []byte("other")})
	for range puts {
		require.NoError(t, second(c.Put(t.Context(), "k", string(make([]byte, 1<<20)))))
	}
	for i := range puts {
		require.EqualValues(t, 2+i, slow.next().Events[0].Kv.ModRevision)
	}
	require.NoError(t, second(c.Put(t.Context(), "other", "v")))
	require.NoError(t, second(c.Compact(t.Context(), 1+puts)))
	resp := slower.next()
	for revision := 2; !resp.Canceled; resp, revision = slower.next(), revision+1 {
		require.EqualValues(t, revision, resp.Events[0].Kv.ModRevision)
	}
	require.EqualValues(t, 1+puts, resp.CompactRevision)
	require.Len(t, other.next().Events, 1)
	require.Len(t, slower.next().Events, 1)
}
