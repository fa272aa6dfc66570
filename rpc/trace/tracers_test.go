package trace

import (
	"encoding/json"
	"testing"

	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// TestTracersStop stops every tracer, as their timeout does. Before, a muxTracer with the
// keccak256PreimageTracer ended the process.
func TestTracersStop(t *testing.T) {
	r := &runner{&query.Chain{Ledger: parentLedger{chain: vm.OsakaConfig(1337)}}}
	all := make(map[string]json.RawMessage)
	for _, name := range nativeTracers {
		if name != muxTracer {
			all[name] = nil
		}
	}
	config, err := json.Marshal(all)
	require.NoError(t, err)
	for _, name := range nativeTracers {
		made, err := r.makeTracer(name, new(tracers.Context), config)
		require.NoError(t, err, name)
		require.NotPanics(t, func() { made.Stop(query.ErrTimeout) }, name)
	}
}

// TestNativeTracers: the list has the tracers of go-ethereum's directory.
func TestNativeTracers(t *testing.T) {
	require.ElementsMatch(t, nativeTracers, knownTracers())
}

// knownTracers returns the names of all tracers in the directory.
func knownTracers() (known []string) {
	for _, name := range append([]string{"opcodeCounterTracer", "callTracerLegacy", "prestateTracerLegacy", "supplyTracer", "jsTracer"}, nativeTracers...) {
		if !tracers.DefaultDirectory.IsJS(name) {
			known = append(known, name)
		}
	}
	return known
}
