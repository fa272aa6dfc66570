package servers

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	slots    = "ledgerd_logserver_slots"
	epoch    = "ledgerd_logserver_epoch"
	segments = "ledgerd_logserver_segments"
	received = `ledgerd_peer_frame_bytes_total{direction="received"}`
)

// TestAnyOneOfThreeMayDie kills each of two members and a server under load. At last one member is
// away, and the other one loses its disk: the server has the only copy of the newest writes.
func TestAnyOneOfThreeMayDie(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 2, 1).run()
	server := n.Servers[0]
	n.says(server, "ready")

	stop := n.load(0)
	n.write(0, 10, 1000)
	server.Kill()
	n.write(1, 10, 1000)
	server.Start()

	n.Nodes[0].Kill()
	stop()
	n.write(1, 10, 1000)
	require.Positive(t, server.Metric(slots))
	n.Nodes[0].Start()
	n.await(server, slots, 0)
	n.verify(0)

	stop = n.load(1)
	n.write(0, 10, 1000)
	n.Nodes[1].Kill()
	stop()
	n.write(0, testenv.Size(0, 100, 5000), 10_000)
	n.Nodes[0].LoseDisk()
	server.Kill()
	server.Start()
	n.Nodes[1].Start()
	n.verify(1)
	n.write(1, 10, 1000)
}

// TestServerStaysSmall measures a server while both members are up, while one is away, and after
// its return. The resident memory also has pages of the binary, as many as the kernel has mapped.
func TestServerStaysSmall(t *testing.T) {
	testenv.Shard(t, "paxos")
	const size = 100_000
	n := newNetwork(t, 2, 1).run()
	server, count := n.Servers[0], testenv.Full(200, 500)*1_000_000/size
	report := func(when string) (memory, disk int64) {
		memory, disk = server.Private(), diskBytes(server.Home)
		t.Logf("%s: %d MB of private memory, at most %d MB resident, %d MB on disk, %.1f MB received",
			when, memory/1e6, process.PeakResident(server.Cmd.Process.Pid)/1e6, disk/1e6, server.Metric(received)/1e6)
		return memory, disk
	}
	n.write(0, count, size)
	memory, disk := report("both members up")
	require.Less(t, max(memory, disk), int64(100e6))

	n.Nodes[1].Kill()
	n.write(0, count, size)
	memory, disk = report("one member away")
	require.Less(t, memory, int64(100e6))
	require.Greater(t, disk, int64(count*size))

	n.Nodes[1].Start()
	n.await(server, slots, 0)
	testenv.Eventually(t, "the server frees its disk", func() bool { return diskBytes(server.Home) < 30e6 })
	memory, _ = report("both members up again")
	require.Less(t, memory, int64(100e6))
	n.verify(1)
}

// newServer makes the home of a server as an operator does, and does not start it.
func (n *network) newServer(name string, flags ...string) *process.Server {
	n.t.Helper()
	_, port, _ := net.SplitHostPort(testenv.FreeAddress(n.t))
	s := &process.Server{Name: name, Home: n.Path(name)}
	s.Card = strings.TrimSpace(n.Must(append([]string{
		"logserver", "init", "--home", s.Home, "--genesis", filepath.Join(n.Nodes[0].Home, "genesis.json"), "--name", name, "--host", "127.0.0.1", "--port", port,
	}, flags...)...))
	config, operator := filepath.Join(s.Home, "config.toml"), testenv.FreeAddress(n.t)
	text, err := os.ReadFile(config)
	require.NoError(n.t, err)
	require.NoError(n.t, os.WriteFile(config, []byte(strings.Replace(string(text), "[metrics]\n", fmt.Sprintf("[metrics]\nlisten = %q\n", operator), 1)), 0o600))
	s.Metrics = "http://" + operator + "/metrics"
	n.AddServer(s)
	return s
}

// TestServersComeAndGo adds and removes servers under load, and switches between Raft and Paxos.
func TestServersComeAndGo(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 2, 0, "--engine", "raft", "--spare-servers", "1").run()
	first, second := n.Servers[0], n.newServer("site-c")
	second.Start()
	n.says(second, "is not a log server")
	stop := n.load(0)

	n.Nodes[0].Reconfigure("--engine", "paxos", "--add-server", first.Card)
	n.Nodes[1].Kill()
	n.write(0, 20, 1000)
	n.Nodes[1].Start()
	n.Nodes[1].Reconfigure("--add-server", second.Card, "--remove", first.Name)
	n.says(first, "may be turned off")
	n.await(first, segments, 0)
	first.Terminate(t)

	// A server is away for several segments, and returns when it is needed.
	second.Terminate(t)
	for _, flags := range [][]string{{"--engine", "raft"}, {"--engine", "paxos", "--add-server", second.Name}, {"--param", "prefer=node0"}} {
		n.Nodes[0].Reconfigure(flags...)
	}
	n.Nodes[1].Kill()
	second.Start()
	n.write(0, 20, 1000)
	n.await(second, epoch, 6)
	stop()

	// Only one member has the last writes, so the server keeps them, and its earlier segments.
	n.await(second, segments, 3)
	n.Nodes[1].Start()
	n.await(second, segments, 1)
	n.await(second, slots, 0)
	n.verify(1)
}

// TestServerJoinsAnOldNetwork adds a server after all members of the genesis have left.
func TestServerJoinsAnOldNetwork(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 0, "--engine", "raft", "--observers", "2").run()
	n.Nodes[0].Reconfigure("--add", n.Nodes[1].Card(), "--add", n.Nodes[2].Card())
	n.Nodes[1].Reconfigure("--remove", "node0")
	n.Nodes[0].Kill()

	member, _, _ := strings.Cut(strings.TrimPrefix(n.Nodes[2].Card(), "node2="), ",")
	server := n.newServer("site-c", "--bootstrap", member)
	server.Start()
	n.Nodes[1].Reconfigure("--engine", "paxos", "--add-server", server.Card)
	n.says(server, "ready")
	n.Nodes[2].Kill()
	n.write(1, 20, 1000)
	require.Positive(t, server.Metric(slots))
}

// TestStrangersAreRefused: the members refuse a server that no request names, and a server does not
// give its slots to a node that merely has the genesis.
func TestStrangersAreRefused(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 2).run()
	n.write(0, 20, 1000)
	stranger := n.newServer("stranger")
	stranger.Start()
	n.Nodes[0].AwaitMessage(t, "is an unknown node")
	n.says(stranger, "is not a log server")

	n.Must("init", "--home", n.Path("thief"), "--genesis", filepath.Join(n.Nodes[0].Home, "genesis.json"), "--observer")
	status := n.Must("log", "recover", "status", "--home", n.Path("thief"))
	require.Contains(t, status, "not read server0")
	require.NotContains(t, status, "further")
	require.Positive(t, n.Servers[0].Metric("ledgerd_peer_refused_total"))
	n.write(0, 20, 1000)
}

// TestPayloadsWaitForTheAbsentMember: a member keeps the payloads that the other one lacks, beyond its
// limit. Otherwise the log server would drop its copies for entries without payloads.
func TestPayloadsWaitForTheAbsentMember(t *testing.T) {
	testenv.Shard(t, "paxos")
	t.Setenv("LEDGERD_APPS_RETAIN_BYTES", "1MiB")
	n := newNetwork(t, 2, 1).run()
	n.write(0, 1, 10)
	n.Nodes[1].Kill()
	for range 5 { // the node looks at its payloads once a second
		n.write(0, 100, 10_000)
		time.Sleep(1200 * time.Millisecond)
	}
	require.NotRegexp(t, `payloads dropped.* to=\d{3}`, n.Nodes[0].Stderr())
	n.Nodes[1].Start()
	n.await(n.Servers[0], slots, 0)
	testenv.Eventually(t, "the payloads go", func() bool { return regexp.MustCompile(`payloads dropped.* to=\d{3}`).MatchString(n.Nodes[0].Stderr()) })
	n.Nodes[0].LoseDisk()
	n.verify(1)
}

// newTrimmingNetwork runs a network whose members keep about 1,000 entries.
func newTrimmingNetwork(t *testing.T, members, servers int) *network {
	t.Setenv("LEDGERD_LOG_RETAIN", "100")
	t.Setenv("LEDGERD_SNAPSHOT_EVERY", "100")
	manifest := filepath.Join(t.TempDir(), "manifest.toml")
	require.NoError(t, os.WriteFile(manifest, []byte("dedup_window = 1024\n"), 0o644))
	return newNetwork(t, members, servers, "--manifest", manifest).run()
}

// TestRejoinWithOneOtherMember: a member that needs a snapshot is part of the only quorum.
func TestRejoinWithOneOtherMember(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newTrimmingNetwork(t, 3, 0)
	n.write(0, 1, 10)
	n.Nodes[2].Kill()
	n.write(0, 1500, 10)
	testenv.Eventually(t, "the entries go", func() bool { n.write(0, 1, 10); return strings.Contains(n.Nodes[1].Stderr(), "log trimmed") })
	n.Nodes[0].Kill()
	n.Nodes[2].Start("LEDGERD_NODE_JOIN=snapshot") // it may have been killed before its first entry
	n.write(2, 1, 10)
	require.Contains(t, n.Nodes[2].Stderr(), "continued from a snapshot")
	n.verify(2)
}

// TestEntriesWaitForTheAbsentMember: a member keeps the entries that the other one lacks, beyond
// log.retain. After a snapshot, the other one could not go on with the log server alone.
func TestEntriesWaitForTheAbsentMember(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newTrimmingNetwork(t, 2, 1)
	n.write(0, 1, 10)
	n.Nodes[1].Kill()
	n.write(0, 1500, 10)
	time.Sleep(3 * time.Second) // the node trims once a second
	require.NotContains(t, n.Nodes[0].Stderr(), "log trimmed")
	n.Nodes[1].Start()
	testenv.Eventually(t, "the entries go", func() bool { n.write(0, 1, 10); return strings.Contains(n.Nodes[0].Stderr(), "log trimmed") })
	require.NotContains(t, n.Nodes[1].Stderr(), "continuing from a snapshot")
	n.Nodes[0].LoseDisk()
	n.verify(1)
}
