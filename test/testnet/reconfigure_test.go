package testnet

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// reconfigure runs the command at a node and checks that it completes.
func (c *cluster) reconfigure(by *node, flags ...string) process.Switch {
	c.T.Helper()
	r := by.Reconfigure(flags...)
	require.True(c.T, r.Switched && r.Complete, "%+v", r)
	return r
}

// members returns the --members flag for nodes.
func members(nodes ...*node) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.Name
	}
	return "--members=" + strings.Join(names, ",")
}

// inEpoch waits until nodes are in an epoch, and have a role in it.
func (c *cluster) inEpoch(epoch logapi.Quantity, role string, nodes ...*node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Await(fmt.Sprintf("%s in epoch %d", role, epoch), func(s logapi.Status) bool { return s.Epoch == epoch && s.Role == role })
	}
}

// TestReconfigure changes members and engine under load. It restarts nodes after each change, to
// check that they start the engine of the stored chain.
func TestReconfigure(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "reconfigure.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	n := c.Nodes
	for i, step := range []struct {
		name    string
		flags   []string
		orders  []*node
		restart []*node // killed and started when it is complete
	}{
		{"the same members", []string{"--members=node3,node2,node1,node0"}, n[:4], n[:1]},
		{"two observers become members", []string{"--add", n[4].Card(), "--add", n[5].Card()}, n, n[4:5]},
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
		c.inEpoch(r.Epoch, "observes", c.Except(step.orders...)...)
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
	stdout := c.Must("log", "members", "--rpc", n[0].HTTP)
	require.Equal(t, 2, strings.Count(stdout, "may be turned off"), stdout)

	c.do(testnet.Kill, n...)() // all of it is stored
	_, err := b.submit(t.Context(), 0, 5)
	require.NoError(t, err)
	b.verify()
	c.Stop(n...)
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}

// more returns nil once n more transactions are acknowledged.
func (b *book) more(than, by int) error {
	if n := b.count() - than; n < by {
		return fmt.Errorf("%d acknowledged", n)
	}
	return nil
}

// TestOldMembersOff replaces all members and turns the old ones off as soon as that is allowed. The
// new members continue, also after a restart of all of them.
func TestOldMembersOff(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "reconfigure.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	for i := range c.accounts {
		_, err := b.submit(t.Context(), i, i%len(c.Nodes))
		require.NoError(t, err)
	}
	b.verify()
	n := c.Nodes
	c.reconfigure(n[0], "--add", n[4].Card(), "--add", n[5].Card(), "--remove", "node0", "--remove", "node1", "--remove", "node2")
	stdout := c.Must("log", "members", "--rpc", n[4].HTTP)
	require.Equal(t, 3, strings.Count(stdout, "may be turned off"), stdout)
	c.do(testnet.Kill, n[:3]...)
	rest := c.only(n[3:]...)
	b.c = rest
	for i := range c.accounts {
		_, err := b.submit(t.Context(), i, i%3)
		require.NoError(t, err)
	}
	b.verify()
	rest.do(testnet.Kill, rest.Nodes...)()
	_, err := b.submit(t.Context(), 0, 2)
	require.NoError(t, err)
	b.verify()

	// A returning old member learns that its segment has ended, and follows the log.
	c.start(n[0])
	c.inEpoch(2, "observes", n[0])
	c.do(testnet.Kill, n[0])
	rest.Stop()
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
	c.start(c.Nodes...)
	b := newBook(c)
	stop := b.load()
	testenv.Retry(t, "the load runs", func() error { return b.more(0, 2*len(c.accounts)) })
	lost := c.Nodes[(c.Leader().Index+1)%4]
	undo := c.do(testnet.Kill, lost)
	require.NoError(t, os.RemoveAll(filepath.Join(lost.Home, "data")))
	genesis := filepath.Join(lost.Home, "genesis.json")
	require.NoError(t, os.Rename(genesis, genesis+".old"))
	c.Must("init", "--home", lost.Home, "--genesis", genesis+".old")
	undo()
	c.inEpoch(1, "observes", lost)
	stdout := c.Must("log", "status", "--rpc", lost.HTTP)
	require.Contains(t, stdout, "seen this node with another disk")
	require.Contains(t, stdout, "`ledgerd log reconfigure --replace "+lost.Name+"`")
	r := c.reconfigure(lost, "--replace", lost.Name)
	c.inEpoch(r.Epoch, "orders", c.Nodes[:4]...)
	require.NoError(t, stop())
	b.verify()

	// It counts: with another member gone, the quorum needs it.
	other := c.Nodes[(lost.Index+1)%4]
	c.do(testnet.Kill, other)()
	b.verify()
	c.do(testnet.Kill, other)
	_, err := b.submit(t.Context(), 0, lost.Index)
	require.NoError(t, err)
	c.start(other)
	b.verify()
	c.Stop()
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
	c.start(c.Nodes...)
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	run := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := process.Run(t, process.Binary(t), args...)
		require.Equal(t, want, code, "%v: %s%s", args, stdout, stderr)
		return strings.TrimSpace(stdout) + stderr
	}
	a, z := run(0, "keys", "new", path("a.key")), run(0, "keys", "new", path("z.key"))
	c.reconfigure(c.Nodes[1], "--admin", a, "--admin", z, "--threshold", "2")

	url := c.Nodes[2].HTTP
	run(0, "log", "reconfigure", "--remove", "node3", "--out", path("req.json"), "--rpc", url)
	run(0, "keys", "sign", path("req.json"), "--key", path("a.key"), "--out", path("a.json"))
	run(0, "keys", "sign", path("req.json"), "--key", path("z.key"), "--out", path("z.json"))
	require.Contains(t, run(2, "keys", "sign", path("req.json"), "--key", c.Path("admin.key")), "does not count")
	out := run(70, "log", "reconfigure", "--request", path("req.json"), "--sig", path("a.json"), "--rpc", url)
	require.Contains(t, out, "1 good signatures of administrators of epoch 2, want 2")
	run(0, "log", "reconfigure", "--request", path("req.json"), "--sig", path("a.json"), "--sig", path("z.json"), "--rpc", url)
	c.inEpoch(3, "orders", c.Nodes[:3]...)
	c.inEpoch(3, "observes", c.Nodes[3])
	c.Stop()
}

// TestClosedPort requests an epoch in which the members cannot reach each other, as with a closed
// firewall. Nothing is sealed, the command names the addresses, and the chain continues.
func TestClosedPort(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "raft4.toml")
	for i, n := range c.Nodes { // or a node would listen where the members' list says
		n.Env = []string{"LEDGERD_PEER_ENGINE_LISTEN=comet=" + address(c.manifest.Port(i, testnet.PortComet)) + ",comet=" + address(c.manifest.Port(i, testnet.PortComet+1))}
	}
	c.start(c.Nodes...)
	b := newBook(c)
	raw, err := os.ReadFile(filepath.Join(c.Nodes[0].Home, "genesis.json"))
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
	stdout, stderr, code := c.Run("log", "reconfigure", "--engine", "comet", "--members", file,
		"--key", c.Path("admin.key"), "--rpc", c.Nodes[1].HTTP)
	require.NotZero(t, code, stdout)
	for i := range c.Nodes {
		require.Contains(t, stderr, fmt.Sprintf("%v at 127.0.0.9:%d", genesis.Network.Members[i]["name"], c.manifest.Port(i, testnet.PortComet)))
	}
	c.inEpoch(1, "orders", c.Nodes...)
	_, err = b.submit(t.Context(), 0, 2)
	require.NoError(t, err)
	r := c.reconfigure(c.Nodes[2], "--engine", "comet") // with the addresses of the genesis
	require.EqualValues(t, 2, r.Epoch)
	_, err = b.submit(t.Context(), 1, 3)
	require.NoError(t, err)
	b.verify()
	c.Stop()
}
