package rpc

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/test/testenv"
)

// TestVerify: the answer has the last verified block, and an error names the bad block.
func TestVerify(t *testing.T) {
	n := startNode(t, Options{TraceTimeout: 50 * time.Millisecond})
	c := n.dial(t, "http")
	for nonce := range uint64(3) {
		n.mine(alice.transfer(nonce))
	}
	verify := func(args ...any) (v ledgerVerification) {
		require.NoError(t, json.Unmarshal(call(t, c, "ledger_verify", args...), &v))
		return v
	}
	v := verify("0x1", "latest")
	require.EqualValues(t, 3, v.ToBlock)
	require.EqualValues(t, 3, v.Executed)
	require.Equal(t, n.CurrentHeader().Hash(), v.BlockHash)
	require.Zero(t, verify("earliest", "0x2", false).Executed)

	n.stallAfter = 2
	require.EqualValues(t, 2, verify("0x1", "latest").ToBlock)
	_, message, _ := callError(t, c, "ledger_verify", "0x3", "latest")
	require.Equal(t, query.ErrTimeout.Error(), message)

	n.badBlock = 2
	code, message, data := callError(t, c, "ledger_verify", "0x1", "latest")
	require.Equal(t, jsonrpc.CodeDefault, code)
	require.Contains(t, message, "block 2 ("+must(n.BlockByNumber(t.Context(), 2)).Hash().Hex()+")")
	require.Equal(t, map[string]any{"blockNumber": "0x2", "blockHash": must(n.BlockByNumber(t.Context(), 2)).Hash().Hex()}, data)

	for _, args := range [][]any{{"0x2", "0x1"}, {"0x1", "0x9"}} {
		code, _, _ = callError(t, c, "ledger_verify", args...)
		require.Equal(t, jsonrpc.CodeInvalidParams, code)
	}
}

// TestVerifyOnDisk is TestVerify with a ledger on disk.
func TestVerifyOnDisk(t *testing.T) {
	testenv.NotShort(t)
	l := newLongChain(t, Options{TraceTimeout: time.Hour}) // at its time limit, the method reports fewer blocks
	l.grow(t, 150)
	var v ledgerVerification
	require.NoError(t, json.Unmarshal(call(t, l.client, "ledger_verify", "earliest", "latest"), &v))
	head := l.CurrentHeader()
	require.EqualValues(t, head.Number.Uint64(), v.ToBlock)
	require.EqualValues(t, head.Number.Uint64(), v.Executed)
	require.Equal(t, head.Hash(), v.BlockHash)
	require.Less(t, v.StateRoots, v.Executed, "tries of old states are not kept")
	require.Zero(t, v.LogEntries, "this server has no log")
}
