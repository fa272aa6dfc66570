package node_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/access"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
)

// TestResources: the node grants only declared kinds, and lets such a client reach the handler.
func TestResources(t *testing.T) {
	opts := snapshotOptions(t, func(g *genesis.Genesis) { g.Network.Add(counter.App, access.App) })
	kind := counter.Kind()
	kind.Resources = []string{"counter"}
	opts.Program.Apps, opts.Config.Apps.Listen = []apps.Kind{kind, ledger.Kind()}, "127.0.0.1:0"
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	clients := n.AwaitClients(t.Context())
	grant := func(op access.Op, text string) error {
		rights, err := access.ParseRights(text)
		require.NoError(t, err)
		_, err = clients.Change(t.Context(), access.Change{Op: op, Name: access.Anonymous, Rights: &rights})
		return err
	}
	status := func(method string) int {
		r, err := http.NewRequest(method, n.URL("apps")+"/counters/a", nil)
		require.NoError(t, err)
		resp, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		return resp.StatusCode
	}
	require.ErrorContains(t, grant(access.Add, "counter:read:countre/a"), "its kinds: counter")
	require.ErrorContains(t, grant(access.Add, "ledger:read:counter/a"), "its kinds: none")
	require.ErrorContains(t, grant(access.Add, "countre:read:counter/a"), "countre")
	require.Equal(t, http.StatusUnauthorized, status("GET"))
	require.NoError(t, grant(access.Add, "counter:write:counter/a"))
	require.Equal(t, http.StatusOK, status("POST"))
	require.NoError(t, grant(access.Set, "counter:read:counter/a"))
	require.Equal(t, []int{http.StatusOK, http.StatusUnauthorized}, []int{status("GET"), status("POST")})
	require.NoError(t, stop())
}
