package postgres

import (
	"net/url"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// StartDev starts `ledgerd dev` with more flags, and returns the node and host:port of its SQL port.
func StartDev(t testing.TB, binary string, flags ...string) (node *process.Node, address string) {
	t.Helper()
	Program(t, "postgres")
	node = process.Dev(t, binary, TempDir(t), append([]string{"--sql", testenv.FreeAddress(t)}, flags...)...)
	ready, err := url.Parse(node.SQL)
	require.NoError(t, err)
	return node, ready.Host
}

// A Network has three members with Raft and the application postgres.
type Network struct {
	*process.Cluster
	SQL []string // host:port of each node's SQL port
}

// InitNetwork makes a network and starts no node. The flags are for `ledgerd testnet init`, and
// override the defaults, except that --apps adds to postgres.
func InitNetwork(t testing.TB, binary string, flags ...string) *Network {
	t.Helper()
	Program(t, "postgres")
	made := process.Init(t, binary, TempDir(t)+"/net", 3, slices.Concat([]string{"--engine", "raft", "--apps", "postgres"}, flags)...)
	return &Network{Cluster: made, SQL: made.Addresses(process.PortSQL)}
}

// StartNetwork is [InitNetwork] for a running network. It returns when each node serves the
// database postgres.
func StartNetwork(t testing.TB, binary string, flags ...string) *Network {
	t.Helper()
	n := InitNetwork(t, binary, flags...)
	n.Env = []string{"LEDGERD_APPS_EXPOSE=*"}
	n.Start()
	for _, address := range n.SQL {
		require.NoError(t, Connect(t, URL(address, "postgres")).Close(t.Context()))
	}
	return n
}

// Writer returns the index of the writer's node, according to the node with the index asked. It
// waits until there is a writer.
func (n *Network) Writer(t testing.TB, asked int) int {
	t.Helper()
	c := Connect(t, URL(n.SQL[asked], "ledger"))
	defer c.Close(t.Context())
	var member string
	testenv.Retry(t, "a member writes", func() error {
		return c.QueryRow(t.Context(), "SELECT member FROM postgres.writer").Scan(&member)
	})
	return int(member[len(member)-1] - '0') // a test network names its members node0, node1, ...
}

// Others returns host:port of the SQL ports of the nodes that are not the writer's.
func (n *Network) Others(t testing.TB) []string {
	t.Helper()
	writer := n.Writer(t, 0)
	return slices.Delete(slices.Clone(n.SQL), writer, writer+1)
}
