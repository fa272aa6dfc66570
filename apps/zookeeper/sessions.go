package zookeeper

import (
	"cmp"
	"crypto/sha256"
	"math"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus"
	"ledgerd/consensus/queue"
)

const (
	// serverQuiet is the time after the end of its last renewal at which a server is taken for dead.
	// It is shorter than the least timeout of a session.
	serverQuiet = 3 * time.Second
	// RenewEvery is the interval at which a server checks whether it has to renew.
	RenewEvery = time.Second
	// grace is added to each deadline, because a server reports that a client is back up to
	// RenewEvery later, and the log takes some time, too. ZooKeeper rounds up by as much.
	grace = 2 * RenewEvery
	// never is later than any deadline.
	never time.Duration = math.MaxInt64
)

// RenewalSpan returns the time for which a renewal holds, given the shortest timeout of the server's
// sessions. The clients count as heard until then, so their sessions expire that much later if the
// server dies.
func RenewalSpan(shortest time.Duration) time.Duration { return max(shortest/4-RenewEvery, 0) }

// sessions holds all clients' sessions. A session with a living server does not expire: the server
// reports when a client has become quiet. So ten thousand idle sessions cost no more commands than
// one. If the server dies, all its sessions are quiet since the end of its last renewal.
type sessions struct {
	all     map[int64]*session
	servers map[uint64]*server
	byUntil queue.Queue[*server]
	quiet   queue.Queue[*session]

	shares, serverShares share.Table // of all, and of servers

	touched        map[int64]consensus.Digest // as tree.touched
	touchedServers map[uint64]consensus.Digest
}

// A session of a client.
type session struct {
	id int64
	sessionState
	owner       string       // access.Policy.Owner of the node that has attached it last
	holder      share.Holder // has opened it
	nodes       set          // ephemeral nodes
	queue.Place              // in sessions.quiet or server.sessions
	element     consensus.Digest
}

// sessionState is the stored part of a session.
type sessionState struct {
	Timeout time.Duration // 0: the session has ended, and some of its nodes are left to delete
	Secret  Secret
	Server  uint64
	Conn    uint64 // the connection that owns the session
	// Heard is the log's clock when the server last heard from the client; -1 while the client is
	// not quiet.
	Heard time.Duration
}

const notQuiet = -1

// A Secret is a hash of a session's password. The log does not have the password.
type Secret [16]byte

// SecretOf returns the Secret of a password.
func SecretOf(password []byte) Secret {
	hash := sha256.Sum256(password)
	return Secret(hash[:])
}

// A server is one run of a node with clients.
type server struct {
	id uint64
	serverState
	holder      share.Holder          // only an organisation
	sessions    queue.Queue[*session] // that are not quiet
	queue.Place                       // in sessions.byUntil
	element     consensus.Digest
}

// Compare implements queue.Item. The first server to be taken for dead is the least.
func (s *server) Compare(other *server) int {
	return cmp.Or(cmp.Compare(s.Until, other.Until), cmp.Compare(s.id, other.id))
}

// serverState is the stored part of a server.
type serverState struct {
	Until    time.Duration // log's clock at the end of the last renewal
	Shortest time.Duration // timeout of its sessions
	Buried   bool          // it was taken for dead, and some of its sessions are quiet for that reason
}

func newSessions() *sessions {
	return &sessions{
		all: make(map[int64]*session), servers: make(map[uint64]*server),
		touched: make(map[int64]consensus.Digest), touchedServers: make(map[uint64]consensus.Digest),
	}
}

// living returns a session that has not ended, or nil.
func (s *sessions) living(id int64) *session {
	if one := s.all[id]; one != nil && one.Timeout > 0 {
		return one
	}
	return nil
}

func (s *session) deadline() time.Duration { return s.Heard + s.Timeout + grace }

// touch notes that a session is about to change, appear or disappear.
func (s *sessions) touch(id int64) {
	if _, before := s.touched[id]; before {
		return
	}
	var element consensus.Digest
	if one := s.all[id]; one != nil {
		element = one.element
	}
	s.touched[id] = element
}

func (s *sessions) touchServer(id uint64) {
	if _, before := s.touchedServers[id]; before {
		return
	}
	var element consensus.Digest
	if one := s.servers[id]; one != nil {
		element = one.element
	}
	s.touchedServers[id] = element
}

// load adds a stored session.
func (s *sessions) load(one *session) {
	s.all[one.id] = one
	s.shares.Add(one.holder, 1)
	s.place(one)
}

// place adds a session to the quiet ones or to its server, by its state.
func (s *sessions) place(one *session) {
	if one.Heard != notQuiet {
		s.quiet.Put(one)
	} else if server := s.servers[one.Server]; server != nil {
		server.sessions.Put(one)
	}
}

// leave undoes place, before the state of the session changes.
func (s *sessions) leave(one *session) {
	if one.Heard != notQuiet {
		s.quiet.Remove(one)
	} else if server := s.servers[one.Server]; server != nil {
		server.sessions.Remove(one)
	}
}

// attach gives a session to a connection of a server.
func (s *sessions) attach(one *session, server, conn uint64, from share.Holder, now time.Duration) {
	s.touch(one.id)
	s.leave(one)
	if s.servers[server] == nil {
		s.renew(server, from, one.Timeout, now)
	}
	s.touchServer(server)
	s.servers[server].Shortest = min(s.servers[server].Shortest, one.Timeout)
	s.servers[server].Until = max(s.servers[server].Until, now)
	s.byUntil.Put(s.servers[server])
	one.Server, one.Conn, one.Heard = server, conn, notQuiet
	s.all[one.id] = one
	s.place(one)
}

// hasRoom reports whether a sender may open a session, if the network may have limit sessions.
func (s *sessions) hasRoom(from share.Sender, limit int) bool {
	return s.shares.Allows(from, 1, int64(len(s.all)), int64(limit))
}

// admits reports whether a server is known, or there is room for it.
func (s *sessions) admits(server uint64, p *access.Policy) bool {
	return s.servers[server] != nil || s.serverShares.Allows(share.SenderOf(p, ""), 1, int64(len(s.servers)), maxServers)
}

// renew notes that a server is alive. It returns false if the server was unknown. Then the server
// has to list all of its sessions.
func (s *sessions) renew(id uint64, from share.Holder, shortest, now time.Duration) (known bool) {
	s.touchServer(id)
	one := s.servers[id]
	if known = one != nil && !one.Buried; one == nil {
		one = &server{id: id, holder: from.Organisation()}
		s.serverShares.Add(one.holder, 1)
		s.servers[id] = one
	}
	one.serverState = serverState{Until: max(one.Until, now+RenewalSpan(shortest)), Shortest: shortest}
	s.byUntil.Put(one)
	return known
}

// hear notes when a client was last heard of on a connection; notQuiet: a moment ago.
func (s *sessions) hear(id int64, server, conn uint64, heard time.Duration) {
	one := s.living(id)
	if one == nil || one.Server != server || one.Conn != conn || one.Heard == heard {
		return
	}
	s.touch(id)
	s.leave(one)
	one.Heard = heard
	s.place(one)
}

// end removes a session. A session that still has nodes stays, as the first to expire.
func (s *sessions) end(one *session) {
	s.touch(one.id)
	s.leave(one)
	if one.nodes.len() == 0 {
		s.shares.Add(one.holder, -1)
		delete(s.all, one.id)
		return
	}
	one.Timeout, one.Heard = 0, 0
	s.place(one)
}

// bury takes servers for dead that have not renewed for some time, as far as the meter allows.
func (s *sessions) bury(now time.Duration, m *apps.Meter) {
	for len(s.byUntil) > 0 && now-s.byUntil[0].Until >= serverQuiet && m.Charge(changeSteps+storeSteps, 0) == nil {
		dead := s.byUntil[0]
		s.touchServer(dead.id)
		if dead.Buried = true; len(dead.sessions) > 0 {
			s.hear(dead.sessions[0].id, dead.id, dead.sessions[0].Conn, dead.Until)
			continue
		}
		s.byUntil.Remove(dead)
		s.serverShares.Add(dead.holder, -1)
		delete(s.servers, dead.id)
	}
}

// next returns the earliest time at which a session can expire.
func (s *sessions) next() time.Duration {
	next := never
	if len(s.quiet) > 0 {
		next = s.quiet[0].deadline()
	}
	for _, server := range s.byUntil {
		if len(server.sessions) > 0 {
			next = min(next, server.Until+server.Shortest+grace)
		}
	}
	return next
}

// expired returns a session whose time is over, or nil.
func (s *sessions) expired(now time.Duration) *session {
	if len(s.quiet) == 0 || s.quiet[0].deadline() > now {
		return nil
	}
	return s.quiet[0]
}

// Compare implements queue.Item. The first session to expire is the least.
func (s *session) Compare(other *session) int {
	return cmp.Or(cmp.Compare(s.deadline(), other.deadline()), cmp.Compare(s.id, other.id))
}
