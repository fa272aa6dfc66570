package jsonrpc

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/test/testenv"
)

// testAPI is the namespace test_.
type testAPI struct {
	inside, most atomic.Int64  // calls of Wait
	leave        chan struct{} // closed to let them return
}

func (*testAPI) Ping() string                               { return "pong" }
func (*testAPI) Panic() int                                 { panic("a bug") }
func (*testAPI) Fail() error                                { return &Error{Code: 3, Message: "<no>", Data: []int{1}} }
func (*testAPI) Unencodable() any                           { return make(chan int) }
func (*testAPI) Length(s string) int                        { return len(s) }
func (*testAPI) Answer(bytes int) string                    { return strings.Repeat("x", min(bytes, 4<<20)) }
func (*testAPI) Caller(ctx context.Context) (caller Caller) { return CallerOf(ctx) }

func (*testAPI) Echo(_ context.Context, at time.Time, n *int) ([]any, error) {
	if at.IsZero() {
		return nil, errors.New("no time")
	}
	return []any{at, n}, nil
}

func (w *testAPI) Wait() bool {
	n := w.inside.Add(1)
	for most := w.most.Load(); n > most && !w.most.CompareAndSwap(most, n); most = w.most.Load() {
	}
	<-w.leave
	w.inside.Add(-1)
	return true
}

// ticksAPI adds a subscription to test_.
type ticksAPI struct{}

// Ticks sends n notifications at once, and then waits for its end.
func (ticksAPI) Ticks(n int) (Subscription, error) {
	if n < 0 {
		return nil, errors.New("negative")
	}
	return func(ctx context.Context, notify func(json.RawMessage) error) {
		for i := 0; i < n && notify(strconv.AppendInt(nil, int64(i), 10)) == nil; i++ {
		}
		<-ctx.Done()
	}, nil
}

// testNode is a running server. Its handlers answer with their pattern.
type testNode struct {
	*testAPI
	server  *Server
	address string // host:port
}

func startNode(t *testing.T, opts Options) *testNode {
	t.Helper()
	testenv.NoLeaks(t)
	opts.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	server, err := New(opts)
	require.NoError(t, err)
	api := &testAPI{leave: make(chan struct{})}
	server.Register("test", api)
	server.Register("test", ticksAPI{})
	server.Require(access.Right{Scope: "test", Level: access.Read}, "test", "/feed/")
	server.RegisterFunc("test_direct", Func2(api.Echo))
	for _, pattern := range []string{"/", "/metrics", "/feed/"} {
		server.Handle(pattern, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, pattern) }))
	}
	web := listen.HTTPOptions{Hosts: []string{"localhost"}, CORS: []string{"https://dapp.example"}}
	port, err := listen.New(port.NewMemory(1<<30), nil, nil).Open(t.Context(), "rpc", listen.Options{Listen: "127.0.0.1:0"}, web)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(t.Context(), port) }()
	t.Cleanup(func() { require.NoError(t, errors.Join(testenv.Receive(t, served), port.Close())) })
	return &testNode{api, server, port.Addr().String()}
}

type exchange struct {
	method, path, body string
	header             map[string]string
}

// do makes an HTTP request on its own connection.
func (n *testNode) do(t *testing.T, e exchange) (status int, header http.Header, body string) {
	t.Helper()
	r, err := http.NewRequest(e.method, "http://"+n.address+e.path, strings.NewReader(e.body))
	require.NoError(t, err)
	if e.method == http.MethodPost {
		r.Header.Set("Content-Type", "application/json")
	}
	for k, v := range e.header {
		r.Header.Set(k, v)
		if k == "Host" {
			r.Host = v
		}
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testenv.Timeout}
	answer, err := client.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	b, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, answer.Header, string(b)
}

const pingRequest = `{"jsonrpc":"2.0","id":1,"method":"test_ping"}`
const pingAnswer = `{"jsonrpc":"2.0","id":1,"result":"pong"}`

func (n *testNode) websocket(t *testing.T, header http.Header) (*websocket.Conn, *http.Response, error) {
	t.Helper()
	c, answer, err := websocket.DefaultDialer.Dial("ws://"+n.address, header)
	if err == nil {
		t.Cleanup(func() { c.Close() })
		require.NoError(t, c.SetReadDeadline(time.Now().Add(testenv.Timeout)))
	}
	return c, answer, err
}

// ask sends a message and returns the next message that arrives.
func ask(t *testing.T, c *websocket.Conn, message string) string {
	t.Helper()
	require.NoError(t, c.WriteMessage(websocket.TextMessage, []byte(message)))
	_, answer, err := c.ReadMessage()
	require.NoError(t, err, message)
	return string(answer)
}
