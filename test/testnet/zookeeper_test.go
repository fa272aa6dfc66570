package testnet

import (
	"bytes"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// zookeepers returns the addresses for clients of ZooKeeper.
func (c *cluster) zookeepers() (addresses []string) {
	for _, n := range c.nodes {
		addresses = append(addresses, address(c.manifest.Port(n.index, process.PortZooKeeper)))
	}
	return addresses
}

// TestZooKeeper judges the sessions of clients while members are killed and the log moves to another
// engine. test/zookeeper shows that the judge accepts a ZooKeeper.
func TestZooKeeper(t *testing.T) {
	testenv.LongOnly(t)
	c := newCluster(t, "raft4.toml", "--apps", "zookeeper")
	c.start(c.nodes...)
	traffic := zookeeper.StartTraffic(t, 8, c.zookeepers()...)
	pause := func() { time.Sleep(500 * time.Millisecond) } // with requests and without faults
	for round := range rounds(t) {
		for i := range c.nodes {
			pause()
			c.do(testnet.Kill, c.nodes[(i+round)%len(c.nodes)])()
		}
		pause()
		c.reconfigure(c.nodes[0], "--engine", "comet")
		pause()
		c.do(testnet.Kill, c.nodes[1])()
		c.reconfigure(c.nodes[2], "--engine", "raft")
		pause()
	}

	// Without a quorum, no session expires.
	restart := c.do(testnet.Kill, c.nodes...)
	time.Sleep(8 * time.Second) // longer than the timeout of the sessions
	restart()
	pause()
	require.NoError(t, traffic.Finish())
	c.stop(c.nodes...)
}

// TestOnePlatform is the demonstration of the README: one network runs the ledger, PostgreSQL and
// ZooKeeper, and moves from Raft to CometBFT and back under the load of all three.
func TestOnePlatform(t *testing.T) {
	pgbench, python := postgres.Program(t, "pgbench"), testenv.Python(t, "kazoo")
	c := newCluster(t, "raft4.toml", "--apps", "postgres,zookeeper")
	c.start(c.nodes...)
	db := postgres.Connect(t, c.postgresURL(1))
	sql := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), pgbench, append(args, db.Config().ConnString())...)
		cmd.Env = []string{"LC_ALL=C.UTF-8"}
		return cmd
	}
	out, err := sql("--initialize", "--quiet").CombinedOutput()
	require.NoError(t, err, "%s", out)
	b := newBook(c)
	stop := b.load()
	locks := exec.CommandContext(t.Context(), python, "testdata/lock.py", strings.Join(c.zookeepers(), ","))
	end, err := locks.StdinPipe()
	require.NoError(t, err)
	var locked bytes.Buffer
	locks.Stdout, locks.Stderr = &locked, &locked
	require.NoError(t, locks.Start())

	var payments sync.WaitGroup
	payments.Go(func() { out, err = sql("--client=4", "--time=10").CombinedOutput() })
	for _, engine := range []string{"comet", "raft"} {
		time.Sleep(2 * time.Second) // of load
		c.reconfigure(c.nodes[0], "--engine", engine)
	}
	payments.Wait()
	require.NoError(t, err, "%s", out)
	require.NoError(t, end.Close())
	require.NoError(t, locks.Wait(), "%s", &locked)
	require.NoError(t, stop())
	t.Logf("%s%s", out, &locked)

	b.verify()
	processed := regexp.MustCompile(`actually processed: (\d+)`).FindSubmatch(out)
	require.NotNil(t, processed, "%s", out)
	postgres.CheckBalances(t, db)
	require.Equal(t, string(processed[1]), postgres.Value[string](t, db, "SELECT count(*)::text FROM pgbench_history"))
	c.stop(c.nodes...)
}
