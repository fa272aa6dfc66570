package ledger_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/test/testenv"
)

// TestPowerCut cuts the end of what the ledger has written, as a power cut does to data that was
// not synced. What remains must be an earlier state as a whole: blocks, state, tries and indexes.
// The ledger goes on from there with the same blocks.
func TestPowerCut(t *testing.T) {
	testenv.NotShort(t)
	const records, rounds = 400, 12
	h := new(history)
	reference := open(t, t.TempDir(), ledger.Options{})
	replay(t, reference, h, records)
	want := headers(reference)
	require.NoError(t, reference.Close())

	rng := rand.New(rand.NewPCG(8, 9))
	dir, lost := t.TempDir(), 0
	for round := range rounds {
		opts := ledger.Options{Catalog: true, ArchiveProofs: round%3 == 2}
		l := open(t, dir, opts)
		replay(t, l, h, min(records, int(l.Applied())+1+rng.IntN(2*records/rounds)))
		before := l.Applied()
		left := copyDir(t, dir)
		require.NoError(t, l.Close())
		cutEnd(t, rng, filepath.Join(left, "chaindata"))

		dir = left
		l = open(t, dir, opts)
		require.LessOrEqual(t, l.Applied(), before)
		lost += int(before - l.Applied())
		got := headers(l)
		require.Equal(t, want[:len(got)], got)
		_, err := l.Verify(t.Context(), ledger.VerifyQuery{To: uint64(len(got) - 1), Execute: true})
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
	require.Greater(t, lost, rounds, "the cuts took next to nothing")
	l := open(t, dir, ledger.Options{Catalog: true})
	replay(t, l, h, records)
	require.Equal(t, want, headers(l))
	require.NoError(t, l.Close())
}

// cutEnd removes a part of the newest write-ahead log, and sometimes leaves zeros in its place,
// which is what a file system shows of pages that it had allocated only.
func cutEnd(t *testing.T, rng *rand.Rand, dir string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	require.NotEmpty(t, logs)
	slices.Sort(logs)
	newest := logs[len(logs)-1]
	info, err := os.Stat(newest)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(newest, rng.Int64N(info.Size()+1)))
	if rng.IntN(2) == 0 {
		require.NoError(t, os.Truncate(newest, info.Size()))
	}
}
