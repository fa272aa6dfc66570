package monitoring

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// shows waits until `log status` at the first node matches a pattern.
func shows(n *process.Cluster, pattern string) {
	n.T.Helper()
	testenv.Retry(n.T, pattern, func() error {
		if status := n.Must("log", "status", "--home", n.Nodes[0].Home); !regexp.MustCompile("(?m)" + pattern).MatchString(status) {
			return fmt.Errorf("the status is:\n%s", status)
		}
		return nil
	})
}

// mayStop checks the exit code of may-stop. It waits only for a yes.
func mayStop(n *process.Cluster, dir string, want cli.ExitCode) {
	n.T.Helper()
	wait := "0s"
	if want == cli.ExitOK {
		wait = testenv.Timeout.String()
	}
	stdout, stderr, code := n.Run("may-stop", "--home", dir, "--wait", wait)
	require.EqualValues(n.T, want, code, stdout+stderr)
}

// TestSilentMember: a member that has returned with an empty disk answers, but does not count.
func TestSilentMember(t *testing.T) {
	testenv.GateAndShard(t, "operations")
	for _, engine := range []string{"raft", "paxos", "comet"}[:testenv.Size(1, 1, 3)] {
		t.Run(engine, func(t *testing.T) {
			n := process.NewCluster(t, 4, "--engine", engine, "--chain=false", "--apps", "kv")
			n.Start()
			first, silent := n.Nodes[0], n.Nodes[3]
			shows(n, `^survives now +1 more failure$`)
			mayStop(n, first.Home, cli.ExitOK)

			silent.LoseDisk()
			mayStop(n, silent.Home, cli.ExitUnavailable)
			silent.Start()
			shows(n, `^survives now +no more failures \(1 when all is well\)\nnot counted +node3: .*--replace node3.*\nepoch`)
			require.Regexp(t, `node3 +1 +not counted`, n.Must("log", "members", "--home", first.Home))
			require.Contains(t, first.Page("/metrics"), "ledgerd_member_counts{member=\"node3\"} 0\n")
			require.Less(t, first.Metric("ledgerd_spare_failures"), first.Metric("ledgerd_spare_failures_planned"))
			findings, _, _ := n.Run("doctor", "--home", silent.Home)
			require.Regexp(t, `problem +safety .* this node's vote`, findings)
			mayStop(n, first.Home, cli.ExitNotNow)
			mayStop(n, silent.Home, cli.ExitOK)

			n.Nodes[1].Kill()
			shows(n, `^survives now +nothing`)
			n.Nodes[1].Start()
			mayStop(n, silent.Home, cli.ExitOK)
			n.Reconfigure("--replace", "node3")
			mayStop(n, first.Home, cli.ExitOK)
		})
	}
}

// TestFullDisksMayRestart: all members refuse writes, and the cure may need a restart of each.
func TestFullDisksMayRestart(t *testing.T) {
	testenv.Shard(t, "operations")
	n := process.NewCluster(t, 3, "--chain=false", "--apps", "kv")
	n.Env = []string{"LEDGERD_LOG_RESERVE=1000000GiB"}
	n.Start()
	shows(n, `(?s)(not counted[^\n]*refuses writes.*){3}`)
	mayStop(n, n.Nodes[0].Home, cli.ExitOK)
	n.Nodes[1].Kill()
	mayStop(n, n.Nodes[0].Home, cli.ExitNotNow)
}

func TestLogServerCounts(t *testing.T) {
	testenv.Shard(t, "operations")
	n := process.NewCluster(t, 2, "--engine", "paxos", "--servers", "1", "--param", "copies=2", "--chain=false", "--apps", "kv")
	n.Start()
	server := n.Servers[0]
	shows(n, `^survives now +1 more failure$`)
	mayStop(n, server.Home, cli.ExitOK)
	n.Nodes[1].Kill()
	mayStop(n, server.Home, cli.ExitNotNow)
	n.Nodes[1].Start()
	mayStop(n, server.Home, cli.ExitOK)
	server.Kill()
	shows(n, `^survives now +no more.*\nnot counted +server0: it does not answer`)
	mayStop(n, n.Nodes[0].Home, cli.ExitNotNow)
	n.Reconfigure("--engine", "local", "--members", "node0")
	shows(n, `^survives now +no more failures$`)
	mayStop(n, n.Nodes[0].Home, cli.ExitNever)
	mayStop(n, n.Nodes[1].Home, cli.ExitOK)
}

// TestStalledStandbys: servers that run and receive WAL, but replay none, cannot take over.
func TestStalledStandbys(t *testing.T) {
	testenv.Shard(t, "operations")
	postgres.Program(t, "postgres")
	n := process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", 3, allApps...)
	n.Start()
	const well = `^postgres .* 3 of 3 +1 more failure$`
	load(t, map[string]client{"postgres": connect(t, n)["postgres"]}, 5)
	shows(n, well)
	var writer *process.Replica
	var replaying []int
	for _, node := range n.Nodes {
		if node.Metric("ledgerd_postgres_writer") == 1 {
			writer = node
			continue
		}
		for _, pid := range postgres.Processes(t, node.Home) {
			if title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); strings.Contains(string(title), "startup") {
				replaying = append(replaying, pid)
			}
		}
	}
	require.Len(t, replaying, 2)
	resume := postgres.Pause(replaying...)
	defer resume()
	shows(n, `(?s)^survives now +1 more failure$.*the standby does not replay.*^postgres [^\n]* 1 of 3 +no more failures`)
	mayStop(n, writer.Home, cli.ExitNotNow)
	resume()
	shows(n, well)
}
