package etcd

import (
	"context"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// cluster is the service Cluster. It lists the members of the log's last segment.
type cluster struct {
	*server
	etcdserverpb.UnsafeClusterServer
}

// MemberList implements etcdserverpb.ClusterServer.
func (s cluster) MemberList(ctx context.Context, r *etcdserverpb.MemberListRequest) (*etcdserverpb.MemberListResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	if r.Linearizable {
		if err := s.sync(ctx); err != nil {
			return nil, err
		}
	}
	return &etcdserverpb.MemberListResponse{Header: s.header(nil), Members: s.members()}, nil
}

// members returns the members of the last segment, or this node if it orders alone.
func (s *server) members() (all []*etcdserverpb.Member) {
	segments := s.site.Segments()
	members := segments[len(segments)-1].Spec.Members
	if len(members) == 0 {
		return []*etcdserverpb.Member{{ID: s.self(segments).ID, Name: s.site.Name, ClientURLs: []string{s.url("")}}}
	}
	for _, m := range members {
		one := &etcdserverpb.Member{ID: m.ID, Name: m.String(), ClientURLs: s.Clients(m.String())}
		if m.PeerAddress != "" {
			one.PeerURLs = []string{"https://" + m.PeerAddress}
		}
		all = append(all, one)
	}
	return all
}

// MemberAdd implements etcdserverpb.ClusterServer.
func (s cluster) MemberAdd(ctx context.Context, _ *etcdserverpb.MemberAddRequest) (*etcdserverpb.MemberAddResponse, error) {
	return nil, s.instead(ctx, "log reconfigure --add")
}

// MemberRemove implements etcdserverpb.ClusterServer.
func (s cluster) MemberRemove(ctx context.Context, _ *etcdserverpb.MemberRemoveRequest) (*etcdserverpb.MemberRemoveResponse, error) {
	return nil, s.instead(ctx, "log reconfigure --remove")
}

// MemberUpdate implements etcdserverpb.ClusterServer.
func (s cluster) MemberUpdate(ctx context.Context, _ *etcdserverpb.MemberUpdateRequest) (*etcdserverpb.MemberUpdateResponse, error) {
	return nil, s.instead(ctx, "log reconfigure")
}

// MemberPromote implements etcdserverpb.ClusterServer.
func (s cluster) MemberPromote(ctx context.Context, _ *etcdserverpb.MemberPromoteRequest) (*etcdserverpb.MemberPromoteResponse, error) {
	return nil, s.instead(ctx, "log reconfigure --add")
}
