package jsonrpc

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
	"ledgerd/test/testenv"
)

// TestUnansweredMessages: the server stops reading a websocket while too many messages are
// unanswered: requests, notifications and batches. Messages without an answer, or with an unusual
// one, do not occupy the window for ever.
func TestUnansweredMessages(t *testing.T) {
	const notification = `{"jsonrpc":"2.0","method":"test_wait"}`
	for name, tc := range map[string]struct {
		message string
		answers bool
	}{
		"requests":      {`{"jsonrpc":"2.0","id":1,"method":"test_wait"}`, true},
		"batches":       {`[` + notification + `,{"jsonrpc":"2.0","id":1,"method":"test_ping"}]`, true},
		"notifications": {notification, false},
		"silent batch":  {" [ " + notification + "]", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, Options{})
			c, _, err := n.websocket(t, nil)
			require.NoError(t, err)
			const messages = 2 * maxUnanswered
			for range messages {
				require.NoError(t, c.WriteMessage(websocket.TextMessage, []byte(tc.message)))
			}
			testenv.Eventually(t, "as many as may be are under way", func() bool { return n.inside.Load() >= maxUnanswered })
			close(n.leave)
			if tc.answers {
				for range messages {
					_, answer, err := c.ReadMessage()
					require.NoError(t, err)
					require.Contains(t, string(answer), `"id":1`)
				}
			}
			require.Equal(t, pingAnswer, ask(t, c, pingRequest))
			require.EqualValues(t, maxUnanswered, n.most.Load())
		})
	}
}

// TestEveryMessageHasOneAnswer: every kind of message leaves the window again, and the peer gets
// the same answers as without a window.
func TestEveryMessageHasOneAnswer(t *testing.T) {
	n := startNode(t, Options{MaxBatchItems: 2})
	const invalid = `{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"invalid request"}}`
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	for _, tc := range []struct{ message, answer string }{
		{`1`, invalid},
		{`null`, invalid},
		{`{}`, invalid},
		{`{"ID":1,"jsonrpc":"2.0"}`, invalid},
		{`[]`, `{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"empty batch"}}`},
		{`[1,null]`, `[` + invalid + `,` + invalid + `]`},
		{`[{},{},{}]`, `[{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"batch too large"}}]`},
		{`{"jsonrpc":"2.0","id":1,"result":true}`, ``},
		{`[{"jsonrpc":"2.0","id":1,"error":{}},{"jsonrpc":"2.0","method":"test_ping"}]`, ``},
		{`{"jsonrpc":"2.0","method":"test_panic"}`, ``},
		{`{"jsonrpc":"2.0","method":"eth_subscription","params":{"subscription":"0x1"}}`, ``},
		{`{"jsonrpc":"2.0","method":"nothing"}`, ``},
	} {
		for range maxUnanswered + 1 {
			require.NoError(t, c.WriteMessage(websocket.TextMessage, []byte(tc.message)))
			if tc.answer != "" {
				_, answer, err := c.ReadMessage()
				require.NoError(t, err)
				require.Equal(t, tc.answer, strings.TrimSpace(string(answer)), tc.message)
			}
		}
		require.Equal(t, pingAnswer, ask(t, c, pingRequest), tc.message)
	}
}

// TestWindow: long answers reduce the number of messages in progress, and short answers raise it
// again.
func TestWindow(t *testing.T) {
	room := func(w *window) (n int) {
		for ; !w.full(); n++ {
			w.begin()
		}
		w.mu.begun = 0
		return n
	}
	w := newWindow()
	require.Equal(t, maxUnanswered, room(w))
	for _, tc := range []struct{ answer, room int }{
		{100, maxUnanswered}, {unansweredBytes / 16, 16}, {unansweredBytes / 8, 8}, {unansweredBytes, minUnanswered}, {100 * unansweredBytes, minUnanswered},
	} {
		w.begin()
		w.end(tc.answer)
		require.Equal(t, tc.room, room(w), tc.answer)
	}
	for range 200 {
		w.begin()
		w.end(100)
	}
	require.Equal(t, maxUnanswered, room(w))
}

func TestQuota(t *testing.T) {
	q := NewQuota(5, 3)
	require.NoError(t, q.Acquire("a", 2))
	require.NoError(t, q.Acquire("a", 1))
	require.ErrorIs(t, q.Acquire("a", 1), ErrClientLimit)
	require.NoError(t, q.Acquire("", 2), "this machine has no limit of its own")
	require.ErrorIs(t, q.Acquire("b", 1), ErrLimit)
	q.Release("", 2)
	require.NoError(t, q.Acquire("b", 2))
	q.Release("a", 1)
	q.Release("a", 2)
	q.Release("b", 2)
	require.Empty(t, q.mu.clients)
	require.Zero(t, q.mu.taken)
}

// TestRequestsInFlight: requests above the limit of a client or of the server are refused at once,
// and may be repeated.
func TestRequestsInFlight(t *testing.T) {
	n := startNode(t, Options{})
	n.server.requests = NewQuota(4, 2)
	send := func(from, method string) *httptest.ResponseRecorder {
		return post(n.server, from, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":%q}`, method))
	}
	answers := make(chan *httptest.ResponseRecorder, 4)
	occupy := func(from string) {
		before := n.inside.Load()
		go func() { answers <- send(from, "test_wait") }()
		testenv.Eventually(t, "it is being served", func() bool { return n.inside.Load() == before+1 })
	}
	occupy("10.0.0.1:1")
	occupy("10.0.0.1:2")
	refused := send("10.0.0.1:3", "test_ping")
	require.Equal(t, http.StatusTooManyRequests, refused.Code)
	require.Equal(t, "1", refused.Header().Get("Retry-After"))
	require.Equal(t, http.StatusOK, send("10.0.0.2:1", "test_ping").Code)
	occupy("10.0.0.2:1")
	occupy("127.0.0.1:1")
	require.Equal(t, http.StatusServiceUnavailable, send("10.0.0.3:1", "test_ping").Code)
	require.EqualValues(t, 1, testutil.ToFloat64(n.server.metrics.refused.WithLabelValues("client requests")))
	require.EqualValues(t, 1, testutil.ToFloat64(n.server.metrics.refused.WithLabelValues("requests")))
	close(n.leave)
	for range cap(answers) {
		require.Equal(t, http.StatusOK, testenv.Receive(t, answers).Code)
	}
	require.Equal(t, http.StatusOK, send("10.0.0.1:4", "test_ping").Code)
}

// TestAnswersNeedMemory: without memory, an error with the same id replaces a long answer. Short
// answers are not affected.
func TestAnswersNeedMemory(t *testing.T) {
	s, budget := startNode(t, Options{}).server, port.NewMemory(8<<20)
	answer := func(size int) string {
		return post(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			reservation := budget.Open("", nil)
			defer reservation.Close()
			s.ServeHTTP(w, r.WithContext(port.WithReservation(r.Context(), reservation)))
		}), "10.0.0.1:1", fmt.Sprintf(`{"jsonrpc":"2.0","id":"two","method":"test_answer","params":[%d]}`, size)).Body.String()
	}
	require.Greater(t, len(answer(2<<20)), 2<<20)
	other := budget.Open("", nil)
	defer other.Close()
	require.NoError(t, other.Reserve(4<<20))
	require.Contains(t, answer(2<<20), `{"jsonrpc":"2.0","id":"two","error":{"code":-32005,"message":"out of memory for requests`)
	require.Greater(t, len(answer(100_000)), 100_000)
}
