package servers

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestOneMemberAndAServerAreEnough: with one of two members down, no majority of the members is up.
// A new node still joins by a snapshot, and takes the lost member's place.
func TestOneMemberAndAServerAreEnough(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 2, 1, "--observers", "1", "--zones", "east,west", "--param", "copies=2").run()
	rpc := []string{"--rpc", n.Nodes[0].HTTP}
	n.loseDisk(2)
	n.nodes[1].Kill()
	n.write(0, 10, 100)
	status := n.must(append([]string{"log", "status"}, rpc...)...)
	require.Regexp(t, `needs +2 of 3 nodes; and a member to lead\nsurvives +1 node down; 1 lost disk\n`, status)
	require.Regexp(t, `(?m)^node0 \(east\) +leads`, status)
	require.Regexp(t, `(?m)^server0 \(\w+\) +log server`, status)

	_, stderr, code := process.Run(t, process.Binary(t), append([]string{"log", "reconfigure", "--param", "prefer=node0", "--dry-run"}, rpc...)...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "2 of 2 members to hold the earlier entries")

	client := logapi.NewClient(n.Nodes[0].HTTP, jsonrpc.ClientOptions{Timeout: testenv.Timeout})
	defer client.Close()
	_, err := client.Snapshot(t.Context())
	require.NoError(t, err)
	n.nodes[2] = process.Start(t, exec.Command("env", "LEDGERD_NODE_JOIN=snapshot", process.Binary(t), "start", "--home", n.Nodes[2].Home))
	require.Contains(t, n.nodes[2].Stderr(), "joined by a snapshot")
	n.verify(2)

	n.reconfigure(0, "--remove", "node1", "--add", strings.TrimSpace(n.must("card", "--home", n.Nodes[2].Home)))
	require.Regexp(t, `node1 \(west\) +- +may be turned off`, n.must(append([]string{"log", "members"}, rpc...)...))
	n.write(2, 10, 100)
	n.verify(0)

	n.nodes[2].Kill()
	n.Servers[0].Kill()
	testenv.Retry(t, "/readyz says what the log needs", func() error {
		resp, err := http.Get("http://" + n.Addresses(testnet.PortMetrics)[0] + "/readyz")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); !strings.Contains(string(body), "it needs 2 of 3 nodes; and a member to lead; missing: node2, server0") {
			return fmt.Errorf("it says %q", body)
		}
		return nil
	})
}
