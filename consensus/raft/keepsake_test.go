package raft

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// TestRejoinRemembers: a member's log is replaced by one that is restored from a snapshot. The
// member keeps its votes and acknowledgements. Without them, it could not remain a member.
func TestRejoinRemembers(t *testing.T) {
	s := &stage{t: t}
	defer s.close()
	s.start(3, 2)
	first, away := s.actors[0], s.actors[2]
	s.run(0)
	s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, 1)}})
	s.run(0)
	for seq := range uint64(9) {
		s.step(first, leader.Inputs{Appends: []*leader.Append{s.append(first, seq+2)}})
		s.run(away.id)
	}
	for away.write == nil {
		s.step(first, leader.Inputs{Ticks: 1})
		s.deliver(away.id, first.id)
		s.deliver(first.id, away.id)
	}
	s.write(away)
	vote := func(d *driver, candidate uint64) leader.Actions {
		frame := frameOf(d.seg, &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: new(candidate), To: new(uint64(3)), Term: new(uint64(5)), LogTerm: new(uint64(1)), Index: new(uint64(11)),
			// Without this context, the vote would be ignored while there is a leader.
			Context: []byte("CampaignTransfer"),
		})
		act, err := d.Step(leader.Inputs{Frames: [][]byte{frame}})
		require.NoError(t, err)
		return act
	}
	act := vote(away.driver, 2)
	require.NoError(t, act.Write.Persist())
	_, err := away.driver.Step(leader.Inputs{Written: act.Write})
	require.NoError(t, err)
	was := away.driver.log
	require.Equal(t, hardState{5, 2, was.hard.commit}, was.hard)
	require.NotZero(t, was.last)

	before, ok, err := missingBefore(away.store, away.driver.seg)
	require.NoError(t, err)
	require.True(t, ok)
	state, err := first.store.Snapshot(context.Background(), before-2)
	require.NoError(t, err)
	rejoin := func(keep bool) (*driver, error) {
		opts := away.store.Options()
		opts.FS = vfs.NewMem()
		require.NoError(t, store.Rejoin(context.Background(), opts, state, away.store, keep))
		store, err := store.Open(context.Background(), opts)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, store.Close()) })
		replica, err := store.Replica(1)
		require.NoError(t, err)
		require.Equal(t, state.LSN+1, replica.Position().Next)
		o := s.opts
		o.Self = away.id
		return newDriver(store, replica, o, 2)
	}
	_, err = rejoin(false)
	require.ErrorIs(t, err, consensus.ErrNotMember)
	d, err := rejoin(true)
	require.NoError(t, err)
	defer d.Close(errCrashed)
	is := d.log
	require.Equal(t, []any{was.hard, was.writes, was.compacted, was.last, was.runs, was.pending}, []any{is.hard, is.writes, is.compacted, is.last, is.runs, is.pending})
	require.Equal(t, was.position.Applied, is.position.Applied)
	act = vote(d, 1)
	require.Nil(t, act.Write)
	require.Len(t, act.Send, 1)
	answers, _ := messagesOf(t, act.Send[0].Data)
	require.Equal(t, []any{1, raftpb.MsgVoteResp, true}, []any{len(answers), answers[0].GetType(), answers[0].GetReject()}, "it has voted for another in that term")

	// A state that is not ahead of the log is refused.
	opts := away.store.Options()
	opts.FS = vfs.NewMem()
	early, err := first.store.Snapshot(context.Background(), 1)
	require.NoError(t, err)
	require.ErrorIs(t, store.Rejoin(context.Background(), opts, early, away.store, true), consensus.ErrInvalid)
}
