package jsonrpc

import (
	"encoding/base64"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
)

// startSecured starts a node with one client, and returns the client's token.
func startSecured(t *testing.T) (*testNode, *accesstest.Clients, string) {
	clients := accesstest.New(t)
	token := clients.Token("tester", "*:read")
	return startNode(t, Options{Gate: clients.Gate(access.GateOptions{})}), clients, token
}

// TestUndeclaredRight: a method for which nobody has called Require is closed to ordinary clients.
func TestUndeclaredRight(t *testing.T) {
	server, err := New(Options{})
	require.NoError(t, err)
	server.Register("test", &testAPI{})
	client, err := server.login(t.Context(), access.Proof{Remote: "192.0.2.1:1"})
	require.NoError(t, err)
	require.ErrorContains(t, server.Client().Call(access.WithClient(t.Context(), client), nil, "test_ping"), "log:admin")
}

// TestAuthentication: without a token, HTTP and websocket clients only learn whether the node is
// healthy.
func TestAuthentication(t *testing.T) {
	n, _, good := startSecured(t)
	bearer := "Bearer " + good
	page := "https://dapp.example"
	for _, tc := range []struct {
		name   string
		in     exchange
		status int
	}{
		{"none", exchange{"POST", "/", pingRequest, nil}, 401},
		{"none for metrics", exchange{"GET", "/metrics", "", nil}, 401},
		{"other scheme", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": "Basic " + bearer[7:]}}, 401},
		{"of a page", exchange{"POST", "/", pingRequest, map[string]string{"Origin": page}}, 401},
		{"good", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": bearer}}, 200},
		{"in the URL", exchange{"POST", "/?access_token=" + good, pingRequest, nil}, 200},
		{"as a password", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": "Basic " + base64.StdEncoding.EncodeToString([]byte("tester:"+good))}}, 200},
		{"lower case", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": "bearer " + bearer[7:]}}, 200},
		{"good for metrics", exchange{"GET", "/metrics", "", map[string]string{"Authorization": bearer}}, 200},
		{"none below a pattern", exchange{"GET", "/feed/sse?kind=block", "", nil}, 401},
		{"good of a strange host", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": bearer, "Host": "evil.example"}}, 403},
		{"healthz", exchange{"GET", "/healthz", "", nil}, 200},
		{"readyz", exchange{"GET", "/readyz", "", nil}, 200},
		{"preflight", exchange{"OPTIONS", "/", "", map[string]string{"Origin": page, "Access-Control-Request-Headers": "authorization,x-request-id"}}, 204},
	} {
		t.Run(tc.name, func(t *testing.T) {
			status, header, body := n.do(t, tc.in)
			require.Equal(t, tc.status, status, body)
			if status == 204 {
				require.Empty(t, body)
				require.Equal(t, "authorization,x-request-id", header.Get("Access-Control-Allow-Headers"))
			}
			if status == 401 {
				require.Equal(t, "Bearer", header.Get("WWW-Authenticate"))
			}
			if tc.in.header["Origin"] == page {
				require.Equal(t, page, header.Get("Access-Control-Allow-Origin"))
			}
		})
	}
	_, answer, err := n.websocket(t, nil)
	require.Error(t, err)
	require.Equal(t, 401, answer.StatusCode)
	c, _, err := n.websocket(t, http.Header{"Authorization": {bearer}})
	require.NoError(t, err)
	require.Equal(t, pingAnswer, ask(t, c, pingRequest))
}
