package kv

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/apps/kit/access/accesstest"
)

// TestShares: a lying member takes neither the quota nor the newest history from another organisation.
func TestShares(t *testing.T) {
	const quota = 100 << 10
	dir, now := t.TempDir(), uint64(1e12)
	s := open(t, dir)
	defer func() { s.Close() }()
	restart := func() {
		digest := digestOf(t, s)
		require.NoError(t, s.Close())
		s = open(t, dir)
		require.Equal(t, digest, digestOf(t, s))
	}
	as := func(organisation, client string, r *request) error {
		b := record(t, s, r)
		c := &b.Commands[0]
		c.Policy, c.Client, c.Restricted, c.Entry.UnixMilli = accesstest.Policy(t, App, organisation, DefaultPolicy, "a", "b"), client, true, now
		b.SetMeters(quota)
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0].(*apply.Result).Err
	}
	put := &request{Put: &pb.PutRequest{Key: []byte("/shared/k"), Value: make([]byte, 300)}}
	grant := func(id int64) *request { return &request{LeaseGrant: &pb.LeaseGrantRequest{ID: id, TTL: 60}} }
	for i := int64(1); as("b", fmt.Sprint(i), put) == nil && as("b", fmt.Sprint(i), grant(i)) == nil; i++ {
		require.Less(t, s.Size(), int64(quota))
	}
	require.InDelta(t, quota*3/4, s.Size(), 1000)
	restart()
	require.ErrorIs(t, as("b", "new", grant(-1)), apps.ErrQuota)
	require.ErrorContains(t, as("b", "", &request{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}}), "permission denied")
	require.NoError(t, as("a", "shop", put))

	found, err := s.Keys().Range(t.Context(), put.Put.Key, nil, mvcc.RangeOptions{})
	require.NoError(t, err)
	require.Empty(t, found.KVs[0].ProtoReflect().GetUnknown(), "no client sees the holder")
	var exported bytes.Buffer
	require.NoError(t, s.Export(t.Context(), func(file io.WriterTo, _ int64) error { _, err := file.WriteTo(&exported); return err }))
	require.False(t, bytes.Contains(exported.Bytes(), []byte("a/shop")))

	compact := func() error {
		return as("b", "", &request{Compaction: &pb.CompactionRequest{Revision: s.Keys().Rev()}})
	}
	now += 60_000
	require.ErrorIs(t, compact(), ErrYoungHistory)
	old := s.Keys().Rev()
	require.NoError(t, as("a", "shop", grant(-1)))
	require.NoError(t, as("a", "shop", &request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: -1}}))
	require.NoError(t, as("b", "", &request{DeleteRange: &pb.DeleteRangeRequest{Key: put.Put.Key}}))
	restart()
	now += 9_999
	require.ErrorIs(t, compact(), ErrYoungHistory)
	require.EqualValues(t, 1, s.Keys().FirstRev())
	now++
	require.ErrorIs(t, compact(), ErrYoungHistory)
	require.Equal(t, old, s.Keys().FirstRev())
	require.Positive(t, s.sizes.shares.Of("a/shop"))
	now += 70_000
	require.NoError(t, compact())
	require.Zero(t, s.sizes.shares.Of("a/shop"))
	require.EqualValues(t, leaseOverhead, s.sizes.shares.Of("b/1"))
	require.NoError(t, as("b", "", put))
}
