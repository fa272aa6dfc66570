package listen

import (
	"fmt"
	"strconv"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
)

// ConnectionsLimit is the limit of a client that replaces its default share of a port's connections.
const ConnectionsLimit = "max_connections"

// ParseConnections reads a value of ConnectionsLimit.
func ParseConnections(value string) (int, error) {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 || n > 100_000 {
		return 0, fmt.Errorf("want a number from 1 to 100000, have %q", value)
	}
	return n, nil
}

func (c conn) CountFor(client *access.Client) error { return c.socket.CountFor(client) }
func (c conn) CountsFor() string                    { return c.socket.CountsFor() }

// CountsFor implements access.Connection.
func (s *socket) CountsFor() string {
	name, _ := s.name.Load().(string)
	return name
}

// CountFor implements access.Connection (invariant 7). A request without a proof does not take the name from
// a connection, because the client's other requests may still hold it.
func (s *socket) CountFor(c *access.Client) error {
	p, name := s.port, s.CountsFor()
	if name == c.Name() || c.Anonymous() && (name != "" || c.Limit(p.name, ConnectionsLimit) == "") {
		return nil
	}
	var victim *socket
	defer func() { victim.evict() }()
	p.front.mu.Lock()
	defer p.front.mu.Unlock()
	if s.closed || s.CountsFor() == c.Name() {
		return nil
	}
	if most, idle := s.shareOf(c); p.named[c.Name()] >= most {
		if victim = idle; victim == nil {
			p.refuse("client connections")
			return access.ConnectionsError{Client: c.Name(), Most: most}
		}
		victim.remove()
	}
	s.countName(-1)
	s.name.Store(c.Name())
	s.countName(1)
	return nil
}

// shareOf returns how many connections a client may have with s, or fewer if the client is far from that
// number. At the limit, it also returns an idle connection of the client, if there is one. The caller
// holds Front.mu, as for countName.
func (s *socket) shareOf(c *access.Client) (most int, idle *socket) {
	p, own := s.port, s.port.named[c.Name()]
	left := min(p.limit[established], p.front.mu.limit[established])
	most, unset := ParseConnections(c.Limit(p.name, ConnectionsLimit))
	if unset != nil {
		most = share.Most(left - (len(p.sockets) - own))
	}
	if own < most {
		return most, nil
	}
	for other := range p.sockets {
		switch same := other.CountsFor() == c.Name(); {
		case other == s || other.class != established:
		case same && other.place != nil:
			idle = other
		case !same && other.place == nil: // the idle connections of others make room
			left--
		}
	}
	if unset != nil {
		most = max(share.Most(left), 1)
	}
	return most, idle
}

func (s *socket) countName(n int) {
	if name := s.CountsFor(); name != "" {
		if s.port.named[name] += n; s.port.named[name] == 0 {
			delete(s.port.named, name)
		}
	}
}
