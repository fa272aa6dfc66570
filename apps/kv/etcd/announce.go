package etcd

import (
	"context"
	"slices"
	"time"

	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/kv"
	"ledgerd/consensus/wait"
)

// announce tells the other nodes where clients reach this member, unless they know. Only members
// announce themselves.
func (s *server) announce(ctx context.Context) {
	for {
		segments := s.site.Segments()
		if self, isMember := segments[len(segments)-1].Spec.Member(s.site.NodeKey); isMember {
			urls := []string{s.url()}
			if slices.Equal(s.Clients(self.String()), urls) {
				return
			}
			limited, cancel := context.WithTimeout(ctx, requestTimeout)
			_, err := s.log.Propose(limited, kv.Announce(urls))
			cancel()
			if err == nil {
				return
			}
		}
		if wait.Sleep(ctx, time.Second) != nil { // no quorum yet, or not a member yet
			return
		}
	}
}

// url returns the URL of this member's port.
func (s *server) url() string {
	scheme := "http://"
	if secure, _ := s.port.TLS(); secure {
		scheme = "https://"
	}
	return scheme + ensemble.Address(&s.site, s.port)
}
