package raft

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// TestObserved: an engine does not know the entries that its node has observed. It would order them
// again, or leave out others. So it must not run again.
func TestObserved(t *testing.T) {
	actors := successors(t)
	for _, other := range actors[1:] {
		require.NoError(t, other.store.Close())
	}
	a := actors[0]
	d, err := newDriver(a.store, a.replica, leader.Options{Self: 1}, 1)
	require.NoError(t, err)
	require.NoError(t, d.Close(errCrashed))
	_, err = a.replica.Apply(store.Batch{Applied: 100, Observed: true, Sync: true, Items: []store.Item{
		{Record: consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 2}}},
	}})
	require.NoError(t, err)
	_, err = newDriver(a.store, a.replica, leader.Options{Self: 1}, 2)
	require.ErrorIs(t, err, consensus.ErrNotMember)

	require.NoError(t, a.store.Close()) // the disk remembers it
	o := a.store.Options()
	store, err := store.Open(context.Background(), o)
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	replica, err := store.Replica(2)
	require.NoError(t, err)
	_, err = newDriver(store, replica, leader.Options{Self: 1}, 3)
	require.ErrorIs(t, err, consensus.ErrNotMember)
}
