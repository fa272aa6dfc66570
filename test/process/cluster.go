package process

import (
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/netns"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// The offsets of the ports that `ledgerd testnet` gives to applications with a protocol of their own.
const (
	PortKV = testnet.PortApps + 1 + iota
	PortSQL
	PortZooKeeper
	PortKafka
)

// A Cluster is a network of real processes, which a test starts, stops and damages. The test may
// change Binary, Env, Wrapper and Timeout between two starts.
type Cluster struct {
	T        testing.TB     // the test that fails if a method does
	Dir      string         // has the homes and admin.key
	Accounts string         // the path of accounts.json
	Nodes    []*Replica     // the members, and then the observers
	Servers  []*Server      // the log servers
	Hosts    *netns.Network // nil unless [Cluster.Place] was called

	Binary  string        // runs the nodes, the log servers and the commands
	Env     []string      // NAME=VALUE for all nodes and log servers, beside the test's environment
	Wrapper []string      // a program that runs each of them, such as prlimit, with its arguments
	Timeout time.Duration // for the start of a node; 0: testenv.Timeout

	machines int // the number of Hosts
}

// NewCluster is [Init] for the binary under test, in a temporary directory.
func NewCluster(t testing.TB, members int, flags ...string) *Cluster {
	t.Helper()
	return Init(t, Binary(t), filepath.Join(t.TempDir(), "net"), members, flags...)
}

// Init runs `ledgerd testnet init` with flags, and starts no process. The cluster has free ports
// unless the flags have a --base-port.
func Init(t testing.TB, binary, dir string, members int, flags ...string) *Cluster {
	t.Helper()
	processes := members
	for i, flag := range flags {
		if slices.Contains([]string{"--observers", "--servers", "--spare-servers"}, flag) {
			more, err := strconv.Atoi(flags[i+1])
			require.NoError(t, err)
			processes += more
		}
	}
	stdout := Must(t, binary, append([]string{
		"testnet", "init", "--dir", dir, "--json", "--nodes", fmt.Sprint(members), "--base-port", fmt.Sprint(testenv.FreePorts(t, testnet.PortsPerNode*processes)),
	}, flags...)...)
	require.NoError(t, os.WriteFile(filepath.Join(dir, description), []byte(stdout), 0o600))
	return Reopen(t, binary, dir)
}

// description is the file with the output of `ledgerd testnet init`.
const description = "cluster.json"

// Reopen returns the cluster that [Init] has made in a directory, perhaps for an earlier test. It starts no process.
func Reopen(t testing.TB, binary, dir string) *Cluster {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, description))
	require.NoError(t, err)
	var made struct {
		Accounts string
		Nodes    []struct{ Home, HTTP string }
		Servers  []*Server
	}
	require.NoError(t, json.Unmarshal(text, &made))
	c := &Cluster{T: t, Dir: dir, Accounts: made.Accounts, Binary: binary}
	for _, n := range made.Nodes {
		c.addNode(n.Home, n.HTTP, "start", "--home", n.Home)
	}
	for _, s := range made.Servers {
		c.AddServer(s)
	}
	return c
}

// NewDev returns a cluster whose only node is `ledgerd dev` with flags, and starts no process. The
// applications have only the ports that the flags name, so [Replica.Address] does not apply.
func NewDev(t testing.TB, flags ...string) *Cluster {
	t.Helper()
	c, address := &Cluster{T: t, Dir: t.TempDir(), Binary: Binary(t)}, testenv.FreeAddress(t)
	c.addNode(c.Dir, "http://"+address, append([]string{"dev", "--datadir", c.Dir, "--http", address}, flags...)...)
	return c
}

func (c *Cluster) addNode(home, url string, args ...string) {
	i := len(c.Nodes)
	c.Nodes = append(c.Nodes, &Replica{Index: i, Name: fmt.Sprint("node", i), Home: home, HTTP: url, Args: args, cluster: c})
	c.T.Cleanup(func() { // the removal of the test's directory tries only once
		servers, _ := filepath.Glob(filepath.Join(home, "data", "apps", "*", "state.server"))
		for _, dir := range servers {
			removeAfterKill(c.T, dir)
		}
	})
}

// In returns a copy of the cluster whose own methods fail a subtest. The copy shares the replicas,
// whose methods and processes still belong to the original's test.
func (c *Cluster) In(t testing.TB) *Cluster {
	copied := *c
	copied.T = t
	return &copied
}

// Path returns the path of a file in the cluster's directory, such as admin.key.
func (c *Cluster) Path(name string) string { return filepath.Join(c.Dir, name) }

// Addresses returns [Replica.Address] of each node.
func (c *Cluster) Addresses(offset int) (all []string) {
	for _, r := range c.Nodes {
		all = append(all, r.Address(offset))
	}
	return all
}

// Keys returns the keys of the funded accounts.
func (c *Cluster) Keys(t testing.TB) (keys []*ecdsa.PrivateKey) {
	text, err := os.ReadFile(c.Accounts)
	require.NoError(t, err)
	var accounts []struct{ PrivateKey hexutil.Bytes }
	require.NoError(t, json.Unmarshal(text, &accounts))
	for _, a := range accounts {
		keys = append(keys, crypto.ToECDSAUnsafe(a.PrivateKey))
	}
	return keys
}

// Except returns all nodes but some.
func (c *Cluster) Except(some ...*Replica) []*Replica {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(r *Replica) bool { return slices.Contains(some, r) })
}

// Start starts nodes and returns when they serve. They start at the same time, because a node is
// ready only after a quorum has started. Without arguments, it first starts the log servers that do
// not run.
func (c *Cluster) Start(nodes ...*Replica) {
	c.T.Helper()
	for _, s := range c.Servers {
		if len(nodes) == 0 && !s.alive() {
			s.Start()
		}
	}
	var starting errgroup.Group
	for _, r := range c.orAll(nodes) {
		starting.Go(func() error { return r.TryStart() })
	}
	require.NoError(c.T, starting.Wait())
}

// orAll implements invariant 2.
func (c *Cluster) orAll(nodes []*Replica) []*Replica {
	if len(nodes) == 0 {
		return c.Nodes
	}
	return nodes
}

// serve returns the command of a node or a log server.
func (c *Cluster) serve(binary string, env, args []string) *exec.Cmd {
	line := slices.Concat(c.Wrapper, []string{binary}, args)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = slices.Concat(os.Environ(), c.Env, env)
	return cmd
}
