package ledger_test

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/ledger"
)

// TestStoredSenders: blocks from the disk have their senders, but a snapshot does not carry them.
func TestStoredSenders(t *testing.T) {
	cached := func(l *ledger.Ledger) (known, all int) {
		signer := l.Executor().Signer()
		for _, hash := range headers(l) {
			for _, tx := range must(l.BlockByHash(t.Context(), hash)).Transactions() {
				want, err := signer.Sender(tx)
				require.NoError(t, err)
				_, r, _ := tx.RawSignatureValues()
				r.SetUint64(0) // a recovery fails from now on
				all++
				if from, err := types.Sender(signer, tx); err == nil {
					require.Equal(t, want, from)
					known++
				}
			}
		}
		require.NoError(t, l.Close())
		return known, all
	}
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	replay(t, l, new(history), 10)
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, l, &snapshot)
	require.NoError(t, l.Close())
	known, all := cached(open(t, dir, ledger.Options{}))
	require.Positive(t, all)
	require.Equal(t, all, known)

	l = open(t, filepath.Join(t.TempDir(), "restored"), ledger.Options{})
	require.NoError(t, l.Restore(t.Context(), &snapshot))
	known, _ = cached(l)
	require.Zero(t, known)
}
