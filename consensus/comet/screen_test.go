package comet

import (
	"slices"
	"testing"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"
)

// TestTwinBlocks: a proposer sends one member other bytes with the hash of the block that the others commit.
// The member commits the block of the others, whichever of their votes it hears.
func TestTwinBlocks(t *testing.T) {
	padding := []byte{0x78, 1} // an unknown field
	twins := map[string]func(*types.Block) (padding []byte){
		"padded":                    func(*types.Block) []byte { return padding },
		"round of the last commit":  func(b *types.Block) []byte { b.LastCommit.Round++; return nil },
		"block of the last commit":  func(b *types.Block) []byte { b.LastCommit.BlockID.PartSetHeader.Total++; return nil },
		"height of the last commit": func(b *types.Block) []byte { b.LastCommit.Height *= 2; return nil },
	}
	for name, change := range twins {
		for votes, kinds := range map[string][]cmtproto.SignedMsgType{"all votes": {cmtproto.PrevoteType, cmtproto.PrecommitType}, "precommits": {cmtproto.PrecommitType}} {
			t.Run(name+"/"+votes, func(t *testing.T) {
				s := newScript(t)
				for range 2 { // the first block has an empty last commit
					id, parts := encoded(t, s.block(0))
					twin := decoded(t, parts)
					padding := change(twin)
					require.Equal(t, id.Hash, twin.Hash())
					s.propose(twin, padding...)
					s.commit(id, parts, kinds...)
				}
			})
		}
	}
	t.Run("members of 1.0 have committed a padded block", func(t *testing.T) {
		s := newScript(t)
		block := s.block(0)
		s.propose(block, padding...)
		id, parts := encoded(t, block, padding...)
		s.commit(id, parts, cmtproto.PrecommitType)
	})
}

// TestFutureBlock: a member that was sent a block from the end of time goes on voting, with its own time.
func TestFutureBlock(t *testing.T) {
	s := newScript(t)
	for range 2 {
		height := s.state().Height
		id, parts := encoded(t, s.block(0))
		future := decoded(t, parts)
		future.Time = time.Date(9999, 12, 31, 23, 59, 59, 999_999_999, time.UTC)
		s.propose(future)
		s.commit(id, parts, cmtproto.PrecommitType)
		for _, signature := range s.Loglet(s.member).blocks.LoadSeenCommit(height).Signatures {
			require.True(t, signature.Timestamp.Before(time.Now().Add(time.Minute)), "%v", signature)
		}
	}
}

// TestSlowClock: a member follows the blocks of members whose clocks are an hour ahead.
func TestSlowClock(t *testing.T) {
	s := newScript(t)
	s.ahead = time.Hour
	for range 2 {
		id, parts := encoded(t, s.block(0))
		s.commit(id, parts, cmtproto.PrecommitType)
	}
}

// TestSlowNilPrecommit: a liar keeps its block from a member whose clock is slow, and backdates its own precommit.
// The next block is later nevertheless.
func TestSlowNilPrecommit(t *testing.T) {
	s := newScript(t)
	s.ahead = 20 * time.Second
	id, parts := encoded(t, s.block(0))
	s.commit(id, parts, cmtproto.PrecommitType)

	block := s.block(0)
	id, parts = encoded(t, block)
	s.ahead = -time.Hour
	s.vote(cmtproto.PrecommitType, id, s.liar)
	s.ahead = 21 * time.Second
	s.vote(cmtproto.PrecommitType, id, slices.DeleteFunc(slices.Clone(s.others), func(id uint64) bool { return id == s.liar })...)
	s.Eventually("the member precommits nil", func() bool { return s.state().Votes.Precommits(0).HasAll() })
	s.commit(id, parts)
	require.True(t, s.block(0).Time.After(block.Time))
}

// decoded returns a block of one part.
func decoded(t *testing.T, parts *types.PartSet) *types.Block {
	var message cmtproto.Block
	require.NoError(t, message.Unmarshal(parts.GetPart(0).Bytes))
	block, err := types.BlockFromProto(&message)
	require.NoError(t, err)
	return block
}
