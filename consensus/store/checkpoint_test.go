package store

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestCheckpoint: a node with a pinned segment list refuses Seals, recoveries and stored logs that
// contradict the segment list.
func TestCheckpoint(t *testing.T) {
	c := fixture.New()
	seal := func(q consensus.Request) []Item { return []Item{{UnixMilli: 9, Record: c.Sign(q, 0, 2).Record()}} }
	fill := func(fs vfs.FS, q consensus.Request) []consensus.Segment {
		s := storeWith(t, fs, 3)
		defer s.Close()
		apply(t, replicaOf(t, s), seal(q))
		return s.Segments()
	}
	forked := vfs.NewMem()
	good, bad := fill(vfs.NewMem(), c.Request(2)), fill(forked, c.Other(2))
	require.NoError(t, consensus.SameSegments(good, good[:1]))
	require.ErrorIs(t, consensus.SameSegments(good, bad), consensus.ErrCheckpoint)
	for name, change := range map[string]func(*Options){
		"checkpoint": func(o *Options) { o.Checkpoint = consensus.CheckpointOf(good) },
		"chain":      func(o *Options) { o.Segments = good },
	} {
		t.Run(name, func(t *testing.T) {
			opts := storeOptions(forked)
			change(&opts)
			_, err := Open(context.Background(), opts)
			require.ErrorIs(t, err, consensus.ErrCheckpoint)

			fs := vfs.NewMem()
			require.NoError(t, storeWith(t, fs, 3).Close())
			opts = storeOptions(fs)
			change(&opts)
			s, err := Open(context.Background(), opts)
			require.NoError(t, err)
			r := recoveryOf(t, c, s, 4, 1)
			require.ErrorIs(t, s.AcceptRecovery(r), consensus.ErrCheckpoint)
			_, err = replicaOf(t, s).Apply(Batch{Applied: 9, Items: seal(c.Other(2))})
			require.ErrorIs(t, err, consensus.ErrCheckpoint)
			require.ErrorIs(t, err, consensus.ErrDiverged)
			require.Len(t, s.Segments(), 1)
			require.NoError(t, s.Close())
			s, err = Open(context.Background(), opts)
			require.NoError(t, err)
			defer s.Close()
			apply(t, replicaOf(t, s), seal(c.Request(2)))
			require.Equal(t, good, s.Segments())
		})
	}
}
