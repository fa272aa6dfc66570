package jsonrpc

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
)

// FuzzReference: the server answers every body as go-ethereum's server does, byte for byte.
func FuzzReference(f *testing.F) {
	const echo, ping = `"method":"test_echo","params":["2026-01-02T03:04:05Z",7]`, `{"jsonrpc":"2.0","id":1,"method":"test_ping"}`
	for _, call := range []string{
		echo, `"method":"test_ping","params":null`, `"method":"test_ping","params":[]`, `"method":"test_ping","params":[1]`, `"method":"test_ping","params":{}`,
		`"method":"test_panic"`, `"method":"test_fail"`, `"method":"test_unencodable"`, `"method":"rpc_modules"`, `"method":"test_pin\u0067"`,
		`"method":"test_nothing","params":{}`, `"method":"` + strings.Repeat("x", maxMethodName+1) + `"`, `"method":7`, `"result":1`, `"error":{},"params":[]`,
		`"method":"test_subscribe","params":["ticks"]`, `"method":"test_unsubscribe","params":["0x1"]`, `"method":"test_unsubscribe"`,
		`"id":2,` + echo, `"id":null,` + echo, `"id":[1],` + echo, `"id":-1.5e3,"other":{"id":[2]},` + echo, `"\u0069d":2,` + echo,
	} {
		f.Add(`{"jsonrpc":"2.0","id":1,` + call + `}`)
		f.Add(`{"jsonrpc":"2.0",` + call + `}`)
		f.Add(`[` + ping + `,{"jsonrpc":"2.0",` + call + `},{"jsonrpc":"2.0","id":"[",` + call + `}]`)
	}
	for _, params := range []string{``, `null`, `"x"`, `"0001-01-01T00:00:00Z"`, `"2026-01-02T03:04:05Z",null`, `"2026-01-02T03:04:05Z","7"`, `"2026-01-02T03:04:05Z",7,8`} {
		f.Add(`{"jsonrpc":"2.0","id":1,"method":"test_echo","params":[` + params + `]}`)
		f.Add(`{"jsonrpc":"2.0","id":1,"method":"test_direct","params":[` + params + `]}`)
	}
	for _, body := range []string{
		` { "id" : "a\"}]b\\" , ` + echo + ` , "jsonrpc" : "2.0" } `, `{"jsonrpc":"1.0","id":1,` + echo + `}`, `{"jsonrpc":"2.0","Id":1,` + echo + `}`, `{"id":7}`,
		` [ ` + ping + ` , 1 , null ] `, `[]`, `[[` + ping + `]]`, `[{"jsonrpc":"2.0",` + echo + `}]`, ping[:20], `"{}"`, `null`, ` `,
		`{"id":"\\","jsonrpc":"2.0","":"","method":"test_length","params":["0x1\",\\\"2"]}`,
		`[{},` + strings.Repeat(ping+`,`, 8) + ping + `]`,                                                        // too many calls
		`[` + strings.Repeat(`{"jsonrpc":"2.0","id":1,"method":"test_answer","params":[2000]},`, 4) + ping + `]`, // too long an answer
	} {
		f.Add(body)
	}
	api := new(testAPI)
	ours, err := New(Options{MaxBatchItems: 8, MaxBatchBytes: 5000})
	require.NoError(f, err)
	ours.Register("test", api)
	ours.RegisterFunc("test_direct", Func2(api.Echo))
	theirs := gethrpc.NewServer()
	theirs.SetBatchLimits(8, 5000)
	require.NoError(f, errors.Join(theirs.RegisterName("test", api), theirs.RegisterName("test", directAPI{})))
	f.Fuzz(func(t *testing.T, body string) {
		if strings.Contains(body, "wait") || strings.Contains(body, "caller") {
			return // test_wait does not return, and only our server knows the caller
		}
		want, got := post(theirs, "127.0.0.1:1", body), post(ours, "127.0.0.1:1", body)
		require.Equal(t, want.Body.String(), got.Body.String(), body)
		require.Equal(t, want.Code, got.Code, body)
		require.Equal(t, want.Header().Get("Content-Type"), got.Header().Get("Content-Type"), body)
	})
}

// directAPI gives go-ethereum's server the method that ours gets from RegisterFunc.
type directAPI struct{}

func (directAPI) Direct(ctx context.Context, at time.Time, n *int) ([]any, error) {
	return new(testAPI).Echo(ctx, at, n)
}

// post sends a body to a handler, from an address.
func post(h http.Handler, from, body string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("POST", "http://localhost/", strings.NewReader(body)), httptest.NewRecorder()
	r.RemoteAddr = from
	r.Header.Set("Content-Type", "application/json; charset=utf-8") // as web3j does
	h.ServeHTTP(w, r)
	return w
}

// TestHookAndNamespaces: the hook sees the calls of the served namespaces, and may answer them.
func TestHookAndNamespaces(t *testing.T) {
	s, err := New(Options{Namespaces: []string{"eth"}})
	require.NoError(t, err)
	for _, namespace := range []string{"eth", "net", "mine"} {
		s.Register(namespace, new(testAPI))
		s.RegisterFunc(namespace+"_two", Getter0(func() int { return 2 }))
	}
	s.SetHook(func(ctx context.Context, method string, params []json.RawMessage, next Func) (any, error) {
		if method == "eth_ping" {
			return params, nil
		}
		return next(ctx, nil)
	})
	for method, want := range map[string]string{"eth_ping": "[1]", "eth_two": "2", "mine_ping": `"pong"`, "net_ping": "", "net_two": ""} {
		var result json.RawMessage
		if err := s.Client().Call(t.Context(), &result, method, 1); want == "" {
			require.ErrorContains(t, err, "does not exist")
		}
		require.Equal(t, want, string(result), method)
	}
	_, err = New(Options{Namespaces: []string{"personal"}, MaxHeavy: -1})
	for _, problem := range []string{`unknown namespace "personal"`, "a limit is negative"} {
		require.ErrorContains(t, err, problem)
	}
}

// TestTimeout: a request gets its error when its time is up, while the method is still running. In
// a batch, the answers that exist precede the errors.
func TestTimeout(t *testing.T) {
	n := startNode(t, Options{WriteTimeout: 3 * timeoutMargin})
	defer close(n.leave)
	const wait, late = `{"jsonrpc":"2.0","id":1,"method":"test_wait"}`, `{"jsonrpc":"2.0","id":1,"error":{"code":-32002,"message":"request timed out"}}`
	for body, want := range map[string]string{
		wait: late,
		`[` + pingRequest + `,` + wait + `,` + wait + `]`: `[` + pingAnswer + `,` + late + `,` + late + `]`,
	} {
		web := httptest.NewServer(n.server) // without a write deadline, which a busy machine would miss
		t.Cleanup(web.Close)
		_, _, got := (&testNode{address: web.Listener.Addr().String()}).do(t, exchange{"POST", "/", body, nil})
		require.Equal(t, want, got)
	}
}

// TestAnswerAtTheTimeout: a method may return at the moment of the timeout. The request still gets
// one message, with an answer to each call.
func TestAnswerAtTheTimeout(t *testing.T) {
	for range 2000 {
		calls := slices.Repeat([]call{{id: []byte("1")}}, 100)
		var sent []string
		a := &answering{left: calls, batch: true, send: func(answer []byte, _ bool) { sent = append(sent, string(answer)) }}
		var timer sync.WaitGroup
		timer.Go(func() { a.refuse(errTimeout) })
		for range calls {
			a.add(callAnswer{resultField, []byte("null")})
			runtime.Gosched()
		}
		a.finish()
		timer.Wait()
		require.Len(t, sent, 1)
		require.Equal(t, len(calls), strings.Count(sent[0], `"id"`))
	}
}

// FuzzValid: valid agrees with json.Valid.
func FuzzValid(f *testing.F) {
	for _, seed := range []string{
		`["0x12aF","0x","0xg"]`, `"0x12`, `"0x12\"`, `"0x1\u00e9"`, `"0x1\u0"`, "\"0x1\n\"", `"\"0x12"`, `""0x12`, `["a"0x1,"]`, `"0x1"0x2"`,
		`"\u"0x12"`, `{"0x1":1e5}`, `["0x1",1f]`, ``, `1`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		require.Equal(t, json.Valid(message), valid(message), "%q", message)
	})
}

// BenchmarkParse measures a batch of 50 transfers, from its bytes to its parameters.
func BenchmarkParse(b *testing.B) {
	s, err := New(Options{})
	require.NoError(b, err)
	one := `{"id":1,"jsonrpc":"2.0","method":"eth_sendRawTransaction","params":["0x` + strings.Repeat("0f3a", 90) + `"]}`
	message := []byte("[" + strings.Repeat(one+",", 49) + one + "]")
	b.ReportAllocs()
	for b.Loop() {
		require.True(b, valid(message))
		for _, c := range s.parse(message).calls {
			c.positional()
		}
	}
}
