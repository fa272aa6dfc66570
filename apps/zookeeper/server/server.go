package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/zookeeper"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
)

const (
	// handshakeTime bounds the wait for the log when a session opens or is renewed.
	handshakeTime = 10 * time.Second
)

// A server serves the clients of a node.
type server struct {
	app
	log      apps.Log
	port     port.Port
	id       uint64 // in commands
	owner    string // of this node's sessions (access.Policy.Owner)
	stats    stats
	requests *metric.Requests
	trials   *semaphore.Weighted // held while a large request is tried

	directory *ensemble.Directory
	surveying sync.Mutex // orders the changes of roster; locked before the store
	roster    atomic.Pointer[roster]

	complaints rate.Sometimes // about refused logins, because the protocol cannot tell the reason

	// confirmed is the time until which the log counts this node's clients as heard, as a duration
	// since begin. The next renewal is due then.
	confirmed atomic.Int64
	begin     time.Time

	mu struct {
		sync.Mutex
		conns map[*conn]struct{}
		gone  []zookeeper.Heard
		all   bool // the next heartbeat names all clients
	}
	wait sync.WaitGroup // for renewals
}

func newServer(a app, p apps.Log, port port.Port) *server {
	s := &server{app: a, log: p, port: port, id: random(), trials: semaphore.NewWeighted(1), begin: time.Now()}
	s.directory = &ensemble.Directory{Env: &s.site, App: zookeeper.App, Log: p, Port: port}
	s.roster.Store(new(roster))
	s.owner = s.ownerNow()
	s.complaints.Interval = 10 * time.Second
	s.mu.conns = make(map[*conn]struct{})
	return s
}

func (s *server) ownerNow() string {
	return apps.PolicyOf(s.site.Segments(), zookeeper.App, s.site.NodeKey).Owner()
}

// random returns a number that no other node draws.
func random() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.BigEndian.Uint64(b[:])>>1 | 1
}

// clock returns the time since the server began. It does not jump.
func (s *server) clock() time.Duration { return time.Since(s.begin) }

func (s *server) serve(ctx context.Context) error {
	unregister, err := s.register()
	if err != nil {
		return err
	}
	defer unregister()
	s.requests = s.port.Requests("zookeeper")
	ctx, cancel := context.WithCancel(ctx)
	defer s.wait.Wait()
	defer cancel()
	s.wait.Go(func() { defer cancel(); s.keepAlive(ctx) })
	s.wait.Go(func() { s.watchMembers(ctx) })
	s.port.Serve(ctx, func(accepted port.Conn) { s.serveConn(ctx, accepted) })
	return nil
}

func (s *server) admit(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.conns[c] = struct{}{}
}

// forget undoes admit. The next renewal reports the client as gone.
func (s *server) forget(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.conns, c)
	if c.attached {
		s.mu.gone = append(s.mu.gone, zookeeper.Heard{Session: c.session, Conn: c.id, Ago: s.clock() - c.lastHeard()})
	}
}

// keepAlive tells the other nodes which clients this node has heard of, until ctx ends. It returns
// early if the sessions get another owner, because its renewals would not reach them. The node then starts
// a new server, to which the clients attach their sessions.
func (s *server) keepAlive(ctx context.Context) {
	var busy atomic.Bool
	for range wait.Ticks(ctx, zookeeper.RenewEvery) {
		if s.ownerNow() != s.owner {
			return
		}
		s.dropUnconfirmed()
		if busy.CompareAndSwap(false, true) {
			s.wait.Go(func() {
				defer busy.Store(false)
				s.renew(ctx)
			})
		}
	}
}

// confirm raises confirmed, after the log has ordered a command of this node.
func (s *server) confirm(until time.Duration) {
	for {
		last := s.confirmed.Load()
		if int64(until) <= last || s.confirmed.CompareAndSwap(last, int64(until)) {
			return
		}
	}
}

// dropUnconfirmed ends the connections of clients whose sessions may have expired, because this
// node has not reached the log for long. Their locks may have other owners. A node that may no
// longer write does so at once, so that its clients have time to move their sessions.
func (s *server) dropUnconfirmed() {
	since, onlyReads := s.clock()-time.Duration(s.confirmed.Load()), s.onlyReads()
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.mu.conns {
		if c.attached && (onlyReads || since > c.timeout*2/3) {
			c.Close()
		}
	}
}

// renew sends heartbeats until the other nodes know what this node knows.
func (s *server) renew(ctx context.Context) {
	for ctx.Err() == nil {
		changes, more, shortest := s.changes()
		sent := s.clock()
		if len(changes) == 0 && (shortest == 0 || sent < time.Duration(s.confirmed.Load())) {
			return
		}
		limited, cancel := context.WithTimeout(ctx, handshakeTime)
		out, err := s.log.Propose(limited, zookeeper.Renew(s.id, shortest, changes))
		cancel()
		known, _ := out.Result.(bool)
		if err == nil {
			s.confirm(sent + zookeeper.RenewalSpan(shortest))
		}
		if err == nil && known && !more {
			return
		}
		if err != nil || !known {
			s.mu.Lock()
			s.mu.all = true
			s.mu.Unlock()
		}
		if err != nil {
			return
		}
	}
}

// changes returns what the next heartbeat reports, and whether there is more to report. shortest is
// the shortest timeout of this node's clients, 0 if there are none.
func (s *server) changes() (changes []zookeeper.Heard, more bool, shortest time.Duration) {
	now := s.clock()
	s.findLost()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.all {
		s.mu.all = false
		for c := range s.mu.conns {
			c.reported = reportedNothing
		}
	}
	n := min(len(s.mu.gone), zookeeper.MaxHeard)
	changes = append(changes, s.mu.gone[:n]...)
	s.mu.gone = append(s.mu.gone[:0], s.mu.gone[n:]...)
	for c := range s.mu.conns {
		if !c.attached {
			continue
		}
		shortest = min(cmp.Or(shortest, c.timeout), c.timeout)
		heard := c.lastHeard()
		ago, standing := now-heard, reportedQuiet
		if ago <= c.timeout/2 {
			ago, standing = -1, reportedHeard
		}
		if c.reported == standing && (standing == reportedHeard || c.quietSince == heard) {
			continue
		}
		if len(changes) >= zookeeper.MaxHeard {
			more = true
			continue
		}
		c.reported, c.quietSince = standing, heard
		changes = append(changes, zookeeper.Heard{Session: c.session, Conn: c.id, Ago: ago})
	}
	return changes, more || len(s.mu.gone) > 0, shortest
}

// findLost notes the sessions that the tree has for this node without a connection. Their clients
// have not waited until the log answered.
func (s *server) findLost() {
	held, id := 0, zookeeper.ServerOf(s.owner, s.id)
	s.View(nil, nil, func(v zookeeper.View) { held = v.Held(id) })
	known := s.connsIfFewer(held)
	if known == nil {
		return
	}
	var lost []zookeeper.Heard
	s.View(nil, nil, func(v zookeeper.View) { lost = v.Lost(id, known) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.gone = append(s.mu.gone, lost...)
}

// connsIfFewer returns the ids of all connections, with those that the next heartbeat reports as
// gone, if there are fewer than n.
func (s *server) connsIfFewer(n int) map[uint64]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.conns)+len(s.mu.gone) >= n {
		return nil
	}
	known := make(map[uint64]struct{}, n)
	for c := range s.mu.conns {
		known[c.id] = struct{}{}
	}
	for _, one := range s.mu.gone {
		known[one.Conn] = struct{}{}
	}
	return known
}
