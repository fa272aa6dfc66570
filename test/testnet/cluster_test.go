// Package testnet runs networks of real nodes, applies faults to them, and checks that no
// acknowledged transaction is lost.
package testnet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/netns"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A cluster is a network whose nodes the test starts and stops one by one.
type cluster struct {
	t        testing.TB
	dir      string
	manifest testnet.Manifest
	hosts    *netns.Network // of the nodes; nil if the manifest gives them none
	accounts []account
	nodes    []*node
	env      []string      // of every node, beside the test's own
	timeout  time.Duration // for a start; 0: testenv.Timeout
}

// A node is one member, running or not.
type node struct {
	index int
	home  string
	url   string       // the same across restarts
	host  process.Host // nil: this machine

	binary string   // that it runs; empty: the one under test
	env    []string // beside the test's own, and the network's

	mu      sync.Mutex
	process *process.Node // the newest; it may have ended
}

func (n *node) running() *process.Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

// freePorts returns a base port for a manifest. Each node has ten ports.
func freePorts(t testing.TB, m testnet.Manifest) int { return testenv.FreePorts(t, 10*m.Processes()) }

// must runs a command of ledgerd that succeeds, and returns its output.
func must(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, process.Binary(t), args...)
	require.Zero(t, code, stderr)
	return stdout
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// newCluster makes the network of a manifest. Flags of `testnet init` override the manifest. It
// starts the log servers, and no nodes.
func newCluster(t testing.TB, name string, flags ...string) *cluster {
	t.Helper()
	file := manifestFile(name)
	m, err := testnet.Load(file, testnet.Default())
	require.NoError(t, err)
	hosts := newHosts(t, m)
	if hosts == nil {
		m.BasePort = freePorts(t, m)
	}
	dir := filepath.Join(postgres.TempDir(t), "net")
	made := process.Init(t, process.Binary(t), dir, m.Nodes, append([]string{"--manifest", file, "--base-port", strconv.Itoa(m.BasePort)}, flags...)...)
	require.Len(t, made.Nodes, m.All())
	c := &cluster{t: t, dir: dir, manifest: m, hosts: hosts, accounts: readAccounts(t, made.Accounts)}
	for i, n := range made.Nodes {
		c.nodes = append(c.nodes, &node{index: i, home: n.Home, url: n.HTTP})
		if hosts != nil {
			c.nodes[i].host = hosts.Host(i)
		}
	}
	for i, s := range made.Servers {
		if hosts != nil {
			s.Host = hosts.Host(m.All() + i)
		}
		s.Start()
	}
	return c
}

// manifestFile returns the path of a manifest in the folder testnet, or of a variant.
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

// machines returns the number of network namespaces of a manifest. A hosted log has one more, the last.
func machines(m testnet.Manifest) int {
	if m.Params["address"] != "" {
		return m.Processes() + 1
	}
	return m.Processes()
}

// newHosts makes the hosts of a manifest, if it has some. If this machine cannot make hosts, it
// skips the test with the reason.
func newHosts(t testing.TB, m testnet.Manifest) *netns.Network {
	t.Helper()
	if !m.Hosts.IsValid() {
		return nil
	}
	hosts, err := netns.New(m.Hosts, machines(m))
	if errors.Is(err, netns.ErrUnavailable) {
		testenv.Missing(t, "%v", err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, hosts.Close()) })
	return hosts
}

// start starts nodes at the same time, because a node is ready only after a quorum has started.
func (c *cluster) start(nodes ...*node) {
	c.t.Helper()
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			cmd := exec.Command(cmp.Or(n.binary, process.Binary(c.t)), "start", "--home", n.home)
			cmd.Env = slices.Concat(os.Environ(), []string{"LEDGERD_APPS_EXPOSE=*"}, c.env, n.env)
			p, err := process.TryStartOn(c.t, n.host, cmd, cmp.Or(c.timeout, testenv.Timeout))
			if err == nil && p.URL != n.url {
				err = fmt.Errorf("node %d serves at %s, not at %s", n.index, p.URL, n.url)
			}
			if errs[i] = err; err == nil {
				n.mu.Lock()
				n.process = p
				n.mu.Unlock()
			}
		})
	}
	wg.Wait()
	require.NoError(c.t, errors.Join(errs...))
}

// stop ends nodes by SIGTERM, all at once.
func (c *cluster) stop(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		require.NoError(c.t, n.running().Cmd.Process.Signal(syscall.SIGTERM))
	}
	for _, n := range nodes {
		require.Equal(c.t, 0, n.running().Wait(c.t, testenv.Timeout), "node %d: a clean stop ends with code 0:\n%s", n.index, n.running().Stderr())
	}
}

// do applies a fault to nodes and returns a function that ends it.
func (c *cluster) do(what string, nodes ...*node) (undo func()) {
	c.t.Helper()
	switch what {
	case testnet.Kill:
		for _, n := range nodes { // all, before the first one is waited for
			require.NoError(c.t, n.running().Cmd.Process.Kill())
		}
		for _, n := range nodes {
			n.running().Kill()
		}
	case testnet.Stop:
		c.stop(nodes...)
	case testnet.Pause:
		c.signal(syscall.SIGSTOP, nodes...)
		return func() { c.signal(syscall.SIGCONT, nodes...) }
	case testnet.Cut, testnet.Mute, testnet.Deafen:
		require.NoError(c.t, c.disconnect(what, nodes))
		return func() { require.NoError(c.t, c.hosts.Heal()) }
	case testnet.Flap:
		return c.flap(nodes)
	}
	return func() { c.start(nodes...) }
}

func (c *cluster) signal(s os.Signal, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		require.NoError(c.t, n.running().Cmd.Process.Signal(s))
	}
}

// target returns the nodes of a fault.
func (c *cluster) target(who string) []*node {
	c.t.Helper()
	switch who {
	case testnet.All:
		return c.nodes
	case testnet.Leader:
		leader := c.leader() // asked once: whose turn it is to propose changes with each block
		return c.nodes[leader : leader+1]
	case testnet.Half:
		leader, members := c.leader(), c.nodes[:c.manifest.Nodes]
		return slices.Concat(members[leader:], members[:leader])[:len(members)/2]
	case testnet.Observer:
		i := c.manifest.Nodes + rand.IntN(c.manifest.Observers)
		return c.nodes[i : i+1]
	case testnet.Follower:
		members := c.manifest.Nodes
		if members == 1 {
			return c.nodes[:1]
		}
		i := (c.leader() + 1 + rand.IntN(members-1)) % members
		return c.nodes[i : i+1]
	}
	i, err := strconv.Atoi(who)
	require.NoError(c.t, err)
	return c.nodes[i : i+1]
}

// log returns a client of the node's log, which the caller must close.
func (n *node) log(timeout time.Duration) logapi.Client {
	opts := jsonrpc.ClientOptions{Timeout: timeout}
	if n.host != nil {
		opts.Dial = n.host.DialContext
	}
	return logapi.NewClient(n.url, opts)
}

func (n *node) status(ctx context.Context) (logapi.Status, error) {
	log := n.log(2 * time.Second)
	defer log.Close()
	return log.Status(ctx)
}

// seesProgress returns an error unless log_progress has the positions of all members.
func (n *node) seesProgress(engine string, members int) error {
	log := n.log(testenv.Timeout)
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

// leader returns the index of the node that proposes what is ordered next.
func (c *cluster) leader() int {
	c.t.Helper()
	leader := -1
	testenv.Retry(c.t, "somebody leads", func() error {
		for _, n := range c.nodes {
			s, err := n.status(c.t.Context())
			if err != nil {
				return err
			}
			if s.Role == "observes" {
				continue
			}
			if s.Loglet.Leads {
				leader = n.index
				return nil
			}
		}
		return errors.New("nobody leads")
	})
	return leader
}

// agree waits until all nodes have one and the same head, and returns its number.
func (c *cluster) agree() uint64 {
	c.t.Helper()
	var head uint64
	testenv.Retry(c.t, "all nodes have the same head", func() error {
		var hash common.Hash
		for i, n := range c.nodes {
			h, err := n.running().Client.HeaderByNumber(c.t.Context(), nil)
			if err != nil {
				return fmt.Errorf("node %d: %w", n.index, err)
			}
			if i == 0 {
				head, hash = h.Number.Uint64(), h.Hash()
			}
			if h.Hash() != hash {
				return fmt.Errorf("node %d has block %d %v, node 0 has %d %v", n.index, h.Number, h.Hash(), head, hash)
			}
		}
		return nil
	})
	return head
}

// rounds is how often a test plays the faults of its manifest.
func rounds() int { return testenv.Full(1, 5) }

// postgresURL returns the URL of the database postgres at a node.
func (c *cluster) postgresURL(node int) string {
	return postgres.URL(address(c.manifest.Port(node, process.PortSQL)), "postgres")
}
