package main

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node/devkeys"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// TestReadAtomicEntries: `log read` shows the parts and the outcome of a commit and of a refusal.
func TestReadAtomicEntries(t *testing.T) {
	t.Parallel()
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0")
	c := logapi.NewClient(p.URL, jsonrpc.ClientOptions{})
	defer c.Close()
	chain, err := p.Client.ChainID(t.Context())
	require.NoError(t, err)
	pay := func(nonce uint64) (logapi.Committed, error) {
		return c.Commit(t.Context(), map[string]any{
			"ledger": signTransfer(t, devkeys.Accounts()[0].Key, chain, nonce, devkeys.Accounts()[1].Address),
			"kv":     json.RawMessage(`{"compare":[{"key":"cGFpZA==","target":"VERSION","version":0}],"success":[{"requestPut":{"key":"cGFpZA=="}}]}`),
		})
	}
	read := func(lsn logapi.Quantity, flags ...string) string {
		return must(t, append([]string{"log", "read", "--rpc", p.URL, "--from", fmt.Sprint(lsn), "--limit", "1"}, flags...)...)
	}
	done, err := pay(0)
	require.NoError(t, err)
	require.Regexp(t, `^lsn=\d+ .* app=kv\+ledger .*\n  transaction 0: committed\n    kv: put "paid", and 1 more\n    ledger: .+\n  block 1\n$`, read(done.LSN))

	_, err = pay(1)
	refusal, ok := logapi.RefusalOf(err)
	require.True(t, ok, err)
	require.Regexp(t, `\n  transaction 0: refused by kv\n    kv: .+\n    ledger: .+\n  skipped 0x[0-9a-f]{64}: .+\n$`, read(*refusal.LSN))
	var e struct {
		Payload logapi.Bytes
		Atomic  logapi.AtomicSummary
	}
	require.NoError(t, json.Unmarshal([]byte(read(*refusal.LSN, "--json")), &e))
	require.NotEmpty(t, e.Payload)
	require.Equal(t, []string{"kv"}, e.Atomic.Transactions[0].RefusedBy)
}
