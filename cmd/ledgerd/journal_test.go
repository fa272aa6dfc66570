package main

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node/devkeys"
)

// A development chain keeps its waiting transactions, but not the ones that evm_revert has undone.
func TestJournalOfADevelopmentChain(t *testing.T) {
	dev := []string{"dev", "--datadir", filepath.Join(t.TempDir(), "chain"), "--http", "127.0.0.1:0"}
	p, from := spawn(t, nil, dev...), devkeys.Accounts()[0].Address
	var snapshot string
	require.NoError(t, p.Client.Client().Call(&snapshot, "evm_snapshot"))
	p.send(map[string]any{"from": from, "to": from})
	require.Equal(t, `true`, p.ask("evm_revert", snapshot))
	p.ask("evm_setAutomine", false)
	p.ask("eth_sendTransaction", map[string]any{"from": from, "to": from, "nonce": "0x5"})
	require.Equal(t, -1, p.signal(syscall.SIGKILL))

	p = spawn(t, nil, dev...)
	require.JSONEq(t, `{"pending":"0x0","queued":"0x1"}`, p.ask("txpool_status"))
}
