package ledger_test

import (
	"bytes"
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/test/testenv"
)

// recoveredLog is a log whose first segment was recovered.
type recoveredLog struct {
	*apptest.Log
	base consensus.LSN // of the segment that the recovery began; 0: no recovery
}

func (l recoveredLog) Segments() []consensus.Segment {
	segments := l.Log.Segments()
	if l.base > 0 {
		segments = append(segments, consensus.Segment{Network: segments[0].Network, Epoch: 2, Recovery: 1, Base: l.base})
	}
	return segments
}

// logWith returns a log of batches.
func logWith(t *testing.T, payloads [][]byte) *apptest.Log {
	log := apptest.NewLog(networkID(t))
	for i, payload := range payloads {
		log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: payload})
	}
	return log
}

// recovered returns a log with the first entries of a history, followed by others.
func recovered(t *testing.T, held, after int) recoveredLog {
	h := new(history)
	if held > 0 {
		h.payload(held - 1)
	}
	for i := range after {
		h.payloads = append(h.payloads, h.next(11*(1000+i)))
	}
	return recoveredLog{logWith(t, h.payloads), consensus.LSN(held + 1)}
}

// runTo runs a ledger on a log until it has applied the whole log or Run returns.
func runTo(t *testing.T, l *ledger.Ledger, log ledger.Log) error {
	t.Helper()
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx, log) }()
	for !l.Attached() || l.Applied()+1 < tail {
		select {
		case err := <-ended:
			return err
		case <-time.After(time.Millisecond):
		}
	}
	require.NoError(t, l.Drain(t.Context())) // applied blocks may not be published yet
	cancel()
	return <-ended
}

// stored returns everything that a ledger has stored, except for its state history.
func stored(t *testing.T, l *ledger.Ledger) []byte {
	t.Helper()
	var all bytes.Buffer
	apptest.WriteSnapshot(t, l, &all)
	return all.Bytes()
}

// TestRollBack: a recovery removed entries from the log that the ledger has applied. The ledger
// rolls back. Afterwards its blocks, indexes and state are as in a ledger that never applied
// the entries.
func TestRollBack(t *testing.T) {
	h := new(history)
	h.payload(119)
	for name, tt := range map[string]struct {
		held  int // entries that stay
		after int // entries after them in the recovered log
		opts  ledger.Options
		crash bool
	}{
		"archive":                   {held: 100, after: 50},
		"after a crash":             {held: 60, after: 5, crash: true},
		"with proofs of old states": {held: 110, after: 30, opts: ledger.Options{ArchiveProofs: true}},
		"pruned":                    {held: 100, after: 50, opts: ledger.Options{StateHistory: 1}},
		"the log ends before":       {held: 90},
		"the log is empty":          {},
	} {
		t.Run(name, func(t *testing.T) {
			if !tt.crash {
				testenv.NotShort(t)
			}
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "ledger")
			l := open(t, dir, tt.opts)
			require.NoError(t, runTo(t, l, logWith(t, h.payloads)))
			if tt.crash {
				left := copyDir(t, dir)
				require.NoError(t, l.Close())
				dir = left
				l = open(t, dir, tt.opts)
			}
			log := recovered(t, tt.held, tt.after)
			err := runTo(t, l, log)
			var back *ledger.RollBack
			require.ErrorAs(t, err, &back)
			require.LessOrEqual(t, back.LSN, consensus.LSN(tt.held))
			require.NoError(t, l.RollBack(back))
			halfway := copyDir(t, dir) // stopped uncleanly before the roll back
			require.NoError(t, l.Close())

			reference := open(t, t.TempDir(), tt.opts)
			require.NoError(t, runTo(t, reference, log))
			for _, dir := range []string{dir, halfway} {
				l := open(t, dir, tt.opts)
				require.Equal(t, back.Block, l.CurrentHeader().Number.Uint64())
				require.NoError(t, runTo(t, l, log))
				require.Equal(t, headers(reference), headers(l))
				require.True(t, bytes.Equal(stored(t, reference), stored(t, l)), "something is left of the blocks that are gone")
				require.NoError(t, l.Close())
				l = open(t, dir, tt.opts)
				require.NoError(t, runTo(t, l, log), "it has gone back already")
				require.NoError(t, l.Close())
			}
			require.NoError(t, reference.Close())
		})
	}
}

// TestRollBackWithoutBlock: the entries that a recovery removed had made no block. The ledger must
// still apply the new entries in their place.
func TestRollBackWithoutBlock(t *testing.T) {
	testenv.NotShort(t)
	const held = 117
	h := new(history)
	h.payload(held) // the last one is no batch
	for name, log := range map[string]recoveredLog{"shorter": recovered(t, held, 0), "longer": recovered(t, held, 3)} {
		t.Run(name, func(t *testing.T) {
			l := open(t, t.TempDir(), ledger.Options{})
			require.NoError(t, runTo(t, l, logWith(t, h.payloads)))
			before := l.CurrentHeader()
			require.EqualValues(t, held+1, l.Applied())
			require.NoError(t, runTo(t, l, log))
			reference := open(t, t.TempDir(), ledger.Options{})
			require.NoError(t, runTo(t, reference, log))
			require.Equal(t, headers(reference), headers(l))
			require.Equal(t, name == "longer", l.CurrentHeader().Number.Cmp(before.Number) > 0)
			require.NoError(t, l.Close())
			require.NoError(t, reference.Close())
		})
	}
}
