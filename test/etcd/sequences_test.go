package etcd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"ledgerd/test/testenv"
)

// A side is a connection to etcd or to ledgerd.
type side struct {
	pb.KVClient
	pb.LeaseClient
	pb.WatchClient
}

func dialSide(t *testing.T, s *server) side {
	conn, err := grpc.NewClient(s.addresses[0], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.WaitForReady(true)))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return side{pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewWatchClient(conn)}
}

func put(key string, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(key), Lease: lease}}}
}

// load returns a transaction with 1,000 puts below a prefix.
func load(prefix string, lease int64) *pb.TxnRequest {
	all := new(pb.TxnRequest)
	for i := range 10 {
		inner := new(pb.TxnRequest)
		for j := range 100 {
			inner.Success = append(inner.Success, put(fmt.Sprint(prefix, "/", j, "/", i), lease))
		}
		all.Success = append(all.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}})
	}
	return all
}

// dice make requests about a few small keys, with a large range between them.
type dice struct {
	*rand.Rand
	revision int64
}

func (d *dice) key() []byte { return []byte{"abclmxyz"[d.IntN(8)]} }

func (d *dice) end() []byte { return [][]byte{nil, {0}, d.key(), d.key()}[d.IntN(4)] }

func (d *dice) txn(depth int) *pb.TxnRequest {
	r := new(pb.TxnRequest)
	if d.IntN(2) == 0 {
		r.Compare = []*pb.Compare{{Key: d.key(), RangeEnd: d.end(), Target: pb.Compare_CompareTarget(d.IntN(5)), Result: pb.Compare_CompareResult(d.IntN(4))}}
	}
	for range 1 + d.IntN(3) {
		r.Success, r.Failure = append(r.Success, d.op(depth)), append(r.Failure, d.op(depth))
	}
	return r
}

func (d *dice) op(depth int) *pb.RequestOp {
	switch n := d.IntN(12); {
	case n < 4:
		return put(string(d.key()), 0)
	case n < 5:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: d.key(), RangeEnd: d.end(), PrevKv: d.IntN(2) == 0}}}
	case n < 6 && depth == 0:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: d.txn(1)}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{
		Key: d.key(), RangeEnd: d.end(), Limit: d.Int64N(4), Revision: d.Int64N(2) * max(d.revision-d.Int64N(8), 0), KeysOnly: d.IntN(3) == 0, CountOnly: d.IntN(6) == 0,
		SortOrder: pb.RangeRequest_SortOrder(d.IntN(3)), SortTarget: pb.RangeRequest_SortTarget(d.IntN(2) * d.IntN(5)),
	}}}
}

// TestSequences: generated transactions, revocations and compactions get etcd's answers, and watches get etcd's
// events. The large range is beyond the ordinary budget of a write.
func TestSequences(t *testing.T) {
	sides, ctx := [2]side{dialSide(t, startReference(t, "")), dialSide(t, start(t, "dev"))}, t.Context()
	d := &dice{Rand: rand.New(rand.NewPCG(testenv.Number(t, "LEDGERD_SEED", uint64(1)), 0))}
	type answer interface {
		proto.Message
		GetHeader() *pb.ResponseHeader
	}
	both := func(what any, call func(side) (answer, error)) {
		want, wantErr := call(sides[0])
		got, err := call(sides[1])
		if require.Equal(t, fmt.Sprint(wantErr), fmt.Sprint(err), what); err != nil {
			return
		}
		for _, h := range []*pb.ResponseHeader{want.GetHeader(), got.GetHeader()} {
			h.ClusterId, h.MemberId, h.RaftTerm, d.revision = 0, 0, 0, h.Revision
		}
		require.True(t, proto.Equal(want, got), "%.2000v\netcd: %.2000v\nledgerd: %.2000v", what, want, got)
	}
	txn := func(r *pb.TxnRequest) { both(r, func(s side) (answer, error) { return s.Txn(ctx, r) }) }
	for round := range testenv.Size[int64](1, 2, 30) {
		lease, first := round+1, d.revision+1
		watch := &pb.WatchCreateRequest{Key: d.key(), RangeEnd: []byte{0}, StartRevision: first, PrevKv: round%2 == 0}
		live := sides[1].watch(t, watch)
		both("grant", func(s side) (answer, error) { return s.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 3600}) })
		for i := range 5 {
			txn(load(fmt.Sprint("large", i), lease))
		}
		for range d.IntN(80) {
			txn(d.txn(0))
		}
		both("revoke", func(s side) (answer, error) { return s.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease}) })
		txn(&pb.TxnRequest{Success: []*pb.RequestOp{put(lastKey, 0)}})
		want := sides[0].watch(t, watch)()
		require.True(t, proto.Equal(want, live()), "the live events of round %d", round)
		require.True(t, proto.Equal(want, sides[1].watch(t, watch)()), "the past events of round %d", round)
		compaction := &pb.CompactionRequest{Revision: d.revision - d.Int64N(5)}
		both(compaction, func(s side) (answer, error) { return s.Compact(ctx, compaction) })
	}
}

const lastKey = "zz"

// watch begins a watch. Its result returns all events up to a put of lastKey.
func (s side) watch(t *testing.T, r *pb.WatchCreateRequest) func() *pb.WatchResponse {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	stream, err := s.Watch(ctx)
	require.NoError(t, err)
	require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
	return func() *pb.WatchResponse {
		defer cancel()
		for all := new(pb.WatchResponse); ; {
			resp, err := stream.Recv()
			require.NoError(t, err)
			require.False(t, resp.Canceled)
			for _, e := range resp.Events {
				if all.Events = append(all.Events, e); string(e.Kv.Key) == lastKey && e.Type == mvccpb.Event_PUT {
					return all
				}
			}
		}
	}
}

// TestLargeDeletion: a guarded deletion of 100,000 keys is one revision. The test reports the longest put of another
// client meanwhile, which should take at most a second.
func TestLargeDeletion(t *testing.T) {
	testenv.Shard(t, "etcd")
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			server, ctx := start(t, target), t.Context()
			deleter, other := dialSide(t, server), dialSide(t, server)
			for i := range 100 {
				_, err := deleter.Txn(ctx, load(fmt.Sprint("/a/", i), 0))
				require.NoError(t, err)
			}
			var longest time.Duration
			var putting errgroup.Group
			deleting, deleted := context.WithCancel(ctx)
			putting.Go(func() (err error) {
				for after := 0; after < 5 && err == nil; {
					began := time.Now()
					// All members apply the deletion on this machine, which may take longer than a put's timeout.
					for err = rpctypes.ErrGRPCTimeout; errors.Is(err, rpctypes.ErrGRPCTimeout) && time.Since(began) < testenv.Timeout; {
						_, err = other.Put(ctx, &pb.PutRequest{Key: []byte("other")})
					}
					if longest = max(longest, time.Since(began)); deleting.Err() != nil {
						after++
					}
				}
				return err
			})
			all := &pb.DeleteRangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0")}
			resp, err := deleter.Txn(ctx, &pb.TxnRequest{
				Compare: []*pb.Compare{{Key: []byte("lock")}}, Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}},
			})
			deleted()
			require.NoError(t, err)
			require.NoError(t, putting.Wait())
			for back, want := range []int{0, 100_000} {
				left, err := other.Range(ctx, &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, CountOnly: true, Revision: resp.Header.Revision - int64(back)})
				require.NoError(t, err)
				require.EqualValues(t, want, left.Count)
			}
			t.Log("the longest put:", longest)
		})
	}
}
