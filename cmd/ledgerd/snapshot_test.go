package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/node/offline"
	"ledgerd/test/testenv"
)

// TestSnapshotCommands makes a node from the snapshot of a stopped node. The new node serves the
// same head and makes further blocks. The test also checks the exit codes of errors.
func TestSnapshotCommands(t *testing.T) {
	testenv.NotShort(t)
	dir := t.TempDir()
	first, second, other := filepath.Join(dir, "first"), filepath.Join(dir, "second"), filepath.Join(dir, "other")
	file := filepath.Join(dir, "node.snapshot")
	ports := []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}
	must(t, "init", "--home", first)
	must(t, "init", "--home", second, "--genesis", filepath.Join(first, "genesis.json"))
	p := spawn(t, ports, "start", "--home", first)
	p.transfer(3)
	t.Setenv("LEDGERD_RPC_LISTEN", "127.0.0.1:0") // so the command cannot ask the running node
	_, stderr, code := once(t, "snapshot", "create", "--home", first, "--out", file)
	require.Equal(t, int(cli.ExitInUse), code, stderr)
	want := p.head()
	require.Zero(t, p.signal(syscall.SIGTERM))

	stdout, stderr, code := once(t, "snapshot", "create", "--home", first, "--out", file, "--json")
	require.Zero(t, code, stderr)
	var made offline.Made
	require.NoError(t, json.Unmarshal([]byte(stdout), &made))
	require.Equal(t, want.Hash().Hex(), made.Hash)
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, made.Size, info.Size())
	_, stderr, code = once(t, "snapshot", "create", "--home", first, "--out", file)
	require.Equal(t, int(cli.ExitCannotMake), code, stderr)

	stdout, stderr, code = once(t, "snapshot", "restore", "--home", second, file, "--json")
	require.Zero(t, code, stderr)
	var restored offline.Restored
	require.NoError(t, json.Unmarshal([]byte(stdout), &restored))
	require.Equal(t, []any{made.LSN, made.Block, made.Head, false}, []any{restored.LSN, restored.Block, restored.Head, restored.Observer})
	_, stderr, code = once(t, "snapshot", "restore", "--home", second, file)
	require.Equal(t, int(cli.ExitCannotMake), code, stderr)

	p = spawn(t, ports, "start", "--home", second)
	require.Equal(t, want.Hash(), p.head().Hash())
	p.transfer(2)
	require.Equal(t, want.Number.Uint64()+2, p.head().Number.Uint64())
	require.Zero(t, p.signal(syscall.SIGTERM))
	http.DefaultClient.CloseIdleConnections()

	_, stderr, code = once(t, "init", "--home", other, "--chain-id", "4242")
	require.Zero(t, code, stderr)
	_, stderr, code = once(t, "snapshot", "restore", "--home", other, file)
	require.Equal(t, int(cli.ExitMismatch), code, stderr)
	data, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, data[:len(data)-1], 0o600))
	_, stderr, code = once(t, "snapshot", "restore", "--home", other, file)
	require.Equal(t, int(cli.ExitData), code, stderr)
}
