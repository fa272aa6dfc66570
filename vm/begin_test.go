package vm

import (
	"context"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"
)

// TestBegin: a block begins with the state changes of go-ethereum's system calls, also if a
// contract was replaced.
func TestBegin(t *testing.T) {
	c := newChain(t, nil)
	env := c.env()
	env.BeaconRoot = common.Hash{1}
	header, err := c.x.newHeader(c.head, env)
	require.NoError(t, err)
	for _, replaced := range []common.Address{{}, params.BeaconRootsAddress, params.HistoryStorageAddress} {
		root := func(begin func(*blockRun)) common.Hash {
			st := c.state()
			if replaced != (common.Address{}) {
				st.SetCode(replaced, common.FromHex("0x4360015500"), tracing.CodeChangeUnspecified) // stores the block's number
			}
			run := newBlockRun(c.x, st, header, Limits{})
			defer run.release()
			begin(run)
			return st.IntermediateRoot(run.rules)
		}
		want := root(func(r *blockRun) {
			core.PreExecution(context.Background(), header.ParentBeaconRoot, c.head, c.x.config, r.evm, header.Number, header.Time)
		})
		require.NotEqual(t, root(func(*blockRun) {}), want)
		require.Equal(t, want, root(func(r *blockRun) { r.begin(c.head) }), "%v", replaced)
	}
}
