package notary

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestReopen: a running node opens the notary again after a repair, after a skip, and when it is added a second time.
func TestReopen(t *testing.T) {
	testenv.GateAndShard(t, "notary")
	n := newNetwork(t, 1, "--chain=false", "--apps", "notary,kv") // without a chain, a mark overtakes the rebuild after a skip
	node := n.Nodes[0]
	n.Start()
	hashes, added := n.add(node, 600)
	first := query{"leaf": added.Leaf}
	_, before := n.receipt(node, first)

	files, err := filepath.Glob(filepath.Join(node.Home, "data", "apps", "notary-*", "state.files", "*"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	file, err := os.OpenFile(files[0], os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte("damage"), 1000)
	require.NoError(t, err)
	require.NoError(t, file.Close())
	_, err = call[string](t.Context(), node, "notary_getReceipt", first)
	require.ErrorContains(t, err, "do not match their hash")
	n.awaitLeaf(first)
	_, repaired := n.receipt(node, first)
	require.Equal(t, hashes[0], repaired.Leaf.Hash)
	require.Equal(t, before.Signed.Origin, repaired.Signed.Origin)

	origins := map[string]bool{before.Signed.Origin: true}
	for _, changes := range [][][]string{
		{{"--app-param", fmt.Sprintf("notary.skip=%d,force", added.LSN)}},
		{{"--apps", "-notary"}, {"--apps", "+notary"}},
	} {
		for _, flags := range changes {
			n.Reconfigure(flags...)
		}
		n.awaitLeaf(query{"leaf": logapi.Quantity(0)})
		_, proven := n.notarise(node)
		require.Less(t, proven.Index, int64(len(hashes)))
		require.Greater(t, node.Metric("ledgerd_notary_leaves"), float64(proven.Index))
		require.False(t, origins[proven.Signed.Origin], "%v", changes)
		origins[proven.Signed.Origin] = true
	}
}

// awaitLeaf waits until the first node's notary runs, and has a receipt.
func (n *network) awaitLeaf(q query) {
	n.t.Helper()
	testenv.Retry(n.t, "the notary runs", func() error {
		_, err := call[string](n.t.Context(), n.Nodes[0], "notary_getReceipt", q)
		return err
	})
}
