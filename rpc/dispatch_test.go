package rpc

import (
	"context"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
)

// answers returns what this server and go-ethereum's alone answer to a body, and whether it is a
// plain call.
func answers(s *Server, body string) (ours, theirs *httptest.ResponseRecorder, plain bool) {
	ask := func(h http.Handler) *httptest.ResponseRecorder {
		r, w := httptest.NewRequest("POST", "http://localhost/", strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/json")
		h.ServeHTTP(w, r)
		return w
	}
	_, plain = s.plain([]byte(body))
	return ask(s.Handler()), ask(s.rpc), plain
}

func TestPlainCalls(t *testing.T) {
	chain := newFakeChain(t)
	chain.mine(alice.emit(0, common.Hash{1}), alice.transfer(1))
	s, err := New(chain, fakePool{chain}, fakeLog{chain}, Options{CallGas: 100_000, MaxBatchItems: 8, MaxBatchBytes: 5000})
	require.NoError(t, err)
	require.NoError(t, s.register("test", faultyAPI{}))
	const balance = `"method":"eth_getBalance","params":["0x328809bc894f92807417d2dad6b7c998c1afdac6","latest"]`
	for _, tc := range []struct {
		plain bool
		body  string
	}{
		{true, `{"jsonrpc":"2.0","id":1,` + balance + `}`},
		{true, ` { "id" : "a\"}]b" , ` + balance + ` , "jsonrpc" : "2.0" } `},
		{true, `{"jsonrpc":"2.0","id":-1.5e3,` + balance + `,"other":{"id":[2]}}`},
		{true, `{"jsonrpc":"2.0","id":1,"id":2,` + balance + `}`},
		{true, `{"jsonrpc":"2.0","id":null,"method":"eth_chainId"}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":null}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":[]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_getBlockByNumber","params":["0x1",true]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_getBlockByNumber","params":["0x99",true]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_call","params":[{"to":"0xe317700000000000000000000000000000000001"},"latest"]}`}, // reverts, with data
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_call","params":[{"to":"0xe317700000000000000000000000000000000001","data":"0x01"}]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"eth_sendRawTransaction","params":["0x02c0"]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"web3_sha3","params":["0x"]}`},
		{true, `{"jsonrpc":"2.0","id":1,"method":"test_panic"}`},
		{true, `[{"jsonrpc":"2.0","id":1,` + balance + `}]`},
		{true, ` [ {"jsonrpc":"2.0","id":1,` + balance + `} , {"jsonrpc":"2.0","id":1,"method":"test_panic"}, {"jsonrpc":"2.0","id":"[","method":"eth_chainId"} ] `},
		{true, `[` + strings.Repeat(`{"jsonrpc":"2.0","id":1,"method":"eth_getBlockByNumber","params":["0x1",true]},`, 4) + `{"jsonrpc":"2.0","id":2,"method":"eth_chainId"}]`}, // too long

		{false, `{"jsonrpc":"2.0",` + balance + `}`},
		{false, `{"jsonrpc":"2.0","id":[1],` + balance + `}`},
		{false, `{"jsonrpc":"1.0","id":1,` + balance + `}`},
		{false, `{"jsonrpc":"2.0","Id":1,` + balance + `}`},
		{false, `{"jsonrpc":"2.0","\u0069d":1,` + balance + `}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_chain\u0049d"}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_nothing","params":[]}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["newHeads"]}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":[1]}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":{}}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[null]}`},
		{false, `{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["0x1"]}`},
		{false, `[]`},
		{false, `[[{"jsonrpc":"2.0","id":1,` + balance + `}]]`},
		{false, `[{"jsonrpc":"2.0","id":1,` + balance + `},1]`},
		{false, `[{"jsonrpc":"2.0","id":1,` + balance + `},{"jsonrpc":"2.0",` + balance + `}]`},
		{false, `[{"jsonrpc":"2.0","id":1,` + balance + `},{"jsonrpc":"2.0","id":2,"method":"eth_nothing"}]`},
		{false, `[` + strings.Repeat(`{"jsonrpc":"2.0","id":1,"method":"eth_chainId"},`, 8) + `{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}]`}, // too many
		{false, `{"jsonrpc":"2.0","id":1,` + balance},
		{false, `"{}"`},
		{false, `null`},
		{false, ` `},
	} {
		ours, theirs, plain := answers(s, tc.body)
		require.Equal(t, tc.plain, plain, tc.body)
		require.Equal(t, theirs.Body.String(), ours.Body.String(), tc.body)
		require.Equal(t, theirs.Code, ours.Code, tc.body)
		for _, header := range []string{"Content-Type", "Content-Length"} {
			require.Equal(t, theirs.Header().Get(header), ours.Header().Get(header), tc.body)
		}
	}
}

// originAPI tells which server has called its method.
type originAPI struct{}

func (originAPI) Plain(ctx context.Context, _ string) bool { return ctx.Value(remoteKey{}) != nil }

// TestPlainForms: ethers in Node.js sends its requests in chunks, and web3j names a charset.
func TestPlainForms(t *testing.T) {
	chain := newFakeChain(t)
	s, err := New(chain, fakePool{chain}, fakeLog{chain}, Options{})
	require.NoError(t, err)
	require.NoError(t, s.register("origin", originAPI{}))
	for _, tc := range []struct {
		contentType string
		chunked     bool
		padding     int
		want        string
	}{
		{"application/json", false, 0, `"result":true`},
		{"application/json; charset=utf-8", false, 0, `"result":true`},
		{"application/json", true, 0, `"result":true`},
		{"application/json", true, 2 * maxPlainBytes, `"result":false`},
		{"application/json", false, 2 * maxPlainBytes, `"result":false`},
		{"text/plain", true, 0, "invalid content type"},
	} {
		body := `{"jsonrpc":"2.0","id":1,"method":"origin_plain","params":["` + strings.Repeat("x", tc.padding) + `"]}`
		r, w := httptest.NewRequest("POST", "http://localhost/", strings.NewReader(body)), httptest.NewRecorder()
		if r.Header.Set("Content-Type", tc.contentType); tc.chunked {
			r.ContentLength = -1
		}
		s.Handler().ServeHTTP(w, r)
		require.Contains(t, w.Body.String(), tc.want, "%+v", tc)
	}
}

// TestAllMethodsAreKnown: a call of a method that go-ethereum's server knows is plain.
func TestAllMethodsAreKnown(t *testing.T) {
	n := startNode(t, Options{})
	for _, m := range n.server.document().Methods {
		_, known := n.server.methods[m.Name]
		elsewhere := strings.HasSuffix(m.Name, "subscribe") || m.Name == "rpc_modules"
		require.Equal(t, !elsewhere, known, m.Name)
	}
}

// slowAPI has a method that does not notice the end of its request.
type slowAPI struct{}

func (slowAPI) Work() { time.Sleep(200 * time.Millisecond) }

// TestPlainTimeout: a request gets its error when its time is up, while the method is still
// running. In a batch, the answers that exist precede the errors.
func TestPlainTimeout(t *testing.T) {
	chain := newFakeChain(t)
	s, err := New(chain, fakePool{chain}, fakeLog{chain}, Options{})
	require.NoError(t, err)
	require.NoError(t, s.register("slow", slowAPI{}))
	const work, late = `{"jsonrpc":"2.0","id":1,"method":"slow_work"}`, `{"jsonrpc":"2.0","id":1,"error":{"code":-32002,"message":"request timed out"}}`
	for body, want := range map[string]string{
		work: late,
		`[{"jsonrpc":"2.0","id":0,"method":"net_version"},` + work + "," + work + `]`: `[{"jsonrpc":"2.0","id":0,"result":"1337"},` + late + "," + late + `]`,
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		r := httptest.NewRequestWithContext(ctx, "POST", "http://localhost/", strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		require.True(t, w.Flushed)
		require.Equal(t, want, w.Body.String())
	}
}

// TestAnswerAtTheTimeout: a method may return at the moment of the timeout. The request still gets
// one message, with an answer to each call.
func TestAnswerAtTheTimeout(t *testing.T) {
	for range 2000 {
		calls := slices.Repeat([]plainCall{{id: []byte("1")}}, 100)
		var sent []string
		a := &answering{left: calls, batch: true, send: func(answer []byte, _ bool) { sent = append(sent, string(answer)) }}
		var timer sync.WaitGroup
		timer.Go(func() { a.refuse(errTimeout) })
		for range calls {
			a.add(resultField, []byte("null"))
			runtime.Gosched()
		}
		a.finish()
		timer.Wait()
		require.Len(t, sent, 1)
		require.Equal(t, len(calls), strings.Count(sent[0], `"id"`))
	}
}
