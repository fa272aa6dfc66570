package jsonrpc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/test/testenv"
)

// TestIdleWebsocketIsSmall: a websocket does not keep the memory of its longest request and answer.
func TestIdleWebsocketIsSmall(t *testing.T) {
	testenv.NotShort(t)
	const size, sockets = 2 << 20, 12
	n := startNode(t, Options{MaxBodyBytes: size + 1000})
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	for range sockets {
		c, _, err := n.websocket(t, nil)
		require.NoError(t, err)
		require.NoError(t, c.SetReadDeadline(time.Now().Add(6*testenv.Timeout))) // megabytes of JSON under the race detector
		require.NoError(t, c.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, `{"jsonrpc":"2.0","id":1,"method":"test_length","params":[%q]}`, strings.Repeat("x", size))))
		_, answer, err := c.ReadMessage()
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"result":%d}`, size), strings.TrimSpace(string(answer)))
		require.NoError(t, c.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, `{"jsonrpc":"2.0","id":1,"method":"test_answer","params":[%d]}`, size)))
		_, r, err := c.NextReader()
		require.NoError(t, err)
		read, err := io.Copy(io.Discard, r)
		require.NoError(t, err)
		require.Greater(t, read, int64(size))
	}
	testenv.Eventually(t, "the memory comes back", func() bool { return heap() < before+size*sockets/2 })
	require.EqualValues(t, sockets, testutil.ToFloat64(n.server.metrics.websockets))
}

func TestWebsocket(t *testing.T) {
	n := startNode(t, Options{MaxBodyBytes: 1000})
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	require.Equal(t, pingAnswer, ask(t, c, pingRequest))
	require.Equal(t, "["+pingAnswer+"]", ask(t, c, "["+pingRequest+"]"))
	// A truncated message is a parse error, and not the beginning of the next message.
	require.Contains(t, ask(t, c, pingRequest[:20]), `"code":-32700`)
	_, _, err = c.ReadMessage()
	require.Error(t, err, "closed")

	c, _, err = n.websocket(t, nil)
	require.NoError(t, err)
	require.NoError(t, c.WriteMessage(websocket.TextMessage, bytes.Repeat([]byte(" "), 1001)))
	_, _, err = c.ReadMessage()
	require.True(t, websocket.IsCloseError(err, websocket.CloseMessageTooBig), "%v", err)
}

func subscribeRequest(params string) string {
	return `{"jsonrpc":"2.0","id":1,"method":"test_subscribe","params":` + params + `}`
}

// TestSubscription checks invariant 1: the id precedes the notifications, also if the answer is
// late.
func TestSubscription(t *testing.T) {
	n := startNode(t, Options{})
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	for params, want := range map[string]string{
		`{}`: "non-array args", `[]`: "expected subscription name", `["tocks"]`: `no \"tocks\" subscription in test namespace`,
		`["ticks"]`: "required argument 1", `["ticks",1,2]`: "want at most 2", `["ticks",-1]`: "negative",
	} {
		require.Contains(t, ask(t, c, subscribeRequest(params)), want)
	}
	require.NoError(t, c.WriteMessage(websocket.TextMessage, []byte("["+subscribeRequest(`["ticks",1]`)+`,{"jsonrpc":"2.0","id":2,"method":"test_wait"}]`)))
	testenv.Eventually(t, "the second call runs", func() bool { return n.inside.Load() == 1 })
	require.Equal(t, pingAnswer, ask(t, c, pingRequest))
	close(n.leave)
	var answers []struct{ Result any }
	require.NoError(t, c.ReadJSON(&answers))
	_, notification, err := c.ReadMessage()
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf(`{"jsonrpc":"2.0","method":"test_subscription","params":{"subscription":%q,"result":0}}`, answers[0].Result), string(notification))
	unsubscribe := fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":"test_unsubscribe","params":[%q]}`, answers[0].Result)
	require.Contains(t, ask(t, c, unsubscribe), `"result":true`)
	require.Contains(t, ask(t, c, unsubscribe), "subscription not found")
	testenv.Eventually(t, "no subscription is counted", func() bool { return n.server.subscribers.Acquire("", 10_000) == nil })
}

// TestSubscriptionLimits: neither a websocket nor a remote client can take all subscriptions.
func TestSubscriptionLimits(t *testing.T) {
	s := startNode(t, Options{MaxSubscribers: 5, MaxClientSubscriptions: 3, MaxSubscriptions: 2}).server
	first, second, local := &socket{server: s, client: "a"}, &socket{server: s, client: "a"}, &socket{server: s}
	require.NoError(t, errors.Join(first.acquireSubscription(), first.acquireSubscription()))
	require.EqualError(t, first.acquireSubscription(), "too many subscriptions on one connection, at most 2")
	require.NoError(t, second.acquireSubscription())
	require.EqualError(t, second.acquireSubscription(), "too many subscriptions of one client, at most 3")
	first.releaseSubscription()
	require.NoError(t, errors.Join(second.acquireSubscription(), local.acquireSubscription(), local.acquireSubscription()))
	require.EqualError(t, (&socket{server: s, client: "b"}).acquireSubscription(), "too many subscriptions, at most 5")
}

// BenchmarkWebsocket measures a call with two parameters, including its client.
func BenchmarkWebsocket(b *testing.B) {
	s, err := New(Options{})
	require.NoError(b, err)
	s.Register("test", new(testAPI))
	s.Require(access.Right{}, "test")
	web := httptest.NewServer(s)
	defer web.Close()
	c, _, err := websocket.DefaultDialer.Dial("ws://"+web.Listener.Addr().String(), nil)
	require.NoError(b, err)
	defer c.Close()
	b.ReportAllocs()
	for b.Loop() {
		require.NoError(b, c.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":1,"method":"test_echo","params":["2026-01-02T03:04:05Z",7]}`)))
		_, answer, err := c.ReadMessage()
		require.NoError(b, err)
		require.Contains(b, string(answer), "result")
	}
}
