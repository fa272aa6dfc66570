package raft

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// TestUnapplied: the acknowledged but unapplied entries of a stopped member can be read, and are
// equal to the leader's.
func TestUnapplied(t *testing.T) {
	s := &stage{t: t}
	defer s.close()
	s.start(3, 100)
	s.run(0)
	first, survivor := s.actors[0], s.actors[1]
	s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, 1)}})
	s.run(0)
	tail, err := unapplied(survivor.store, survivor.driver.seg)
	require.NoError(t, err)
	require.Empty(t, tail)
	// Two members acknowledge these entries. The leader applies them, but the follower does not
	// learn that they are committed.
	for seq := range uint64(3) {
		// The second append, of record 1, is a duplicate.
		s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, seq+2), s.append(first, 1)}})
		s.write(first)
		s.deliver(survivor.id, first.id)
		s.write(survivor)
		s.deliver(first.id, survivor.id)
		s.apply(first)
		delete(s.frames, [2]uint64{survivor.id, first.id})
	}
	require.EqualValues(t, 5, first.replica.Position().Next)
	before := survivor.replica.Position()
	require.EqualValues(t, 2, before.Next)

	tail, err = unapplied(survivor.store, survivor.driver.seg)
	require.NoError(t, err)
	require.Equal(t, []uint64{1, survivor.driver.log.last}, []uint64{tail.Term, tail.Index})
	require.Len(t, tail.Indexes, len(tail.Items))
	var last store.Verdict
	data := 0
	verdicts, err := survivor.replica.Judge(store.Batch{Items: tail.Items})
	require.NoError(t, err)
	for _, v := range verdicts {
		if v.Kind == store.Data {
			last, data = v, data+1
		}
	}
	require.Equal(t, 3, data)
	require.Equal(t, first.replica.Position().Digest, last.Entry.Digest)
	require.Equal(t, before, survivor.replica.Position(), "nothing has been applied")

	behind := s.actors[2]
	tail, err = unapplied(behind.store, behind.driver.seg)
	require.NoError(t, err)
	require.Empty(t, tail.Items)
}
