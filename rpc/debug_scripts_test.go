package rpc

import (
	"encoding/json"
	"maps"
	"os"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/trace"
)

// TestMain lets the test's program be the child of its nodes.
func TestMain(m *testing.M) {
	if len(os.Args) != 2 || os.Args[1] != trace.ChildCommand {
		m.Run()
	} else if trace.RunChild(os.Stdin, os.Stdout, nil) != nil {
		os.Exit(1)
	}
}

// TestChildExecutesAlike: beside a script, native tracers run in the child. They must see what they
// see in the node.
func TestChildExecutesAlike(t *testing.T) {
	n := startNode(t, Options{JSTracers: true})
	blocks, c := tracedChain(n.testChain), n.dial(t, "http")
	const script = "{fault: function() {}, result: function() { return 0 }}"
	compare := func(more map[string]any, method string, args ...any) {
		var results [2]any
		for i, other := range []string{"noopTracer", script} {
			config := map[string]any{"tracer": "muxTracer", "timeout": "1m", "tracerConfig": map[string]any{
				"callTracer": map[string]bool{"withLog": true}, "prestateTracer": map[string]bool{"diffMode": true}, other: struct{}{},
			}}
			maps.Copy(config, more)
			require.NoError(t, c.Call(&results[i], method, append(args, config)...))
			if traces, ok := results[i].([]any); ok {
				for _, one := range traces {
					delete(one.(map[string]any)["result"].(map[string]any), other)
				}
			} else {
				delete(results[i].(map[string]any), other)
			}
		}
		require.Equal(t, results[0], results[1], method)
	}
	for _, b := range blocks[1:] {
		compare(nil, "debug_traceBlockByNumber", hexutil.Uint64(b.NumberU64()))
	}
	txs := blocks[len(blocks)-1].Transactions()
	compare(nil, "debug_traceTransaction", txs[len(txs)-1].Hash())
	// The code returns BLOCKHASH(1) and slot 0 of a storage that the override has emptied.
	override := json.RawMessage(`{"` + emitter.Hex() + `": {"code": "0x60014060005260005460205260406000f3", "state": {}}}`)
	compare(map[string]any{"stateOverrides": override}, "debug_traceCall", map[string]any{"to": emitter}, "latest")
}
