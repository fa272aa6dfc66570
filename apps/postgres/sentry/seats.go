package sentry

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"ledgerd/apps/kit/share"
)

const (
	nodeConnections = 12 // no client gets these
	// Reserved is the server's superuser_reserved_connections: the node's, and the usual three.
	Reserved = nodeConnections + 3
	// busyConnections is how many the node usually has open. The server counts them against the ordinary ones.
	busyConnections = 4
)

// Seats counts the clients of one server, from all nodes. The zero value has none. Its methods may be
// called concurrently.
type Seats struct {
	mu     sync.Mutex
	total  int
	taken  map[string]int       // by role; no zeros
	barred map[string]time.Time // by role, until when
}

// Take admits a session to a server with that many connections, until leave is called. A role gets its
// share of them, or granted if that is more. The error is for the client.
func (s *Seats) Take(role string, connections, granted int) (leave func(), _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch own, left := s.taken[role], time.Until(s.barred[role]); {
	case left > 0:
		return nil, fmt.Errorf("role %q has exhausted a shared resource of the server, and may connect again in %v", role, left.Truncate(time.Second)+time.Second)
	case s.total >= connections-nodeConnections:
		return nil, errors.New("sorry, too many clients already")
	case own >= max(share.Most(connections-Reserved-busyConnections-(s.total-own)), granted, 1):
		return nil, fmt.Errorf("too many connections for role %q", role)
	}
	s.count(role, 1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.count(role, -1)
	}, nil
}

func (s *Seats) count(role string, n int) {
	if s.taken == nil {
		s.taken = make(map[string]int)
	}
	s.total += n
	if s.taken[role] += n; s.taken[role] == 0 {
		delete(s.taken, role)
	}
}

func (s *Seats) bar(role string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.barred == nil {
		s.barred = make(map[string]time.Time)
	}
	s.barred[role] = time.Now().Add(d)
}
