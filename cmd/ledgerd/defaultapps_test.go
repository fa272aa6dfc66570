package main

import (
	"bytes"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/raft"
	"ledgerd/node"
	"ledgerd/node/home"
)

// TestDefaultApps: without --apps, a program without the ledger makes an open network with the
// program's own applications.
func TestDefaultApps(t *testing.T) {
	var stderr bytes.Buffer
	c := cli.Console{
		Program: node.Program{Name: "countd", Apps: []apps.Kind{counter.Kind()}, Engines: []engine.Kind{local.Kind(), raft.Kind()}},
		Stdout:  io.Discard, Stderr: &stderr, Getenv: func(string) string { return "" },
	}
	single, net := filepath.Join(t.TempDir(), "node"), filepath.Join(t.TempDir(), "net")
	for dir, args := range map[string][]string{
		single:                      {"init", "--home", single},
		filepath.Join(net, "node0"): {"testnet", "init", "--dir", net, "--nodes", "1"},
	} {
		require.Equal(t, cli.ExitOK, c.Run(t.Context(), args), "%v: %s", args, &stderr)
		opts, err := c.LoadHome(home.Home(dir))
		require.NoError(t, err)
		require.Equal(t, []string{counter.App}, slices.Sorted(maps.Keys(opts.Genesis.Spec().Apps)), args)
	}
}

// TestTightClock: the default for a proposer's clock changes with the ledger's rules, not with the binary.
func TestTightClock(t *testing.T) {
	for rules, want := range map[uint32]bool{0: false, 6: false, 7: true} {
		require.Equal(t, want, program().Catalog().TightClock(consensus.Spec{Rules: map[string]uint32{"ledger": rules, "kv": 9}}))
	}
}
