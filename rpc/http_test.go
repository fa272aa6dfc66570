package rpc

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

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
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testenv.Timeout}
	answer, err := client.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	b, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, answer.Header, string(b)
}

const chainIDRequest = `{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}`

// TestStop: Serve ends although clients hold connections. Subscribers learn the reason, and a
// waiting sender learns that its transaction may still be included.
func TestStop(t *testing.T) {
	n := startNode(t, Options{}, jsonrpc.Options{ShutdownTimeout: testenv.Timeout})
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	require.NoError(t, c.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["newHeads"]}`)))
	_, _, err = c.ReadMessage()
	require.NoError(t, err)
	client := n.dial(t, "http")
	raw := rawOf(alice.transfer(0))
	waiting := make(chan error, 1)
	go func() {
		waiting <- client.Call(new(json.RawMessage), "eth_sendRawTransactionSync", raw)
	}()
	testenv.Eventually(t, "it waits", func() bool { return n.Pool().Get(alice.transfer(0).Hash()) != nil })
	n.stop()
	_, _, err = c.ReadMessage()
	require.True(t, websocket.IsCloseError(err, websocket.CloseGoingAway), "%v", err)
	require.ErrorContains(t, testenv.Receive(t, waiting), "was added to the transaction pool")
}

func (n *testNode) websocket(t *testing.T, header http.Header) (*websocket.Conn, *http.Response, error) {
	t.Helper()
	c, answer, err := websocket.DefaultDialer.Dial("ws://"+n.address, header)
	if err == nil {
		t.Cleanup(func() { c.Close() })
		require.NoError(t, c.SetReadDeadline(time.Now().Add(testenv.Timeout)))
	}
	return c, answer, err
}

// TestHandlers: the feed and the registry are behind the server's authentication and the port's checks.
func TestHandlers(t *testing.T) {
	clients := accesstest.New(t)
	token := clients.Token("tester", "ledger:admin,log:read")
	n := startNode(t, Options{}, jsonrpc.Options{Gate: clients.Gate(access.GateOptions{})})
	for path, want := range map[string]int{"/feed": 426, "/feed/sse": 400, "/feed/schema.json": 200, "/registry": 405, "/sourcify/v2/": 404} {
		status, _, _ := n.do(t, exchange{"GET", path, "", nil})
		require.Equal(t, 401, status, path)
		status, _, _ = n.do(t, exchange{"GET", path, "", map[string]string{"Authorization": "Bearer " + token}})
		require.Equal(t, want, status, path)
	}

	// The end of a session closes the feed's websocket.
	_, header, _ := n.do(t, exchange{"POST", "/session", `{"token":"` + token + `"}`, nil})
	cookie, _, _ := strings.Cut(header.Get("Set-Cookie"), ";")
	feed, _, err := websocket.DefaultDialer.Dial("ws://"+n.address+"/feed", http.Header{"Cookie": {cookie}})
	require.NoError(t, err)
	defer feed.Close()
	n.do(t, exchange{"DELETE", "/session", "", map[string]string{"Cookie": cookie}})
	require.NoError(t, feed.SetReadDeadline(time.Now().Add(5*time.Second))) // below the feed's own timeout
	for err == nil {
		_, _, err = feed.ReadMessage()
	}
	require.NotContains(t, err.Error(), "timeout")
}
