package etcd

import (
	"context"
	"net"
	"slices"
	"time"

	"ledgerd/apps/kv"
	"ledgerd/consensus/wait"
)

// announce tells the other nodes where clients reach this member, unless they know. Only members
// announce themselves.
func (s *server) announce(ctx context.Context) {
	for {
		segments := s.site.Segments()
		if self, isMember := segments[len(segments)-1].Spec.Member(s.site.NodeKey); isMember {
			urls := []string{s.url(self.PeerAddress)}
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

// url returns the URL of the port. A port on all addresses is reached where the other members
// reach this node.
func (s *server) url(peerAddress string) string {
	at, scheme := s.port.Addr(), "http://"
	if secure, _ := s.port.TLS(); secure {
		scheme = "https://"
	}
	host, port, err := net.SplitHostPort(at.String())
	if err != nil {
		return scheme + at.String()
	}
	if net.ParseIP(host).IsUnspecified() {
		host = "localhost"
		if name, _, err := net.SplitHostPort(peerAddress); err == nil {
			host = name
		}
	}
	return scheme + net.JoinHostPort(host, port)
}
