package store

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestHashCache(t *testing.T) {
	var c hashCache
	r := consensus.Record{ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: payload(1, minCachedPayload)}
	hash := c.bare(r).Dropped
	r.Payload = slices.Clone(r.Payload)
	require.Same(t, hash, c.bare(r).Dropped, "a copy is not hashed")

	r.Payload[len(r.Payload)-1]++
	require.Equal(t, r.Bare(), c.bare(r), "the id alone proves nothing")
	c.forget([]Item{{Record: r}})
	require.Empty(t, c.known)
	require.Zero(t, c.bytes)

	for r.ID.Seq = 1; r.ID.Seq <= maxCachedHashes+1; r.ID.Seq++ {
		c.add(r)
	}
	require.Len(t, c.known, maxCachedHashes)
}

func TestSameKey(t *testing.T) {
	r := testRecord(1)
	otherPayload, otherID := r, r
	otherPayload.Payload, otherID.ID.Seq = payload(2, len(r.Payload)), 2
	all := []consensus.Record{r, r.Bare(), otherPayload, otherPayload.Bare(), otherID}
	for _, a := range all {
		for _, b := range all {
			require.Equal(t, a.Key() == b.Key(), a.SameKey(b))
		}
	}
}
