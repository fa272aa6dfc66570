package servers

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	genesis "ledgerd/consensus/network"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// status writes the status of a stopped member, and returns the flag of `propose` that names it.
func (n *network) status(node int, flags ...string) []string {
	n.t.Helper()
	file := n.at(fmt.Sprintf("node%d.json", node))
	text := n.must(append([]string{"log", "recover", "status", "--json", "--home", n.Nodes[node].Home}, flags...)...)
	require.NoError(n.t, os.WriteFile(file, []byte(text), 0o600))
	return []string{"--status", file}
}

// export writes the slots of a stopped member or server, and returns the flag of `status` that names them.
func (n *network) export(home string) []string {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), "slots")
	n.must("log", "recover", "export", "--home", home, "--out", file)
	return []string{"--slots", file}
}

// recover proposes a recovery, and applies it on stopped members. It returns the proposal's text.
func (n *network) recover(flags []string, nodes ...int) string {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), "recovery.json")
	said := n.must(append([]string{"log", "recover", "propose", "--out", file}, flags...)...)
	n.must("keys", "sign", file, "--key", n.at("admin.key"), "--out", file+".sig")
	for _, node := range nodes {
		n.must("log", "recover", "apply", "--home", n.Nodes[node].Home, file, "--sig", file+".sig", "--alone", "--vouch", "--yes")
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
	n.reconfigure(0, "--param", "prefer=node0")
	for range testenv.Size(0, 1, 2) {
		stop := n.load(0)
		n.write(0, 30, 1000)
		n.loseDisk(0)
		stop()
		n.stopServer(n.Servers[2])
		said := n.must(append([]string{"log", "recover", "propose", "--param", "copies=1"}, n.status(0)...)...)
		require.Contains(t, said, "a log server was not read")
		require.Regexp(t, "may be lost|are lost", said)

		said = n.recover(n.status(0, n.export(n.Servers[2].Home)...), 0)
		require.Contains(t, said, "0 of the 1 members and 3 of the 3 log servers")
		require.Contains(t, said, "the log servers hold every acknowledged entry")
		n.startServer(n.Servers[2])
		n.startNode(0)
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
			n.reconfigure(0, "--engine", "paxos", "--add-server", n.Servers[0].Card, "--add-server", n.Servers[1].Card)
			n.write(0, 200, 1000)
			n.nodes[0].Terminate(t)
			require.NoError(t, os.CopyFS(n.at("copy"), os.DirFS(filepath.Join(home, "data"))))
			n.must("snapshot", "create", "--home", home, "--out", n.at("snapshot"))
			n.startNode(0)
			n.write(0, 20, 1000)
			n.reconfigure(0, "--param", "prefer=node0")
			n.write(0, 20, 1000)

			n.loseDisk(0)
			if kind == "copy" {
				require.NoError(t, os.Rename(n.at("copy"), filepath.Join(home, "data")))
			} else {
				n.must("snapshot", "restore", "--home", home, n.at("snapshot"))
			}
			require.Contains(t, n.recover(n.status(0), 0), "the log servers hold every acknowledged entry")
			n.startNode(0)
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
	n.loseDisk(0)
	home, file := n.Nodes[0].Home, n.at("genesis.json")
	require.NoError(t, os.Rename(filepath.Join(home, "genesis.json"), file))
	n.must("init", "--home", home, "--genesis", file)
	again := process.Launch(t, nil, exec.Command(process.Binary(t), "start", "--home", home))
	testenv.Eventually(t, "the disk is refused", func() bool { return strings.Contains(again.Stderr(), "know this node with another disk") })
	again.Kill()
	require.Contains(t, n.must("log", "recover", "status", "--home", home), "further  entries")

	for _, name := range []string{"data", "genesis.json", "node.key"} {
		require.NoError(t, os.RemoveAll(filepath.Join(home, name)))
	}
	n.must("init", "--home", home, "--genesis", file, "--observer")
	t.Setenv("LEDGERD_PEER_LISTEN", testenv.FreeAddress(t))
	card := strings.TrimSpace(n.must("card", "--home", home, "--name", "heir"))
	t.Setenv("LEDGERD_PEER_LISTEN", "")
	heir, _, _ := strings.Cut(strings.TrimPrefix(card, "heir="), ",")
	for _, s := range n.Servers {
		n.stopServer(s)
		n.startServer(s, "LEDGERD_PEER_BOOTSTRAP="+heir)
	}
	require.Contains(t, n.recover(append(n.status(0), "--add", card, "--remove", "node0"), 0), "fence node0")
	_, address, _ := strings.Cut(heir, "@")
	t.Setenv("LEDGERD_PEER_LISTEN", address)
	n.startNode(0)
	n.verify(0)
	n.write(0, 10, 1000)
}

// TestRecoveryCrossesASealThatNoServerKnows: the member is lost right after a switch. The servers
// have voted in the new segment, but could not ask how the old one has ended.
func TestRecoveryCrossesASealThatNoServerKnows(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 1).run()
	n.write(0, 20, 1000)
	n.reconfigure(0, "--param", "prefer=node0")
	n.write(0, 20, 1000)
	n.loseDisk(0)
	n.stopServer(n.Servers[0])
	forgetEnds(t, n.Servers[0])
	n.startServer(n.Servers[0])
	n.await(n.Servers[0], epoch, 1)
	require.Contains(t, n.recover(n.status(0), 0), "of epoch 2 survive")
	n.startNode(0)
	n.verify(0)
}

// forgetEnds removes the chain from the store of a stopped server, as package logserver draws it.
func forgetEnds(t *testing.T, s *process.Server) {
	text, err := os.ReadFile(filepath.Join(s.Home, "genesis.json"))
	require.NoError(t, err)
	g, err := genesis.Parse(text)
	require.NoError(t, err)
	store, err := consensus.OpenStore(t.Context(), consensus.StoreOptions{Dir: filepath.Join(s.Home, "data", "log"), NetworkID: g.ID, Genesis: g.Spec(), Window: 1})
	require.NoError(t, err)
	require.NoError(t, store.EngineArea(0).Write(true, func(b *consensus.EngineBatch) error { return b.DeleteRange([]byte("z"), []byte("{")) }))
	require.NoError(t, store.Close())
}

// TestSurvivorCannotElect: of two members and two servers, one member was away for long. Then the
// other member and an unused server are lost. The two survivors have all writes, but are too few.
func TestSurvivorCannotElect(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 2, 2, "--param", "copies=2", "--param", "prefer=node0").run()
	n.write(0, 20, 1000)
	testenv.Retry(t, "node0 leads", func() error { return leads(t, n.Nodes[0].HTTP) })
	n.Servers[1].Kill()
	n.nodes[1].Terminate(t)
	n.write(0, 500, 10_000)
	n.loseDisk(0)

	said := n.recover(append(n.status(1), "--param", "prefer="), 1)
	require.Contains(t, said, "1 of the 2 members and 1 of the 2 log servers of epoch 1 survive: acknowledged entries after")
	require.Contains(t, said, "node1 has read the slots of server0")
	require.Contains(t, said, "fence node0")
	n.startNode(1)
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
		n.nodes[1].Terminate(t)
		n.write(0, 50, 1000)
		n.loseDisk(0)
		server.Kill()
		require.Contains(t, n.recover(n.status(1), 1), "may be lost")
		n.startNode(1)
		before := maps.Clone(n.acked)
		n.write(1, since, 1000)
		n.acked = before

		file := n.export(server.Home)
		n.startServer(server)
		n.says(server, "slots of epoch 1, and a recovery has gone on without this server")
		testenv.Eventually(t, "the server has decided what to remove", func() bool { return strings.Contains(server.Stderr(), "keep its data") })
		n.nodes[1].Terminate(t)
		_, stderr, code := process.Run(t, process.Binary(t), append([]string{"log", "recover", "status", "--home", n.Nodes[1].Home}, file...)...)
		require.NotZero(t, code)
		require.Contains(t, stderr, "add --epoch 1")

		said := n.recover(n.status(1, "--epoch", "1"), 1)
		require.Contains(t, said, "replaces an earlier recovery of epoch 1")
		require.NotRegexp(t, "nothing is lost|--vouch|brings back no entry", said)
		n.startNode(1)
		n.verify(1)
		n.write(1, 10, 1000)

		n.reconfigure(1, "--engine", "raft")
		n.says(server, "may be turned off")
		n.nodes[1].Terminate(t)
		_, stderr, _ = process.Run(t, process.Binary(t), "log", "recover", "status", "--home", n.Nodes[1].Home, "--epoch", "1")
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
		n.stopServer(late)
		n.write(0, 20, 1000)
		n.startServer(late)
		testenv.Eventually(t, "the server gets slots", func() bool { n.write(0, 20, 1000); return n.metric(late, slots) > 3 })
		n.loseDisk(0)
		late.Kill()
		n.recover(n.status(0), 0)
		n.startNode(0)
		before := maps.Clone(n.acked)
		n.write(0, 5, 1000)
		n.acked = before
		if n.nodes[0].Terminate(t); empty {
			n.loseDisk(0)
		}
		said := n.recover(n.status(0, append(n.export(late.Home), "--epoch", "1")...), 0)
		require.Contains(t, said, "the slots of server2 come only from a file")
		n.startServer(late)
		n.startNode(0)
		n.verify(0)
		n.write(0, 10, 1000)
	}
}

// TestOldFileHidesNoServer: a recovery reads a running server, although it has an export of it.
func TestOldFileHidesNoServer(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 1, 1).run()
	n.write(0, 10, 1000)
	n.stopServer(n.Servers[0])
	old := n.export(n.Servers[0].Home)
	n.startServer(n.Servers[0])
	n.write(0, 30, 1000)
	n.loseDisk(0)
	require.NotContains(t, n.recover(n.status(0, old...), 0), "only from a file")
	n.startNode(0)
	n.verify(0)
}

// TestSurvivorsSlotsAreMerged: two of five members survive. A proposal needs the slots of both.
func TestSurvivorsSlotsAreMerged(t *testing.T) {
	testenv.Shard(t, "paxos")
	n := newNetwork(t, 5, 0).run()
	stop := n.load(3)
	n.write(4, 50, 1000)
	for _, node := range n.nodes { // all at once
		require.NoError(t, node.Cmd.Process.Signal(syscall.SIGKILL))
	}
	stop()
	for _, node := range n.nodes {
		node.Kill()
	}
	_, stderr, code := process.Run(t, process.Binary(t), slices.Concat([]string{"log", "recover", "propose"}, n.status(3), n.status(4))...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "log recover export")

	third, fourth := n.export(n.Nodes[3].Home), n.export(n.Nodes[4].Home)
	require.Contains(t, n.recover(slices.Concat(n.status(3, fourth...), n.status(4, third...)), 3, 4), "2 of the 5 members of epoch 1 survive")
	var starting sync.WaitGroup
	starting.Go(func() { n.startNode(3) })
	n.startNode(4)
	starting.Wait()
	n.verify(3) // each write was acknowledged by a survivor, which had applied it
	n.verify(4)
}

func leads(t *testing.T, url string) error {
	log := logapi.NewClient(url, jsonrpc.ClientOptions{})
	defer log.Close()
	status, err := log.Status(t.Context())
	if err == nil && !status.Loglet.Leads {
		err = errors.New("it follows")
	}
	return err
}
