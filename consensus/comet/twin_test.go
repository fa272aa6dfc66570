package comet

import (
	"testing"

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
	commit := func(s *script, id types.BlockID, parts *types.PartSet, kinds ...cmtproto.SignedMsgType) {
		l, height := s.Loglet(s.member), s.state().Height
		for _, kind := range kinds {
			s.vote(kind, id, s.others...)
		}
		s.send(parts)
		s.Eventually("the member commits", func() bool { return s.state().Height > height || l.failure.Load() != nil })
		if failure := l.failure.Load(); failure != nil {
			require.FailNow(s, *failure)
		}
		require.Equal(s, id, l.blocks.LoadBlockMeta(height).BlockID)
		s.nextRound()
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
					commit(s, id, parts, kinds...)
				}
			})
		}
	}
	t.Run("members of 1.0 have committed a padded block", func(t *testing.T) {
		s := newScript(t)
		block := s.block(0)
		s.propose(block, padding...)
		id, parts := encoded(t, block, padding...)
		commit(s, id, parts, cmtproto.PrecommitType)
	})
}

// decoded returns a block of one part.
func decoded(t *testing.T, parts *types.PartSet) *types.Block {
	var message cmtproto.Block
	require.NoError(t, message.Unmarshal(parts.GetPart(0).Bytes))
	block, err := types.BlockFromProto(&message)
	require.NoError(t, err)
	return block
}
