package comet

import (
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	dbm "github.com/cometbft/cometbft-db"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/p2p"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// skipEvidenceUnderRace skips a test in which evidence is found.
func skipEvidenceUnderRace(t *testing.T) {
	t.Helper()
	if testenv.Race {
		// The race detector reports a bug of CometBFT: prepareEvidenceMessage in evidence/reactor.go
		// has a value receiver, and so copies the reactor while it stops.
		testenv.RunsIn(t, ".ci/run")
	}
}

// signedTwice returns a member's votes for two blocks at one place. Other numbers give other
// blocks.
func (c *cluster) signedTwice(member uint64, height int64, round int32, number uint32) (a, b *types.Vote) {
	k := cmted25519.PrivKey(votesKey(member))
	sign := func(block byte) *types.Vote {
		v := vote(cmtproto.PrecommitType, height, round, block, 1)
		binary.BigEndian.PutUint32(v.BlockID.Hash[1:], number)
		v.ValidatorAddress = k.PubKey().Address()
		var err error
		v.Signature, err = k.Sign(types.VoteSignBytes(c.Loglet(1).chainID, v))
		require.NoError(c, err)
		signed, err := types.VoteFromProto(v)
		require.NoError(c, err)
		return signed
	}
	return sign(1), sign(2)
}

// proofs returns different pieces of evidence that a member has signed two things, for several
// rounds of the first height.
func (c *cluster) proofs(member uint64, rounds, pieces int) (list []cmtproto.Evidence) {
	meta, vals := c.Loglet(1).blocks.LoadBlockMeta(1), validatorSet(c.Loglet(1).seg)
	for i := range pieces {
		a, b := c.signedTwice(member, 1, int32(i%rounds), uint32(i))
		e, err := types.NewDuplicateVoteEvidence(a, b, meta.Header.Time, vals)
		require.NoError(c, err)
		pb, err := types.EvidenceToProto(e)
		require.NoError(c, err)
		list = append(list, *pb)
	}
	return list
}

// pending returns the number of places of a member for which evidence waits for a block.
func (p *evidencePool) pending(member uint64) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.members[string(cmted25519.PrivKey(votesKey(member)).PubKey().Address())]
}

// TestFloodOfEvidence: a member sends thousands of valid pieces of evidence against itself, while
// no block takes them. They fill no pool, and displace no evidence against other members. The
// senders of evidence stay connected, the members continue to order, and the offender is named.
func TestFloodOfEvidence(t *testing.T) {
	skipEvidenceUnderRace(t)
	c := startCluster(t, 4, nil)
	c.Append(1, 3)
	c.connect()
	for _, l := range c.loglets() {
		c.Eventually("it can judge evidence of the first height", func() bool { return l.evidence.State().LastBlockHeight >= 2 })
	}
	flood := append(c.proofs(4, 1, 1000), c.proofs(4, 1000, 1000)...)
	send := func(list []cmtproto.Evidence) {
		for _, peer := range c.Loglet(4).peers.Peers().List() {
			require.True(t, peer.Send(p2p.Envelope{ChannelID: evidence.EvidenceChannel, Message: &cmtproto.EvidenceList{Evidence: list}}))
		}
	}
	for i := 0; i < len(flood); i += 500 {
		send(flood[i : i+500])
	}
	send(c.proofs(3, 1, 1)) // arrives after the rest
	for _, id := range c.Others(4) {
		l := c.Loglet(id)
		c.Eventually("it has it all", func() bool { return l.evidence.pending(3) == 1 })
		require.Positive(t, l.evidence.pending(4))
		require.LessOrEqual(t, l.evidence.pending(4), maxPendingEvidence)
		require.EqualValues(t, l.evidence.pending(4)+1, l.evidence.Size())
		require.Equal(t, 4, l.connected())
	}
	l := c.Loglet(3)
	require.NoError(t, l.Close())
	list, _ := l.evidence.PendingEvidence(-1)
	require.Empty(t, list, "it reads nothing any more")
	require.Contains(t, l.Status().Warning, fmt.Sprint(l.evidence.Size(), " pieces of evidence"), "and Status does not read")

	c.Eventually("both are named", func() bool {
		c.Append(1, 1)
		pieces, _ := c.Loglet(1).app.offences.sum()
		return pieces > 1 && c.Loglet(1).evidence.Size() == 0
	})
	require.Contains(t, c.Loglet(1).Status().Warning, "DUPLICATE_VOTE at height 1")
	c.Agree(1, 2)
}

// TestConflictingVotes: conflicting votes are noted once for each place, however often they arrive
// during the height, and for a few places of each member.
func TestConflictingVotes(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 3)
	l, p := c.Loglet(1), c.Loglet(1).evidence
	c.Eventually("the last block is done with", func() bool { return p.State().LastBlockHeight == int64(l.replica.Applied()) })
	first, second := c.signedTwice(1, 1, 0, 0)
	for range 1000 {
		p.ReportConflictingVotes(first, second)
		require.Equal(t, 1, p.pending(1))
	}
	for round := range int32(100) {
		p.ReportConflictingVotes(c.signedTwice(1, 1, round, 1))
		require.LessOrEqual(t, p.pending(1), maxPendingEvidence)
	}
	require.Zero(t, p.Size(), "the height is not over")
	c.Append(1, 2)
	c.Eventually("they are committed", func() bool {
		c.Append(1, 1)
		return p.Size() == 0
	})
	pieces, _ := l.app.offences.sum()
	require.EqualValues(t, maxPendingEvidence, pieces)
	require.Zero(t, p.pending(1), "there is room again")
}

// TestEvidenceOfReplayedBlock: a node crashes while it applies a block with evidence, and replays
// the block. It then knows that the evidence is committed. It neither proposes this evidence again
// nor votes for a block that repeats it.
func TestEvidenceOfReplayedBlock(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 3)
	l := c.Loglet(1)
	c.Eventually("it can judge evidence of the first height", func() bool { return l.evidence.State().LastBlockHeight >= 2 })
	proof, err := types.EvidenceFromProto(&c.proofs(1, 1, 1)[0])
	require.NoError(t, err)
	require.NoError(t, l.evidence.AddEvidence(proof))
	committed, crashed := l.app.committed, make(chan *vfs.MemFS, 1)
	l.app.committed = func(b block, verdicts []store.Verdict) {
		// CometBFT has not stored its state after the block, nor that the evidence is committed.
		if len(l.app.decided.misbehavior) > 0 {
			crashed <- c.Disk(1).CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
		}
		committed(b, verdicts)
	}
	c.Append(1, 1)
	c.SetDisk(1, <-crashed)
	c.Stop(1)
	c.Start(1)
	require.Zero(t, c.Loglet(1).evidence.Size())
	require.ErrorContains(t, c.Loglet(1).evidence.CheckEvidence(types.EvidenceList{proof}), "already committed")
	c.Append(1, 2)
	pieces, _ := c.Loglet(1).app.offences.sum()
	require.EqualValues(t, 1, pieces)
}

// TestCrashAfterReplay: a node has replayed a block with evidence, and crashes again before it opens its pool.
// The next start has nothing to replay, and still knows that the evidence is committed.
func TestCrashAfterReplay(t *testing.T) {
	c, db := newFixedChain(t, 2), dbm.NewMemDB()
	proof := types.EvidenceList{c.doubleVote(t)}
	pool, err := openEvidencePool(db, c.states, c.blocks)
	require.NoError(t, err)
	require.NoError(t, pool.CheckEvidence(proof))
	require.EqualValues(t, 1, pool.Size())
	c.apply(t, c.next(t, proof))
	for range 2 {
		pool, err = openEvidencePool(db, c.states, c.blocks)
		require.NoError(t, err)
		require.Zero(t, pool.Size())
		require.ErrorContains(t, pool.CheckEvidence(proof), "already committed")
	}
}

// TestExpiredEvidence: a member that has seen evidence in a proposal judges it like the others when it has expired.
func TestExpiredEvidence(t *testing.T) {
	s := newScript(t)
	for range 2 {
		id, parts := encoded(t, s.block(0))
		s.commit(id, parts, cmtproto.PrecommitType)
	}
	l := s.Loglet(s.member)
	require.NoError(t, l.consensus.Stop()) // the test commits instead
	<-l.ended
	pool, state := l.evidence, l.evidence.State()
	shown := func(height int64, round int32) types.Evidence {
		var votes [2]*types.Vote
		for i := range votes {
			v := vote(cmtproto.PrevoteType, height, round, byte(i+1), 1)
			v.ValidatorAddress = cmted25519.PrivKey(votesKey(s.liar)).PubKey().Address()
			v.Signature = ed25519.Sign(votesKey(s.liar), types.VoteSignBytes(l.chainID, v))
			var err error
			votes[i], err = types.VoteFromProto(v)
			require.NoError(t, err)
		}
		e, err := types.NewDuplicateVoteEvidence(votes[0], votes[1], l.blocks.LoadBlockMeta(height).Header.Time, state.Validators)
		require.NoError(t, err)
		require.NoError(t, pool.CheckEvidence(types.EvidenceList{e}))
		return e
	}
	advance := func(height int64) {
		state.LastBlockHeight = height
		pool.Update(state, nil)
	}
	recent := shown(2, 0)
	advance(3) // CometBFT's pool now removes nothing until recent has expired
	old := types.EvidenceList{shown(1, 0), shown(1, 1), shown(1, 2)}
	late := *recent.(*types.DuplicateVoteEvidence)
	late.VoteA, late.Timestamp = old[0].(*types.DuplicateVoteEvidence).VoteA, genesisTime // in no pool
	state.ConsensusParams.Evidence.MaxBytes = 2 * int64(len(recent.Bytes())+8)            // for two pieces
	advance(2 + evidenceAgeBlocks)
	for _, e := range old {
		require.Error(t, pool.CheckEvidence(types.EvidenceList{e}))
	}
	require.NoError(t, pool.AddEvidence(&late), "its sender is not blamed")
	proposed, _ := pool.PendingEvidence(state.ConsensusParams.Evidence.MaxBytes)
	require.Len(t, proposed, 1)
	require.Equal(t, recent.Hash(), proposed[0].Hash())
}
