package comet

import (
	"errors"
	"fmt"

	cstypes "github.com/cometbft/cometbft/consensus/types"
	"github.com/cometbft/cometbft/types"
)

// dropTwin makes CometBFT forget the block that it has just decoded, if other bytes with the same hash could
// become a valid block (invariant 12). CometBFT finds the block of a quorum by its hash alone, and panics if it
// has such a twin. The member then waits for a proposal until its timeout, and fetches the parts of any quorum.
// dropTwin runs on the goroutine of the consensus, which holds the lock of its state.
func (l *loglet) dropTwin() {
	state := &l.consensus.RoundState
	if hasQuorum(state, state.ProposalBlockParts.Header()) { // members of 1.0 vote for padded blocks too
		return
	}
	if err := checkUnique(l.node.chainID, state); err != nil {
		l.blameProposer(err)
		state.ProposalBlock, state.ProposalBlockParts = nil, types.NewPartSetFromHeader(types.PartSetHeader{Total: 1})
	}
}

// hasQuorum reports whether a quorum of prevotes or precommits at this height is for these parts.
func hasQuorum(state *cstypes.RoundState, parts types.PartSetHeader) bool {
	for round := range state.Round + 1 {
		for _, votes := range []*types.VoteSet{state.Votes.Prevotes(round), state.Votes.Precommits(round)} {
			if id, ok := votes.TwoThirdsMajority(); ok && id.PartSetHeader.Equals(parts) {
				return true
			}
		}
	}
	return false
}

// checkUnique checks those bytes of the proposed block that its hash does not cover: the encoding, and the
// height, round and block of the last commit.
func checkUnique(chainID string, state *cstypes.RoundState) error {
	block := state.ProposalBlock
	parts, err := block.MakePartSet(types.BlockPartSizeBytes)
	if err != nil {
		return err
	}
	if !parts.HasHeader(state.ProposalBlockParts.Header()) {
		return errors.New("the parts are not the block's canonical encoding")
	}
	if last := block.LastCommit; state.Height > 1 {
		err = state.LastValidators.VerifyCommitLight(chainID, block.LastBlockID, state.Height-1, last)
	} else if last.Height != 0 || last.Round != 0 || !last.BlockID.IsZero() {
		err = errors.New("the first block must have an empty one")
	}
	if err != nil {
		return fmt.Errorf("the last commit: %w", err)
	}
	return nil
}
