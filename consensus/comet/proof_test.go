package comet

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// TestProof: any member can prove every entry to a verifier that knows only the segment and the
// digest. Nothing else can be proven.
func TestProof(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 3)
	stop := c.Load(16, 1, 2, 3, 4)
	c.AwaitStored(41, 1) // so that blocks hold several records
	stop()
	entries := c.Agree(1, 2, 3, 4)
	seg := c.Store(1).Segments()[0]
	for i, e := range entries {
		id := uint64(1 + i%4)
		proof, err := c.engine(id).Attest(c.Store(id), seg, e.LSN)
		require.NoError(t, err)
		require.NoError(t, Verify(seg, e.LSN, e.Digest, proof), "lsn %d", e.LSN)
		require.ErrorIs(t, Verify(seg, e.LSN, consensus.Digest{1}, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN+1000, e.Digest, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN, e.Digest, proof[:len(proof)-1]), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN, e.Digest, append(proof, 0)), consensus.ErrInvalid)
	}
	_, err := c.engine(1).Attest(c.Store(1), seg, 1<<40)
	require.ErrorIs(t, err, consensus.ErrUnwritten)

	e := entries[len(entries)/2]
	raw, err := c.engine(1).Attest(c.Store(1), seg, e.LSN)
	require.NoError(t, err)
	for name, tamper := range map[string]func(p *proof, seg *consensus.Segment){
		"another epoch":      func(_ *proof, seg *consensus.Segment) { seg.Identity[0]++ },
		"other members":      func(_ *proof, seg *consensus.Segment) { seg.Spec.Members = seg.Spec.Members[:3] },
		"another header":     func(p *proof, _ *consensus.Segment) { p.header.Time = p.header.Time.Add(time.Second) },
		"other transactions": func(p *proof, _ *consensus.Segment) { p.txs = p.txs[:len(p.txs)-1] },
		"of another block":   func(p *proof, _ *consensus.Segment) { p.commit.BlockID.Hash = make([]byte, 32) },
		"too few signatures": func(p *proof, _ *consensus.Segment) {
			for i := range p.commit.Signatures[:2] {
				p.commit.Signatures[i] = types.NewCommitSigAbsent()
			}
		},
		"forged signatures": func(p *proof, _ *consensus.Segment) {
			for i := range p.commit.Signatures {
				p.commit.Signatures[i].Signature = make([]byte, 64)
			}
		},
		"another height": func(p *proof, _ *consensus.Segment) { p.header.Height++ },
	} {
		p, err := decodeProof(raw)
		require.NoError(t, err)
		of := seg
		tamper(&p, &of)
		require.ErrorIs(t, p.verify(of, e.LSN, e.Digest), consensus.ErrInvalid, name)
	}
}

// TestRetain: blocks are dropped with their entries. The remaining blocks can still be proven, and
// still bring a member up to date. Evidence about them can still be judged.
func TestRetain(t *testing.T) {
	testenv.NotShort(t)
	c := startCluster(t, 1, nil)
	c.Append(1, 192)
	l := c.Loglet(1)
	require.NoError(t, c.Store(1).Trim(101))
	c.prune(1)
	require.Greater(t, l.blocks.Base(), int64(90))
	seg := c.Store(1).Segments()[0]
	_, err := c.engine(1).Attest(c.Store(1), seg, 50)
	require.Error(t, err)
	entries, err := c.Store(1).Read(c.Context(), 102, 111)
	require.NoError(t, err)
	// Heights and LSNs differ by the number of empty blocks, which depends on the timing.
	for height := l.blocks.Base(); l.blocks.LoadBlock(height).Txs.Index(encodeRecord(entries[0].Record)) < 0; height++ {
		require.Less(t, height, l.blocks.Height(), "the block with lsn 102 is still needed")
	}
	for _, e := range entries {
		proof, err := c.engine(1).Attest(c.Store(1), seg, e.LSN)
		require.NoError(t, err)
		require.NoError(t, Verify(seg, e.LSN, e.Digest, proof))
	}
	c.Append(1, 1)

	// CometBFT keeps headers for as long as there may be evidence. Evidence about a missing height
	// is dropped, and its sender is not blamed.
	e, err := types.EvidenceFromProto(&c.proofs(1, 1, 1)[0])
	require.NoError(t, err)
	require.NoError(t, l.evidence.AddEvidence(e))
	require.EqualValues(t, 1, l.evidence.Size())
	future := *e.(*types.DuplicateVoteEvidence)
	future.VoteA, future.VoteB = c.signedTwice(1, 1<<40, 0, 0)
	require.NoError(t, l.evidence.AddEvidence(&future))
	require.EqualValues(t, 1, l.evidence.Size())
	var invalid *types.ErrInvalidEvidence
	forged := *e.(*types.DuplicateVoteEvidence)
	forged.VoteA, forged.VoteB = c.signedTwice(1, 1, 1, 0)
	forged.VoteB.Signature = forged.VoteA.Signature
	require.ErrorAs(t, l.evidence.AddEvidence(&forged), &invalid)
	require.Equal(t, 1, l.evidence.pending(1))
	c.Stop(1)
	c.Start(1)
	require.Equal(t, 1, c.Loglet(1).evidence.pending(1), "it is still to be told")
	c.Append(1, 1)
	c.Eventually("it is told", func() bool {
		c.Append(1, 1)
		return c.Loglet(1).evidence.Size() == 0
	})
	pieces, _ := c.Loglet(1).app.offences.sum()
	require.EqualValues(t, 1, pieces)
}

// TestStranger: a node that is not a member gets no connection, nor does a member of another epoch.
// The test asks the members, because the unknown node believes to be connected until it learns that it
// was refused.
func TestStranger(t *testing.T) {
	testenv.NotShort(t)
	c := newCluster(t, 4, nil)
	c.Start(1, 2, 3) // the unknown node uses the last member's key in one case
	c.Append(1, 1)
	outside := newTown(t, 1)
	for name, change := range map[string]func(seg *consensus.Segment, o *Options){
		"no member": func(seg *consensus.Segment, o *Options) { // it believes to be a member
			o.NodeKey, o.ConsensusKey = key("stranger"), key("stranger's votes")
			seg.Spec.Members = append([]consensus.Member{{
				ID: 9, NodeKey: publicKey(o.NodeKey), ConsensusKey: publicKey(o.ConsensusKey), EngineData: outside.members[0].EngineData,
			}}, seg.Spec.Members...)
		},
		"another epoch": func(seg *consensus.Segment, _ *Options) { seg.Identity[0]++ },
	} {
		seg := c.Store(1).Segments()[0]
		opts := c.town.options(3)
		var dials atomic.Int64
		opts.Address = func(m consensus.Member, parity int) string {
			dials.Add(1)
			return address(m, parity)
		}
		opts.Dir = t.TempDir()
		change(&seg, &opts)
		id := peerID(consensus.Member{NodeKey: publicKey(opts.NodeKey)})
		engine, err := New(opts)
		require.NoError(t, err)
		require.NoError(t, engine.Prepare(c.Context(), newStore(t, vfs.NewMem(), c.town.spec()), seg), name)
		c.Eventually("it has tried", func() bool {
			for _, l := range c.loglets() {
				require.False(t, l.peers.Peers().Has(id), "%s: a member has taken it", name)
			}
			return dials.Load() > 8
		})
		require.NoError(t, engine.Close())
	}
	c.Append(1, 1)
}
