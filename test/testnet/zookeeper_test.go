package testnet

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestZooKeeper judges the sessions of clients while members are killed and the log moves to another
// engine. test/zookeeper shows that the judge accepts a ZooKeeper.
func TestZooKeeper(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	c := newCluster(t, "raft4.toml", "--apps", "zookeeper")
	c.start(c.Nodes...)
	traffic := zookeeper.StartTraffic(t, 8, c.Addresses(process.PortZooKeeper)...)
	pause := func() { time.Sleep(500 * time.Millisecond) } // with requests and without faults
	for round := range rounds() {
		for i := range c.Nodes {
			pause()
			c.do(testnet.Kill, c.Nodes[(i+round)%len(c.Nodes)])()
		}
		pause()
		c.reconfigure(c.Nodes[0], "--engine", "comet")
		pause()
		c.do(testnet.Kill, c.Nodes[1])()
		c.reconfigure(c.Nodes[2], "--engine", "paxos")
		pause()
		c.do(testnet.Kill, c.target(testnet.Leader)...)()
		c.reconfigure(c.Nodes[3], "--engine", "raft")
		pause()
	}

	// Without a quorum, no session expires.
	restart := c.do(testnet.Kill, c.Nodes...)
	time.Sleep(8 * time.Second) // longer than the timeout of the sessions
	restart()
	pause()
	require.NoError(t, traffic.Finish())
	c.Stop()
}

// TestOnePlatform: one network runs the ledger, PostgreSQL and
// ZooKeeper, and switches between Raft, Paxos and CometBFT under the load of all three. No client
// loses a write or its connection. The shard switches 20 times between Paxos and Raft.
func TestOnePlatform(t *testing.T) {
	pgbench, python := postgres.Program(t, "pgbench"), testenv.Python(t, "kazoo")
	c := newCluster(t, "raft4.toml", "--apps", "postgres,zookeeper")
	c.start(c.Nodes...)
	db := postgres.Connect(t, c.postgresURL(1))
	sql := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), pgbench, append(args, db.Config().ConnString())...)
		cmd.Env = []string{"LC_ALL=C.UTF-8"}
		return cmd
	}
	out, err := sql("--initialize", "--quiet").CombinedOutput()
	require.NoError(t, err, "%s", out)
	const rate = 300 // transactions a second
	l, begun := c.flood(rate), time.Now()
	cmd := exec.Command(python, "testdata/lock.py", strings.Join(c.Addresses(process.PortZooKeeper), ","))
	end, err := cmd.StdinPipe()
	require.NoError(t, err)
	locks, payments := process.Launch(t, nil, cmd), process.Launch(t, nil, sql("--client=4", "--time=3600", "--no-vacuum"))
	testenv.Eventually(t, "all clients of ZooKeeper count", func() bool { return strings.Count(locks.Stderr(), "counting") == 4 })

	paid := func() int { return postgres.Value[int](t, db, "SELECT count(*) FROM pgbench_history") }
	work := func() { // for a second
		included, rows := l.included.Load(), paid()
		testenv.Eventually(t, "the ledger works", func() bool { return l.included.Load() >= included+rate })
		testenv.Eventually(t, "PostgreSQL works", func() bool { return paid() > rows })
	}
	work()
	for i, engine := range append(slices.Repeat([]string{"paxos", "raft"}, testenv.Size(1, 1, 10)), "comet", "raft") {
		r := c.reconfigure(c.Nodes[i%len(c.Nodes)], "--engine", engine)
		t.Logf("to %-5s gap %.1f ms", engine, r.GapMilliseconds)
		work()
	}
	t.Logf("%.0f transactions a second", float64(l.included.Load())/time.Since(begun).Seconds())
	require.NoError(t, payments.Cmd.Process.Signal(syscall.SIGALRM)) // pgbench's time is over
	require.NoError(t, end.Close())
	require.Zero(t, payments.Wait(t, testenv.Timeout))
	require.Zero(t, locks.Wait(t, testenv.Timeout))
	t.Log(payments.Stderr(), locks.Stderr())

	require.Contains(t, payments.Stderr(), fmt.Sprintf("actually processed: %d\n", paid()))
	postgres.CheckBalances(t, db)
	c.complete(l)
}
