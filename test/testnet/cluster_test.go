// Package testnet runs networks of real nodes, applies faults to them, and checks that no
// acknowledged transaction is lost.
package testnet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/BurntSushi/toml"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A cluster is the network of a manifest.
type cluster struct {
	*process.Cluster
	manifest testnet.Manifest
	accounts []account
}

// A node is a member or an observer, running or not.
type node = process.Replica

// freePorts returns a base port for a manifest. Each node has ten ports.
func freePorts(t testing.TB, m testnet.Manifest) int { return testenv.FreePorts(t, 10*m.Processes()) }

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// newCluster makes the network of a manifest. Flags of `testnet init` override the manifest. It
// starts the log servers, and no nodes.
func newCluster(t testing.TB, name string, flags ...string) *cluster {
	t.Helper()
	file := manifestFile(name)
	m, err := testnet.Load(file, testnet.Default())
	require.NoError(t, err)
	if !m.Hosts.IsValid() {
		m.BasePort = freePorts(t, m)
	}
	dir := filepath.Join(postgres.TempDir(t), "net")
	made := process.Init(t, process.Binary(t), dir, m.Nodes, append([]string{"--manifest", file, "--base-port", strconv.Itoa(m.BasePort)}, flags...)...)
	require.Len(t, made.Nodes, m.All())
	if m.Hosts.IsValid() {
		spare := 0
		if m.Params["address"] != "" { // for a hosted log
			spare = 1
		}
		made.Place(m.Hosts, spare)
	}
	for _, s := range made.Servers {
		s.Start()
	}
	made.Env = []string{"LEDGERD_APPS_EXPOSE=*"}
	return &cluster{Cluster: made, manifest: m, accounts: readAccounts(t, made.Accounts)}
}

// only returns a view of the cluster that has some of its nodes.
func (c *cluster) only(nodes ...*node) *cluster {
	some := *c
	some.Cluster = c.In(c.T)
	some.Nodes = nodes
	return &some
}

// manifestFile returns the path of a manifest in the directory testnet, or of a variant.
func manifestFile(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join("..", "..", "testnet", name)
}

// variant writes a changed copy of a manifest, and returns its name for newCluster.
func variant(t testing.TB, name string, change func(*testnet.Manifest)) string {
	t.Helper()
	m, err := testnet.Load(manifestFile(name), testnet.Default())
	require.NoError(t, err)
	change(&m)
	text, err := toml.Marshal(m)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}

// start starts nodes, which must serve at the URLs that `testnet init` has announced.
func (c *cluster) start(nodes ...*node) {
	c.T.Helper()
	c.Start(nodes...)
	for _, n := range nodes {
		require.Equal(c.T, n.HTTP, n.URL)
	}
}

// do applies a fault to nodes and returns a function that ends it.
func (c *cluster) do(what string, nodes ...*node) (undo func()) {
	c.T.Helper()
	switch what {
	case testnet.Kill:
		c.Signal(os.Kill, nodes...) // fails if a node has crashed
		c.Kill(nodes...)
	case testnet.Stop:
		c.Stop(nodes...)
	case testnet.Pause:
		c.Pause(nodes...)
		return func() { c.Resume(nodes...) }
	case testnet.Cut, testnet.Mute, testnet.Deafen:
		require.NoError(c.T, c.disconnect(what, nodes))
		return c.Heal
	case testnet.Flap:
		return c.flap(nodes)
	}
	return func() { c.start(nodes...) }
}

// target returns the nodes of a fault.
func (c *cluster) target(who string) []*node {
	c.T.Helper()
	switch who {
	case testnet.All:
		return c.Nodes
	case testnet.Leader:
		return []*node{c.Leader()}
	case testnet.Half:
		leader, members := c.Leader().Index, c.Nodes[:c.manifest.Nodes]
		return slices.Concat(members[leader:], members[:leader])[:len(members)/2]
	case testnet.Observer:
		i := c.manifest.Nodes + rand.IntN(c.manifest.Observers)
		return c.Nodes[i : i+1]
	case testnet.Follower:
		members := c.manifest.Nodes
		if members == 1 {
			return c.Nodes[:1]
		}
		i := (c.Leader().Index + 1 + rand.IntN(members-1)) % members
		return c.Nodes[i : i+1]
	}
	i, err := strconv.Atoi(who)
	require.NoError(c.T, err)
	return c.Nodes[i : i+1]
}

// seesProgress returns an error unless log_progress has the positions of all members.
func seesProgress(n *node, engine string, members int) error {
	log := n.Log()
	defer log.Close()
	p, err := log.Progress(context.Background())
	if err != nil {
		return err
	}
	if p.Engine != engine || len(p.Members) != members {
		return fmt.Errorf("%+v", p)
	}
	for _, m := range p.Members {
		// Under load, a member answers some milliseconds after another one.
		if m.Name == "" || !m.Reachable || m.Lag == nil || *m.Lag > 100 || *m.Applied+*m.Lag+1 != p.Tail {
			return fmt.Errorf("%+v of %d", m, p.Tail)
		}
	}
	return nil
}

// head waits until all nodes agree, and returns the number of their head block.
func (c *cluster) head() uint64 {
	c.T.Helper()
	return uint64(*c.Agree().HeadBlock)
}

// rounds is how often a test plays the faults of its manifest.
func rounds() int { return testenv.Full(1, 5) }

// postgresURL returns the URL of the database postgres at a node.
func (c *cluster) postgresURL(node int) string {
	return postgres.URL(address(c.manifest.Port(node, process.PortSQL)), "postgres")
}
