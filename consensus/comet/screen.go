package comet

import (
	"errors"
	"fmt"

	cstypes "github.com/cometbft/cometbft/consensus/types"
	sm "github.com/cometbft/cometbft/state"
	"github.com/cometbft/cometbft/types"
)

// screenBlock makes CometBFT forget the block that it has just decoded, if the block could harm this member even
// without its vote (invariant 12). The member then waits for a proposal until its timeout, and fetches the parts of
// any quorum. screenBlock runs on the goroutine of the consensus, which holds the lock of its state.
func (l *loglet) screenBlock() {
	state := &l.consensus.RoundState
	if hasQuorum(state, state.ProposalBlockParts.Header()) { // members of 1.0 vote for padded blocks too
		return
	}
	if err := checkHarmless(l.node.chainID, state); err != nil {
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

// checkHarmless checks two things that CometBFT relies on before it has validated the proposed block.
//   - No other valid block has its hash, which covers neither the encoding nor the height, round and block of the
//     last commit. CometBFT finds the block of a quorum by the hash alone, and panics if it has such a twin.
//   - Its time is the median of the last commit. CometBFT dates even a vote for nil after this time, and panics
//     beyond the year 9999.
func checkHarmless(chainID string, state *cstypes.RoundState) error {
	block := state.ProposalBlock
	parts, err := block.MakePartSet(types.BlockPartSizeBytes)
	if err != nil {
		return err
	}
	if !parts.HasHeader(state.ProposalBlockParts.Header()) {
		return errors.New("the parts are not the block's canonical encoding")
	}
	last, want := block.LastCommit, genesisTime
	if state.Height > 1 {
		if err = state.LastValidators.VerifyCommit(chainID, block.LastBlockID, state.Height-1, last); err == nil {
			want, err = sm.MedianTime(last, state.LastValidators)
		}
	} else if last.Height != 0 || last.Round != 0 || !last.BlockID.IsZero() {
		err = errors.New("the first block must have an empty one")
	}
	if err != nil {
		return fmt.Errorf("the last commit: %w", err)
	}
	if !block.Time.Equal(want) {
		return fmt.Errorf("the block's time is %v, not %v", block.Time, want)
	}
	return nil
}
