package comet

import (
	"crypto/ed25519"
	"slices"
	"testing"
	"time"

	abci "github.com/cometbft/cometbft/abci/types"
	cstypes "github.com/cometbft/cometbft/consensus/types"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"
)

// A script runs one member of four. The test speaks for the other three in round 0 of the member's
// height, and so decides the order of their messages.
type script struct {
	*cluster
	member uint64
	liar   uint64        // the proposer of the round
	others []uint64      // all but member
	ahead  time.Duration // of the clocks of the others
}

// newScript returns a script at the first height. The member waits for messages without a timeout, and
// is the last to propose.
func newScript(t *testing.T) *script { return newScriptWith(t, "30s") }

func newScriptWith(t *testing.T, timeoutPropose string) *script {
	s := &script{cluster: newClusterWith(t, 4, map[string]string{"timeout_propose": timeoutPropose, "timeout_vote": "30s", "timeout_max": "30s"}, nil), member: 1}
	s.Start(1)
	if last := s.Loglet(1).memberAt(s.state().Validators.CopyIncrementProposerPriority(3).GetProposer().Address).ID; last != 1 {
		s.Stop(1)
		s.Start(last)
		s.member = last
	}
	s.nextRound()
	return s
}

// nextRound finds the roles at the member's height.
func (s *script) nextRound() {
	s.liar = s.Loglet(s.member).memberAt(s.state().Validators.GetProposer().Address).ID
	s.others = slices.DeleteFunc(s.IDs(), func(id uint64) bool { return id == s.member })
}

func (s *script) state() *cstypes.RoundState { return s.Loglet(s.member).consensus.GetRoundState() }

// block returns a valid block of the liar. Blocks with different serial numbers differ.
func (s *script) block(serial uint64) *types.Block {
	l, rs := s.Loglet(s.member), s.state()
	prepared, err := l.app.PrepareProposal(s.Context(), &abci.RequestPrepareProposal{MaxTxBytes: maxProposalBytes})
	require.NoError(s, err)
	txs := append(prepared.Txs, nonce{byte(serial)}.encode())
	commit := &types.Commit{}
	if rs.Height > 1 {
		commit = l.blocks.LoadSeenCommit(rs.Height - 1)
	}
	block, err := l.consensus.GetState().MakeBlock(rs.Height, types.ToTxs(txs), commit, nil, rs.Validators.GetProposer().Address)
	require.NoError(s, err)
	return block
}

// encoded returns the parts of a block, followed by the padding.
func encoded(t require.TestingT, block *types.Block, padding ...byte) (types.BlockID, *types.PartSet) {
	message, err := block.ToProto()
	require.NoError(t, err)
	b, err := message.Marshal()
	require.NoError(t, err)
	parts := types.NewPartSetFromData(append(b, padding...), types.BlockPartSizeBytes)
	return types.BlockID{Hash: block.Hash(), PartSetHeader: parts.Header()}, parts
}

func (s *script) propose(block *types.Block, padding ...byte) {
	l := s.Loglet(s.member)
	id, parts := encoded(s, block, padding...)
	p := types.NewProposal(block.Height, 0, -1, id)
	p.Signature = ed25519.Sign(votesKey(s.liar), types.ProposalSignBytes(l.node.chainID, p.ToProto()))
	require.NoError(s, l.consensus.SetProposal(p, "script"))
	s.send(parts)
}

func (s *script) send(parts *types.PartSet) {
	for i := range int(parts.Total()) {
		require.NoError(s, s.Loglet(s.member).consensus.AddProposalBlockPart(s.state().Height, 0, parts.GetPart(i), "script"))
	}
}

func (s *script) vote(kind cmtproto.SignedMsgType, id types.BlockID, voters ...uint64) {
	l, rs := s.Loglet(s.member), s.state()
	for index, validator := range rs.Validators.Validators {
		if voter := l.memberAt(validator.Address).ID; slices.Contains(voters, voter) {
			v := &types.Vote{Type: kind, Height: rs.Height, BlockID: id, Timestamp: time.Now().Add(s.ahead), ValidatorAddress: validator.Address, ValidatorIndex: int32(index)}
			v.Signature = ed25519.Sign(votesKey(voter), types.VoteSignBytes(l.node.chainID, v.ToProto()))
			_, err := l.consensus.AddVote(v, "script")
			require.NoError(s, err)
		}
	}
}

// commit has the others cast votes of the given kinds for a block, sends it, and waits until the member has stored it.
func (s *script) commit(id types.BlockID, parts *types.PartSet, kinds ...cmtproto.SignedMsgType) {
	l, height := s.Loglet(s.member), s.state().Height
	for _, kind := range kinds {
		s.vote(kind, id, s.others...)
	}
	s.send(parts)
	s.Eventually("the member commits", func() bool { return l.failure.Load() != nil || s.state().Height > height })
	if failure := l.failure.Load(); failure != nil {
		require.FailNow(s, *failure)
	}
	require.Equal(s, id, l.blocks.LoadBlockMeta(height).BlockID)
	s.nextRound()
}
