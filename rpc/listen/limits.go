package listen

import (
	"bufio"
	"container/list"
	"errors"
	"iter"
	"maps"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"ledgerd/apps/kit/access"
)

const (
	// loginTimeout is the time for the TLS handshake and the login or the first request.
	loginTimeout = 10 * time.Second
	// minUnauthenticated is the room for unauthenticated connections on a port with a low limit. A
	// flood from a client's own address must open this many during the client's login to evict it.
	minUnauthenticated = 1024
)

// A class is a set of connections with common limits.
type class int

const (
	unauthenticated class = iota
	established           // held or idle
	classes
)

func (c class) String() string { return [classes]string{"stranger", "established"}[c] }

type counts [classes]int

// A quota counts the connections of a client, a port or a front.
type quota struct{ open, limit counts }

func (q *quota) full(c class) bool { return q.open[c] >= q.limit[c] }

// A client has the connections of one access.Network to one port.
type client struct {
	name string
	quota
	evictable [classes]list.List // of *socket, oldest first: all unauthenticated and all idle connections
}

// A socket is an accepted connection, below TLS.
type socket struct {
	net.Conn
	port    *Port
	client  *client
	timeout *time.Timer  // closes an unauthenticated connection
	used    atomic.Bool  // a request has reached the handler of ServeWeb
	name    atomic.Value // the string of CountsFor; changed under Front.mu

	// Guarded by Front.mu.
	class  class
	holds  int
	unread int           // requests whose body has not arrived
	active bool          // net/http has a request or an unsent answer, or the socket is hijacked
	place  *list.Element // in client.evictable; nil: not evictable
	closed bool          // no longer counted
}

// admit adds an unauthenticated connection, and evicts another one if necessary (invariant 1).
func (p *Port) admit(raw net.Conn) *socket {
	s := &socket{Conn: raw, port: p}
	if p.proxies.has(hostOf(raw.RemoteAddr().String())) {
		s.Conn = &proxied{Conn: raw, in: bufio.NewReader(raw), remote: raw.RemoteAddr()}
	}
	p.front.mu.Lock()
	victim := s.enter()
	p.front.mu.Unlock()
	victim.evict()
	return s
}

// recount counts an unauthenticated socket for the client that its proxy has named.
func (s *socket) recount() {
	var victim *socket
	defer func() { victim.evict() }()
	s.port.front.mu.Lock()
	defer s.port.front.mu.Unlock()
	if s.remove() {
		victim = s.enter()
	}
}

// enter counts a socket as unauthenticated, and returns a socket to evict, or nil. The caller holds
// Front.mu.
func (s *socket) enter() (victim *socket) {
	p, remote := s.port, s.RemoteAddr().String()
	name := access.Network(remote)
	c := p.clients[name]
	if c == nil {
		limit := p.opts.MaxClientConnections
		if name == "" || limit == 0 || p.proxies.has(hostOf(remote)) {
			limit = math.MaxInt
		}
		c = &client{name: name, quota: quota{limit: counts{limit, limit}}}
	}
	s.client, s.closed = c, false
	victim, _ = s.makeRoom(unauthenticated)
	p.clients[name], p.sockets[s] = c, struct{}{}
	s.count(1)
	s.requeue()
	s.timeout = time.AfterFunc(loginTimeout, s.expire)
	return victim
}

// expire closes the socket if it is still unauthenticated.
func (s *socket) expire() {
	s.port.front.mu.Lock()
	late := s.class == unauthenticated && s.remove()
	s.port.front.mu.Unlock()
	if late {
		s.port.refuse("timeout")
		s.Conn.Close()
	}
}

func (s *socket) hold() error {
	var victim *socket
	defer func() { victim.evict() }()
	s.port.front.mu.Lock()
	defer s.port.front.mu.Unlock()
	if s.closed {
		return net.ErrClosed
	}
	if s.class == unauthenticated {
		var limit string
		if victim, limit = s.makeRoom(established); victim == nil && limit != "" {
			s.port.refuse(limit)
			return errors.New("too many " + limit)
		}
		s.timeout.Stop()
		s.dequeue()
		s.count(-1)
		s.class = established
		s.count(1)
	}
	s.holds++
	s.requeue()
	return nil
}

// update changes the state of the socket under the lock.
func (s *socket) update(change func()) {
	s.port.front.mu.Lock()
	defer s.port.front.mu.Unlock()
	change()
	s.requeue()
}

// Close implements net.Conn.
func (s *socket) Close() error {
	s.update(func() { s.remove() })
	return s.Conn.Close()
}

// evict closes a socket that was removed to make room. s may be nil.
func (s *socket) evict() {
	if s != nil {
		s.port.front.evicted.WithLabelValues(s.port.name, s.class.String()).Inc()
		s.Conn.Close()
	}
}

// evictUnauthenticated frees one file descriptor, if any port has an unauthenticated connection.
func (f *Front) evictUnauthenticated() {
	f.mu.Lock()
	victim := removeOldest(f.clients, unauthenticated)
	f.mu.Unlock()
	victim.evict()
}

func (p *Port) closeSockets() {
	p.front.mu.Lock()
	all := slices.Collect(maps.Keys(p.sockets))
	p.front.mu.Unlock()
	for _, s := range all {
		s.Close()
	}
}

// The callers of the remaining functions hold Front.mu.

// makeRoom prepares the entry of s into a class. At a limit it returns the limit's name, and a
// removed socket that the caller must evict. victim is nil if all candidates are held.
func (s *socket) makeRoom(c class) (victim *socket, limit string) {
	switch p := s.port; {
	case s.client.full(c):
		return removeOldest(slices.Values([]*client{s.client}), c), "client connections"
	case p.full(c):
		return removeOldest(maps.Values(p.clients), c), "connections"
	case p.front.mu.full(c):
		p.front.warnFiles()
		return removeOldest(p.front.clients, c), "open files"
	}
	return nil, ""
}

// clients yields the clients of all ports.
func (f *Front) clients(yield func(*client) bool) {
	for p := range f.mu.ports {
		for _, c := range p.clients {
			if !yield(c) {
				return
			}
		}
	}
}

// removeOldest removes the oldest evictable socket of the client that has the most, and returns it.
// It returns nil if no socket is evictable.
func removeOldest(clients iter.Seq[*client], c class) *socket {
	most := new(list.List)
	for one := range clients {
		if one.evictable[c].Len() > most.Len() {
			most = &one.evictable[c]
		}
	}
	if most.Len() == 0 {
		return nil
	}
	s := most.Front().Value.(*socket)
	s.remove()
	return s
}

// remove stops counting the socket. It returns false if the socket was removed before.
func (s *socket) remove() bool {
	if s.closed {
		return false
	}
	s.closed = true
	s.timeout.Stop()
	s.dequeue()
	s.count(-1)
	s.countName(-1)
	delete(s.port.sockets, s)
	if s.client.open == (counts{}) {
		delete(s.port.clients, s.client.name)
	}
	return true
}

func (s *socket) count(n int) {
	s.client.open[s.class] += n
	s.port.open[s.class] += n
	s.port.front.mu.open[s.class] += n
	s.port.front.connections.WithLabelValues(s.port.name, s.class.String()).Add(float64(n))
}

// requeue makes client.evictable agree with the state of the socket (invariant 2).
func (s *socket) requeue() {
	stalled := s.unread > 0 && s.unread >= s.holds
	if s.closed || s.class == established && (s.holds > 0 || s.active) && !stalled {
		s.dequeue()
	} else if s.place == nil {
		s.place = s.client.evictable[s.class].PushBack(s)
	}
}

func (s *socket) dequeue() {
	if s.place != nil {
		s.client.evictable[s.class].Remove(s.place)
		s.place = nil
	}
}
