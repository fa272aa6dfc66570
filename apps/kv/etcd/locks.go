package etcd

import (
	"cmp"
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/proxy/grpcproxy/adapter"
	"google.golang.org/grpc"
)

// locks is the services Lock and Election. etcd implements them with a client of the other
// services. Here each call has its own client, so that no call acts with the rights of another.
type locks struct {
	*server
	v3lockpb.UnsafeLockServer
	v3electionpb.UnsafeElectionServer
}

// Lock implements v3lockpb.LockServer.
func (s locks) Lock(ctx context.Context, r *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3lock.NewLockServer(c).Lock(ctx, r)
}

// Unlock implements v3lockpb.LockServer.
func (s locks) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3lock.NewLockServer(c).Unlock(ctx, r)
}

// Campaign implements v3electionpb.ElectionServer.
func (s locks) Campaign(ctx context.Context, r *v3electionpb.CampaignRequest) (*v3electionpb.CampaignResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3election.NewElectionServer(c).Campaign(ctx, r)
}

// Proclaim implements v3electionpb.ElectionServer.
func (s locks) Proclaim(ctx context.Context, r *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3election.NewElectionServer(c).Proclaim(ctx, r)
}

// Leader implements v3electionpb.ElectionServer.
func (s locks) Leader(ctx context.Context, r *v3electionpb.LeaderRequest) (*v3electionpb.LeaderResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3election.NewElectionServer(c).Leader(ctx, r)
}

// Resign implements v3electionpb.ElectionServer.
func (s locks) Resign(ctx context.Context, r *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	c := s.deputy(ctx)
	defer c.Close()
	return v3election.NewElectionServer(c).Resign(ctx, r)
}

// Observe implements v3electionpb.ElectionServer. Unlike etcd's, it waits for the goroutine that
// reads the keys, because the store may be closed after the last handler.
func (s locks) Observe(r *v3electionpb.LeaderRequest, to v3electionpb.Election_ObserveServer) error {
	ctx, cancel := context.WithCancel(to.Context())
	defer cancel()
	c := s.deputy(ctx)
	defer c.Close()
	session, err := concurrency.NewSession(c, concurrency.WithLease(-1), concurrency.WithContext(ctx)) // observing needs no lease
	if err != nil {
		return err
	}
	session.Orphan()
	for leader := range concurrency.NewElection(session, string(r.Name)).Observe(ctx) {
		if err = to.Send(&v3electionpb.LeaderResponse{Header: leader.Header, Kv: leader.Kvs[0]}); err != nil {
			cancel()
		}
	}
	return cmp.Or(err, to.Context().Err())
}

// deputy returns a client that calls the services directly, with the token or certificate in ctx.
// The client outlives ctx, because it removes a caller that gives up from the queue of a lock.
// Without a quorum that would delay a stop, so the client ends when the stop is overdue.
func (s locks) deputy(ctx context.Context) *clientv3.Client {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	c := clientv3.NewCtxClient(ctx, clientv3.WithZapLogger(quiet))
	s.helpers.Go(func() {
		defer cancel()
		select {
		case <-s.overdue:
		case <-c.Ctx().Done():
		}
	})
	c.KV = clientv3.NewKVFromKVClient(adapter.KvServerToKvClient(keys{server: s.server}), c)
	c.Lease = unrenewed{clientv3.NewLeaseFromLeaseClient(adapter.LeaseServerToLeaseClient(leases{server: s.server}), c, time.Second)}
	c.Watcher = clientv3.NewWatchFromWatchClient(directWatch{s.server}, c)
	return c
}

// unrenewed sends no keep-alives. etcd's services start them for each call and stop them at once;
// the caller renews its lease.
type unrenewed struct{ clientv3.Lease }

// KeepAlive implements clientv3.Lease.
func (unrenewed) KeepAlive(context.Context, clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ended := make(chan *clientv3.LeaseKeepAliveResponse)
	close(ended)
	return ended, nil
}

// directWatch calls the service Watch. etcd's adapter runs the handler on a goroutine of its own,
// which counts as a helper.
type directWatch struct{ *server }

// Watch implements etcdserverpb.WatchClient.
func (s directWatch) Watch(ctx context.Context, _ ...grpc.CallOption) (etcdserverpb.Watch_WatchClient, error) {
	s.helpers.Add(1)
	return adapter.WatchServerToWatchClient(helperWatch{watch{server: s.server}}).Watch(ctx)
}

type helperWatch struct{ watch }

// Watch implements etcdserverpb.WatchServer.
func (s helperWatch) Watch(to etcdserverpb.Watch_WatchServer) error {
	defer s.helpers.Done()
	return s.watch.Watch(to)
}
