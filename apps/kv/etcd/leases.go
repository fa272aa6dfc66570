package etcd

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/lease"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kv"
)

// leases is the service Lease.
type leases struct {
	*server
	etcdserverpb.UnsafeLeaseServer
}

// maxRenewals is the number of keep-alives of one stream that wait for the log.
const maxRenewals = 1024

// LeaseGrant implements etcdserverpb.LeaseServer.
func (s leases) LeaseGrant(ctx context.Context, r *etcdserverpb.LeaseGrantRequest) (*etcdserverpb.LeaseGrantResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	if r.ID == int64(lease.NoLease) {
		r.ID = randomID()
	}
	sent := time.Now()
	resp, err := respond[*etcdserverpb.LeaseGrantResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{LeaseGrant: r})
	if err == nil {
		err = s.makeUp(ctx, r.ID, time.Since(sent))
	}
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		err = rpctypes.ErrGRPCTimeout // the lease has expired before its client knew it
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// makeUp renews a lease again if its grant or renewal took longer than the deadline allows for. The
// client counts the time to live from the answer. Each renewal asks for as much extra time as the
// last one took, so a log that is always slow needs only one.
func (s leases) makeUp(ctx context.Context, id int64, took time.Duration) error {
	for extra := time.Duration(0); took > kv.AnswerTime+extra; {
		extra = min(took, kv.MaxExtra).Truncate(time.Millisecond)
		sent := time.Now()
		if _, err := s.propose(ctx, kv.Renewal(id, extra)); err != nil {
			return err
		}
		took = time.Since(sent)
	}
	return nil
}

// LeaseRevoke implements etcdserverpb.LeaseServer.
func (s leases) LeaseRevoke(ctx context.Context, r *etcdserverpb.LeaseRevokeRequest) (*etcdserverpb.LeaseRevokeResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	for begun := false; ; begun = true { // a lease with many keys takes several commands
		resp, err := respond[*etcdserverpb.LeaseRevokeResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{LeaseRevoke: r})
		if begun && errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) { // its expiry has deleted the rest
			return &etcdserverpb.LeaseRevokeResponse{Header: s.header(nil)}, nil
		}
		if !errors.Is(err, kv.Unfinished{}) {
			return resp, err
		}
	}
}

// LeaseKeepAlive implements etcdserverpb.LeaseServer.
func (s leases) LeaseKeepAlive(stream etcdserverpb.Lease_LeaseKeepAliveServer) error {
	ended := make(chan error, 1)
	end := func(err error) { // only the first reason counts
		select {
		case ended <- err:
		default:
		}
	}
	s.helpers.Go(func() { end(s.renewAll(stream, end)) })
	select {
	case err := <-ended:
		return err
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// renewAll answers keep-alives until the client ends the stream. A client sends the keep-alives of
// all its leases on one stream, so they wait for the log together. A failed renewal calls fail,
// because only the end of the handler interrupts Recv.
func (s leases) renewAll(stream etcdserverpb.Lease_LeaseKeepAliveServer, fail func(error)) error {
	renewals, ctx := errgroup.WithContext(stream.Context())
	renewals.SetLimit(maxRenewals)
	var sending sync.Mutex
	for ctx.Err() == nil {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			_ = renewals.Wait() // their context has ended
			return err
		}
		renewals.Go(func() error {
			resp, err := s.renew(ctx, r.ID)
			if err != nil {
				fail(err)
				return err
			}
			sending.Lock()
			defer sending.Unlock()
			return stream.Send(resp)
		})
	}
	return renewals.Wait()
}

// renew renews a lease for its whole time to live. The answer has 0 for an unknown lease.
func (s leases) renew(ctx context.Context, id int64) (*etcdserverpb.LeaseKeepAliveResponse, error) {
	resp := &etcdserverpb.LeaseKeepAliveResponse{ID: id, Header: s.header(nil)} // the lease exists at this revision
	err := s.permitted(ctx, id, func(user *auth.AuthInfo, key []byte) error { return s.Users().IsPutPermitted(user, key) })
	if err != nil {
		return nil, err
	}
	sent := time.Now()
	if _, err = s.propose(ctx, kv.Renewal(id, 0)); err == nil {
		err = s.makeUp(ctx, id, time.Since(sent))
	}
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		return resp, nil
	}
	if err != nil {
		return nil, err
	}
	if one := s.Leases().Lookup(lease.LeaseID(id)); one != nil {
		resp.TTL = one.TTL()
	}
	return resp, nil
}

// permitted checks that the client's user has a permission for all keys of a lease. Administrators
// have every permission.
func (s leases) permitted(ctx context.Context, id int64, check func(*auth.AuthInfo, []byte) error) error {
	if !s.Users().IsAuthEnabled() {
		return nil
	}
	if err := s.known(ctx); err != nil {
		return err
	}
	user, err := s.user(ctx)
	if err != nil {
		return answer(err)
	}
	if s.Users().IsAdminPermitted(user) == nil {
		return nil
	}
	for _, key := range s.LeaseKeys(lease.LeaseID(id)) {
		if err := check(user, []byte(key)); err != nil {
			return answer(err)
		}
	}
	return nil
}

func (s leases) mayRead(user *auth.AuthInfo, key []byte) error {
	return s.Users().IsRangePermitted(user, key, nil)
}

// LeaseTimeToLive implements etcdserverpb.LeaseServer.
func (s leases) LeaseTimeToLive(ctx context.Context, r *etcdserverpb.LeaseTimeToLiveRequest) (*etcdserverpb.LeaseTimeToLiveResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	if err := s.sync(ctx); err != nil {
		return nil, err
	}
	if r.Keys {
		if err := s.permitted(ctx, r.ID, s.mayRead); err != nil {
			return nil, err
		}
	}
	resp := &etcdserverpb.LeaseTimeToLiveResponse{Header: s.header(nil), ID: r.ID, TTL: -1}
	id := lease.LeaseID(r.ID)
	one, left := s.Leases().Lookup(id), int64(0)
	if one != nil {
		left, _ = s.Remaining(id, s.log.Now())
		resp.TTL, resp.GrantedTTL = left, one.TTL()
	}
	if one != nil && r.Keys {
		for _, key := range s.LeaseKeys(id) {
			resp.Keys = append(resp.Keys, []byte(key))
		}
	}
	return resp, nil
}

// LeaseLeases implements etcdserverpb.LeaseServer.
func (s leases) LeaseLeases(ctx context.Context, _ *etcdserverpb.LeaseLeasesRequest) (*etcdserverpb.LeaseLeasesResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	resp := &etcdserverpb.LeaseLeasesResponse{Header: s.header(nil)}
	for _, one := range s.Leases().Leases() {
		if err := s.permitted(ctx, int64(one.ID), s.mayRead); err != nil {
			return nil, err
		}
		resp.Leases = append(resp.Leases, &etcdserverpb.LeaseStatus{ID: int64(one.ID)})
	}
	return resp, nil
}
