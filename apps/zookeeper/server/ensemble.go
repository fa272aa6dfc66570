package server

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const (
	freshSurvey = time.Second      // the age of the roster for monitoring, and while members start or change
	idleSurvey  = 10 * time.Second // at other times
	settleTime  = time.Minute      // after a start or a reconfiguration
)

// A roster is what this node knows of the members. It never changes.
type roster struct {
	epoch   consensus.Epoch
	since   time.Time                // when this node has first seen the epoch
	serving []ensemble.Node          // now
	known   map[uint64]ensemble.Node // by id; as in ZooKeeper, a member that is down stays in the configuration
}

// ServePeer implements apps.PeerServer.
func (a app) ServePeer(ctx context.Context, tunnel net.Conn, _ ed25519.PublicKey) {
	if s := a.serving.Load(); s != nil {
		s.directory.Answer(ctx, tunnel)
	}
}

// watchMembers renews the roster until ctx ends.
func (s *server) watchMembers(ctx context.Context) {
	for range wait.Ticks(ctx, freshSurvey) {
		s.survey(ctx, idleSurvey)
	}
}

// survey renews the roster if it is older than maxAge, and fires the watches of the configuration after a change.
func (s *server) survey(ctx context.Context, maxAge time.Duration) {
	s.surveying.Lock()
	defer s.surveying.Unlock()
	segments, before := s.site.Segments(), s.roster.Load()
	last := segments[len(segments)-1]
	next := &roster{epoch: last.Epoch, since: before.since, known: make(map[uint64]ensemble.Node)}
	if next.epoch != before.epoch {
		next.since = time.Now()
	}
	if time.Since(next.since) < settleTime {
		maxAge = freshSurvey / 2
	}
	if len(last.Spec.Members) > 1 && s.member() != 0 { // a session at an observer cannot move to a member
		next.serving = s.directory.Nodes(ctx, maxAge)
		for _, n := range slices.Concat(slices.Collect(maps.Values(before.known)), next.serving) {
			if m, _ := last.Spec.Member(n.NodeKey); m.ID == n.ID && apps.MayWrite(segments, zookeeper.App, n.NodeKey) == nil {
				next.known[n.ID] = n
			}
		}
	}
	same := maps.EqualFunc(next.known, before.known, func(a, b ensemble.Node) bool { return a.Address == b.Address })
	if same && (next.epoch == before.epoch || len(next.known) == 0) {
		s.roster.Store(next)
		return
	}
	s.ChangeConfig(func() { s.roster.Store(next) })
}

// config returns the data of zookeeper.ConfigNode, with the members that this client can use. Curator replaces
// its own list of servers by this one. So config returns nil rather than one of several members.
func (c *conn) config() (text []byte) {
	if ensemble.Wary(&c.site) && c.proved {
		return nil
	}
	r, accepting, lines := c.roster.Load(), 0, 0
	for _, m := range c.spec().Members {
		if !ensemble.Accepts(&c.site, zookeeper.App, m, c.client) {
			continue
		}
		accepting++
		if n, known := r.known[m.ID]; known && n.Admits(&c.site, c.RemoteAddr().String(), c.TLS(), c.client) {
			lines++
			text = fmt.Appendf(text, "server.%d=%s:0:participant;%s\n", m.ID, m.PeerAddress, n.Address) // 0 stands for the port for elections
		}
	}
	if lines == 0 || lines == 1 && accepting > 1 {
		return nil
	}
	return fmt.Appendf(text, "version=%x", uint64(r.epoch))
}

// data is View.Data with the configuration, which differs from client to client and so is not in the tree.
func (c *conn) data(v zookeeper.View, path string) (data []byte, s jute.Stat, code jute.Code) {
	if data, s, code = v.Data(path); path == zookeeper.ConfigNode && code == jute.OK {
		if text := c.config(); text != nil {
			data, s.DataLength = text, int32(len(text))
		}
	}
	return data, s, code
}

// mode returns ZooKeeper's word for the role of this node.
func (s *server) mode() string {
	switch self := s.member(); {
	case len(s.spec().Members) < 2:
		return "standalone"
	case self == 0:
		return "observer"
	case self == s.leader():
		return "leader"
	}
	return "follower"
}

// leader returns the id of the engine's leader. Monitoring expects one steady leader. So the first serving member
// stands in if the engine has none, if that leader serves no clients, or if the members take turns because they may lie.
func (s *server) leader() uint64 {
	serving, leader := s.roster.Load().serving, s.site.Status().Loglet.Leader
	serves := slices.ContainsFunc(serving, func(n ensemble.Node) bool { return n.ID == leader })
	if len(serving) > 0 && (!serves || s.spec().Faults == consensus.ByzantineFaults) {
		return serving[0].ID
	}
	return leader
}

// leaderNumbers returns the numbers that only the leader reports.
func (s *server) leaderNumbers() []number {
	var followers, synced float64
	for _, n := range s.roster.Load().serving {
		if n.ID == s.member() {
			continue
		}
		if followers++; n.Ready() {
			synced++
		}
	}
	return []number{
		{"learners", "Other members that serve clients of ZooKeeper. Only the leader reports it.", followers, false},
		{"followers", "The name of learners before ZooKeeper 3.6.", followers, false},
		{"synced_followers", "Followers that have caught up with the log. Only the leader reports it.", synced, false},
	}
}
