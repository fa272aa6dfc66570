package jsonrpc

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// login begins a session and returns its cookie.
func (n *testNode) login(t *testing.T, token string, header map[string]string) (*http.Cookie, sessionStatus) {
	t.Helper()
	status, answer, body := n.do(t, exchange{"POST", "/session", `{"token":"` + token + `"}`, header})
	require.Equal(t, 200, status, body)
	var state sessionStatus
	require.NoError(t, json.Unmarshal([]byte(body), &state))
	cookies := (&http.Response{Header: answer}).Cookies()
	require.Len(t, cookies, 1)
	return cookies[0], state
}

// TestSession: a browser exchanges a token for a cookie, which is as good as a token for the pages
// of this node, and for no others.
func TestSession(t *testing.T) {
	n, _, good := startSecured(t)
	for _, path := range []string{"/", "/tx/0x12", "/assets/index.js"} {
		status, _, body := n.do(t, exchange{"GET", path, "", nil})
		require.Equal(t, 200, status)
		require.Equal(t, "/", body)
	}
	status, _, body := n.do(t, exchange{"GET", "/session", "", nil})
	require.Equal(t, 200, status)
	require.JSONEq(t, `{"required":true,"signedIn":false}`, body)

	for _, tc := range []struct {
		name   string
		in     exchange
		status int
	}{
		{"no JSON", exchange{"POST", "/session", "token=" + good, map[string]string{"Content-Type": "text/plain"}}, 415},
		{"broken JSON", exchange{"POST", "/session", `{"token":`, nil}, 400},
		{"too long", exchange{"POST", "/session", `{"token":"` + strings.Repeat("a", maxSessionBytes) + `"}`, nil}, 400},
		{"bad token", exchange{"POST", "/session", `{"token":"` + good + `x"}`, nil}, 401},
		{"other page", exchange{"POST", "/session", `{"token":"` + good + `"}`, map[string]string{"Origin": "https://dapp.example"}}, 403},
		{"rebound name", exchange{"POST", "/session", `{"token":"` + good + `"}`, map[string]string{"Host": "evil.example"}}, 403},
		{"other method", exchange{"PUT", "/session", "", nil}, 405},
	} {
		status, header, body := n.do(t, tc.in)
		require.Equal(t, tc.status, status, "%s: %s", tc.name, body)
		require.Empty(t, header.Get("Set-Cookie"), tc.name)
	}

	own := "http://" + n.address
	cookie, state := n.login(t, good, map[string]string{"Origin": own})
	require.True(t, cookie.HttpOnly)
	require.False(t, cookie.Secure)
	require.Equal(t, http.SameSiteStrictMode, cookie.SameSite)
	require.Equal(t, "/", cookie.Path)
	require.InDelta(t, time.Now().Add(12*time.Hour).Unix(), state.Expires, 60)
	secure, _ := n.login(t, good, map[string]string{"X-Forwarded-Proto": "https"})
	require.True(t, secure.Secure)

	with := func(more ...string) map[string]string {
		header := map[string]string{"Cookie": cookie.Name + "=" + cookie.Value}
		for i := 0; i < len(more); i += 2 {
			header[more[i]] = more[i+1]
		}
		return header
	}
	for _, tc := range []struct {
		name   string
		in     exchange
		status int
	}{
		{"call", exchange{"POST", "/", pingRequest, with("Origin", own, "Sec-Fetch-Site", "same-origin")}, 200},
		{"metrics", exchange{"GET", "/metrics", "", with("Sec-Fetch-Site", "none")}, 200},
		{"feed", exchange{"GET", "/feed/schema.json", "", with("Sec-Fetch-Site", "same-origin")}, 200},
		{"allowed page", exchange{"POST", "/", pingRequest, with("Origin", "https://dapp.example")}, 401},
		{"other port", exchange{"POST", "/", pingRequest, with("Origin", "http://127.0.0.1:1")}, 403},
		{"no origin", exchange{"POST", "/", pingRequest, with("Origin", "null")}, 403},
		{"other port without an origin", exchange{"GET", "/feed/schema.json", "", with("Sec-Fetch-Site", "same-site")}, 401},
		{"rebound name", exchange{"POST", "/", pingRequest, with("Host", "evil.example")}, 403},
		{"other id", exchange{"POST", "/", pingRequest, map[string]string{"Cookie": cookie.Name + "=x"}}, 401},
		{"other node's cookie", exchange{"POST", "/", pingRequest, map[string]string{"Cookie": "ledgerd-1=" + cookie.Value}}, 401},
	} {
		status, _, body := n.do(t, tc.in)
		require.Equal(t, tc.status, status, "%s: %s", tc.name, body)
	}

	// The end of the session ends its connections.
	header := http.Header{"Cookie": {cookie.Name + "=" + cookie.Value}, "Origin": {own}}
	socket, _, err := n.websocket(t, header)
	require.NoError(t, err)

	status, answer, _ := n.do(t, exchange{"DELETE", "/session", "", with("Origin", own)})
	require.Equal(t, 204, status)
	require.Contains(t, answer.Get("Set-Cookie"), "1970")
	require.NoError(t, socket.SetReadDeadline(time.Now().Add(testenv.Timeout)))
	_, _, err = socket.ReadMessage()
	require.Error(t, err)
	require.NotContains(t, err.Error(), "timeout")
	status, _, _ = n.do(t, exchange{"POST", "/", pingRequest, with("Origin", own)})
	require.Equal(t, 401, status)
}

// TestSessionExpires: a session ends with its token, and the table is bounded.
func TestSessionExpires(t *testing.T) {
	n, clients, _ := startSecured(t)
	token, credential, err := access.NewToken(consensus.NetworkID{}, "guest")
	require.NoError(t, err)
	credential.Expires = time.Now().Add(time.Hour).Unix()
	clients.Grant("guest", "*:read", credential)
	cookie, state := n.login(t, token, nil)
	require.Equal(t, credential.Expires, state.Expires)
	clients.Revoke("guest")
	require.Nil(t, n.server.sessions.find(cookie.Value))

	var table sessionTable
	t.Cleanup(table.endAll)
	soon := table.begin(nil, time.Now().Add(time.Millisecond))
	require.Eventually(t, func() bool { return table.find(soon) == nil }, testenv.Timeout, time.Millisecond)
	first := table.begin(nil, time.Now().Add(time.Hour))
	for range maxSessions {
		table.begin(nil, time.Now().Add(2*time.Hour))
	}
	require.Nil(t, table.find(first))
	table.mu.Lock()
	defer table.mu.Unlock()
	require.Len(t, table.open, maxSessions)
}

// TestNoSession: an open network needs no session.
func TestNoSession(t *testing.T) {
	n := startNode(t, Options{})
	for _, in := range []exchange{{"GET", "/session", "", nil}, {"POST", "/session", `{}`, nil}} {
		status, header, body := n.do(t, in)
		require.Equal(t, 200, status)
		require.JSONEq(t, `{"required":false,"signedIn":false}`, body)
		require.Empty(t, header.Get("Set-Cookie"))
	}
}
