package rpc

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// ownSchemas returns the compiled result schemas of the node's own document, by method.
func (n *testNode) ownSchemas(t *testing.T) schemas {
	t.Helper()
	raw, err := json.Marshal(n.server.document())
	require.NoError(t, err)
	document, err := jsonschema.UnmarshalJSON(strings.NewReader(string(raw)))
	require.NoError(t, err)
	compiler := jsonschema.NewCompiler()
	require.NoError(t, compiler.AddResource("own:doc", document))
	out := make(schemas)
	for i, m := range document.(map[string]any)["methods"].([]any) {
		name := m.(map[string]any)["name"].(string)
		out[name], err = compiler.Compile("own:doc#/methods/" + json.Number(itoa(i)).String() + "/result/schema")
		require.NoError(t, err, name)
		for j := range m.(map[string]any)["params"].([]any) {
			_, err := compiler.Compile("own:doc#/methods/" + itoa(i) + "/params/" + itoa(j) + "/schema")
			require.NoError(t, err, name)
		}
	}
	return out
}

func itoa(i int) string { b, _ := json.Marshal(i); return string(b) }

// TestDiscover: the document is available under both names and on every transport, and describes
// exactly the served methods.
func TestDiscover(t *testing.T) {
	n := startNode(t, Options{Version: "v1.2.3"}, jsonrpc.Options{Namespaces: []string{"eth", "net", "log", "ledger"}})
	var doc openRPC
	require.NoError(t, json.Unmarshal(call(t, n.dial(t, "http"), "rpc_discover"), &doc))
	require.Equal(t, "1.3.2", doc.OpenRPC)
	require.Equal(t, "v1.2.3", doc.Info.Version)
	for _, scheme := range []string{"http", "ws"} {
		c := n.dial(t, scheme)
		require.JSONEq(t, string(call(t, c, "rpc_discover")), string(call(t, c, "rpc.discover")), scheme)
		code, _, _ := callError(t, c, "rpc.other")
		require.Equal(t, -32601, code)
	}
	_, _, body := n.do(t, exchange{"POST", "/", `[` + chainIDRequest + `,{"params":[],"method"` + "\n : " + `"rpc.discover","id":2,"jsonrpc":"2.0"}]`, nil})
	require.Contains(t, body, `"openrpc":"1.3.2"`)
	_, _, body = n.do(t, exchange{"POST", "/", `{"jsonrpc":"2.0","id":1,"method":"web3_sha3","params":["\"method\":\"rpc.discover\""]}`, nil})
	require.NotContains(t, body, "openrpc")

	c := n.dial(t, "http")
	described := make(map[string]openRPCMethod)
	for _, m := range doc.Methods {
		require.NotContains(t, described, m.Name)
		described[m.Name] = m
		if _, name, _ := strings.Cut(m.Name, "_"); name == "subscribe" || name == "unsubscribe" {
			// Only by websocket, which go-ethereum's client does not allow.
			continue
		}
		err := c.Call(new(json.RawMessage), m.Name, "no argument is like this", "or", "this", "one", "and", "there are never", "so many")
		require.Error(t, err, m.Name)
		require.NotContains(t, err.Error(), "does not exist", m.Name)
	}
	for _, absent := range []string{"web3_sha3", "txpool_status", "eth_newHeads", "eth_register", "rpc_serve", "rpc_register"} {
		require.NotContains(t, described, absent)
		require.ErrorContains(t, c.Call(new(any), absent), "does not exist")
	}
	require.Contains(t, described["eth_subscribe"].Description, "newHeads: Announces the header of every new block.")

	call := described["eth_call"]
	require.Equal(t, "Executes a message on the state after a block (default: the head) and returns the result.", call.Summary)
	var params []string
	for _, p := range call.Params {
		params = append(params, p.Name)
	}
	require.Equal(t, []string{"args", "ref", "overrides", "blockOverrides"}, params)
	require.True(t, call.Params[0].Required)
	require.False(t, call.Params[1].Required)
	require.NotContains(t, doc.Components.Schemas["CallArgsArgument"], "required")
}

// TestOwnNamespacesAreAsDescribed checks the answers of methods that no other specification has.
func TestOwnNamespacesAreAsDescribed(t *testing.T) {
	testenv.NotShort(t)
	n := startNode(t, Options{Network: fakeNetwork(2)})
	tx := n.mine(alice.transfer(0)).Transactions()[0]
	n.apply(alice.transfer(1), tx) // the ledger skips the duplicate
	require.NoError(t, n.Drain(t.Context()))
	own, c, recorded := n.ownSchemas(t), n.dial(t, "http"), newExchanges(n)
	// See TestReconfiguration, package node, test/etcd, test/access and test/outside.
	checked := map[string]bool{"log_reconfigure": true, "log_import": true, "log_commit": true, "log_readSnapshot": true, "log_readClosedFile": true, "log_rehearse": true, "log_audit": true,
		"log_segmentEnd": true, "log_traffic": true}
	for _, tc := range []struct {
		method string
		args   []any
	}{
		{"admin_nodeInfo", nil},
		{"admin_peers", nil},
		{"admin_dropTransaction", []any{alice.transfer(9).Hash()}},
		{"ledger_transactionStatus", []any{tx.Hash()}},
		{"ledger_transactionStatus", []any{alice.transfer(9).Hash()}},
		{"ledger_permissions", []any{alice.address}},
		{"ledger_permissions", []any{alice.address, "0x1"}},
		{"ledger_parameters", nil},
		{"log_snapshots", nil},
		{"log_snapshot", nil},
		{"log_snapshots", nil},
		{"ledger_contract", []any{alice.address}},
		{"ledger_contract", []any{emitter}},
		{"ledger_sources", []any{emitter}},
		{"ledger_setContract", []any{emitter, "Emitter", json.RawMessage(`[{"type":"event","name":"Word","inputs":[]}]`)}},
		{"ledger_setName", []any{alice.address, "Alice"}},
		{"ledger_contract", []any{emitter, "latest"}},
		{"ledger_sources", []any{emitter}},
		{"ledger_names", []any{[]common.Address{alice.address, bob.address, emitter}}},
		{"ledger_signatures", []any{[]string{crypto.Keccak256Hash([]byte("Word()")).Hex(), "0x12345678"}}},
		{"ledger_genesisAccounts", nil},
		{"ledger_contracts", nil},
		{"ledger_contracts", []any{hexutil.Bytes(make([]byte, 12)), 1}},
		{"ledger_events", []any{map[string]any{"address": emitter}, nil, 1}},
		{"ledger_transactions", nil},
		{"ledger_transactions", []any{map[string]any{"kind": "call"}, hexutil.Bytes(make([]byte, 12)), 1}},
		{"ledger_addSignature", []any{"settle(uint256,address)"}},
		{"ledger_tokens", nil},
		{"ledger_token", []any{emitter}},
		{"ledger_token", []any{alice.address}},
		{"ledger_tokenDays", []any{emitter, 30}},
		{"ledger_transfers", []any{map[string]any{"token": emitter, "account": alice.address}}},
		{"ledger_holders", []any{emitter, nil, 1}},
		{"ledger_series", []any{"minute", genesisTime, genesisTime + 120}},
		{"ledger_search", []any{"1"}},
		{"ledger_search", []any{"emit"}},
		{"ledger_search", []any{emitter.Hex()[:9]}},
		{"ledger_verify", []any{"earliest", "latest"}},
		{"ledger_verify", []any{"0x1", "0x1", false}},
		{"log_tail", nil},
		{"log_tail", []any{"fast"}},
		{"log_read", []any{3, "0x5"}},
		{"log_segments", nil},
		{"log_status", nil},
		{"log_members", nil},
		{"log_progress", nil},
		{"log_backup", nil},
		{"log_entries", []any{3, "0x5"}},
		{"log_seek", []any{genesisTime * 1000}},
		{"log_reconfiguration", []any{9}},
		{"log_checkRequest", []any{logRequest(3)}},
		{"net_listening", nil},
		{"net_peerCount", nil},
		{"rpc_modules", nil},
		{"rpc_discover", nil},
		{"web3_clientVersion", nil},
		{"web3_sha3", []any{"0x"}},
	} {
		own.check(t, tc.method, recorded.ask(t, tc.method, tc.args...))
		checked[tc.method] = true
	}
	checked["net_version"] = true // by TestAnswersHaveTheSpecifiedShape
	recorded.noOthers(t, "admin", "ledger", "log", "web3")
	for method := range own {
		for _, namespace := range []string{"admin_", "ledger_", "log_", "net_", "rpc_", "web3_"} {
			require.False(t, strings.HasPrefix(method, namespace) && !checked[method], method)
		}
	}
	require.JSONEq(t, `{"gasLimit":"0x8f0d180","baseFee":"0x7","coinbase":"`+strings.ToLower(coinbase.Hex())+`","heartbeat":"0x0","maxTxGas":"0x1000000","maxTxBytes":"0x20000",
		"maxCodeSize":"0x6000","blockPeriod":"0x0","gasPerSecond":"0x0","senderGasPerSecond":"0x0"}`,
		string(call(t, c, "ledger_parameters")))
	require.JSONEq(t, `{"maySend":true,"mayDeploy":true,"administer":false,"restrictSend":false,"restrictDeploy":false}`,
		string(call(t, c, "ledger_permissions", pauper.address)))
}

// CheckDocumented checks that each method of a service has a comment, and each parameter a name.
func CheckDocumented(t *testing.T, construct Constructor) {
	n := startNode(t, Options{KeyStore: fakeKeys{alice}}, construct)
	for _, m := range n.server.document().Methods {
		require.Greater(t, len(m.Summary), len("."), "%s has no comment in the source, or `make apidoc` was not run", m.Name)
		for _, p := range m.Params {
			require.NotRegexp(t, "^(param[0-9]+|_)$", p.Name, m.Name)
		}
	}
	n.ownSchemas(t) // which compiles them all
}
