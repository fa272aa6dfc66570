package notary

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/torchwood"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A past is what a client holds from before a loss of leaves.
type past struct {
	policy, lostText string
	kept, lost       receipt.Proven
}

// TestRestoreChangesOrigin restores a network to a position before a leaf that has a receipt.
func TestRestoreChangesOrigin(t *testing.T) {
	testenv.Shard(t, "notary")
	n := newNetwork(t, 3)
	node, place := n.Nodes[0], t.TempDir()
	n.Env = []string{"LEDGERD_BACKUP_URL=" + place, "LEDGERD_BACKUP_INTERVAL=50ms"}
	n.Start()
	p := past{policy: n.policy(node)}
	_, p.kept = n.notarise(node)
	until := node.Last()
	p.lostText, p.lost = n.notarise(node)
	n.Stop()
	verify := []string{"backup", "verify", "--from", place, "--policy", n.file(p.policy), "--receipt"}
	require.Contains(t, n.Must(append(verify, n.file(p.lostText))...), fmt.Sprintf("to lsn %d of timeline", p.lost.Leaf.LSN))
	other := newNetwork(t, 1)
	other.Start()
	foreign, _ := other.notarise(other.Nodes[0])
	require.Contains(t, n.Refused(append(verify, n.file(foreign), "--policy", n.file(other.policy(other.Nodes[0])))...), "does not prove this backup")
	other.Stop()

	flags := []string{"--until", fmt.Sprint(until), "--key", "admin.key"}
	for _, r := range n.Nodes {
		r.LoseDisk()
		for _, name := range []string{"local", "snapshots"} {
			require.NoError(t, os.RemoveAll(filepath.Join(r.Home, name)))
		}
		var restored struct{ Recovery string }
		require.NoError(t, json.Unmarshal([]byte(n.Must(append([]string{"restore", "--json", "--home", r.Home, "--from", place}, flags...)...)), &restored))
		flags = []string{"--recovery", restored.Recovery}
	}
	n.Start()
	n.requireNewOrigin(node, p)
}

// TestRecoveryChangesOrigin recovers a network from the one member that lacks a leaf with a receipt.
func TestRecoveryChangesOrigin(t *testing.T) {
	testenv.Shard(t, "notary")
	n := newNetwork(t, 3)
	node, survivor := n.Nodes[0], n.Nodes[2]
	n.Start()
	p := past{policy: n.policy(node)}
	_, p.kept = n.notarise(node)
	n.Agree()
	n.Stop(survivor)
	p.lostText, p.lost = n.notarise(node)
	n.Kill()

	_, apply := n.Propose(append(survivor.RecoveryStatus(), "--members", survivor.Name)...)
	n.Must(apply(survivor, "--yes")...)
	n.Start(survivor)
	n.requireNewOrigin(survivor, p)
}

// requireNewOrigin checks a node that has just started without the leaf p.lost.
func (n *network) requireNewOrigin(at *process.Replica, p past) {
	t, old := n.t, p.kept.Signed.Origin
	files, err := torchwood.NewTileFetcher(at.HTTP + "/notary/")
	require.NoError(t, err)
	first, err := files.ReadEndpoint(testenv.Context(t), "checkpoint") // it retries while the checkpoint waits
	require.NoError(t, err)
	require.NotContains(t, string(first), old)

	text, added := n.notarise(at)
	require.NotContains(t, text, old)
	n.refuse(text, p.policy, receipt.ErrOrigin)
	_, renewed := n.receipt(at, query{"hash": p.kept.Leaf.Hash})
	require.Equal(t, []any{p.kept.Index, p.kept.Leaf, added.Signed.Origin}, []any{renewed.Index, renewed.Leaf, renewed.Signed.Origin})

	// The old receipt is now the evidence of the loss.
	_, err = call[string](t.Context(), at, "notary_getReceipt", query{"hash": p.lost.Leaf.Hash})
	require.True(t, hasCode(err, codeNotFound), err)
	n.verify(p.lostText, p.policy)
	n.refuse(p.lostText, n.policy(at), receipt.ErrOrigin)
}
