package store

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestRejoinStore: the new log of a lagging node takes over the old log's promises. It is refused
// if the two logs contradict each other.
func TestRejoinStore(t *testing.T) {
	ctx := context.Background()
	ahead := twoSegments(t, vfs.NewMem())
	defer ahead.Close()
	behind := func(n uint64) *Store {
		s := openStore(t, vfs.NewMem())
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		apply(t, replicaOf(t, s), items(1, min(n, 29)))
		if n > 29 {
			apply(t, replicaOf(t, s), []Item{{UnixMilli: 30, Record: fixture.New().Seal(2).Record()}})
			apply(t, replicaOf(t, s), items(31, n))
		}
		return s
	}
	promise := func(s *Store, epoch consensus.Epoch) {
		require.NoError(t, s.AllowVoting(epoch))
		require.NoError(t, s.EngineArea(epoch).Write(true, func(b *EngineBatch) error {
			require.NoError(t, b.Enter())
			return b.Set([]byte("vote"), []byte{byte(epoch)})
		}))
	}
	rejoin := func(old *Store, lsn consensus.LSN, engine bool) (*Store, error) {
		fs := vfs.NewCrashableMem()
		if err := Rejoin(ctx, storeOptions(fs), stateAt(t, ahead, lsn), old, engine); err != nil {
			return nil, err
		}
		s := openStore(t, fs.CrashClone(vfs.CrashCloneCfg{})) // Rejoin has synced it
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		require.Equal(t, []consensus.LSN{lsn, lsn + 1}, []consensus.LSN{s.Trimmed(), s.Next()})
		return s, nil
	}
	vote := func(s *Store, epoch consensus.Epoch) []byte {
		v, err := s.EngineArea(epoch).Get([]byte("vote"))
		require.NoError(t, err)
		return v
	}
	mayVote := func(s *Store, epoch consensus.Epoch) bool {
		ok, err := s.MayVote(epoch)
		require.NoError(t, err)
		return ok
	}

	old := behind(33)
	promise(old, 2)
	position := replicaOf(t, old).Position()
	s, err := rejoin(old, 45, true)
	require.NoError(t, err)
	require.Equal(t, []byte{2}, vote(s, 2))
	require.Equal(t, []bool{false, true}, []bool{mayVote(s, 2), mayVote(s, 3)})
	got := replicaOf(t, s).Position()
	require.Equal(t, Position{Applied: position.Applied, Next: 46, UnixMilli: 45, Digest: stateAt(t, ahead, 45).Digest(), Started: true}, got)
	more := apply(t, replicaOf(t, s), items(46, 50))
	require.Equal(t, stateAt(t, ahead, 50).Digest(), more[len(more)-1].Entry.Digest)

	s, err = rejoin(old, 45, false)
	require.NoError(t, err)
	require.Nil(t, vote(s, 2), "an engine that does not go on has no say in the epoch")
	require.False(t, mayVote(s, 2))

	earlier := behind(20)
	promise(earlier, 1)
	_, err = rejoin(earlier, 45, true)
	require.ErrorIs(t, err, consensus.ErrInvalid, "its engine differs from the engine of the state's last segment")
	s, err = rejoin(earlier, 45, false)
	require.NoError(t, err)
	require.True(t, mayVote(s, 2), "it is the node's disk still")

	_, err = rejoin(old, 34, true)
	require.NoError(t, err)
	_, err = rejoin(old, 33, true)
	require.ErrorIs(t, err, consensus.ErrInvalid, "it is not ahead")
	_, err = rejoin(behind(40), 29, false)
	require.ErrorIs(t, err, consensus.ErrInvalid)

	other := openStore(t, vfs.NewMem())
	defer other.Close()
	apply(t, replicaOf(t, other), items(1001, 1020))
	_, err = rejoin(other, 25, false)
	require.ErrorIs(t, err, consensus.ErrDiverged, "another history, within the window")
	apply(t, replicaOf(t, other), append(items(1021, 1025), Item{UnixMilli: 2000, Record: fixture.New().Seal(2).Record()}))
	_, err = rejoin(other, 45, false)
	require.ErrorIs(t, err, consensus.ErrDiverged, "another second segment")
}

// TestRejoinRecovered: a node with a pending recovery continues from a snapshot that lies before
// the recovery's base, and still ends the segment there.
func TestRejoinRecovered(t *testing.T) {
	c := fixture.New()
	ahead := storeWith(t, vfs.NewMem(), 30)
	defer ahead.Close()
	r := recoveryOf(t, c, ahead, 26, 1)
	behind := storeWith(t, vfs.NewMem(), 5)
	defer behind.Close()
	require.NoError(t, behind.AcceptRecovery(r))
	rejoin := func(lsn consensus.LSN, engine bool) (*vfs.MemFS, error) {
		fs := vfs.NewMem()
		return fs, Rejoin(t.Context(), storeOptions(fs), stateAt(t, ahead, lsn), behind, engine)
	}
	for _, lsn := range []consensus.LSN{20, 25} {
		fs, err := rejoin(lsn, false)
		require.NoError(t, err)
		s := openStore(t, fs)
		_, pending := s.Pending()
		require.Equal(t, lsn < 25, pending)
		if pending {
			apply(t, replicaOf(t, s), items(21, 27))
		}
		require.Equal(t, []consensus.Segment{c.Segment(), r.Segment()}, s.Segments())
		require.Equal(t, consensus.LSN(26), s.Next())
		verdicts := apply(t, replicaOf(t, s), items(40, 41))
		require.Equal(t, consensus.LSN(27), verdicts[1].LSN)
		s = reopened(t, s, fs)
		require.Equal(t, consensus.LSN(28), s.Next())
	}
	_, err := rejoin(20, true)
	require.ErrorIs(t, err, consensus.ErrInvalid, "the engine of a dead segment does not go on")
	_, err = rejoin(28, false)
	require.ErrorIs(t, err, consensus.ErrDiverged, "that is not part of the log any more")

	other := r.Recovery
	other.Digest[0]++
	misled := storeWith(t, vfs.NewMem(), 5)
	defer misled.Close()
	require.NoError(t, misled.AcceptRecovery(c.Recover(other)))
	require.ErrorIs(t, Rejoin(t.Context(), storeOptions(vfs.NewMem()), stateAt(t, ahead, 25), misled, false), consensus.ErrDiverged)
}
