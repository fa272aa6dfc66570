package rpc

import (
	"encoding/binary"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"
)

// clockCode returns four words: TIMESTAMP, NUMBER, BASEFEE and BLOCKHASH(NUMBER-1). If the calldata
// has a word, it reverts unless TIMESTAMP has reached that value.
var clockCode = []byte{
	0x5f, 0x35, 0x42, 0x10, 0x60, 0x1f, 0x57, // TIMESTAMP LT CALLDATALOAD(0) JUMPI 1f
	0x42, 0x5f, 0x52, // MSTORE(0, TIMESTAMP)
	0x43, 0x60, 0x20, 0x52, // MSTORE(32, NUMBER)
	0x48, 0x60, 0x40, 0x52, // MSTORE(64, BASEFEE)
	0x60, 0x01, 0x43, 0x03, 0x40, 0x60, 0x60, 0x52, // MSTORE(96, BLOCKHASH(NUMBER-1))
	0x60, 0x80, 0x5f, 0xf3, // RETURN(0, 128)
	0x00,
	0x5b, 0x5f, 0x5f, 0xfd, // 1f: REVERT
}

var clockAddress = common.HexToAddress("0xc10c000000000000000000000000000000000001")

// TestContextOfCalls checks in which block each method executes. The head of the test chain is
// years old, as on an idle chain, and a message that is valid now must not be refused because of
// that.
func TestContextOfCalls(t *testing.T) {
	n := startNode(t, Options{})
	block := n.mine(alice.transfer(0))
	c := n.dial(t, "http")
	start := uint64(time.Now().Unix())
	state := map[string]any{clockAddress.Hex(): map[string]any{"code": hexutil.Bytes(clockCode)}}
	message := func(unlock uint64) map[string]any {
		return map[string]any{"from": alice.address, "to": clockAddress, "input": hexutil.Bytes(common.LeftPadBytes(binary.BigEndian.AppendUint64(nil, unlock), 32))}
	}
	type clock struct {
		seconds, number, baseFee uint64
		parent                   common.Hash
	}
	read := func(words []byte) clock {
		require.Len(t, words, 128)
		word := func(i int) uint64 { return binary.BigEndian.Uint64(words[32*i+24:]) }
		return clock{word(0), word(1), word(2), common.Hash(words[96:])}
	}
	head := clock{block.Time(), 1, 0, block.ParentHash()}
	next := func(got clock) {
		t.Helper()
		require.GreaterOrEqual(t, got.seconds, start)
		require.LessOrEqual(t, got.seconds, uint64(time.Now().Unix()))
		require.Equal(t, clock{got.seconds, 2, 0, block.Hash()}, got)
	}
	ofHead := []any{"latest", "safe", "finalized", "0x1", map[string]any{"blockHash": block.Hash()}}

	// Calls: the named block's context, as in go-ethereum.
	for _, ref := range ofHead {
		var words hexutil.Bytes
		require.NoError(t, json.Unmarshal(call(t, c, "eth_call", message(0), ref, state), &words))
		require.Equal(t, head, read(words), "%v", ref)
	}
	var words hexutil.Bytes
	require.NoError(t, json.Unmarshal(call(t, c, "eth_call", message(start), "pending", state), &words))
	next(read(words))
	var simulated []struct {
		Number, Timestamp hexutil.Uint64
		Calls             []struct{ ReturnData hexutil.Bytes }
	}
	blocks := map[string]any{"blockStateCalls": []any{map[string]any{"stateOverrides": state, "calls": []any{message(start)}}}}
	require.NoError(t, json.Unmarshal(call(t, c, "eth_simulateV1", blocks, "pending"), &simulated))
	next(read(simulated[0].Calls[0].ReturnData))
	require.JSONEq(t, `[]`, string(call(t, c, "eth_getBlockReceipts", "pending")))

	// A message that is about to be sent runs in the next block, whatever the client calls the
	// head.
	for _, ref := range append(slices.Clone(ofHead), "pending") {
		require.Regexp(t, `^"0x[1-9a-f]`, string(call(t, c, "eth_estimateGas", message(start), ref, state)), "%v", ref)
		require.NotContains(t, string(call(t, c, "eth_createAccessList", message(start), ref, state)), "error", "%v", ref)
	}
	err := c.Call(new(json.RawMessage), "eth_estimateGas", message(start), "earliest", state)
	require.ErrorContains(t, err, "execution reverted", "the genesis block has its own time")
	err = c.Call(new(json.RawMessage), "eth_estimateGas", message(start+1000), "latest", state)
	require.ErrorContains(t, err, "execution reverted", "it is locked for a while")

	// The pending block shows the values that such a call sees.
	var pending struct {
		Number, Timestamp, GasLimit hexutil.Uint64
		ParentHash, StateRoot       common.Hash
		BaseFeePerGas               *hexutil.Big
		Transactions                []common.Hash
	}
	require.NoError(t, json.Unmarshal(call(t, c, "eth_getBlockByNumber", "pending", false), &pending))
	next(clock{uint64(pending.Timestamp), uint64(pending.Number), 0, pending.ParentHash})
	require.Equal(t, block.Root(), pending.StateRoot)
	require.Equal(t, uint64(testGasLimit), uint64(pending.GasLimit))
	require.Equal(t, n.BaseFee(), pending.BaseFeePerGas.ToInt())
	require.Empty(t, pending.Transactions)
	require.Equal(t, `"0x0"`, string(call(t, c, "eth_getBlockTransactionCountByNumber", "pending")))
	require.Equal(t, `null`, string(call(t, c, "eth_getHeaderByNumber", "pending")))
}
