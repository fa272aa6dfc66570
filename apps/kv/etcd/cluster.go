package etcd

import (
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/kv"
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
	return &etcdserverpb.MemberListResponse{Header: s.header(nil), Members: s.members(ctx)}, nil
}

// members returns the members of the last segment, or this node if it orders alone. Clients replace
// their endpoints by the URLs, so another member has only those that the client in ctx can use.
func (s *server) members(ctx context.Context) (all []*etcdserverpb.Member) {
	segments := s.site.Segments()
	members := segments[len(segments)-1].Spec.Members
	if len(members) == 0 {
		return []*etcdserverpb.Member{{ID: s.self(segments).ID, Name: s.site.Name, ClientURLs: []string{s.url()}}}
	}
	client, from := access.ClientOf(ctx), s.clients.origin(ctx).proof.Remote
	keeps := ensemble.Wary(&s.site) && !client.Anonymous() && client.Credential().Certificate == ""
	for _, m := range members {
		serves := !keeps && ensemble.Accepts(&s.site, kv.App, m, client) && apps.MayWrite(segments, kv.App, m.NodeKey) == nil
		one := &etcdserverpb.Member{ID: m.ID, Name: m.String()}
		for _, url := range s.Clients(m.String()) {
			_, address, _ := strings.Cut(url, "://")
			if m.NodeKey.Equal(s.site.NodeKey) || serves && ensemble.Reaches(&s.site, from, m, address) {
				one.ClientURLs = append(one.ClientURLs, url)
			}
		}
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
