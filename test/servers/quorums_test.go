package servers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestOneMemberAndAServerAreEnough: with one of two members down, no majority of the members is up.
// A new node still joins by a snapshot, and takes the lost member's place.
func TestOneMemberAndAServerAreEnough(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 2, 1, "--observers", "1", "--zones", "east,west", "--param", "copies=2").run()
	rpc := []string{"--rpc", n.Nodes[0].HTTP}
	n.Nodes[2].LoseDisk()
	n.Nodes[1].Kill()
	n.write(0, 10, 100)
	status := n.Must(append([]string{"log", "status"}, rpc...)...)
	require.Regexp(t, `needs +2 of 3 nodes; and a member to lead\nsurvives +1 node down; 1 lost disk\n`, status)
	require.Regexp(t, `(?m)^node0 \(east\) +leads`, status)
	require.Regexp(t, `(?m)^server0 \(\w+\) +log server`, status)

	_, stderr, code := n.Run(append([]string{"log", "reconfigure", "--param", "prefer=node0", "--dry-run"}, rpc...)...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "2 of 2 members to hold the earlier entries")

	client := n.Nodes[0].Log()
	defer client.Close()
	_, err := client.Snapshot(t.Context())
	require.NoError(t, err)
	n.Nodes[2].Start("LEDGERD_NODE_JOIN=snapshot")
	require.Contains(t, n.Nodes[2].Stderr(), "joined by a snapshot")
	n.verify(2)

	n.Nodes[0].Reconfigure("--remove", "node1", "--add", n.Nodes[2].Card())
	require.Regexp(t, `node1 \(west\) +- +may be turned off`, n.Must(append([]string{"log", "members"}, rpc...)...))
	n.write(2, 10, 100)
	n.verify(0)

	n.Nodes[2].Kill()
	n.Servers[0].Kill()
	testenv.Retry(t, "/readyz says what the log needs", func() error {
		if body := n.Nodes[0].Page("/readyz"); !strings.Contains(body, "it needs 2 of 3 nodes; and a member to lead; missing: node2, server0") {
			return fmt.Errorf("it says %q", body)
		}
		return nil
	})
}
