package testnet

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// reconfiguration is what `ledgerd log reconfigure --json` prints.
type reconfiguration struct {
	Epoch, Base        hexutil.Uint64
	GapMilliseconds    float64
	Switched, Complete bool
	Ready, CaughtUp    []string // names of members
}

// reconfigure runs the command at a node and checks that it completes.
func (c *cluster) reconfigure(by *node, flags ...string) (r reconfiguration) {
	c.t.Helper()
	args := append([]string{"log", "reconfigure", "--key", filepath.Join(c.dir, "admin.key"), "--rpc", by.url, "--json"}, flags...)
	stdout, stderr, code := process.RunOn(c.t, by.host, process.Binary(c.t), args...)
	require.Equal(c.t, 0, code, "%s\n%s", stdout, stderr)
	require.NoError(c.t, json.Unmarshal([]byte(stdout), &r), stdout)
	require.True(c.t, r.Switched && r.Complete, stdout)
	return r
}

// members returns the --members flag for nodes.
func members(nodes ...*node) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.name()
	}
	return "--members=" + strings.Join(names, ",")
}

// name returns what commands call a node.
func (n *node) name() string { return fmt.Sprintf("node%d", n.index) }

// addition returns the value of --add for a node that is no member yet.
func (c *cluster) addition(n *node) string {
	c.t.Helper()
	line := must(c.t, "card", "--home", n.home)
	return strings.TrimSpace(line)
}

// inEpoch waits until nodes are in an epoch, and have a role in it.
func (c *cluster) inEpoch(epoch hexutil.Uint64, role string, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		testenv.Retry(c.t, fmt.Sprintf("node %d %s in epoch %d", n.index, role, epoch), func() error {
			s, err := n.status(c.t.Context())
			if err != nil {
				return err
			}
			if s.Epoch != logapi.Quantity(epoch) || s.Role != role {
				return fmt.Errorf("epoch %d, %s", s.Epoch, s.Role)
			}
			return nil
		})
	}
}

// TestReconfigure changes members and engine under load. It restarts nodes after each change, to
// check that they start the engine of the stored chain.
func TestReconfigure(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "reconfigure.toml")
	c.start(c.nodes...)
	b := newBook(c)
	n := c.nodes
	for i, step := range []struct {
		name    string
		flags   []string
		orders  []*node
		restart []*node // killed and started when it is complete
	}{
		{"the same members", []string{"--members=node3,node2,node1,node0"}, n[:4], n[:1]},
		{"two observers become members", []string{"--add", c.addition(n[4]), "--add", c.addition(n[5])}, n, n[4:5]},
		{"three members go", []string{"--remove", "node0", "--remove", "node1", "--remove", "node2"}, n[3:], n},
		{"one orders alone", []string{"--engine", "local", members(n[4])}, n[4:5], n[4:5]},
		{"all order", []string{"--engine", "raft", members(n...)}, n, n},
		{"the first four", []string{members(n[:4]...)}, n[:4], n[2:]},
	} {
		before := b.count()
		stop := b.load()
		testenv.Retry(t, "the load runs", func() error { return b.more(before, 2*len(c.accounts)) })
		r := c.reconfigure(n[(i*2)%len(n)], step.flags...)
		require.EqualValues(t, i+2, r.Epoch)
		testenv.Retry(t, "the load goes on", func() error { return b.more(before, 4*len(c.accounts)) })
		c.inEpoch(r.Epoch, "orders", step.orders...)
		c.inEpoch(r.Epoch, "observes", without(n, step.orders)...)
		c.do(testnet.Kill, step.restart...)()
		moment := time.Now()
		testenv.Retry(t, "every client is served again", func() error {
			if _, _, all := b.after(moment); !all {
				return errors.New("not all are")
			}
			return nil
		})
		require.NoError(t, stop())
		c.inEpoch(r.Epoch, "orders", step.orders...)
		b.verify()
		t.Logf("%-30s ready %v, gap %.1f ms, %d acknowledged", step.name, r.Ready, r.GapMilliseconds, b.count()-before)
	}
	stdout := must(t, "log", "members", "--rpc", n[0].url)
	require.Equal(t, 2, strings.Count(stdout, "may be turned off"), stdout)

	c.do(testnet.Kill, n...)() // all of it is stored
	_, err := b.submit(t.Context(), 0, 5)
	require.NoError(t, err)
	b.verify()
	c.stop(n...)
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}

// more returns nil once n more transactions are acknowledged.
func (b *book) more(than, by int) error {
	if n := b.count() - than; n < by {
		return fmt.Errorf("%d acknowledged", n)
	}
	return nil
}

func without(nodes, some []*node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return slices.Contains(some, n) })
}

// TestOldMembersOff replaces all members and turns the old ones off as soon as that is allowed. The
// new members continue, also after a restart of all of them.
func TestOldMembersOff(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "reconfigure.toml")
	c.start(c.nodes...)
	b := newBook(c)
	for i := range c.accounts {
		_, err := b.submit(t.Context(), i, i%len(c.nodes))
		require.NoError(t, err)
	}
	b.verify()
	n := c.nodes
	c.reconfigure(n[0], "--add", c.addition(n[4]), "--add", c.addition(n[5]), "--remove", "node0", "--remove", "node1", "--remove", "node2")
	stdout := must(t, "log", "members", "--rpc", n[4].url)
	require.Equal(t, 3, strings.Count(stdout, "may be turned off"), stdout)
	c.do(testnet.Kill, n[:3]...)
	rest := *c
	rest.nodes = n[3:]
	b.c = &rest
	for i := range c.accounts {
		_, err := b.submit(t.Context(), i, i%3)
		require.NoError(t, err)
	}
	b.verify()
	rest.do(testnet.Kill, rest.nodes...)()
	_, err := b.submit(t.Context(), 0, 2)
	require.NoError(t, err)
	b.verify()

	// A returning old member learns that its segment has ended, and follows the log.
	c.start(n[0])
	c.inEpoch(2, "observes", n[0])
	c.do(testnet.Kill, n[0])
	rest.stop(rest.nodes...)
}

// observed are the networks of four members and two observers.
var observed = []string{"reconfigure.toml", "reconfigure-comet.toml"}

// TestWipedDisk deletes the data of a member. The operator restores its keys and runs `init` again.
// The node returns as an observer and names the command that admits it again. After this
// reconfiguration, it is a member with a new id.
func TestWipedDisk(t *testing.T) {
	testenv.Shard(t, "raft")
	for _, manifest := range observed {
		t.Run(manifest, func(t *testing.T) { wipeDisk(t, manifest) })
	}
}

func wipeDisk(t *testing.T, manifest string) {
	c := newCluster(t, manifest)
	c.start(c.nodes...)
	b := newBook(c)
	stop := b.load()
	testenv.Retry(t, "the load runs", func() error { return b.more(0, 2*len(c.accounts)) })
	lost := c.nodes[(c.leader()+1)%4]
	undo := c.do(testnet.Kill, lost)
	require.NoError(t, os.RemoveAll(filepath.Join(lost.home, "data")))
	genesis := filepath.Join(lost.home, "genesis.json")
	require.NoError(t, os.Rename(genesis, genesis+".old"))
	_, stderr, code := process.Run(t, process.Binary(t), "init", "--home", lost.home, "--genesis", genesis+".old")
	require.Equal(t, 0, code, stderr)
	undo()
	c.inEpoch(1, "observes", lost)
	stdout := must(t, "log", "status", "--rpc", lost.url)
	require.Contains(t, stdout, "seen this node with another disk")
	require.Contains(t, stdout, "`ledgerd log reconfigure --replace "+lost.name()+"`")
	r := c.reconfigure(lost, "--replace", lost.name())
	c.inEpoch(r.Epoch, "orders", c.nodes[:4]...)
	require.NoError(t, stop())
	b.verify()

	// It counts: with another member gone, the quorum needs it.
	other := c.nodes[(lost.index+1)%4]
	c.do(testnet.Kill, other)()
	b.verify()
	c.do(testnet.Kill, other)
	_, err := b.submit(t.Context(), 0, lost.index)
	require.NoError(t, err)
	c.start(other)
	b.verify()
	c.stop(c.nodes...)
}

// TestSeveralAdministrators collects signatures offline. One signature is not enough, and the
// signature of a stranger does not count.
func TestSeveralAdministrators(t *testing.T) {
	testenv.Shard(t, "raft")
	for _, manifest := range four {
		t.Run(manifest, func(t *testing.T) { gatherSignatures(t, manifest) })
	}
}

func gatherSignatures(t *testing.T, manifest string) {
	c := newCluster(t, manifest)
	c.start(c.nodes...)
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	run := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := process.Run(t, process.Binary(t), args...)
		require.Equal(t, want, code, "%v: %s%s", args, stdout, stderr)
		return strings.TrimSpace(stdout) + stderr
	}
	a, z := run(0, "keys", "new", path("a.key")), run(0, "keys", "new", path("z.key"))
	c.reconfigure(c.nodes[1], "--admin", a, "--admin", z, "--threshold", "2")

	url := c.nodes[2].url
	run(0, "log", "reconfigure", "--remove", "node3", "--out", path("req.json"), "--rpc", url)
	run(0, "keys", "sign", path("req.json"), "--key", path("a.key"), "--out", path("a.json"))
	run(0, "keys", "sign", path("req.json"), "--key", path("z.key"), "--out", path("z.json"))
	require.Contains(t, run(2, "keys", "sign", path("req.json"), "--key", filepath.Join(c.dir, "admin.key")), "does not count")
	out := run(70, "log", "reconfigure", "--request", path("req.json"), "--sig", path("a.json"), "--rpc", url)
	require.Contains(t, out, "1 good signatures of administrators of epoch 2, want 2")
	run(0, "log", "reconfigure", "--request", path("req.json"), "--sig", path("a.json"), "--sig", path("z.json"), "--rpc", url)
	c.inEpoch(3, "orders", c.nodes[:3]...)
	c.inEpoch(3, "observes", c.nodes[3])
	c.stop(c.nodes...)
}

// TestClosedPort requests an epoch in which the members cannot reach each other, as with a closed
// firewall. Nothing is sealed, the command names the addresses, and the chain continues.
func TestClosedPort(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "raft4.toml")
	for i, n := range c.nodes { // or a node would listen where the members' list says
		n.env = []string{"LEDGERD_PEER_ENGINE_LISTEN=comet=" + address(c.manifest.Port(i, testnet.PortComet)) + ",comet=" + address(c.manifest.Port(i, testnet.PortComet+1))}
	}
	c.start(c.nodes...)
	b := newBook(c)
	raw, err := os.ReadFile(filepath.Join(c.nodes[0].home, "genesis.json"))
	require.NoError(t, err)
	var genesis struct {
		Network struct{ Members []map[string]any }
	}
	require.NoError(t, json.Unmarshal(raw, &genesis))
	require.Len(t, genesis.Network.Members, 4)
	for i, m := range genesis.Network.Members {
		closed := fmt.Sprintf("127.0.0.9:%d", c.manifest.Port(i, testnet.PortComet)) // where nobody listens
		m["engineData"] = map[string]string{"comet": closed + "," + address(c.manifest.Port(i, testnet.PortComet+1))}
	}
	raw, err = json.Marshal(genesis.Network.Members)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "members.json")
	require.NoError(t, os.WriteFile(file, raw, 0o600))
	stdout, stderr, code := process.Run(t, process.Binary(t), "log", "reconfigure", "--engine", "comet", "--members", file,
		"--key", filepath.Join(c.dir, "admin.key"), "--rpc", c.nodes[1].url)
	require.NotZero(t, code, stdout)
	for i := range c.nodes {
		require.Contains(t, stderr, fmt.Sprintf("%v at 127.0.0.9:%d", genesis.Network.Members[i]["name"], c.manifest.Port(i, testnet.PortComet)))
	}
	c.inEpoch(1, "orders", c.nodes...)
	_, err = b.submit(t.Context(), 0, 2)
	require.NoError(t, err)
	r := c.reconfigure(c.nodes[2], "--engine", "comet") // with the addresses of the genesis
	require.EqualValues(t, 2, r.Epoch)
	_, err = b.submit(t.Context(), 1, 3)
	require.NoError(t, err)
	b.verify()
	c.stop(c.nodes...)
}
