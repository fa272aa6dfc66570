package statestore_test

import (
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/statestore"
	"ledgerd/test/testenv"
)

// TestProofWindow: a block can be proved for the time of the window, from nothing but the next pin
// and the journals up to it. Pins of blocks that were taken back are not used.
func TestProofWindow(t *testing.T) {
	now := time.Unix(1, 0)
	p := newPair(t, newWorld(5, 12), statestore.Options{ProofWindow: time.Minute, CheckpointInterval: 1, Now: func() time.Time { return now }})
	pass := func(tens int) { // of seconds, each with 30 blocks
		for range tens {
			now = now.Add(10 * time.Second)
			p.grow(t, 30, 2)
		}
	}
	pass(7)
	require.Zero(t, p.store.OldestTries())
	p.check(t, 1)
	pass(2)
	require.EqualValues(t, 30, p.store.OldestTries())
	require.NoError(t, p.kv.Delete([]byte{0xef, 'j', 9: 61}))
	for _, number := range []uint64{29, 30, 31, 60, 61, 240, 269} {
		p.check(t, number)
	}

	require.NoError(t, p.store.RollBack(230))
	p.roots, p.states = p.roots[:231], p.states[:231]
	pass(1)
	for _, number := range []uint64{100, 220, 235, 260} {
		p.check(t, number)
	}
}

// TestProofWindowOfAFastChain: the window holds more blocks than can be rolled back, also if several
// checkpoints share a batch.
func TestProofWindowOfAFastChain(t *testing.T) {
	testenv.NotShort(t)
	now := time.Unix(1, 0)
	p := newPair(t, newWorld(1, 0), statestore.Options{ProofWindow: 5 * time.Minute, CheckpointInterval: 1, Now: func() time.Time { return now }})
	roots := []common.Hash{types.EmptyRootHash} // before each block
	for first := uint64(0); first < 18_000; first += 3 {
		now = now.Add(30 * time.Millisecond)
		batch := p.kv.NewBatch()
		for number := first; number < first+3; number++ {
			st, err := state.New(roots[number], p.store)
			require.NoError(t, err)
			st.SetNonce(address(int(number%5)), number+1, tracing.NonceChangeUnspecified)
			root, err := st.Commit(p.rules(), number)
			require.NoError(t, err)
			roots = append(roots, root)
			require.NoError(t, p.store.Write(batch, number))
		}
		require.NoError(t, batch.Write())
		for number := first; number < first+3; number++ {
			p.store.Written(number)
		}
	}
	require.NoError(t, p.store.Read(t.Context(), 10, func(v *statestore.View) error {
		_, err := v.OpenTrie(roots[11]) // compares the root
		return err
	}))
}
