package ledger_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/test/testenv"
)

// stateHashes searches the newest block at or below each LSN up to last, without an index.
func stateHashes(l *ledger.Ledger, last consensus.LSN) []consensus.Digest {
	all := make([]consensus.Digest, last+1)
	next := uint64(1)
	all[0] = consensus.Digest(l.HeaderByNumber(0).Hash())
	for lsn := consensus.LSN(1); lsn <= last; lsn++ {
		all[lsn] = all[lsn-1]
		for h := l.HeaderByNumber(next); h != nil; h = l.HeaderByNumber(next) {
			if p, _ := ledger.PositionOf(h); p.LSN > lsn {
				break
			}
			all[lsn] = consensus.Digest(h.Hash())
			next++
		}
	}
	return all
}

func TestStateHash(t *testing.T) {
	testenv.NotShort(t)
	const records, foreign = 200, 5
	h, dir := new(history), t.TempDir()
	l := open(t, dir, ledger.Options{PipelineDepth: 64})
	replay(t, l, h, records)
	require.NoError(t, l.Advance(t.Context(), records+foreign)) // entries of other applications
	want := stateHashes(l, l.Applied())
	blocks := l.CurrentHeader().Number.Uint64()
	require.Less(t, blocks, uint64(records), "no entry without a block")
	require.Equal(t, want[records], want[records+foreign])

	check := func(t *testing.T, l *ledger.Ledger) {
		for lsn, w := range want {
			got, err := l.StateHashAt(consensus.LSN(lsn))
			require.NoError(t, err)
			require.Equal(t, w, got, "lsn %d", lsn)
		}
		_, err := l.StateHashAt(l.Applied() + 1)
		require.ErrorIs(t, err, consensus.ErrUnwritten)
	}
	t.Run("Running", func(t *testing.T) { check(t, l) })

	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, l, &snapshot)
	require.NoError(t, l.Close())
	t.Run("OpenedAgain", func(t *testing.T) {
		l := open(t, dir, ledger.Options{})
		check(t, l)
		require.NoError(t, l.Close())
	})
	t.Run("Restored", func(t *testing.T) {
		l := open(t, filepath.Join(t.TempDir(), "restored"), ledger.Options{})
		empty, err := l.StateHashAt(0)
		require.NoError(t, err)
		require.Equal(t, want[0], empty)
		require.NoError(t, l.Restore(context.Background(), &snapshot))
		check(t, l)
		require.NoError(t, l.Close())
	})
	t.Run("WithoutOldStates", func(t *testing.T) {
		l := open(t, filepath.Join(t.TempDir(), "pruned"), ledger.Options{StateHistory: 1})
		replay(t, l, h, records)
		require.NoError(t, l.Advance(t.Context(), records+foreign))
		check(t, l)
		require.NoError(t, l.Close())
	})
}

// TestStateHashWhileRunning asks for state hashes of applied entries while blocks are in the
// pipeline. There is always an answer, and it never changes.
func TestStateHashWhileRunning(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{PipelineDepth: 64})
	stop := make(chan struct{})
	var asking sync.WaitGroup
	answers := make([]map[consensus.LSN]consensus.Digest, 2)
	errs := make([]error, len(answers))
	for i := range answers {
		answers[i] = make(map[consensus.LSN]consensus.Digest)
		asking.Go(func() {
			for {
				applied := l.Applied()
				lsn := applied - min(applied, consensus.LSN(i*30))
				got, err := l.StateHashAt(lsn)
				if before, ok := answers[i][lsn]; err == nil && ok && before != got {
					err = fmt.Errorf("lsn %d had state hash %v, and now has %v", lsn, before, got)
				}
				if errs[i] = err; err != nil {
					return
				}
				answers[i][lsn] = got
				select {
				case <-stop:
					return
				default:
				}
			}
		})
	}
	replay(t, l, new(history), 200)
	close(stop)
	asking.Wait()
	want := stateHashes(l, l.Applied())
	for i := range answers {
		require.NoError(t, errs[i])
		for lsn, got := range answers[i] {
			require.Equal(t, want[lsn], got, "lsn %d", lsn)
		}
	}
	require.NoError(t, l.Close())
}

// BenchmarkStateHash asks for the state hash of an entry at a given distance below the last one.
func BenchmarkStateHash(b *testing.B) {
	l := open(b, b.TempDir(), ledger.Options{})
	const records = 4000
	replay(b, l, new(history), records)
	for _, behind := range []consensus.LSN{0, 1, 100, 3999} {
		b.Run(fmt.Sprintf("behind=%d", behind), func(b *testing.B) {
			for b.Loop() {
				if _, err := l.StateHashAt(records - behind); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	require.NoError(b, l.Close())
}
