package store

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
	"ledgerd/test/testenv"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// grouped marks items as groups of random lengths.
func grouped(rng *rand.Rand, list []Item) []Item {
	for i := range list {
		list[i].More = i < len(list)-1 && rng.IntN(4) > 0
	}
	return list
}

// groupEnds returns the places after which a batch may be cut.
func groupEnds(list []Item) (ends []int) {
	for i, item := range list {
		if !item.More {
			ends = append(ends, i+1)
		}
	}
	return ends
}

// TestGroups: replicas that cut the ordered items into other batches, that restart, or that copy
// the entries from another node hold the same flags.
func TestGroups(t *testing.T) {
	testenv.NotShort(t)
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		history := grouped(rng, mixedHistory())
		ends := groupEnds(history)
		whole := openStore(t, vfs.NewMem())
		apply(t, replicaOfEpoch(whole, 1), history)
		want, err := whole.Read(context.Background(), 1, whole.Next())
		require.NoError(t, err)
		require.Len(t, consensus.WholeGroups(want), len(want))
		require.True(t, slices.ContainsFunc(want, func(e consensus.Entry) bool { return e.More }))

		fs := vfs.NewMem()
		cut := openStore(t, fs)
		for at := 0; at < len(history); {
			end := ends[rng.IntN(len(ends))]
			if end <= at {
				continue
			}
			apply(t, replicaOfEpoch(cut, 1), history[at:end])
			if at = end; rng.IntN(4) == 0 {
				require.NoError(t, cut.Close())
				cut = openStore(t, fs)
			}
		}
		copied := openStore(t, vfs.NewMem())
		for copied.Next() < whole.Next() {
			entries, err := whole.Follow(context.Background(), copied.Next(), consensus.MaxGroupEntries+rng.IntN(200))
			require.NoError(t, err)
			require.False(t, entries[len(entries)-1].More, "Follow returns whole groups")
			items := make([]Item, len(entries))
			for i, e := range entries {
				items[i] = ItemOf(e)
			}
			apply(t, replicaOfEpoch(copied, 1), items)
		}
		for _, s := range []*Store{cut, copied} {
			got, err := s.Read(context.Background(), 1, s.Next())
			require.NoError(t, err)
			require.Equal(t, want, got, "seed %d", seed)
			require.NoError(t, s.Close())
		}
		require.NoError(t, whole.Close())
	}
}

// TestGroupBounds: what exceeds the bounds of a group is cut into several, in the same places when
// these are applied again.
func TestGroupBounds(t *testing.T) {
	sizes := func(entries []consensus.Entry) (sizes []int) {
		n := 0
		for _, e := range entries {
			if n++; !e.More {
				sizes, n = append(sizes, n), 0
			}
		}
		return sizes
	}
	entries := make([]consensus.Entry, 2*consensus.MaxGroupEntries+5)
	LinkGroup(consensus.Digest{1}, entries)
	require.Equal(t, []int{consensus.MaxGroupEntries, consensus.MaxGroupEntries, 5}, sizes(entries))

	large := make([]byte, consensus.MaxFollowBytes/4)
	entries = make([]consensus.Entry, 11)
	for i := range entries {
		entries[i].Record.Payload = large
	}
	LinkGroup(consensus.Digest{1}, entries)
	require.Equal(t, []int{4, 4, 3}, sizes(entries))
	again := append([]consensus.Entry(nil), entries[4:8]...)
	LinkGroup(entries[3].Digest, again)
	require.Equal(t, entries[4:8], again)
}

// TestBatchEndsWithinGroup: a batch that would make the flags More depend on this replica is refused.
func TestBatchEndsWithinGroup(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	list := items(1, 3)
	list[2].More = true
	require.Panics(t, func() { _, _ = replicaOf(t, s).Apply(Batch{Applied: 3, Items: list}) })
	require.Equal(t, consensus.LSN(1), s.Next())
}

// TestRecoveryKeepsGroups: a recovery that would cut a group is refused.
func TestRecoveryKeepsGroups(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	list := items(1, 6)
	list[0].More, list[3].More, list[4].More = true, true, true
	apply(t, replicaOf(t, s), list)
	for base, want := range map[consensus.LSN]error{2: consensus.ErrInvalid, 3: nil, 4: nil, 5: consensus.ErrInvalid, 6: consensus.ErrInvalid, 7: nil} {
		_, err := s.PlanRecovery(recoveryOf(t, fixture.New(), s, base, 1))
		require.ErrorIs(t, err, want, "base %d", base)
	}
}

// TestRecoveryEndsBatch: a member that lacks entries of the recovered segment, and has a batch that
// goes on past its end, applies those up to the end.
func TestRecoveryEndsBatch(t *testing.T) {
	list := items(1, 8)
	list[0].More, list[3].More, list[5].More = true, true, true
	survivor := openStore(t, vfs.NewMem())
	defer survivor.Close()
	apply(t, replicaOf(t, survivor), list[:5])
	behind := openStore(t, vfs.NewMem())
	defer behind.Close()
	apply(t, replicaOf(t, behind), list[:2])
	require.NoError(t, behind.AcceptRecovery(recoveryOf(t, fixture.New(), survivor, 6, 1)))
	verdicts := apply(t, replicaOfEpoch(behind, 1), list[2:])
	for i, v := range verdicts {
		if i < 3 {
			require.Equal(t, Data, v.Kind)
		} else {
			require.ErrorIs(t, v.Err, consensus.ErrSealed)
		}
	}
	require.Len(t, behind.Segments(), 2)
	require.Equal(t, consensus.LSN(6), behind.Next())
}
