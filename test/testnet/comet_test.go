package testnet

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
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

// TestComet plays the faults of comet4.toml.
func TestComet(t *testing.T) {
	testenv.GateAndShard(t, "comet")
	play(t, "comet4.toml")
}

// TestSwitchEngines moves a network from Raft to CometBFT, Paxos, CometBFT and Raft, under load. After
// each switch, it kills a member, and at the end all members. After the restart, they run the engine of
// the stored chain.
func TestSwitchEngines(t *testing.T) {
	c := newCluster(t, "reconfigure.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	orders, observes := c.Nodes[:4], c.Nodes[4:]
	for i, engine := range []string{"comet", "paxos", "comet", "raft"} {
		before := b.count()
		stop := b.load()
		testenv.Retry(t, "the load runs", func() error { return b.more(before, 2*len(c.accounts)) })
		r := c.reconfigure(c.Nodes[i%len(c.Nodes)], "--engine", engine)
		require.EqualValues(t, i+2, r.Epoch)
		testenv.Retry(t, "the load goes on", func() error { return b.more(before, 4*len(c.accounts)) })
		c.orderedBy(engine, c.Nodes...)
		c.inEpoch(r.Epoch, "orders", orders...)
		c.inEpoch(r.Epoch, "observes", observes...)
		for _, n := range c.Nodes {
			testenv.Retry(t, "every node sees the progress of all members", func() error { return seesProgress(n, engine, len(orders)) })
		}
		c.do(testnet.Kill, c.Nodes[(i+1)%4])()
		moment := time.Now()
		testenv.Retry(t, "every client is served again", func() error {
			if _, _, all := b.after(moment); !all {
				return errors.New("not all are")
			}
			return nil
		})
		require.NoError(t, stop())
		b.verify()
		c.do(testnet.Kill, c.Nodes...)()
		c.orderedBy(engine, c.Nodes...)
		c.inEpoch(r.Epoch, "orders", orders...)
		_, err := b.submit(t.Context(), 0, 5)
		require.NoError(t, err)
		b.verify()
		var block struct{ Engine string }
		require.NoError(t, c.Nodes[4].Running().Client.Client().CallContext(t.Context(), &block, "eth_getBlockByNumber", "latest", false))
		require.Equal(t, engine, block.Engine)
		t.Logf("to %-5s gap %.1f ms, %d acknowledged", engine, r.GapMilliseconds, b.count()-before)
	}
	c.Stop()
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}

// TestCrashDuringSwitch kills a member at different times during a switch of engines: while the
// next members prepare, around the Seal, around the SegmentStart, and at the end. It repeats the request
// until it succeeds. Then all nodes agree, and nothing is lost.
func TestCrashDuringSwitch(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	for round, engine := range []string{"comet", "raft", "paxos", "comet", "paxos", "raft"} { // each pair of engines
		file := filepath.Join(t.TempDir(), "req.json")
		c.Must("log", "reconfigure", "--engine", engine, "--out", file, "--rpc", c.Nodes[3].HTTP)
		before := b.count()
		stop := b.load()
		testenv.Retry(t, "the load runs", func() error { return b.more(before, len(c.accounts)) })
		args := []string{"log", "reconfigure", "--request", file, "--key", c.Path("admin.key"), "--timeout", "2s"}
		for i := range c.Nodes {
			args = append(args, "--rpc", c.Nodes[(round+i)%4].HTTP)
		}
		asked := make(chan string, 1)
		go func() {
			out, err := exec.CommandContext(t.Context(), process.Binary(t), args...).CombinedOutput()
			asked <- fmt.Sprint(string(out), err)
		}()
		<-time.After(time.Duration(round) * 40 * time.Millisecond) // where on the way it is then, the machine decides
		c.do(testnet.Kill, c.Nodes[(round+round/4)%4])()
		t.Logf("to %s, killed after %d ms: %s", engine, 40*round, strings.ReplaceAll(strings.TrimSpace(<-asked), "\n", "; "))
		testenv.Retry(t, "the switch has come true", func() error {
			if out, err := exec.CommandContext(t.Context(), process.Binary(t), args...).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
		c.orderedBy(engine, c.Nodes...)
		c.inEpoch(logapi.Quantity(round+2), "orders", c.Nodes...)
		after := b.count()
		testenv.Retry(t, "the load goes on", func() error { return b.more(after, len(c.accounts)) })
		require.NoError(t, stop())
		b.verify()
	}
	c.Stop()
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}

// TestTwentySwitches changes the engine of a network twenty times. The numbers of goroutines and
// open files must not grow, except for the two goroutines that each closed CometBFT leaks.
func TestTwentySwitches(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	engine := func(i int) string { return []string{"comet", "paxos", "raft"}[i%3] }
	for i := range 3 { // what is made once
		c.reconfigure(c.Nodes[0], "--engine", engine(i))
	}
	goroutines, files := make([]float64, 4), make([]float64, 4)
	for i, n := range c.Nodes {
		goroutines[i], files[i] = c.resources(n)
	}
	const switches = 20
	for i := range switches {
		c.reconfigure(c.Nodes[i%4], "--engine", engine(i))
		_, err := b.submit(t.Context(), i, i%4)
		require.NoError(t, err)
	}
	b.verify()
	for i, n := range c.Nodes {
		var g, f float64
		for deadline := time.Now().Add(time.Minute); ; { // a sealed engine may linger for half a minute
			g, f = c.resources(n)
			if g <= goroutines[i]+2*switches/2+20 && f <= files[i]+10 {
				break
			}
			require.True(t, time.Now().Before(deadline), "node %d: %v goroutines, %v before; %v files, %v before", i, g, goroutines[i], f, files[i])
		}
		t.Logf("node %d: %v goroutines, %v before; %v files, %v before", i, g, goroutines[i], f, files[i])
	}
	c.Stop()
}

// resources returns the numbers of goroutines and open files of a node, after they have stopped
// falling for a second.
func (c *cluster) resources(n *node) (goroutines, files float64) {
	c.T.Helper()
	goroutines = math.Inf(1)
	for {
		g := n.Metric("go_goroutines")
		if files = n.Metric("process_open_fds"); g >= goroutines {
			return goroutines, files
		}
		goroutines = g
		<-time.After(time.Second)
	}
}

// memberList writes a file for --members with the entries of some nodes from members.json.
func (c *cluster) memberList(nodes ...*node) string {
	c.T.Helper()
	text, err := os.ReadFile(c.Path("members.json"))
	require.NoError(c.T, err)
	var all, some []json.RawMessage
	require.NoError(c.T, json.Unmarshal(text, &all))
	for _, n := range nodes {
		some = append(some, all[n.Index])
	}
	text, err = json.Marshal(some)
	require.NoError(c.T, err)
	path := filepath.Join(c.T.TempDir(), "members.json")
	require.NoError(c.T, os.WriteFile(path, text, 0o600))
	return path
}

// TestCometMembers changes the validators. Two observers become validators, and old validators
// leave and are turned off. The others continue, also after a restart.
func TestCometMembers(t *testing.T) {
	testenv.Shard(t, "comet")
	c := newCluster(t, "reconfigure-comet.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	n := c.Nodes
	stop := b.load()
	testenv.Retry(t, "the load runs", func() error { return b.more(0, 2*len(c.accounts)) })
	r := c.reconfigure(n[5], "--members", c.memberList(n[2:]...))
	c.inEpoch(r.Epoch, "orders", n[2:]...)
	c.inEpoch(r.Epoch, "observes", n[:2]...)
	require.NoError(t, stop())
	b.verify()
	stdout := c.Must("log", "members", "--rpc", n[4].HTTP)
	require.Equal(t, 2, strings.Count(stdout, "may be turned off"), stdout)
	c.do(testnet.Kill, n[:2]...)
	rest := c.only(n[2:]...)
	b.c = rest
	rest.do(testnet.Kill, rest.Nodes...)()
	for i := range c.accounts {
		_, err := b.submit(t.Context(), i, i%4)
		require.NoError(t, err)
	}
	b.verify()
	rest.do(testnet.Kill, rest.Nodes[0]) // three of four
	_, err := b.submit(t.Context(), 0, 2)
	require.NoError(t, err)
	rest.start(rest.Nodes[0])
	b.verify()

	// A returning old validator learns from a commit that its segment has ended, and follows the
	// log.
	c.start(n[0])
	c.inEpoch(r.Epoch, "observes", n[0])
	c.do(testnet.Kill, n[0])
	rest.Stop()
}

// orderedBy waits until nodes say that an engine orders the last segment.
func (c *cluster) orderedBy(engine string, nodes ...*node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Await("has engine "+engine, func(s logapi.Status) bool { return s.Engine == engine })
	}
}
