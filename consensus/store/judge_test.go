package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestJudge: Judge returns the verdicts that Apply returns later, for any division into batches,
// and changes nothing.
func TestJudge(t *testing.T) {
	history := mixedHistory()
	for _, size := range []int{1, 7, 40, len(history)} {
		s := openStore(t, vfs.NewMem())
		for at := 0; at < len(history); at += size {
			batch := history[at:min(at+size, len(history))]
			r := replicaOf(t, s)
			before := r.Position()
			judged, err := r.Judge(Batch{Items: batch, Started: true})
			require.NoError(t, err)
			require.Equal(t, before, r.Position())
			again, err := r.Judge(Batch{Items: batch, Started: true})
			require.NoError(t, err)
			require.Equal(t, judged, again)
			require.Equal(t, judged, apply(t, r, batch), "batches of %d, at %d", size, at)
		}
		require.NoError(t, s.Close())
		_, err := replicaOfEpoch(s, 1).Judge(Batch{Items: history[:1]})
		require.ErrorIs(t, err, consensus.ErrClosed)
	}
}

func replicaOfEpoch(s *Store, epoch consensus.Epoch) *Replica {
	return &Replica{store: s, seg: s.mu.segments[epoch-1], index: int(epoch) - 1, done: make(chan struct{})}
}

// TestProofIsKept: the engine's proof of the Seal is part of the segment's end, and of nothing
// else.
func TestProofIsKept(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	r := replicaOf(t, s)
	list := append(items(1, 3), Item{Record: fixture.New().Seal(2).Record()})
	_, err := r.Apply(Batch{Applied: 4, Items: list, Proof: []byte("proof")})
	require.NoError(t, err)
	end, ended, err := s.SegmentEnd(1)
	require.NoError(t, err)
	require.True(t, ended)
	require.Equal(t, []byte("proof"), end.Proof)
	require.NoError(t, s.Close())
}

// TestTrimDropsAreas: an engine's area is dropped when its whole segment is trimmed, except in the
// last two segments, whose engines may still run.
func TestTrimDropsAreas(t *testing.T) {
	c := fixture.New()
	s := openStore(t, vfs.NewMem())
	for epoch := consensus.Epoch(1); epoch <= 4; epoch++ { // entries 1 to 10 and so on, the tenth the Seal
		list := items(uint64(epoch)*100, uint64(epoch)*100+8)
		if epoch < 4 {
			list = append(list, Item{Record: c.Seal(epoch + 1).Record()})
		}
		apply(t, replicaOf(t, s), list)
		require.NoError(t, s.EngineArea(epoch).Write(true, func(b *EngineBatch) error { return b.Set([]byte("k"), []byte("v")) }))
	}
	kept := func() (epochs []consensus.Epoch) {
		for epoch := consensus.Epoch(1); epoch <= 4; epoch++ {
			if v, err := s.EngineArea(epoch).Get([]byte("k")); err == nil && v != nil {
				epochs = append(epochs, epoch)
			}
		}
		return epochs
	}
	for _, tt := range []struct {
		upTo consensus.LSN
		want []consensus.Epoch
	}{{9, []consensus.Epoch{1, 2, 3, 4}}, {10, []consensus.Epoch{2, 3, 4}}, {15, []consensus.Epoch{2, 3, 4}}, {25, []consensus.Epoch{3, 4}}, {38, []consensus.Epoch{3, 4}}} {
		require.NoError(t, s.Trim(tt.upTo))
		require.Equal(t, tt.want, kept(), "trimmed up to %d", tt.upTo)
	}
	_, err := s.Replica(1)
	require.NoError(t, err)
	require.NoError(t, s.Close())
}

// TestContinuedByEnd: a Seal can belong to a node's log if it verifies as the next entry or lies
// after it.
func TestContinuedByEnd(t *testing.T) {
	ahead := twoSegments(t, vfs.NewMem()) // the Seal is at 30
	defer ahead.Close()
	end, ok, err := ahead.SegmentEnd(1)
	require.NoError(t, err)
	require.True(t, ok)
	for _, n := range []uint64{0, 5, 28, 29, 30, 35} {
		s := openStore(t, vfs.NewMem())
		defer s.Close()
		apply(t, replicaOf(t, s), items(1, n))
		err := s.continuedByEnd(end)
		if n <= 29 {
			require.NoError(t, err, "%d entries", n)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, "%d entries, and none of them is the Seal", n)
		}
	}
	other := openStore(t, vfs.NewMem())
	defer other.Close()
	apply(t, replicaOf(t, other), items(101, 129))
	require.ErrorIs(t, other.continuedByEnd(end), consensus.ErrCorrupt, "another history")
	r := recoveryOf(t, fixture.New(), ahead, 20, 1)
	require.NoError(t, other.continuedByEnd(consensus.SegmentEnd{Recovery: &r}), "whether that is this node's log, Await says")
}
