package raft_test

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
)

// TestRejoin: a member whose next entry all others have trimmed reports it. It continues as the
// same member with a log that is restored from a snapshot.
func TestRejoin(t *testing.T) {
	var c *cluster
	c = newCluster(t, 3, func(id uint64, o *Options) {
		small(id, o)
		o.Fetcher = fetcher(func(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
			entries, err := c.Fetch(ctx, hint, from, end)
			if err != nil && from <= 60 {
				err = consensus.ErrTrimmed
			}
			return entries, err
		})
	})
	c.Start(c.IDs()...)
	away := c.Others(c.leader())[0]
	c.Append(away, 3)
	c.Stop(away)
	up := c.leader(away)
	c.Append(up, 100)
	other := c.Others(away, up)[0]
	c.AwaitStored(103, other)
	for _, id := range []uint64{up, other} {
		require.NoError(t, c.Store(id).Trim(60))
	}
	c.Start(away)
	c.Eventually("it says so", func() bool { return c.Loglet(away).Status().State == consensus.StateTrimmed })
	require.Contains(t, c.Loglet(away).Status().Problem, "trimmed")
	held := c.tail(away)
	c.Append(up, 20)
	c.Stop(away)

	old := c.OpenStore(away)
	seg := old.Segments()[0]
	before, ok, err := raft.Kind().MissingBefore(old, seg)
	require.NoError(t, err)
	require.True(t, ok)
	require.Greater(t, before, consensus.LSN(90))
	state, err := c.Store(up).Snapshot(c.Context(), 80)
	require.NoError(t, err)
	disk := vfs.NewCrashableMem()
	opts := old.Options()
	opts.FS = disk
	require.NoError(t, store.Rejoin(c.Context(), opts, state, old, true))
	require.EqualValues(t, held+1, old.Next(), "nothing has happened to the old one")
	require.NoError(t, old.Close())

	c.SetDisk(away, disk)
	c.Start(away)
	c.Crash(away)
	c.Start(away)
	c.Append(away, 1)
	_, err = c.Store(away).Read(c.Context(), 80, 81)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	same := func() {
		tail := c.tail(away)
		c.AwaitStored(consensus.LSN(tail), up)
		want, err := c.Store(up).Read(c.Context(), 81, 1+consensus.LSN(tail))
		require.NoError(t, err)
		got, err := c.Store(away).Read(c.Context(), 81, 1+consensus.LSN(tail))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	require.EqualValues(t, 124, c.tail(away))
	same()

	c.Stop(other)
	c.Append(away, 1) // its acknowledgements count, and so does its vote
	c.Stop(up)
	c.Start(other)
	c.Append(away, 1)
	c.Start(up)
	c.Append(up, 1)
	c.Append(away, 1)
	same()
}
