package comet

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// newStore opens the log of a node whose members are a town's.
func newStore(tb testing.TB, fs vfs.FS, spec consensus.Spec) *store.Store {
	tb.Helper()
	store, err := store.Open(context.Background(), store.Options{
		FS: fs, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: spec, OnFatal: func(err error) { tb.Errorf("store: %v", err) },
	})
	require.NoError(tb, err)
	return store
}

func vote(kind cmtproto.SignedMsgType, height int64, round int32, block byte, at int64) *cmtproto.Vote {
	id := cmtproto.BlockID{}
	if block != 0 {
		id = cmtproto.BlockID{Hash: make([]byte, 32), PartSetHeader: cmtproto.PartSetHeader{Total: 1, Hash: make([]byte, 32)}}
		id.Hash[0], id.PartSetHeader.Hash[0] = block, block
	}
	return &cmtproto.Vote{Type: kind, Height: height, Round: round, BlockID: id, Timestamp: time.Unix(at, 0).UTC(), ValidatorAddress: make([]byte, 20)}
}

// TestSigner: a signer only moves forward, and signs one thing for each place, even across crashes
// that lose all unsynced data.
func TestSigner(t *testing.T) {
	const prevote, precommit = cmtproto.PrevoteType, cmtproto.PrecommitType
	k := key("votes")
	disk := vfs.NewCrashableMem()
	store := newStore(t, disk, consensus.Spec{Engine: Name})
	s, err := openSigner(store, consensus.Segment{Epoch: 1}, k)
	require.NoError(t, err)
	sign := func(v *cmtproto.Vote) error { return s.SignVote("chain", v) }
	good := func(v *cmtproto.Vote) *cmtproto.Vote {
		t.Helper()
		require.NoError(t, sign(v))
		require.True(t, s.key.PubKey().VerifySignature(types.VoteSignBytes("chain", v), v.Signature))
		return v
	}
	for range 3 { // and twice after a crash
		base := s.mu.last.height + 1
		first := good(vote(prevote, base, 0, 1, 10))
		again := good(vote(prevote, base, 0, 1, 20))
		require.Equal(t, first.Signature, again.Signature)
		require.Equal(t, first.Timestamp, again.Timestamp, "the time is that of what was signed")
		require.ErrorIs(t, sign(vote(prevote, base, 0, 2, 10)), errConflict)
		require.ErrorIs(t, sign(vote(prevote, base, 0, 0, 10)), errConflict)
		require.ErrorIs(t, s.SignProposal("chain", &cmtproto.Proposal{Type: cmtproto.ProposalType, Height: base, Round: 0}), errConflict, "its step is over")
		good(vote(precommit, base, 0, 1, 11))
		require.ErrorIs(t, sign(vote(prevote, base, 0, 1, 10)), errConflict)
		p := &cmtproto.Proposal{Type: cmtproto.ProposalType, Height: base, Round: 3, BlockID: first.BlockID, Timestamp: time.Unix(5, 0).UTC()}
		require.NoError(t, s.SignProposal("chain", p))
		require.True(t, s.key.PubKey().VerifySignature(types.ProposalSignBytes("chain", p), p.Signature))
		other := *p
		other.BlockID = vote(prevote, 0, 0, 9, 0).BlockID
		require.ErrorIs(t, s.SignProposal("chain", &other), errConflict)
		later := *p
		later.Timestamp = time.Unix(50, 0).UTC()
		require.NoError(t, s.SignProposal("chain", &later))
		require.Equal(t, p.Signature, later.Signature)
		last := good(vote(prevote, base, 3, 0, 12))

		disk = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: rand.New(rand.NewPCG(1, 1))})
		require.NoError(t, store.Close())
		store = newStore(t, disk, consensus.Spec{Engine: Name})
		s, err = openSigner(store, consensus.Segment{Epoch: 1}, k)
		require.NoError(t, err)
		require.ErrorIs(t, sign(vote(precommit, base, 0, 1, 11)), errConflict, "the replay of the lock")
		require.ErrorIs(t, sign(vote(prevote, base, 3, 7, 12)), errConflict)
		require.Equal(t, last.Signature, good(vote(prevote, base, 3, 0, 99)).Signature)
		require.ErrorIs(t, sign(vote(prevote, base, 2, 1, 12)), errConflict)
		require.ErrorIs(t, sign(vote(precommit, base-1, 9, 1, 12)), errConflict)
	}
	// Another epoch is another chain: its heights begin at 1.
	other, err := openSigner(store, consensus.Segment{Epoch: 2}, k)
	require.NoError(t, err)
	require.NoError(t, other.SignVote("chain 2", vote(prevote, 1, 0, 1, 1)))
	require.NoError(t, store.Close())
}

// TestSignerAfterDamage: a signer signs nothing at its last height if the store was lost.
func TestSignerAfterDamage(t *testing.T) {
	const prevote = cmtproto.PrevoteType
	disk := vfs.NewMem()
	st := newStore(t, disk, consensus.Spec{Engine: Name})
	var s *signer
	restart := func() {
		var err error
		s, err = openSigner(st, st.Segments()[0], key("votes"))
		require.NoError(t, err)
	}
	sign := func(kind cmtproto.SignedMsgType, height int64, round int32, block byte) error {
		return s.SignVote("chain", vote(kind, height, round, block, 1))
	}
	restart()
	require.NoError(t, sign(prevote, 5, 3, 2))
	require.NoError(t, st.Close())
	require.NoError(t, store.Reset(t.Context(), st.Options(), nil))
	st = newStore(t, disk, consensus.Spec{Engine: Name})
	restart()
	require.NoError(t, s.applied(4))
	require.ErrorIs(t, sign(prevote, 5, 9, 2), errConflict)
	require.NoError(t, s.applied(5))
	require.False(t, st.Fenced(st.Segments()[0]))
	require.NoError(t, sign(prevote, 6, 0, 2))
	require.NoError(t, st.Close())
}

// TestSignerCorrupt: a malformed last signature is an error, not a missing one.
func TestSignerCorrupt(t *testing.T) {
	st := newStore(t, vfs.NewMem(), consensus.Spec{Engine: Name})
	area := st.EngineArea(1)
	for v, want := range map[string]error{"": consensus.ErrCorrupt, "\x01\x02\x03": consensus.ErrCorrupt, "\x02": consensus.ErrVersion} {
		require.NoError(t, area.Write(true, func(b *store.EngineBatch) error { return b.Set([]byte{keySigned}, []byte(v)) }))
		_, err := openSigner(st, consensus.Segment{Epoch: 1}, key("votes"))
		require.ErrorIs(t, err, want)
	}
	require.NoError(t, st.Close())
}

// TestLostVotes: power fails in the whole network after the members have signed votes for a block,
// and before the votes and the block are in CometBFT's write-ahead log. The members can sign no
// other votes for this round, and order again nevertheless.
func TestLostVotes(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 3)
	c.Agree(1, 2, 3, 4)
	c.Eventually("all have the last block", func() bool {
		return !slices.ContainsFunc(c.loglets(), func(l *loglet) bool { return l.replica.Applied() != c.Loglet(1).replica.Applied() })
	})
	chain := c.Loglet(1).node.chainID
	c.Stop(1, 2, 3, 4)
	for _, id := range c.IDs() {
		c.Create(id)
		s, err := openSigner(c.Store(id), consensus.Segment{Epoch: 1}, votesKey(id))
		require.NoError(t, err)
		replica, err := c.Store(id).Replica(1)
		require.NoError(t, err)
		next := int64(replica.Applied()) + 1
		// A member may have voted for an empty block before it was stopped.
		if err := s.SignVote(chain, vote(cmtproto.PrevoteType, next, 0, byte(id), 1)); !errors.Is(err, errConflict) {
			require.NoError(t, err)
		}
	}
	for _, id := range c.IDs() {
		c.Open(id)
	}
	c.Append(1, 3)
}
