package rpc

import (
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/rpc/registry"
)

// upload sends a file to the registry.
func (n *testNode) upload(t *testing.T, body string, header map[string]string) (status int, answer string) {
	t.Helper()
	status, _, answer = n.do(t, exchange{"POST", "/registry", body, header})
	return status, answer
}

// TestRegistry names a contract by its artifact, after it was deployed.
func TestRegistry(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	artifact, err := os.ReadFile("../contracts/artifacts/Token.json")
	require.NoError(t, err)
	var compiled struct{ Bytecode, DeployedBytecode hexutil.Bytes }
	require.NoError(t, json.Unmarshal(artifact, &compiled))
	word := func(n int64) []byte { return common.BigToHash(big.NewInt(n)).Bytes() }
	arguments := append(append(append(word(96), word(160)...), word(1000)...), append(append(word(1), common.RightPadBytes([]byte("T"), 32)...), append(word(1), common.RightPadBytes([]byte("T"), 32)...)...)...)
	block := n.mine(alice.sign(&types.DynamicFeeTx{
		ChainID: big.NewInt(testChainID), Gas: 2_000_000, GasFeeCap: big.NewInt(params.GWei), GasTipCap: new(big.Int), Data: append(compiled.Bytecode, arguments...),
	}))
	token := must(n.ReceiptsByHash(t.Context(), block.Hash()))[0].ContractAddress

	var info struct {
		Known, Exact bool
		Name, Match  string
		ABI          []any
	}
	require.NoError(t, c.Call(&info, "ledger_contract", token))
	require.False(t, info.Known)
	status, answer := n.upload(t, string(artifact), nil)
	require.Equal(t, 200, status, answer)
	require.JSONEq(t, `{"added":["src/Token.sol:Token"],"known":[]}`, answer)
	require.NoError(t, c.Call(&info, "ledger_contract", token))
	require.True(t, info.Known && info.Exact)
	require.Equal(t, "Token", info.Name)
	require.Equal(t, "compiler output matches", info.Match)
	require.NotEmpty(t, info.ABI)

	// Before its creation there was nothing.
	require.Equal(t, "null", string(call(t, c, "ledger_contract", token, "0x0")))
	require.JSONEq(t, fmt.Sprintf(`{"%s":{"contract":"Token","isContract":true}}`, strings.ToLower(token.Hex())), string(call(t, c, "ledger_names", []common.Address{token, alice.address})))
	require.Equal(t, `false`, string(call(t, c, "ledger_setContract", token, "Fake", json.RawMessage(`[]`))))

	for _, tc := range []struct {
		name   string
		body   string
		header map[string]string
		status int
	}{
		{"no artifact", "{}", nil, 422},
		{"source", "contract A {}", map[string]string{"Content-Type": "text/plain"}, 200},
		{"long source", strings.Repeat(" ", 4<<20+1), map[string]string{"Content-Type": "text/plain"}, 413},
		{"other page", string(artifact), map[string]string{"Origin": "https://evil.example"}, 403},
	} {
		status, answer := n.upload(t, tc.body, tc.header)
		require.Equal(t, tc.status, status, "%s: %s", tc.name, answer)
	}
	status, _, _ = n.do(t, exchange{"GET", "/registry", "", nil})
	require.Equal(t, 405, status)
}

// TestRegistryArguments: invalid and excessive arguments are refused.
func TestRegistryArguments(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	for _, tc := range []struct {
		method string
		args   []any
	}{
		{"ledger_names", []any{make([]common.Address, 501)}},
		{"ledger_signatures", []any{make([]hexutil.Bytes, 501)}},
		{"ledger_setName", []any{alice.address, strings.Repeat("ä", registry.MaxLabelLength+1)}},
		{"ledger_setContract", []any{alice.address, "Alice", json.RawMessage(`[]`)}},
		{"ledger_setContract", []any{emitter, "", json.RawMessage(`[]`)}},
		{"ledger_setContract", []any{emitter, "Emitter", json.RawMessage(`{}`)}},
	} {
		code, message, _ := callError(t, c, tc.method, tc.args...)
		require.Equal(t, -32602, code, "%s: %s", tc.method, message)
	}
}

// TestImplementation finds the contract behind proxies and delegating accounts.
func TestImplementation(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	clone := common.FromHex(fmt.Sprintf("363d3d373d3d3d363d73%x5af43d82803e903d91602b57fd5bf3", emitter[:])) // ERC-1167
	// PUSH1 length, DUP1, PUSH1 9, RETURNDATASIZE, CODECOPY, RETURNDATASIZE, RETURN
	deploy := append(common.FromHex(fmt.Sprintf("60%02x8060093d393df3", len(clone))), clone...)
	authorization, err := types.SignSetCode(delegator.key, types.SetCodeAuthorization{ChainID: *uint256.NewInt(testChainID), Address: emitter})
	require.NoError(t, err)
	block := n.mine(
		alice.sign(&types.DynamicFeeTx{ChainID: big.NewInt(testChainID), Gas: 200_000, GasFeeCap: big.NewInt(params.GWei), GasTipCap: new(big.Int), Data: deploy}),
		alice.sign(&types.SetCodeTx{ChainID: uint256.NewInt(testChainID), Nonce: 1, To: pauper.address, Gas: 100_000,
			GasFeeCap: uint256.NewInt(params.GWei), GasTipCap: uint256.NewInt(1), AuthList: []types.SetCodeAuthorization{authorization}}),
	)
	proxy := must(n.ReceiptsByHash(t.Context(), block.Hash()))[0].ContractAddress
	for _, account := range []common.Address{proxy, delegator.address} {
		var info struct{ Implementation *common.Address }
		require.NoError(t, c.Call(&info, "ledger_contract", account))
		require.Equal(t, &emitter, info.Implementation, "%v", account)
	}
	var info struct{ Implementation *common.Address }
	require.NoError(t, c.Call(&info, "ledger_contract", contracts.PermissionsAddress))
	require.Nil(t, info.Implementation)
}
