package jsonrpc

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/test/testenv"
)

func TestHTTP(t *testing.T) {
	n := startNode(t, Options{MaxBodyBytes: 2000, Ready: func(context.Context, string) error { return errors.New("no quorum") }})
	for _, tc := range []struct {
		in     exchange
		status int
		body   string // "" is not compared
	}{
		{exchange{"POST", "/", pingRequest, nil}, 200, pingAnswer},
		{exchange{"POST", "/", strings.Repeat(" ", 2001), nil}, 413, ""},
		{exchange{"POST", "/", pingRequest, map[string]string{"Content-Type": "text/plain"}}, 415, ""},
		{exchange{"PUT", "/", "", nil}, 405, ""},
		{exchange{"GET", "/healthz", "", nil}, 200, "ok\n"},
		{exchange{"GET", "/readyz", "", nil}, 503, "no quorum\n"},
		{exchange{"GET", "/metrics", "", nil}, 200, "/metrics"},
		{exchange{"GET", "/feed/sse", "", nil}, 200, "/feed/"},
		{exchange{"GET", "/", "", nil}, 200, "/"},
		{exchange{"GET", "/feeds", "", nil}, 200, "/"},
		{exchange{"GET", "/metrics/more", "", nil}, 200, "/"},
	} {
		status, _, body := n.do(t, tc.in)
		require.Equal(t, tc.status, status, tc.in)
		require.Equal(t, cmp.Or(tc.body, body), body, tc.in)
	}
	// ethers in Node.js sends its requests in chunks.
	for body, want := range map[string]string{pingRequest: pingAnswer, strings.Repeat(" ", 1990) + pingRequest: "parse error"} {
		r, w := httptest.NewRequest("POST", "/", io.MultiReader(strings.NewReader(body))), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/json")
		n.server.ServeHTTP(w, r)
		require.Contains(t, w.Body.String(), want)
	}
	bare, err := New(Options{})
	require.NoError(t, err)
	for path, want := range map[string]int{"/": 200, "/readyz": 200, "/metrics": 404, "/else": 404} {
		w := httptest.NewRecorder()
		bare.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		require.Equal(t, want, w.Code, path)
	}
}

// TestClient: the client shows its token over TLS, and tells a refused call from a refused request.
func TestClient(t *testing.T) {
	n, _, token := startSecured(t)
	web := httptest.NewTLSServer(n.server)
	defer web.Close()
	opts := ClientOptions{TLS: web.Client().Transport.(*http.Transport).TLSClientConfig}
	require.ErrorContains(t, NewClient(web.URL, opts).Call(t.Context(), nil, "test_ping"), "test_ping: 401 Unauthorized: not authenticated")
	opts.Token = func() (string, error) { return token, nil }
	c := NewClient(strings.Replace(web.URL, "https", "wss", 1), opts)
	defer c.Close()
	var caller Caller
	require.NoError(t, c.Call(t.Context(), &caller, "test_caller"))
	require.NotEmpty(t, caller.Addr)
	require.ErrorContains(t, c.Call(t.Context(), &caller, "test_ping"), "does not understand")
	var refused *Error
	require.ErrorAs(t, c.Call(t.Context(), nil, "test_fail"), &refused)
	require.Equal(t, &Error{Code: 3, Message: "<no>", Data: []any{1.0}}, refused)
}

// TestClientHidesURL: errors reach logs and reports, so they must not have a token or a provider's key.
func TestClientHidesURL(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if token := r.URL.Query().Get("access_token"); token == "ldg_RANDOM_treasury" {
			access.Refuse(w, access.ConnectionsError{Client: "treasury", Most: 1})
		} else {
			http.Error(w, fmt.Sprintf("permission denied: %s with %.10s%s", r.URL.Path, token, r.URL.Query().Get("jwt")), http.StatusNotFound)
		}
	}))
	err := NewClient(web.URL+"?access_token=ldg_RANDOM_treasury", ClientOptions{}).Call(t.Context(), nil, "test_ping")
	require.ErrorContains(t, err, "too many connections", "a reason without the token stays")
	host := strings.TrimPrefix(web.URL, "http://")
	for _, want := range []string{"404 Not Found", `Post "` + web.URL + `"`} {
		for _, address := range []string{web.URL + "/v3/a-secret_b|x?a=1", web.URL + "?jwt=a%2Bsecret", web.URL + "?access_token=a%2Fsecret-that-is-cut", web.URL + "?access_token=ldg_secret_name", "ws://secret@" + host} {
			err := NewClient(address, ClientOptions{}).Call(t.Context(), nil, "test_ping")
			require.ErrorContains(t, err, want)
			require.NotContains(t, err.Error(), "secret")
		}
		web.Close()
	}
	require.NotContains(t, NewClient("http://user:secret/@node", ClientOptions{}).Call(t.Context(), nil, "test_ping").Error(), "secret")
}

func TestCaller(t *testing.T) {
	for _, tc := range []struct {
		addr, client, quotaKey string
	}{
		{"", "", ""},
		{"[::1]:1", "::1", ""},
		{"[::ffff:127.0.0.2]:1", "127.0.0.2", ""},
		{"[::ffff:10.0.0.1]:99", "10.0.0.1", "10.0.0.1"},
		{"[2001:db8:1:2:3::4%eth0]:99", "2001:db8:1:2::/64", "2001:db8:1:2::/64"},
		{"pipe", "pipe", ""},
	} {
		c := Caller{Addr: tc.addr}
		require.Equal(t, []any{tc.client, tc.quotaKey}, []any{c.Client(), c.QuotaKey()}, tc.addr)
	}
}

// TestZip: a long answer is compressed if the client accepts that, and a short one never.
func TestZip(t *testing.T) {
	n := startNode(t, Options{})
	long := `{"jsonrpc":"2.0","id":1,"method":"test_answer","params":[10000]}`
	_, _, plain := n.do(t, exchange{"POST", "/", long, map[string]string{"Accept-Encoding": "identity"}})
	require.Greater(t, len(plain), minZipBytes)
	for _, tc := range []struct {
		body, accept string
		zipped       bool
	}{
		{long, "gzip", true},
		{long, "br;q=1.0, gzip;q=0.5", true},
		{long, "*", true},
		{long, "gzip;q=0", false},
		{long, "br", false},
		{pingRequest, "gzip", false},
	} {
		_, header, body := n.do(t, exchange{"POST", "/", tc.body, map[string]string{"Accept-Encoding": tc.accept}})
		require.Equal(t, tc.zipped, header.Get("Content-Encoding") == "gzip", tc.accept)
		require.Equal(t, "Accept-Encoding", header.Get("Vary"))
		if !tc.zipped {
			continue
		}
		require.Less(t, len(body), len(plain))
		z, err := gzip.NewReader(strings.NewReader(body))
		require.NoError(t, err)
		got, err := io.ReadAll(z)
		require.NoError(t, err)
		require.Equal(t, plain, string(got))
	}
}

// TestHTTP2: clients with prior knowledge can use HTTP/2 without TLS, with many concurrent requests
// on a connection.
func TestHTTP2(t *testing.T) {
	n := startNode(t, Options{})
	// Otherwise it may open a second connection.
	transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: testenv.Timeout}
	answers := make(chan string, 20)
	for i := range cap(answers) {
		ask := func() {
			answer, err := client.Post("http://"+n.address, "application/json", strings.NewReader(pingRequest))
			if err != nil {
				answers <- err.Error()
				return
			}
			defer answer.Body.Close()
			b, _ := io.ReadAll(answer.Body)
			answers <- answer.Proto + " " + strings.TrimSpace(string(b))
		}
		if i == 0 {
			ask() // opens the connection
		} else {
			go ask()
		}
	}
	for range cap(answers) {
		require.Equal(t, "HTTP/2.0 "+pingAnswer, testenv.Receive(t, answers))
	}
}

// TestResponseLimit: an answer that is too long is replaced by an error with its id, on every
// transport, and the connection stays usable.
func TestResponseLimit(t *testing.T) {
	n := startNode(t, Options{MaxResponseBytes: 1000})
	long := `{"jsonrpc":"2.0","id":"\"x","method":"test_answer","params":[1000]}`
	check := func(answer string) {
		t.Helper()
		require.Regexp(t, `^{"jsonrpc":"2.0","id":"\\"x","error":{"code":-32003,"message":"response too large: \d+ bytes, at most 1000"}}\s*$`, answer)
	}
	status, _, body := n.do(t, exchange{"POST", "/", long, nil})
	require.Equal(t, 200, status)
	check(body)
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	for range 2 {
		check(ask(t, c, long))
	}
}

// TestDeepRequest: deeply nested JSON does not exhaust the stack.
func TestDeepRequest(t *testing.T) {
	n := startNode(t, Options{})
	for _, deep := range []string{"[", `{"a":`} {
		body := `{"jsonrpc":"2.0","id":1,"method":"test_echo","params":[` + strings.Repeat(deep, 800_000)
		status, _, answer := n.do(t, exchange{"POST", "/", body, nil})
		require.Equal(t, 200, status)
		require.Contains(t, answer, `"code":-32700`)
		status, _, answer = n.do(t, exchange{"POST", "/", pingRequest, nil})
		require.Equal(t, 200, status)
		require.Contains(t, answer, "pong")
	}
	body := `{"jsonrpc":"2.0","id":1,"method":"test_echo","params":` + strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000) + "}"
	_, _, answer := n.do(t, exchange{"POST", "/", body, nil})
	require.Contains(t, answer, `"error"`)
}
