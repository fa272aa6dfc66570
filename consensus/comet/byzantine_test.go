//go:build byzantine

package comet

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// byzantineHooks returns the hooks of a member.
func (c *cluster) byzantineHooks(id uint64) *byzantine {
	return c.Loglet(id).app.byzantineHooks.(*byzantine)
}

// startWithByzantine starts four members, one of which lies.
func startWithByzantine(t *testing.T, member uint64, lies ...string) *cluster {
	t.Helper()
	return startCluster(t, 4, func(id uint64, o *Options) {
		if id == member {
			require.NoError(t, o.lie(lies...))
		}
	})
}

// TestByzantineLies: unknown names of lies are refused.
func TestByzantineLies(t *testing.T) {
	var o Options
	require.ErrorIs(t, o.lie("two-votes", "white"), consensus.ErrInvalid)
	require.Nil(t, o.byzantineHooks)
	require.NoError(t, o.lie(allLies()...))
	require.Len(t, allLies(), len(badBlocks)+7)
}

// TestByzantineVotes: one of four members always votes for two things. The others continue to
// order, agree, and name the Byzantine member.
func TestByzantineVotes(t *testing.T) {
	skipEvidenceUnderRace(t)
	c := startWithByzantine(t, 4, lieVotes)
	c.Append(1, 20)
	c.Eventually("evidence is committed", func() bool {
		c.Append(2, 1)
		pieces, _ := c.Loglet(1).app.offences.sum()
		return pieces > 0
	})
	require.Positive(t, c.byzantineHooks(4).told[lieVotes].Load())
	c.Agree(1, 2, 3)
	require.Contains(t, c.Loglet(1).Status().Warning, "member 4: DUPLICATE_VOTE")

	pieces, _ := c.Loglet(1).app.offences.sum()
	c.Stop(1)
	c.Start(1)
	again, last := c.Loglet(1).app.offences.sum()
	require.GreaterOrEqual(t, again, pieces, "it is known after a restart")
	require.Contains(t, last, "member 4: DUPLICATE_VOTE")
}

// TestByzantineProposals: one of four members proposes two valid blocks, shows each to half of the
// others, and votes for both. The others do not fork.
func TestByzantineProposals(t *testing.T) {
	for name, lies := range map[string][]string{"votes for one": {lieProposals}, "votes for both": {lieProposals, lieVotes}} {
		t.Run(name, func(t *testing.T) {
			if len(lies) > 1 {
				skipEvidenceUnderRace(t)
			}
			c := startWithByzantine(t, 2, lies...)
			split := 0 // blocks that took more than one round
			c.Eventually("it has had its turns", func() bool {
				c.Append(1, 1)
				return c.byzantineHooks(2).told[lieProposals].Load() >= 5
			})
			c.Agree(1, 3, 4)
			blocks := c.Loglet(1).blocks
			for h := blocks.Base(); h <= blocks.Height(); h++ {
				for _, id := range []uint64{3, 4} {
					c.Eventually("it has the block", func() bool { return c.Loglet(id).blocks.Height() >= blocks.Height() })
					require.Equal(t, blocks.LoadBlockMeta(h).BlockID, c.Loglet(id).blocks.LoadBlockMeta(h).BlockID, "block %d of member %d", h, id)
				}
				if commit := blocks.LoadSeenCommit(h); commit != nil && commit.Round > 0 {
					split++
				}
			}
			t.Logf("%d lies, %d of %d blocks took more than a round", c.byzantineHooks(2).told[lieProposals].Load(), split, blocks.Height())
		})
	}
}

// TestByzantineBlocks: one of four members proposes an invalid block in all of its turns but one.
// The others refuse these blocks, continue to order, and agree.
func TestByzantineBlocks(t *testing.T) {
	for lie := range badBlocks {
		t.Run(lie, func(t *testing.T) {
			c := startWithByzantine(t, 3, lie)
			c.Eventually("it has had its turns", func() bool {
				c.Append(1, 1)
				return c.byzantineHooks(3).told[lie].Load() >= 2
			})
			for _, e := range c.Agree(1, 2, 4) {
				require.Equal(t, "test", e.Record.App)
			}
			blocks := c.Loglet(1).blocks
			for h := blocks.Base(); h <= blocks.Height(); h++ {
				require.LessOrEqual(t, sizeOf(blocks.LoadBlock(h).Txs.ToSliceOfBytes()...), int64(maxProposalBytes), "block %d", h)
			}
		})
	}
}

// TestByzantineAuthors: one of four members copies the signed records of another one and sends the
// copies first, in that member's name and in its own. The originals are ordered all the same.
func TestByzantineAuthors(t *testing.T) {
	c := startWithByzantine(t, 4, "borrowed-name")
	seg := c.Store(1).Segments()[0]
	for range 20 {
		r := c.Record()
		r.NotAfter = 0
		r = c.Store(1).Sign(key("node", 0), r)
		require.Equal(t, uint64(1), r.Author)
		copied := seg.Accept(key("node", 3), r)
		forged := copied
		forged.Author = 1
		c.byzantineHooks(4).send(encodeRecord(forged), encodeRecord(copied))
		_, err := c.Loglet(3).Append(c.Context(), forged)
		require.ErrorIs(t, err, consensus.ErrInvalid)
		offset, err := c.Loglet(1).Append(c.Context(), r)
		require.NoError(t, err)
		entries, err := c.Store(2).Follow(c.Context(), 1+consensus.LSN(offset), 1)
		require.NoError(t, err)
		require.Equal(t, r, entries[0].Record)
	}
}

// TestByzantineFlood: one of four members floods the others with junk, and with records that nobody
// appended. Honest members' appends are ordered all the same, and the pools stay bounded.
func TestByzantineFlood(t *testing.T) {
	c := startWithByzantine(t, 4, lieFlood)
	c.Append(1, 1)
	told := c.byzantineHooks(4).told[lieFlood]
	for told.Load() < 3000 {
		c.Append(1, 1)
		for _, id := range c.Others(4) {
			require.LessOrEqual(t, c.Loglet(id).pool.SizeBytes(), int64(c.Loglet(id).opts.MaxForeignBytes+consensus.MaxRecordBytes))
		}
	}
	c.Eventually("junk is refused", func() bool { return c.Loglet(1).guard.refused.Load() > 0 })
	c.Append(2, 5)
	c.Agree(1, 2, 3)
}

// TestByzantineFullPools: one of four members fills its whole room at each of the others with valid
// records. An honest member's append is ordered before most of these records. The Byzantine member's own
// pool has none of them, so the Byzantine member's own blocks hardly matter.
func TestByzantineFullPools(t *testing.T) {
	c := startWithByzantine(t, 4, "empty-block", "junk-block", "doubled-block", "future-block", "forked-block")
	c.Append(1, 1)
	full := int64(c.Loglet(1).opts.MaxForeignBytes) * 9 / 10
	n := uint64(0)
	payload := make([]byte, 4<<10)
	c.Eventually("the pools are full", func() bool {
		var burst [][]byte
		for range 200 {
			n++
			burst = append(burst, encodeRecord(consensus.Record{App: "flood", ID: consensus.RecordID{Session: 98, Seq: n}, Payload: payload}))
		}
		c.byzantineHooks(4).send(burst...)
		for _, id := range c.Others(4) {
			if c.Loglet(id).pool.SizeBytes() < full {
				return false
			}
		}
		return true
	})
	// In the first epoch, an offset is an LSN minus one.
	before := c.Loglet(1).replica.Position().Next - 1
	offset, err := c.Loglet(1).Append(c.Context(), c.Record())
	require.NoError(t, err)
	ahead := int64(offset) - int64(before)
	t.Logf("%d of its records came before, of %d that waited", ahead, c.Loglet(1).pool.Size())
	require.Less(t, ahead, full/2/int64(len(payload)))
	c.Agree(1, 2, 3)
}

// TestByzantinePadding: no member stores a block with bytes that its decoder skips.
func TestByzantinePadding(t *testing.T) {
	c := startWithByzantine(t, 4, liePadding)
	c.Eventually("it has had its turns", func() bool {
		c.Append(1, 1)
		return c.byzantineHooks(4).told[liePadding].Load() >= 3
	})
	blocks := c.Loglet(1).blocks
	for height := blocks.Base(); height <= blocks.Height(); height++ {
		require.EqualValues(t, 1, blocks.LoadBlockMeta(height).BlockID.PartSetHeader.Total)
	}
}
