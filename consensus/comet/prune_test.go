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
	"ledgerd/test/testenv"
)

// prune lets a member prune the first epoch.
func (c *cluster) prune(i int) (shed bool) {
	c.Helper()
	shed, err := c.engines[i].Prune(c.ctx, c.stores[i], c.stores[i].Segments()[0])
	require.NoError(c, err)
	return shed
}

// keeps reports whether a member has some bytes in its blocks or in its write-ahead log.
func (c *cluster) keeps(i int, text []byte) (blocks, wal bool) {
	require.NoError(c, c.stores[i].EngineArea(1).Scan([]byte{0}, []byte{0xff}, func(_, v []byte) error {
		blocks = blocks || bytes.Contains(v, text)
		return nil
	}))
	files, err := filepath.Glob(filepath.Join(c.engines[i].opts.Dir, "*", "*"))
	require.NoError(c, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(c, err)
		wal = wal || bytes.Contains(content, text)
	}
	return blocks, wal
}

// appendSecret appends a record with random bytes, and returns it with its LSN.
func (c *cluster) appendSecret(member int) (consensus.Record, consensus.LSN) {
	r := c.record()
	r.Payload = []byte(rand.Text())
	offset, err := c.loglets[member].Append(c.ctx, r)
	require.NoError(c, err)
	return r, 1 + consensus.LSN(offset)
}

// TestPruneShed: a dropped payload leaves the blocks and the write-ahead log, also on an idle chain.
// Anchors prove the entries of the pruned blocks, and nothing else. The member restarts.
func TestPruneShed(t *testing.T) {
	c := startCluster(t, 1, nil)
	stop := c.load(0, 0, 0, 0)
	c.eventually("there are entries", func() bool { return c.stores[0].Next() > testenv.Size[consensus.LSN](20, 20, 3*anchorEvery) })
	stop()
	secret, last := c.appendSecret(0)
	require.False(t, c.prune(0))
	c.eventually("both have it", func() bool { blocks, wal := c.keeps(0, secret.Payload); return blocks && wal })
	require.NoError(t, c.stores[0].DropPayloads(c.ctx, secret.App, last))
	require.True(t, c.prune(0))
	c.eventually("it is gone", func() bool { c.prune(0); blocks, wal := c.keeps(0, secret.Payload); return !blocks && !wal })

	c.stop(0)
	c.start(0)
	c.append(0, 1)
	seg := c.stores[0].Segments()[0]
	entries := c.agree(0)
	for i := 0; i < int(last); i += 1 + int(last)/50 {
		e := entries[i]
		proof, err := c.engines[0].Attest(c.stores[0], seg, e.LSN)
		require.NoError(t, err)
		require.EqualValues(t, anchorVersion, proof[0])
		require.NoError(t, Verify(seg, e.LSN, e.Digest, proof), "lsn %d", e.LSN)
		require.ErrorIs(t, Verify(seg, e.LSN, consensus.Digest{1}, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN+1, e.Digest, proof), consensus.ErrInvalid)
		require.ErrorIs(t, Verify(seg, e.LSN, e.Digest, proof[:len(proof)-1]), consensus.ErrInvalid)
	}

	raw, err := c.engines[0].Attest(c.stores[0], seg, 1)
	require.NoError(t, err)
	p, err := decodeProof(raw)
	require.NoError(t, err)
	require.Less(t, len(p.links), 2*anchorEvery)
	invented := slices.Clone(p.links)
	for i := range invented {
		consensus.LinkGroup(append([]consensus.Entry{{Digest: consensus.Digest{1}}}, invented...)[i].Digest, invented[i:i+1])
	}
	p.links = invented
	require.ErrorContains(t, p.verify(seg, 1, consensus.Digest{1}), "the members ordered")
	end := invented[len(invented)-1]
	p.txs[0] = head{next: end.LSN + 1, digest: end.Digest}.encode()
	require.ErrorContains(t, p.verify(seg, 1, consensus.Digest{1}), "the transactions are not the block's")
}

// TestPruneWaitsForMembers: the blocks that an absent member needs stay, up to MaxHeldBytes.
func TestPruneWaitsForMembers(t *testing.T) {
	c := newCluster(t, 4, func(i int, o *Options) {
		if i == 1 {
			o.MaxHeldBytes = 1
		}
	})
	c.town.params = map[string]string{"timeout_propose": "20ms"} // one member is down
	c.start(0, 1, 2, 3)
	c.append(3, 1)
	c.stop(3)
	c.append(0, 2)
	secret, last := c.appendSecret(0)
	c.append(0, 2)
	c.agree(0, 1, 2)
	for i := range 2 {
		require.NoError(t, c.stores[i].DropPayloads(c.ctx, secret.App, last))
		c.prune(i)
		blocks, _ := c.keeps(i, secret.Payload)
		require.Equal(t, i == 0, blocks, "member %d", i)
	}
	c.start(3)
	c.append(3, 1)
	c.eventually("the blocks go", func() bool { c.prune(0); blocks, _ := c.keeps(0, secret.Payload); return !blocks })
}

// TestPruneEnded: an epoch that has ended loses its blocks, headers and write-ahead log too.
func TestPruneEnded(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.append(0, 5)
	require.NoError(t, c.stores[0].DropPayloads(c.ctx, c.record().App, 5))
	require.True(t, c.prune(0))
	keys := func(prefix string) (n int) {
		require.NoError(t, c.stores[0].EngineArea(1).Scan([]byte(prefix), []byte(prefix+"\xff"), func(_, _ []byte) error { n++; return nil }))
		return n
	}
	for _, prefix := range []string{"bH:2", "bC:2", "svalidatorsKey:2"} {
		require.Positive(t, keys(prefix), "evidence needs %s", prefix)
	}
	secret, last := c.appendSecret(0)
	_, err := c.loglets[0].Append(c.ctx, c.town.seal())
	require.NoError(t, err)
	require.NoError(t, c.loglets[0].Close())
	require.NoError(t, c.stores[0].DropPayloads(c.ctx, secret.App, last))
	require.True(t, c.prune(0))
	blocks, wal := c.keeps(0, secret.Payload)
	require.False(t, blocks || wal)
	for _, prefix := range []string{"bH:2", "bC:2", "svalidatorsKey:2"} {
		require.Zero(t, keys(prefix), prefix)
	}
}
