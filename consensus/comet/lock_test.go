package comet

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	cstypes "github.com/cometbft/cometbft/consensus/types"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// TestLostLock restarts a signer that is locked on a block in round 2, beside a CometBFT that has not
// found this lock again.
func TestLostLock(t *testing.T) {
	const height, prevote, precommit = 5, cmtproto.PrevoteType, cmtproto.PrecommitType
	locked, other, none := vote(prevote, 0, 0, 1, 0).BlockID, vote(prevote, 0, 0, 2, 0).BlockID, cmtproto.BlockID{}

	var s *signer
	var repeated *types.Vote
	validators, voters := types.RandValidatorSet(1, 1)
	sign := func(kind cmtproto.SignedMsgType, round int32, id cmtproto.BlockID) error {
		v := vote(kind, height, round, 0, 1)
		v.BlockID, repeated = id, nil
		return s.SignVote("chain", v)
	}
	restart := func(st *store.Store) {
		var err error
		s, err = openSigner(st, st.Segments()[0], key("votes"))
		require.NoError(t, err)
		s.repeat = func(last *types.Vote) { repeated = last }
		s.state = &cstypes.RoundState{Votes: cstypes.NewHeightVoteSet("chain", height, validators)}
		s.state.Votes.SetRound(9)
	}
	run := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			st := newStore(t, vfs.NewMem(), consensus.Spec{Engine: Name})
			defer func() { require.NoError(t, st.Close()) }()
			restart(st)
			require.NoError(t, sign(precommit, 2, locked))
			restart(st)
			test(t)
		})
	}
	quorum := func(t *testing.T, round int32, id cmtproto.BlockID) {
		blockID, err := types.BlockIDFromProto(&id)
		require.NoError(t, err)
		v := types.MakeVoteNoError(t, voters[0], "chain", 0, height, round, prevote, *blockID, genesisTime)
		_, err = s.state.Votes.AddVote(v, "", false)
		require.NoError(t, err)
	}
	holds := func(t *testing.T, round int32, asked cmtproto.BlockID) {
		t.Helper()
		require.ErrorIs(t, sign(prevote, round, asked), errConflict)
		require.NotNil(t, repeated, "a round may need the prevote of this member to end")
		require.Equal(t, round, repeated.Round)
		require.Equal(t, locked, repeated.BlockID.ToProto())
		require.NoError(t, repeated.Verify("chain", s.key.PubKey()))
	}

	run("the member prevotes for the locked block", func(t *testing.T) {
		holds(t, 3, other)
		holds(t, 3, other)
		require.NoError(t, sign(precommit, 3, none))
		holds(t, 4, none)
		require.NoError(t, sign(prevote, 5, locked))
		require.NoError(t, s.SignVote("chain", vote(prevote, height+1, 0, 2, 1)))
	})
	run("a replay restores it", func(t *testing.T) {
		require.NoError(t, sign(precommit, 2, locked))
		require.NoError(t, sign(prevote, 3, other), "CometBFT has had the lock, so it has had a reason to give it up")
	})
	run("a replay restores only an older lock", func(t *testing.T) {
		require.ErrorIs(t, sign(precommit, 1, locked), errConflict)
		holds(t, 3, other)
	})
	run("other quorums leave it", func(t *testing.T) {
		quorum(t, 1, other)
		quorum(t, 3, locked)
		quorum(t, 5, none)
		holds(t, 4, other)
	})
	for name, id := range map[string]cmtproto.BlockID{"another block": other, "nil": none} {
		run("a later quorum for "+name+" releases it", func(t *testing.T) {
			quorum(t, 3, id)
			require.NoError(t, sign(prevote, 4, other))
		})
	}
	run("the member repeats its precommit", func(t *testing.T) {
		require.ErrorIs(t, sign(precommit, 2, none), errConflict)
		require.NotNil(t, repeated, "the crash may have come before it was sent")
		require.Equal(t, precommit, repeated.Type)
		require.Equal(t, locked, repeated.BlockID.ToProto())
	})
	run("an early build has stored only the hash", func(t *testing.T) {
		s.mu.lock = decodeLock(s.mu.lock.encode()[:lockHashEnd])
		require.ErrorIs(t, sign(prevote, 3, none), errConflict)
		require.Equal(t, precommit, repeated.Type, "it has signed no prevote")
		require.NoError(t, sign(prevote, 3, locked))
	})
}

// TestLockAfterSecondVote: only one member sees a quorum, in which a liar's second vote counts, and gets its block
// only then. After a restart it has that block again, or else nobody would ever propose it.
func TestLockAfterSecondVote(t *testing.T) {
	s := newScript(t)
	s.propose(s.block(0))
	s.vote(cmtproto.PrevoteType, types.BlockID{}, s.liar)
	id, parts := encoded(t, s.block(1))
	require.NoError(t, s.state().Votes.SetPeerMaj23(0, cmtproto.PrevoteType, "liar", id))
	s.vote(cmtproto.PrevoteType, id, s.others...)
	s.send(parts)
	s.vote(cmtproto.PrecommitType, types.BlockID{}, s.others...) // ends its wait for more prevotes
	locked := func() bool { return s.state().LockedBlock.HashesTo(id.Hash) && s.state().ValidBlock.HashesTo(id.Hash) }
	s.Eventually("the member locks", locked)
	s.Stop(s.member)
	s.Start(s.member)
	s.Eventually("the member has its lock again", locked)
}

// TestPrevotesBeforeTheirStep: a replay has counted all prevotes, with the member's own, while it still waited for
// the proposal. The member precommits although no further prevote comes.
func TestPrevotesBeforeTheirStep(t *testing.T) {
	s := newScriptWith(t, "500ms")
	s.vote(cmtproto.PrevoteType, types.BlockID{}, s.IDs()...)
	s.Eventually("the member precommits", func() bool { return s.state().Step == cstypes.RoundStepPrecommit })
}
