package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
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
