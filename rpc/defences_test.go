package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/gorilla/websocket"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestClientsShareFilters: a client cannot take all filters, and may create new ones after removing
// others.
func TestClientsShareFilters(t *testing.T) {
	n := startNode(t, Options{MaxFilters: 5, MaxClientFilters: 3})
	from := func(source string) *gethrpc.Client {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
		transport := &http.Transport{DialContext: dialer.DialContext}
		t.Cleanup(transport.CloseIdleConnections)
		c, err := gethrpc.DialOptions(t.Context(), "http://"+n.address, gethrpc.WithHTTPClient(&http.Client{Transport: transport}))
		require.NoError(t, err)
		return c
	}
	first, second := from("127.0.0.1"), from("127.0.0.2")
	var ids []json.RawMessage
	for range 3 {
		ids = append(ids, call(t, first, "eth_newBlockFilter"))
	}
	code, message, _ := callError(t, first, "eth_newFilter", object{})
	require.Equal(t, "-32005 too many filters of one client, at most 3; uninstall those that are not polled. A large filter counts several times", fmt.Sprint(code, " ", message))
	call(t, second, "eth_newPendingTransactionFilter")
	call(t, second, "eth_newFilter", object{})
	code, message, _ = callError(t, second, "eth_newBlockFilter")
	require.Equal(t, "-32005 too many filters, at most 5", fmt.Sprint(code, " ", message))
	require.Equal(t, "true", string(call(t, first, "eth_uninstallFilter", ids[0])))
	call(t, first, "eth_newBlockFilter")
}

// TestLogsAreBoundedByTimeAndResults: a query may have any range. If it takes too long or finds too
// much, the error suggests a smaller range.
func TestLogsAreBoundedByTimeAndResults(t *testing.T) {
	n := startNode(t, Options{MaxLogs: 4, LogTimeout: time.Hour})
	c := n.dial(t, "http")
	for i := range uint64(3) {
		n.mine(alice.emit(2*i, common.Hash{1}), alice.emit(2*i+1, common.Hash{2}))
	}
	all := object{"fromBlock": "0x0"}
	code, message, data := callError(t, c, "eth_getLogs", all)
	require.Equal(t, "-32005 query returned more than 4 results. Try with this block range [0x0, 0x2].", fmt.Sprint(code, " ", message))
	require.Equal(t, map[string]any{"from": "0x0", "to": "0x2"}, data)
	var some []*types.Log
	require.NoError(t, c.Call(&some, "eth_getLogs", object{"fromBlock": "0x0", "toBlock": "0x2"}))
	require.Len(t, some, 4)

	large := startNode(t, Options{}, jsonrpc.Options{MaxResponseBytes: 3 * 1000})
	for i := range uint64(3) {
		large.mine(alice.emit(2*i, common.Hash{1}), alice.emit(2*i+1, common.Hash{2}))
	}
	code, message, _ = callError(t, large.dial(t, "http"), "eth_getLogs", all)
	require.Equal(t, "-32005 query returned more than 3000 bytes. Try with this block range [0x0, 0x1].", fmt.Sprint(code, " ", message))
	_, _, answer := large.do(t, exchange{"POST", "/", `{"jsonrpc":"2.0","id":1,"method":"eth_getLogs","params":[{"fromBlock":"0x0","toBlock":"0x1"}]}`, nil})
	require.Contains(t, answer, `"result":[{`)

	slow := startNode(t, Options{LogTimeout: 5 * time.Millisecond})
	c = slow.dial(t, "http")
	for i := range uint64(3) {
		slow.mine(alice.emit(i, common.Hash{1}))
	}
	slow.stallAfter = 2
	code, message, _ = callError(t, c, "eth_getLogs", all)
	require.Equal(t, "-32005 query timed out after 5ms. Try with this block range [0x0, 0x2].", fmt.Sprint(code, " ", message))
}

// TestHeavyRequestsLeaveRoom: while endless executions use all their slots and more wait, cheap
// requests are answered.
func TestHeavyRequestsLeaveRoom(t *testing.T) {
	n := startNode(t, Options{CallTimeout: time.Minute, CallGas: 1 << 60}, jsonrpc.Options{MaxHeavy: 4})
	ended := make(chan error, 16)
	heavy := n.dial(t, "ws")
	for range cap(ended) {
		go func() {
			ended <- heavy.CallContext(context.Background(), new(json.RawMessage), "eth_call", object{"to": emitter, "input": "0x00"}, "latest")
		}()
	}
	testenv.Eventually(t, "the client has its part of the pool", func() bool { taken, waiting := n.server.rpc.HeavyLoad(); return taken == 2 && waiting == cap(ended)-2 })
	light := n.dial(t, "http")
	for range 20 {
		call(t, light, "eth_blockNumber")
		call(t, light, "eth_getBalance", alice.address, "latest")
	}
	require.Empty(t, ended, "they are still at it")
	heavy.Close()
	for range cap(ended) {
		require.Error(t, testenv.Receive(t, ended))
	}
	testenv.Eventually(t, "who has gone does not use it", func() bool { taken, waiting := n.server.rpc.HeavyLoad(); return taken+waiting == 0 })
}

// TestPoolContentIsHeavy: the content of a full pool counts as an expensive request.
func TestPoolContentIsHeavy(t *testing.T) {
	n := startNode(t, Options{CallTimeout: time.Millisecond}, jsonrpc.Options{MaxHeavy: 1})
	c := n.dial(t, "http")
	requests := map[string][]any{"txpool_content": nil, "txpool_inspect": nil, "txpool_besuPendingTransactions": nil, "txpool_contentFrom": {alice.address}}
	for method, args := range requests {
		call(t, c, method, args...)
	}
	release, err := n.server.chain.Acquire(contextOf("10.0.0.1:1"))
	require.NoError(t, err)
	for method, args := range requests {
		code, message, _ := callError(t, c, method, args...)
		require.Equal(t, jsonrpc.CodeLimitExceeded, code, method)
		require.Contains(t, message, "the node is busy", method)
	}
	call(t, c, "txpool_status")
	release()
}

// TestClosedWebsocketEndsItsCalls: a call that waits for a quorum or a receipt does not keep a
// closed connection open, and does not delay the server's stop.
func TestClosedWebsocketEndsItsCalls(t *testing.T) {
	n := startNode(t, Options{})
	hangs := n.loseQuorum()
	raw := rawOf(alice.transfer(0))
	request := func(id int, method string, params ...any) json.RawMessage {
		b, err := json.Marshal(object{"jsonrpc": "2.0", "id": id, "method": method, "params": params})
		require.NoError(t, err)
		return b
	}
	batch, err := json.Marshal([]json.RawMessage{request(4, "log_tail"), request(5, "log_members")})
	require.NoError(t, err)
	for name, leave := range map[string]func(*websocket.Conn) error{
		"hangs up":      func(c *websocket.Conn) error { return c.Close() },
		"talks garbage": func(c *websocket.Conn) error { return c.WriteMessage(websocket.TextMessage, []byte("{")) },
	} {
		c, _, err := n.websocket(t, nil)
		require.NoError(t, err)
		for _, message := range [][]byte{
			request(1, "log_tail"), request(2, "log_members"), request(3, "log_reconfigure", logRequest(3), []any{}), batch,
			request(6, "eth_sendRawTransactionSync", raw, 60_000),
		} {
			require.NoError(t, c.WriteMessage(websocket.TextMessage, message))
		}
		for range 4 {
			testenv.Receive(t, hangs)
		}
		testenv.Eventually(t, "the transaction is waited for", func() bool { return n.Pool().Get(alice.transfer(0).Hash()) != nil })
		require.NoError(t, leave(c))
		testenv.Eventually(t, "who "+name+" is let go", func() bool { return n.hasWebsockets(t, 0) })
	}
}

// TestTailHasABound: log_tail has a time limit, also while the connection is open.
func TestTailHasABound(t *testing.T) {
	n := startNode(t, Options{}, logapi.Options{TailTimeout: time.Millisecond})
	hangs := n.loseQuorum()
	go func() { <-hangs }()
	_, message, _ := callError(t, n.dial(t, "http"), "log_tail")
	require.Equal(t, `no quorum has confirmed the tail of the log within 1ms; use "fast" for the tail known to this node`, message)
	call(t, n.dial(t, "http"), "log_tail", "fast")
}
