package logtest

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// checkGroups: records that are appended at the same time are ordered in groups. All members hold
// the same marks, also after a restart, after another member has led, and in a copy.
func checkGroups(tb TB, h Harness) {
	w := newWorld(tb, h)
	var everybody []int
	for m := range h.members() {
		everybody = append(everybody, m)
	}
	w.appendGroups(everybody)
	w.sameGroups()
	w.reopen()
	w.sameGroups()
	if spec := w.stores[0].Segments()[0].Spec; spec.MayOrder(spec.SetOf(func(m consensus.Member) bool { return m.ID != spec.Members[0].ID })) {
		w.closeMember(0) // the first leader, where the first member tends to lead
		w.appendGroups(everybody[1:])
		w.openMember(0)
		w.sameGroups()
	}
	w.copyGroups()
}

// appendGroups appends through some members at the same time, until a group has several entries.
func (w *world) appendGroups(members []int) {
	w.Helper()
	const rounds, appenders, each = 50, 16, 4
	for range rounds {
		before := w.tail(members[0]).Offset
		var wait sync.WaitGroup
		for a := range appenders {
			wait.Go(func() {
				for range each {
					if _, err := w.loglets[members[a%len(members)]].Append(w.ctx, w.record()); err != nil {
						w.Errorf("append: %v", err)
						return
					}
				}
			})
		}
		wait.Wait()
		entries, err := w.read(members[0], before, w.tail(members[0]).Offset)
		require.NoError(w, err)
		for _, e := range entries {
			if e.More {
				return
			}
		}
	}
	w.Errorf("%d records were appended %d at a time, and no two are in one group", rounds*appenders*each, appenders)
}

// sameGroups checks that all members hold the same entries, in whole groups.
func (w *world) sameGroups() {
	w.Helper()
	tail := w.tail(0).Offset
	want := w.all(0, tail)
	w.verifyFirst(want)
	require.Len(w, consensus.WholeGroups(want), len(want), "the log ends within a group")
	for m := range w.loglets {
		require.Equal(w, want, w.all(m, tail), "member %d", m)
	}
}

// copyGroups copies the log to a new store, as nodes do that cannot get it from their engine.
func (w *world) copyGroups() {
	w.Helper()
	st, err := store.Open(w.ctx, store.Options{
		FS: vfs.NewMem(), Dir: dir, NetworkID: network, Genesis: w.cluster.Spec, Window: w.window,
	})
	require.NoError(w, err)
	defer func() { require.NoError(w, st.Close()) }()
	replica, err := st.Replica(1)
	require.NoError(w, err)
	defer replica.Close()
	tail := w.tail(0).Offset
	for at := consensus.Offset(0); at < tail; {
		entries, err := w.follow(0, at, 0)
		require.NoError(w, err)
		batch := store.Batch{Started: true, Observed: true}
		for _, e := range entries {
			batch.Items = append(batch.Items, store.ItemOf(e))
		}
		_, err = replica.Apply(batch)
		require.NoError(w, err)
		at += consensus.Offset(len(entries))
	}
	entries, err := st.Read(w.ctx, 1, 1+consensus.LSN(tail))
	require.NoError(w, err)
	require.Equal(w, w.all(0, tail), entries)
}
