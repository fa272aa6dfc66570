package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/state"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/test/testenv"
)

// TestRetention: the reported oldest state can be read and the oldest proof can be made. Neither
// works for the block before.
func TestRetention(t *testing.T) {
	testenv.NotShort(t)
	const records = 420 // more blocks than there are layers in memory
	for _, tc := range []struct {
		name           string
		opts           ledger.Options
		states, proofs func(oldest uint64) bool
	}{
		{"archive", ledger.Options{}, isZero, isLater},
		{"archive with proofs", ledger.Options{ArchiveProofs: true}, isZero, isZero},
		{"window of proofs", ledger.Options{ProofWindow: time.Hour}, isZero, isZero},
		{"pruned in the window", ledger.Options{StateHistory: 20, ProofWindow: time.Hour}, isLater, isLater},
		{"pruned", ledger.Options{StateHistory: 20}, isLater, isLater},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := open(t, t.TempDir(), tc.opts)
			defer func() { require.NoError(t, l.Close()) }()
			replay(t, l, new(history), records)
			require.Greater(t, l.CurrentHeader().Number.Uint64(), uint64(200))
			states, proofs := l.OldestState(), l.OldestProof()
			require.True(t, tc.states(states), "oldest state %d", states)
			require.True(t, tc.proofs(proofs), "oldest proof %d", proofs)
			read := func(number uint64) error {
				return l.WithState(context.Background(), l.HeaderByNumber(number), func(st *state.StateDB) error {
					st.GetNonce(address(0))
					return nil
				})
			}
			prove := func(number uint64) error {
				h := l.HeaderByNumber(number)
				return l.WithState(context.Background(), h, func(st *state.StateDB) error {
					_, err := st.Database().OpenTrie(h.Root)
					return err
				})
			}
			require.NoError(t, read(states))
			require.NoError(t, prove(proofs))
			require.NoError(t, prove(l.CurrentHeader().Number.Uint64()))
			if states > 0 {
				require.ErrorIs(t, read(states-1), ledger.ErrStateUnavailable)
			}
			if proofs > 0 {
				require.Error(t, prove(proofs-1))
			}
		})
	}
}

func isZero(n uint64) bool  { return n == 0 }
func isLater(n uint64) bool { return n > 0 }
