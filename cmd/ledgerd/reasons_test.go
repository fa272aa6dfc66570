package main

import (
	"encoding/json"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/node/devkeys"
)

// withFailingContracts gives a node a contract that reverts with its call data, and returns a second
// one that calls it and passes the revert on.
func withFailingContracts(p *daemon) (outer common.Address) {
	p.ask("hardhat_setCode", common.Address{19: 0xaa}, "0x365f5f37"+"365ffd")
	p.ask("hardhat_setCode", common.Address{19: 0xbb}, "0x365f5f37"+"5f5f365f5f60aa5af1"+"3d5f5f3e"+"3d5ffd")
	return common.Address{19: 0xbb}
}

// TestNamesOfCustomErrors: with the artifacts, the message has the text of `hardhat node`, also for
// the error of an inner call.
func TestNamesOfCustomErrors(t *testing.T) {
	const declared = `[{"type": "error", "name": "NotoInvalidOutput", "inputs": [{"type": "bytes2"}, {"type": "address"}, {"type": "uint8[]"},
		{"type": "bytes"}, {"type": "tuple", "components": [{"name": "a", "type": "int256"}, {"name": "b", "type": "string"}, {"name": "c", "type": "bool"}]}]}]`
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Noto.json"), []byte(`{"contractName": "Noto", "deployedBytecode": "0x365f5f37365ffd", "abi": `+declared+`}`), 0o600))
	parsed, err := abi.JSON(strings.NewReader(declared))
	require.NoError(t, err)
	custom, from := parsed.Errors["NotoInvalidOutput"], devkeys.Accounts()[0].Address
	arguments, err := custom.Inputs.Pack([2]byte{0, 0xab}, from, []uint8{1, 2}, []byte{}, struct {
		A *big.Int
		B string
		C bool
	}{big.NewInt(-5), "text", true})
	require.NoError(t, err)

	p := spawnDev(t, "--manner", "hardhat", "--artifacts", dir)
	tx := map[string]any{"from": from, "to": withFailingContracts(p), "gas": "0x100000", "data": hexutil.Bytes(append(custom.ID[:4:4], arguments...))}
	for _, method := range []string{"eth_call", "eth_estimateGas", "eth_sendTransaction"} {
		require.Contains(t, p.refusal(method, tx), `reverted with custom error 'NotoInvalidOutput("0x00ab", "`+from.Hex()+`", [1, 2], "0x", [-5, "text", true])'`)
	}
	for _, size := range []int{3, 4} {
		tx["data"] = hexutil.Bytes(custom.ID[:size])
		require.Contains(t, p.refusal("eth_call", tx), "an unrecognized custom error")
	}
}

// TestWhatBlockscoutReads: no failed frame has a result of null, each revert has its output, and
// Besu's method lists the pool.
func TestWhatBlockscoutReads(t *testing.T) {
	p, from := spawnDev(t), devkeys.Accounts()[0].Address
	results := func(to any, data string) (all []string) {
		receipt := p.send(map[string]any{"from": from, "to": to, "gas": "0x100000", "data": data})
		var replay struct{ Trace []map[string]json.RawMessage }
		require.NoError(t, json.Unmarshal([]byte(p.ask("trace_replayTransaction", receipt.TxHash, []string{"trace"})), &replay))
		for _, frame := range replay.Trace {
			require.NotEmpty(t, frame["error"])
			all = append(all, strings.Replace(string(frame["result"]), hexutil.EncodeUint64(receipt.GasUsed), "all", 1))
		}
		return all
	}
	require.Equal(t, []string{`{"gasUsed":"all","output":"0x2a"}`, `{"gasUsed":"0x13","output":"0x2a"}`}, results(withFailingContracts(p), "0x2a"))
	require.Equal(t, []string{`{"gasUsed":"all","output":"0x00"}`}, results(nil, "0x60015ffd"), "a constructor")
	require.Equal(t, []string{""}, results(nil, "0xfe"), "no revert")

	require.Equal(t, "[]", p.ask("txpool_besuPendingTransactions"))
	p.ask("evm_setAutomine", false)
	var waiting []string
	for _, nonce := range []string{"0x3", "0x9"} {
		hash := p.ask("eth_sendTransaction", map[string]any{"from": from, "to": from, "nonce": nonce})
		waiting = append(waiting, p.ask("eth_getTransactionByHash", json.RawMessage(hash)))
	}
	require.JSONEq(t, "["+strings.Join(waiting, ",")+"]", p.ask("txpool_besuPendingTransactions", 512))
	require.JSONEq(t, "["+waiting[0]+"]", p.ask("txpool_besuPendingTransactions", 1))
}
