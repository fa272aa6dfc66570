package etcd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/etcdserver/txn"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kv"
)

// keys is the service KV.
type keys struct {
	*server
	etcdserverpb.UnsafeKVServer // new methods of the service must not compile
}

var quiet = zap.NewNop()

// Range implements etcdserverpb.KVServer.
func (s keys) Range(ctx context.Context, r *etcdserverpb.RangeRequest) (resp *etcdserverpb.RangeResponse, err error) {
	if err := s.begin(ctx, r); err != nil {
		return nil, err
	}
	err = s.read(ctx, s.mayRead(r), func() error {
		resp, err = s.readRange(ctx, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.header(resp.Header)
	return resp, nil
}

func (s keys) readRange(ctx context.Context, r *etcdserverpb.RangeRequest) (resp *etcdserverpb.RangeResponse, err error) {
	err = s.withKeys(ctx, func(keys mvcc.KV) error {
		resp, _, err = txn.Range(ctx, quiet, keys, r, true)
		return err
	})
	return resp, err
}

// begin checks a read, and waits for the log unless the read may be old.
func (s keys) begin(ctx context.Context, r *etcdserverpb.RangeRequest) error {
	if err := kv.CheckRange(r); err != nil || r.Serializable {
		return err
	}
	return s.sync(ctx)
}

func (s keys) mayRead(r *etcdserverpb.RangeRequest) func(*auth.AuthInfo) error {
	return func(user *auth.AuthInfo) error { return s.Users().IsRangePermitted(user, r.Key, r.RangeEnd) }
}

// RangeStream implements etcdserverpb.KVServer: a Range in parts of bounded size, all at the same
// revision.
func (s keys) RangeStream(r *etcdserverpb.RangeRequest, to etcdserverpb.KV_RangeStreamServer) error {
	switch {
	case !txn.IsDefaultOrdering(r.SortTarget, r.SortOrder):
		return status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	case txn.HasRevisionFilters(r):
		return status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	}
	if err := s.begin(to.Context(), r); err != nil {
		return err
	}
	return s.read(to.Context(), s.mayRead(r), func() error { return s.stream(r, to) })
}

func (s keys) stream(r *etcdserverpb.RangeRequest, to etcdserverpb.KV_RangeStreamServer) error {
	left := r.Limit
	if left <= 0 {
		left = math.MaxInt64
	}
	next := proto.Clone(r).(*etcdserverpb.RangeRequest)
	count, now := int64(0), int64(0)
	for size := int64(16); ; {
		next.Limit = min(size, left)
		part, err := s.readRange(to.Context(), next)
		if err != nil {
			return err
		}
		if now == 0 {
			now, count = part.Header.Revision, part.Count
			next.Revision = cmp.Or(next.Revision, now)
		}
		left -= int64(len(part.Kvs))
		last := !part.More || left == 0
		out := &etcdserverpb.RangeResponse{Kvs: part.Kvs}
		if last {
			out.Header, out.More, out.Count = s.header(&etcdserverpb.ResponseHeader{Revision: now}), part.More, count
		}
		if err := to.Send(&etcdserverpb.RangeStreamResponse{RangeResponse: out}); err != nil || last {
			return err
		}
		next.Key = append(bytes.Clone(part.Kvs[len(part.Kvs)-1].Key), 0)
		switch bytes := proto.Size(out); {
		case bytes < maxRequest/2:
			size *= 2
		case bytes > maxRequest:
			size = max(size/2, 1)
		}
	}
}

// Put implements etcdserverpb.KVServer.
func (s keys) Put(ctx context.Context, r *etcdserverpb.PutRequest) (*etcdserverpb.PutResponse, error) {
	return respond[*etcdserverpb.PutResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{Put: r})
}

// DeleteRange implements etcdserverpb.KVServer. A range with too many keys for one command takes
// several, each with its own revision. These spare the keys that are written after the first one.
func (s keys) DeleteRange(ctx context.Context, r *etcdserverpb.DeleteRangeRequest) (*etcdserverpb.DeleteRangeResponse, error) {
	step := &etcdserverpb.InternalRaftRequest{DeleteRange: r}
	for deleted, began := int64(0), int64(0); ; {
		result, err := s.propose(ctx, step)
		rest, unfinished := errors.AsType[kv.Unfinished](err)
		if err != nil && !unfinished {
			return nil, err
		}
		resp := result.Resp.(*etcdserverpb.DeleteRangeResponse)
		if deleted += resp.Deleted; !unfinished {
			resp.Deleted, resp.Header = deleted, s.header(resp.Header)
			return resp, nil
		}
		began = cmp.Or(began, resp.Header.Revision)
		step = rest.Continue(r.RangeEnd, began)
	}
}

// Txn implements etcdserverpb.KVServer. Only a transaction that may write needs a record in the
// log.
func (s keys) Txn(ctx context.Context, r *etcdserverpb.TxnRequest) (*etcdserverpb.TxnResponse, error) {
	if txn.IsTxnReadonly(r) {
		return s.readTxn(ctx, r)
	}
	if err := check(access.ClientOf(ctx), access.Write); err != nil {
		return nil, err
	}
	return respond[*etcdserverpb.TxnResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{Txn: r})
}

func (s keys) readTxn(ctx context.Context, r *etcdserverpb.TxnRequest) (resp *etcdserverpb.TxnResponse, err error) {
	if err := s.limits().CheckTxn(r); err != nil {
		return nil, s.invalid(ctx, err)
	}
	if !txn.IsTxnSerializable(r) {
		if err := s.sync(ctx); err != nil {
			return nil, err
		}
	}
	permitted := func(user *auth.AuthInfo) error { return apply.CheckTxnAuth(s.Users(), user, s.Leases(), r) }
	err = s.read(ctx, permitted, func() error {
		return s.withKeys(ctx, func(keys mvcc.KV) error {
			resp, _, err = txn.Txn(ctx, quiet, r, false, keys, s.Leases(), false)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	s.header(resp.Header)
	return resp, nil
}

// Compact implements etcdserverpb.KVServer.
func (s keys) Compact(ctx context.Context, r *etcdserverpb.CompactionRequest) (*etcdserverpb.CompactionResponse, error) {
	if err := s.administers(ctx); err != nil {
		return nil, err
	}
	result, err := s.propose(ctx, &etcdserverpb.InternalRaftRequest{Compaction: r})
	if err != nil {
		return nil, err
	}
	if r.Physical && result.Physc != nil {
		select {
		case <-result.Physc:
			s.Backend().ForceCommit()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return &etcdserverpb.CompactionResponse{Header: s.header(nil)}, nil
}
