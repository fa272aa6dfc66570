package kv

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// TestRecoverySkipsRevisions: each recovery skips revisions once, also on a store that crashes and
// applies the batch again. Watches from earlier revisions fail.
func TestRecoverySkipsRevisions(t *testing.T) {
	crashing, steady := &instance{dir: t.TempDir()}, open(t, t.TempDir())
	crashing.Open(t)
	put := func(s *Store, recovery uint64) {
		b := record(t, s, &request{Put: &etcdserverpb.PutRequest{Key: []byte("k")}})
		b.Recovery = recovery
		_, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
	}
	var skipped []int64
	steady.Observe(func(revision int64, changes []*mvccpb.KeyValue) {
		if changes == nil {
			skipped = append(skipped, revision)
		}
	})

	history := []uint64{0, 1, 1, 3}
	for i, recovery := range history {
		put(steady, recovery)
		require.EqualValues(t, recovery*apps.RecoveryGap+uint64(i)+2, steady.Keys().Rev())

		put(crashing.store, recovery)
		crashing.Crash(t)
		for s := crashing.Open(t).(*Store); s.Applied() < steady.Applied(); {
			put(s, history[s.Applied()])
		}
		require.Equal(t, steady.Keys().Rev(), crashing.store.Keys().Rev())
		require.Equal(t, digestOf(t, steady), digestOf(t, crashing.store))
	}
	require.Equal(t, []int64{apps.RecoveryGap + 2, 3*apps.RecoveryGap + 4}, skipped)
	_, err := steady.Keys().Range(t.Context(), []byte("k"), nil, mvcc.RangeOptions{Rev: apps.RecoveryGap + 4})
	require.ErrorIs(t, err, mvcc.ErrCompacted)
	require.NoError(t, errors.Join(steady.Close(), crashing.store.Close()))
}

// TestRecoveryBeforeABlock: the revisions are skipped before the first change, also if the ledger makes it.
func TestRecoveryBeforeABlock(t *testing.T) {
	c := newChain(t, 1)
	block := c.blocks[len(c.blocks)/2]
	recovered := func() []consensus.Segment {
		segments := c.Segments()
		next := segments[1]
		next.Epoch, next.Base, next.Recovery = 3, block.LSN, 1
		return append(segments, next)
	}
	var digests []consensus.Digest
	for _, c.MaxRead = range []int{0, 1} {
		s := c.open(t, &instance{dir: t.TempDir()}, func() error { return nil })
		s.opts.Segments = recovered
		require.NoError(t, c.play(t, s))
		r, err := s.Keys().Range(t.Context(), []byte{0}, []byte{}, mvcc.RangeOptions{Rev: s.Keys().FirstRev()})
		require.NoError(t, err)
		require.Greater(t, s.Keys().FirstRev(), int64(apps.RecoveryGap))
		for _, one := range r.KVs {
			require.NotEqual(t, block.Changes[2].Value, one.Value, "the block has a revision of the abandoned history")
		}
		digests = append(digests, digestOf(t, s))
		require.NoError(t, s.Close())
	}
	require.Equal(t, digests[0], digests[1])
}
