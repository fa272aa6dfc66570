package process

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/netns"
	"ledgerd/test/testenv"
)

// Kill sends SIGKILL to the running ones among the nodes, all at once, and waits for their end.
func (c *Cluster) Kill(nodes ...*Replica) {
	running := slices.DeleteFunc(slices.Clone(c.orAll(nodes)), func(r *Replica) bool { return !r.runs() })
	for _, r := range running {
		_ = r.Cmd.Process.Kill() // it may have ended meanwhile
	}
	for _, r := range running {
		r.Kill()
	}
}

// Stop sends SIGTERM to running nodes, all at once, and demands that they stop cleanly.
func (c *Cluster) Stop(nodes ...*Replica) {
	c.T.Helper()
	c.Signal(syscall.SIGTERM, nodes...)
	for _, r := range c.orAll(nodes) {
		require.Zero(c.T, r.Wait(c.T, testenv.Timeout), "%s: a clean stop ends with code 0:\n%s", r.Name, r.Stderr())
	}
}

// Pause freezes running nodes until [Cluster.Resume]. Their connections stay open.
func (c *Cluster) Pause(nodes ...*Replica) { c.Signal(syscall.SIGSTOP, nodes...) }

// Resume lets paused nodes continue.
func (c *Cluster) Resume(nodes ...*Replica) { c.Signal(syscall.SIGCONT, nodes...) }

// Signal sends a signal to nodes, which must run.
func (c *Cluster) Signal(s os.Signal, nodes ...*Replica) {
	c.T.Helper()
	for _, r := range c.orAll(nodes) {
		require.NoError(c.T, r.Cmd.Process.Signal(s), r.Name)
	}
}

// NewClusterOnHosts is [NewCluster] for a cluster whose links can be cut. The flags must not name a
// manifest. The test reaches a node only through [Replica.Host], as the node's Client and the methods
// of Replica do.
func NewClusterOnHosts(t testing.TB, members int, flags ...string) *Cluster {
	t.Helper()
	network, manifest := netip.MustParsePrefix("198.18.0.0/24"), filepath.Join(t.TempDir(), "hosts.toml")
	require.NoError(t, os.WriteFile(manifest, fmt.Appendf(nil, "hosts = %q\n", network), 0o600))
	c := NewCluster(t, members, append([]string{"--manifest", manifest}, flags...)...)
	c.Place(network, 0)
	return c
}

// Place gives each node and then each log server a host in the network that the cluster's manifest
// names. Spare hosts follow them. If this machine cannot make hosts, Place calls testenv.Missing.
func (c *Cluster) Place(network netip.Prefix, spare int) {
	c.T.Helper()
	c.machines = len(c.Nodes) + len(c.Servers) + spare
	hosts, err := netns.New(network, c.machines)
	if errors.Is(err, netns.ErrUnavailable) {
		testenv.Missing(c.T, "%v", err)
	}
	require.NoError(c.T, err)
	c.T.Cleanup(func() { require.NoError(c.T, hosts.Close()) })
	c.Hosts = hosts
	for i, r := range c.Nodes {
		r.Host = hosts.Host(i)
	}
	for i, s := range c.Servers {
		s.Host = hosts.Host(len(c.Nodes) + i)
	}
}

// Cut drops all packets between nodes and the other hosts, until [Cluster.Heal]. The nodes still
// reach each other, and the test reaches them. Hosts.Cut cuts single links and directions.
func (c *Cluster) Cut(nodes ...*Replica) {
	c.T.Helper()
	require.NotNil(c.T, c.Hosts, "only a cluster on hosts can be cut")
	some, rest := c.Sides(nodes...)
	require.NoError(c.T, errors.Join(c.Hosts.Cut(some, rest), c.Hosts.Cut(rest, some)))
}

// Sides returns the numbers of the hosts of some nodes, and the numbers of all other hosts.
func (c *Cluster) Sides(nodes ...*Replica) (some, rest []int) {
	for i := range c.machines {
		if slices.ContainsFunc(c.orAll(nodes), func(r *Replica) bool { return r.Index == i }) {
			some = append(some, i)
		} else {
			rest = append(rest, i)
		}
	}
	return some, rest
}

// Heal connects all hosts again.
func (c *Cluster) Heal() {
	c.T.Helper()
	require.NoError(c.T, c.Hosts.Heal())
}
