package jsonrpc

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestCallsAreCounted: each call of a batch counts, and a client chooses no label.
func TestCallsAreCounted(t *testing.T) {
	registry := prometheus.NewRegistry()
	n := startNode(t, Options{Registerer: registry})
	call := func(method string) string { return `{"jsonrpc":"2.0","id":1,"method":"` + method + `"}` }
	n.do(t, exchange{method: "POST", path: "/", body: "[" + pingRequest + "," + call("test_panic") + "," + call("test_fail") + "," + call("made_up") + "]"})
	c, _, err := n.websocket(t, nil)
	require.NoError(t, err)
	ask(t, c, pingRequest)
	require.Subset(t, testenv.Metrics(t, registry), map[string]float64{
		"ledgerd_requests_total method=test_ping outcome=ok protocol=jsonrpc":           1,
		"ledgerd_requests_total method=test_panic outcome=failed protocol=jsonrpc":      1,
		"ledgerd_requests_total method=test_fail outcome=refused protocol=jsonrpc":      1,
		"ledgerd_requests_total method=unknown outcome=refused protocol=jsonrpc":        1,
		"ledgerd_requests_total method=test_ping outcome=ok protocol=jsonrpc-websocket": 1,
	})
}
