package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/home"
)

// TestInitObserver: `init` makes the home of a node that is not in the genesis only with
// --observer. The home has no log, so the node cannot vote.
func TestInitObserver(t *testing.T) {
	dir := t.TempDir()
	net, h := filepath.Join(dir, "net"), home.Home(filepath.Join(dir, "observer"))
	must(t, "testnet", "init", "--dir", net, "--nodes", "2", "--engine", "raft")
	genesis := filepath.Join(net, "node0", "genesis.json")
	_, stderr, code := command(t, "init", "--home", string(h), "--genesis", genesis)
	require.Equal(t, cli.ExitNotMember, code, stderr)
	require.False(t, h.Exists())
	must(t, "init", "--home", string(h), "--genesis", genesis, "--observer")
	require.True(t, h.Exists())
	require.NoDirExists(t, h.LogDir())
	_, stderr, code = command(t, "init", "--home", filepath.Join(dir, "alone"), "--observer")
	require.Equal(t, cli.ExitUsage, code, stderr)

	pinned := home.Home(filepath.Join(dir, "pinned"))
	_, stderr, code = command(t, "init", "--home", string(pinned), "--genesis", genesis, "--observer", "--checkpoint", "3")
	require.Equal(t, cli.ExitUsage, code, stderr)
	require.Contains(t, stderr, "peer.checkpoint")
	checkpoint := "3:" + strings.Repeat("5", 64)
	must(t, "init", "--home", string(pinned), "--genesis", genesis, "--observer", "--checkpoint", checkpoint)
	opts, _ := loadHome(t, string(pinned))
	require.Equal(t, checkpoint, opts.Config.Peer.Checkpoint)
}

// TestInitWithServers: `init` takes log servers, zones and the engine's parameters, and names the one
// reason for which it refuses them.
func TestInitWithServers(t *testing.T) {
	h := home.Home(filepath.Join(t.TempDir(), "a"))
	must(t, "keys", "new", h.NodeKey())
	must(t, "keys", "new", h.ConsensusKey())
	member := strings.TrimSpace(must(t, "card", "--home", string(h), "--name", "a", "--host", "10.0.0.1", "--zone", "east"))
	run := func(engine, param string) (string, cli.ExitCode) {
		_, stderr, code := command(t, "init", "--home", string(h), "--chain=false", "--apps", "kv", "--engine", engine, "--param", param,
			"--member", member, "--server", "s="+strings.Repeat("ab", 32)+"@10.0.0.2:9000,zone=west")
		return stderr, code
	}
	for _, tt := range []struct{ engine, param, want string }{
		{"raft", "copies=", "engine raft has no log servers; leave out s, or use --engine paxos"},
		{"paxos", "copies=0", "engine paxos: copies=0: want a number from 1 to 2, the number of acceptors"},
		{"paxos", "copies", `--param "copies": want NAME=VALUE`},
	} {
		stderr, code := run(tt.engine, tt.param)
		require.Equal(t, cli.ExitUsage, code, stderr)
		require.Equal(t, "ledgerd: "+tt.want+"\n", stderr)
	}
	stderr, code := run("paxos", "zones=2")
	require.Zero(t, code, stderr)
	text, err := os.ReadFile(h.Genesis())
	require.NoError(t, err)
	g, err := network.Parse(text)
	require.NoError(t, err)
	require.Equal(t, consensus.Quorums{Copies: 2, Zones: 2}, g.Spec().Quorums)
}
