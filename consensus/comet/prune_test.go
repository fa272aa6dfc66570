package comet

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// prune lets a member prune the first epoch.
func (c *cluster) prune(id uint64) (shed bool) {
	c.Helper()
	shed, err := c.engine(id).Prune(c.Context(), c.Store(id), c.Store(id).Segments()[0])
	require.NoError(c, err)
	return shed
}

// keeps reports whether a member has some bytes in its blocks or in its write-ahead log.
func (c *cluster) keeps(id uint64, text []byte) (blocks, wal bool) {
	require.NoError(c, c.Store(id).EngineArea(1).Scan([]byte{0}, []byte{0xff}, func(_, v []byte) error {
		blocks = blocks || bytes.Contains(v, text)
		return nil
	}))
	files, err := filepath.Glob(filepath.Join(c.engine(id).opts.Dir, "*", "*"))
	require.NoError(c, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(c, err)
		wal = wal || bytes.Contains(content, text)
	}
	return blocks, wal
}

// appendSecret appends a record with random bytes, and returns it with its LSN.
func (c *cluster) appendSecret(member uint64) (consensus.Record, consensus.LSN) {
	r := c.Record()
	r.Payload = []byte(rand.Text())
	offset, err := c.Loglet(member).Append(c.Context(), r)
	require.NoError(c, err)
	return r, 1 + consensus.LSN(offset)
}

// TestPruneShed: a dropped payload leaves the blocks and the write-ahead log, also on an idle chain.
// Anchors prove the entries of the pruned blocks, and nothing else. The member restarts.
func TestPruneShed(t *testing.T) {
	c := startCluster(t, 1, nil)
	stop := c.Load(16, 1)
	c.Eventually("there are entries", func() bool { return c.Store(1).Next() > testenv.Size[consensus.LSN](20, 20, 3*anchorEvery) })
	stop()
	secret, last := c.appendSecret(1)
	require.False(t, c.prune(1))
	c.Eventually("both have it", func() bool { blocks, wal := c.keeps(1, secret.Payload); return blocks && wal })
	require.NoError(t, c.Store(1).DropPayloads(c.Context(), secret.App, last))
	require.True(t, c.prune(1))
	c.Eventually("it is gone", func() bool { c.prune(1); blocks, wal := c.keeps(1, secret.Payload); return !blocks && !wal })

	c.Stop(1)
	c.Start(1)
	c.Append(1, 1)
	seg := c.Store(1).Segments()[0]
	entries := c.Agree(1)
	for i := 0; i < int(last); i += 1 + int(last)/50 {
		e := entries[i]
		proof, err := c.engine(1).Attest(c.Store(1), seg, e.LSN)
		require.NoError(t, err)
		require.EqualValues(t, anchorVersion, proof[0])
		require.NoError(t, Verify(seg, e.LSN, e.Digest, proof), "lsn %d", e.LSN)
		require.ErrorIs(t, Verify(seg, e.LSN, consensus.Digest{1}, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN+1, e.Digest, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN, e.Digest, proof[:len(proof)-1]), consensus.ErrInvalid)
	}

	raw, err := c.engine(1).Attest(c.Store(1), seg, 1)
	require.NoError(t, err)
	p, err := decodeProof(raw)
	require.NoError(t, err)
	require.Less(t, len(p.links), 2*anchorEvery)
	invented := slices.Clone(p.links)
	for i := range invented {
		store.LinkGroup(append([]consensus.Entry{{Digest: consensus.Digest{1}}}, invented...)[i].Digest, invented[i:i+1])
	}
	p.links = invented
	require.ErrorContains(t, p.verify(seg, 1, consensus.Digest{1}), "the members ordered")
	end := invented[len(invented)-1]
	p.txs[0] = head{next: end.LSN + 1, digest: end.Digest}.encode()
	require.ErrorContains(t, p.verify(seg, 1, consensus.Digest{1}), "the transactions are not the block's")
}

// TestPruneWaitsForMembers: the blocks that an absent member needs stay, up to MaxHeldBytes.
func TestPruneWaitsForMembers(t *testing.T) {
	c := newCluster(t, 4, func(id uint64, o *Options) {
		if id == 2 {
			o.MaxHeldBytes = 1
		}
	})
	c.Spec.Params = map[string]string{"timeout_propose": "20ms"} // one member is down
	c.Start(1, 2, 3, 4)
	c.Append(4, 1)
	c.Stop(4)
	c.Append(1, 2)
	secret, last := c.appendSecret(1)
	c.Append(1, 2)
	c.Agree(1, 2, 3)
	for _, id := range []uint64{1, 2} {
		require.NoError(t, c.Store(id).DropPayloads(c.Context(), secret.App, last))
		c.prune(id)
		blocks, _ := c.keeps(id, secret.Payload)
		require.Equal(t, id == 1, blocks, "member %d", id)
	}
	c.Start(4)
	c.Append(4, 1)
	c.Eventually("the blocks go", func() bool { c.prune(1); blocks, _ := c.keeps(1, secret.Payload); return !blocks })
}

// TestPruneEnded: an epoch that has ended loses its blocks, headers and write-ahead log too.
func TestPruneEnded(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 5)
	require.NoError(t, c.Store(1).DropPayloads(c.Context(), c.Record().App, 5))
	require.True(t, c.prune(1))
	keys := func(prefix string) (n int) {
		require.NoError(t, c.Store(1).EngineArea(1).Scan([]byte(prefix), []byte(prefix+"\xff"), func(_, _ []byte) error { n++; return nil }))
		return n
	}
	for _, prefix := range []string{"bH:2", "bC:2", "svalidatorsKey:2"} {
		require.Positive(t, keys(prefix), "evidence needs %s", prefix)
	}
	secret, last := c.appendSecret(1)
	_, err := c.Loglet(1).Append(c.Context(), c.town.seal())
	require.NoError(t, err)
	require.NoError(t, c.Loglet(1).Close())
	require.NoError(t, c.Store(1).DropPayloads(c.Context(), secret.App, last))
	require.True(t, c.prune(1))
	blocks, wal := c.keeps(1, secret.Payload)
	require.False(t, blocks || wal)
	for _, prefix := range []string{"bH:2", "bC:2", "svalidatorsKey:2"} {
		require.Zero(t, keys(prefix), prefix)
	}
}
