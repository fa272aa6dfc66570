package servers

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	genesis "ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// export writes the slots of a stopped member or server, and returns the flag of `status` that names them.
func (n *network) export(home string) []string {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), "slots")
	n.Must("log", "recover", "export", "--home", home, "--out", file)
	return []string{"--slots", file}
}

// recover proposes a recovery, and applies it on stopped members. It returns the proposal's text.
func (n *network) recover(flags []string, nodes ...int) string {
	n.t.Helper()
	said, apply := n.Propose(flags...)
	for _, node := range nodes {
		n.Must(apply(n.Nodes[node], "--vouch", "--yes")...)
	}
	return said
}

// TestLoneMemberReturnsFromItsServers: the only member loses its disk, after a reconfiguration and
// then again after its recovery. One server is stopped, and is read from a file.
func TestLoneMemberReturnsFromItsServers(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 1, 3, "--param", "copies=2").run()
	n.write(0, testenv.Size(0, 30, 2000), 20_000)
	n.Nodes[0].Reconfigure("--param", "prefer=node0")
	for range testenv.Size(0, 1, 2) {
		stop := n.load(0)
		n.write(0, 30, 1000)
		n.Nodes[0].LoseDisk()
		stop()
		n.Servers[2].Terminate(t)
		said := n.Must(append([]string{"log", "recover", "propose", "--param", "copies=1"}, n.Nodes[0].RecoveryStatus()...)...)
		require.Contains(t, said, "a log server was not read")
		require.Regexp(t, "may be lost|are lost", said)

		said = n.recover(n.Nodes[0].RecoveryStatus(n.export(n.Servers[2].Home)...), 0)
		require.Contains(t, said, "0 of the 1 members and 3 of the 3 log servers")
		require.Contains(t, said, "the log servers hold every acknowledged entry")
		n.Servers[2].Start()
		n.Nodes[0].Start()
		n.verify(0)
	}
	n.write(0, 10, 1000)
}

// TestLoneMemberReturnsFromABackup: the servers have everything after the backup. The log began on
// Raft, so they could not replace an empty disk.
func TestLoneMemberReturnsFromABackup(t *testing.T) {
	testenv.Shard(t, "paxos")
	for _, kind := range []string{"copy", "snapshot"} {
		t.Run(kind, func(t *testing.T) {
			n := newNetwork(t, 1, 0, "--engine", "raft", "--spare-servers", "2").run()
			home := n.Nodes[0].Home
			n.write(0, 20, 1000)
			n.Nodes[0].Reconfigure("--engine", "paxos", "--add-server", n.Servers[0].Card, "--add-server", n.Servers[1].Card)
			n.write(0, 200, 1000)
			n.Nodes[0].Terminate(t)
			require.NoError(t, os.CopyFS(n.Path("copy"), os.DirFS(filepath.Join(home, "data"))))
			n.Must("snapshot", "create", "--home", home, "--out", n.Path("snapshot"))
			n.Nodes[0].Start()
			n.write(0, 20, 1000)
			n.Nodes[0].Reconfigure("--param", "prefer=node0")
			n.write(0, 20, 1000)

			n.Nodes[0].LoseDisk()
			if kind == "copy" {
				require.NoError(t, os.Rename(n.Path("copy"), filepath.Join(home, "data")))
			} else {
				n.Must("snapshot", "restore", "--home", home, n.Path("snapshot"))
			}
			require.Contains(t, n.recover(n.Nodes[0].RecoveryStatus(), 0), "the log servers hold every acknowledged entry")
			n.Nodes[0].Start()
			n.verify(0)
			n.write(0, 10, 1000)
		})
	}
}

// TestLoneMemberNeedsARecovery: the servers remember the member's first disk, so it cannot begin an
// empty log on another one. Then its key is lost too, and a new machine takes its place.
func TestLoneMemberNeedsARecovery(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 2).run()
	n.write(0, 20, 1000)
	n.Nodes[0].LoseDisk()
	home, file := n.Nodes[0].Home, n.Path("genesis.json")
	require.NoError(t, os.Rename(filepath.Join(home, "genesis.json"), file))
	n.Must("init", "--home", home, "--genesis", file)
	again := n.Nodes[0].Launch()
	again.AwaitMessage(t, "know this node with another disk")
	again.Kill()
	require.Contains(t, n.Must("log", "recover", "status", "--home", home), "further  entries")

	for _, name := range []string{"data", "genesis.json", "node.key"} {
		require.NoError(t, os.RemoveAll(filepath.Join(home, name)))
	}
	n.Must("init", "--home", home, "--genesis", file, "--observer")
	t.Setenv("LEDGERD_PEER_LISTEN", testenv.FreeAddress(t))
	card := n.Nodes[0].Card("--name", "heir")
	t.Setenv("LEDGERD_PEER_LISTEN", "")
	heir, _, _ := strings.Cut(strings.TrimPrefix(card, "heir="), ",")
	for _, s := range n.Servers {
		s.Terminate(t)
		s.Start("LEDGERD_PEER_BOOTSTRAP=" + heir)
	}
	require.Contains(t, n.recover(append(n.Nodes[0].RecoveryStatus(), "--add", card, "--remove", "node0"), 0), "fence node0")
	_, address, _ := strings.Cut(heir, "@")
	t.Setenv("LEDGERD_PEER_LISTEN", address)
	n.Nodes[0].Start()
	n.verify(0)
	n.write(0, 10, 1000)
}

// TestRecoveryCrossesASealThatNoServerKnows: the member is lost right after a switch. The servers
// have voted in the new segment, but could not ask how the old one has ended.
func TestRecoveryCrossesASealThatNoServerKnows(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 1).run()
	n.write(0, 20, 1000)
	n.Nodes[0].Reconfigure("--param", "prefer=node0")
	n.write(0, 20, 1000)
	n.Nodes[0].LoseDisk()
	n.Servers[0].Terminate(t)
	forgetEnds(t, n.Servers[0])
	n.Servers[0].Start()
	n.await(n.Servers[0], epoch, 1)
	require.Contains(t, n.recover(n.Nodes[0].RecoveryStatus(), 0), "of epoch 2 survive")
	n.Nodes[0].Start()
	n.verify(0)
}

// forgetEnds removes the chain from the store of a stopped server, as package logserver draws it.
func forgetEnds(t *testing.T, s *process.Server) {
	text, err := os.ReadFile(filepath.Join(s.Home, "genesis.json"))
	require.NoError(t, err)
	g, err := genesis.Parse(text)
	require.NoError(t, err)
	st, err := store.Open(t.Context(), store.Options{Dir: filepath.Join(s.Home, "data", "log"), NetworkID: g.ID, Genesis: g.Spec(), Window: 1})
	require.NoError(t, err)
	require.NoError(t, st.EngineArea(0).Write(true, func(b *store.EngineBatch) error { return b.DeleteRange([]byte("z"), []byte("{")) }))
	require.NoError(t, st.Close())
}

// TestSurvivorCannotElect: of two members and two servers, one member was away for long. Then the
// other member and an unused server are lost. The two survivors have all writes, but are too few.
func TestSurvivorCannotElect(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 2, 2, "--param", "copies=2", "--param", "prefer=node0").run()
	n.write(0, 20, 1000)
	n.Leader(n.Nodes[0])
	n.Servers[1].Kill()
	n.Nodes[1].Terminate(t)
	n.write(0, 500, 10_000)
	n.Nodes[0].LoseDisk()

	said := n.recover(append(n.Nodes[1].RecoveryStatus(), "--param", "prefer="), 1)
	require.Contains(t, said, "1 of the 2 members and 1 of the 2 log servers of epoch 1 survive: acknowledged entries after")
	require.Contains(t, said, "node1 has read the slots of server0")
	require.Contains(t, said, "fence node0")
	n.Nodes[1].Start()
	n.verify(1)
	n.write(1, 10, 1000)
}

// TestLateServerRepeatsTheRecovery: a server with the only copies of writes is away during a recovery.
// It keeps them, and a second recovery puts them in the place of the entries after the first.
func TestLateServerRepeatsTheRecovery(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	for _, since := range testenv.Size(nil, []int{5}, []int{5, 100}) { // fewer and more than the late writes
		n := newNetwork(t, 2, 1).run()
		server := n.Servers[0]
		n.write(1, 10, 1000)
		n.Nodes[1].Terminate(t)
		n.write(0, 50, 1000)
		n.Nodes[0].LoseDisk()
		server.Kill()
		require.Contains(t, n.recover(n.Nodes[1].RecoveryStatus(), 1), "may be lost")
		n.Nodes[1].Start()
		before := maps.Clone(n.acked)
		n.write(1, since, 1000)
		n.acked = before

		file := n.export(server.Home)
		server.Start()
		n.says(server, "slots of epoch 1, and a recovery has gone on without this server")
		server.AwaitMessage(t, "keep its data")
		n.Nodes[1].Terminate(t)
		_, stderr, code := n.Run(append([]string{"log", "recover", "status", "--home", n.Nodes[1].Home}, file...)...)
		require.NotZero(t, code)
		require.Contains(t, stderr, "add --epoch 1")

		said := n.recover(n.Nodes[1].RecoveryStatus("--epoch", "1"), 1)
		require.Contains(t, said, "replaces an earlier recovery of epoch 1")
		require.NotRegexp(t, "nothing is lost|--vouch|brings back no entry", said)
		n.Nodes[1].Start()
		n.verify(1)
		n.write(1, 10, 1000)

		n.Nodes[1].Reconfigure("--engine", "raft")
		n.says(server, "may be turned off")
		n.Nodes[1].Terminate(t)
		_, stderr, _ = n.Run("log", "recover", "status", "--home", n.Nodes[1].Home, "--epoch", "1")
		require.Contains(t, stderr, "epoch 1 can no longer be recovered")
	}
}

// TestLateServerOfALoneMember: the first recovery ends at the first slot of the missing server. The
// second one continues there, from the recovered disk or from an empty one.
func TestLateServerOfALoneMember(t *testing.T) {
	testenv.Shard(t, "paxos")
	for _, empty := range []bool{false, true} {
		n := newNetwork(t, 1, 3, "--param", "copies=2").run()
		late := n.Servers[2]
		late.Terminate(t)
		n.write(0, 20, 1000)
		late.Start()
		testenv.Eventually(t, "the server gets slots", func() bool { n.write(0, 20, 1000); return late.Metric(slots) > 3 })
		n.Nodes[0].LoseDisk()
		late.Kill()
		n.recover(n.Nodes[0].RecoveryStatus(), 0)
		n.Nodes[0].Start()
		before := maps.Clone(n.acked)
		n.write(0, 5, 1000)
		n.acked = before
		if n.Nodes[0].Terminate(t); empty {
			n.Nodes[0].LoseDisk()
		}
		said := n.recover(n.Nodes[0].RecoveryStatus(append(n.export(late.Home), "--epoch", "1")...), 0)
		require.Contains(t, said, "the slots of server2 come only from a file")
		late.Start()
		n.Nodes[0].Start()
		n.verify(0)
		n.write(0, 10, 1000)
	}
}

// TestOldFileHidesNoServer: a recovery reads a running server, although it has an export of it.
func TestOldFileHidesNoServer(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 1).run()
	n.write(0, 10, 1000)
	n.Servers[0].Terminate(t)
	old := n.export(n.Servers[0].Home)
	n.Servers[0].Start()
	n.write(0, 30, 1000)
	n.Nodes[0].LoseDisk()
	require.NotContains(t, n.recover(n.Nodes[0].RecoveryStatus(old...), 0), "only from a file")
	n.Nodes[0].Start()
	n.verify(0)
}

// TestSurvivorsSlotsAreMerged: two of five members survive. A proposal needs the slots of both.
func TestSurvivorsSlotsAreMerged(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 5, 0).run()
	stop := n.load(3)
	n.write(4, 50, 1000)
	n.Signal(os.Kill)
	stop()
	n.Kill()
	_, stderr, code := n.Run(slices.Concat([]string{"log", "recover", "propose"}, n.Nodes[3].RecoveryStatus(), n.Nodes[4].RecoveryStatus())...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "log recover export")

	third, fourth := n.export(n.Nodes[3].Home), n.export(n.Nodes[4].Home)
	require.Contains(t, n.recover(slices.Concat(n.Nodes[3].RecoveryStatus(fourth...), n.Nodes[4].RecoveryStatus(third...)), 3, 4), "2 of the 5 members of epoch 1 survive")
	n.Start(n.Nodes[3:]...)
	n.verify(3) // each write was acknowledged by a survivor, which had applied it
	n.verify(4)
}
