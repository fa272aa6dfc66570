package kv

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/test/testenv"
)

// TestMonthOfLocks: with the defaults, a lock can be taken with a new lease for ever. The history of the last three
// days stays, and memory is level. The shard takes a lock each second; the gate takes fewer, with longer keys.
func TestMonthOfLocks(t *testing.T) {
	testenv.GateAndShard(t, "months")
	testenv.NotShort(t)
	const day = 24 * time.Hour
	locksInBatch := testenv.Size(0, 10, 60)
	every, padding := testenv.Size(0, 10*time.Minute, time.Second), testenv.Size(0, 16_000, 0)
	dir := t.TempDir()
	opts := Options{CommitInterval: 20 * time.Millisecond} // each grant sorts all leases since the last commit
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	s, err := Open(dir, opts)
	require.NoError(t, err)
	defer func() { s.Close() }()
	owner := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{
		Key: []byte("job/"), RangeEnd: []byte("job0"), Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
	}}}
	var heap []uint64
	var revisions []int64
	for now := time.Duration(0); now < 30*day; {
		var requests []*request
		for range locksInBatch { // as etcd's concurrency.Mutex
			now += every
			id, key := int64(now), fmt.Appendf(nil, "job/%*x", padding, uint64(now)*0x9e3779b97f4a7c15)
			lock := &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Target: pb.Compare_CREATE}}, Success: ops{opPut(&pb.PutRequest{Key: key, Lease: id}), owner}}
			requests = append(requests, grant(id, 60), &request{Txn: lock}, &request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: id}})
		}
		if revision := s.Expired(); revision > 0 { // as the node's compactor
			requests = append(requests, &request{Compaction: &pb.CompactionRequest{Revision: revision}})
		}
		b := at(now, record(t, s, requests...))
		b.Commands[1].Awaited = true
		for _, result := range performBatch(t, s, b) {
			if require.NoError(t, result.Err, now); result.Physc != nil {
				<-result.Physc
			}
		}
		if int(now/day) == len(heap) {
			continue
		}
		if len(heap) == 1 { // the ages survive
			require.NoError(t, s.Close())
			s, err = Open(dir, opts)
			require.NoError(t, err)
		}
		var stats runtime.MemStats
		s.db.ForceCommit()
		runtime.GC()
		runtime.ReadMemStats(&stats)
		heap, revisions = append(heap, stats.HeapAlloc>>20), append(revisions, s.Keys().Rev())
	}
	t.Log("MiB of heap by day:", heap)
	for _, later := range heap[16:] {
		require.Less(t, later, heap[15]*5/4+16)
	}
	for daysAgo, want := range map[int]error{2: nil, 4: mvcc.ErrCompacted} {
		_, err := s.Keys().Range(t.Context(), []byte("job/"), nil, mvcc.RangeOptions{Rev: revisions[29-daysAgo]})
		require.Equal(t, want, err)
	}
	require.Less(t, len(*s.ages.Load()), 200)
}
