package comet

import (
	"testing"
	"time"

	dbm "github.com/cometbft/cometbft-db"
	cstypes "github.com/cometbft/cometbft/consensus/types"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	cmtlog "github.com/cometbft/cometbft/libs/log"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	sm "github.com/cometbft/cometbft/state"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"
)

// FuzzProposedBlock: no proposal makes an honest member panic while it decodes, screens and validates the
// block (invariant 12). The member is at height 3 of a chain that is the same in every process.
func FuzzProposedBlock(f *testing.F) {
	c := newFixedChain(f, 2)
	first := c.blocks.LoadBlock(1)
	light := &types.LightClientAttackEvidence{
		ConflictingBlock: &types.LightBlock{SignedHeader: &types.SignedHeader{Header: &first.Header, Commit: c.blocks.LoadSeenCommit(1)}, ValidatorSet: c.state.Validators},
		CommonHeight:     1, ByzantineValidators: c.state.Validators.Validators, TotalVotingPower: 1, Timestamp: first.Time,
	}
	for i, list := range []types.EvidenceList{nil, {c.doubleVote(f)}, {light}} {
		_, parts := encoded(f, c.next(f, list))
		seed := parts.GetPart(0).Bytes
		require.Equal(f, i < 2, c.judge(f, seed) == nil, "only the evidence of a light client is false")
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, proposed []byte) { _ = c.judge(t, proposed) })
}

// A fixedChain has one validator, and blocks with fixed times.
type fixedChain struct {
	validator types.PrivValidator
	state     sm.State
	states    sm.Store
	blocks    *cmtstore.BlockStore
	last      *types.Commit
}

func newFixedChain(tb testing.TB, height int64) *fixedChain {
	key := cmted25519.PrivKey(votesKey(1))
	c := &fixedChain{
		validator: types.NewMockPVWithParams(key, false, false), last: &types.Commit{},
		states: sm.NewStore(dbm.NewMemDB(), sm.StoreOptions{}), blocks: cmtstore.NewBlockStore(dbm.NewMemDB()),
	}
	var err error
	c.state, err = sm.MakeGenesisState(&types.GenesisDoc{ChainID: "chain", GenesisTime: genesisTime, Validators: []types.GenesisValidator{{PubKey: key.PubKey(), Power: 1}}})
	require.NoError(tb, err)
	require.NoError(tb, c.states.Save(c.state))
	for range height {
		c.apply(tb, c.next(tb, nil))
	}
	return c
}

// apply stores a block and the state after it, as CometBFT's replay does.
func (c *fixedChain) apply(tb testing.TB, block *types.Block) {
	id, parts := encoded(tb, block)
	c.last = &types.Commit{Height: block.Height, BlockID: id, Signatures: []types.CommitSig{c.precommit(tb, block.Height, id).CommitSig()}}
	c.blocks.SaveBlock(block, parts, c.last)
	c.state.LastBlockHeight, c.state.LastBlockID, c.state.LastBlockTime, c.state.LastValidators = block.Height, id, block.Time, c.state.Validators
	require.NoError(tb, c.states.Save(c.state))
}

// doubleVote returns valid evidence against the validator, from the first height.
func (c *fixedChain) doubleVote(tb testing.TB) types.Evidence {
	first := c.blocks.LoadBlockMeta(1)
	e, err := types.NewDuplicateVoteEvidence(c.precommit(tb, 1, first.BlockID), c.precommit(tb, 1, types.BlockID{}), first.Header.Time, c.state.Validators)
	require.NoError(tb, err)
	return e
}

func (c *fixedChain) next(tb testing.TB, list types.EvidenceList) *types.Block {
	block, err := c.state.MakeBlock(c.state.LastBlockHeight+1, types.Txs{nonce{}.encode()}, c.last, list, c.state.Validators.GetProposer().Address)
	require.NoError(tb, err)
	return block
}

func (c *fixedChain) precommit(tb testing.TB, height int64, id types.BlockID) *types.Vote {
	v, err := types.MakeVote(c.validator, c.state.ChainID, 0, height, 0, cmtproto.PrecommitType, id, genesisTime.Add(time.Duration(height)*time.Second))
	require.NoError(tb, err)
	v.ExtensionSignature = nil
	return v
}

// judge does with the bytes of a proposal what a member does before it votes. It first corrects the hashes in the
// header, as a lying proposer would.
func (c *fixedChain) judge(tb testing.TB, proposed []byte) error {
	var message cmtproto.Block
	if err := message.Unmarshal(proposed); err != nil {
		return err
	}
	var list types.EvidenceData
	if err := list.FromProto(&message.Evidence); err == nil {
		message.Header.EvidenceHash = list.Hash()
	}
	if commit, err := types.CommitFromProto(message.LastCommit); err == nil {
		message.Header.LastCommitHash = commit.Hash()
	}
	message.Header.DataHash = types.ToTxs(message.Data.Txs).Hash()
	block, err := types.BlockFromProto(&message)
	if err != nil {
		return err
	}
	proposed, err = message.Marshal()
	require.NoError(tb, err)
	if err := checkHarmless(c.state.ChainID, &cstypes.RoundState{
		Height: c.state.LastBlockHeight + 1, LastValidators: c.state.LastValidators,
		ProposalBlock: block, ProposalBlockParts: types.NewPartSetFromData(proposed, types.BlockPartSizeBytes),
	}); err != nil {
		return err
	}
	pool, err := openEvidencePool(dbm.NewMemDB(), c.states, c.blocks)
	require.NoError(tb, err)
	return sm.NewBlockExecutor(c.states, cmtlog.NewNopLogger(), nil, nil, pool, c.blocks).ValidateBlock(c.state, block)
}
