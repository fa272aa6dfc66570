package leader

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// Status is a node's view of itself and the others. Positions are the engine's: Raft's indexes, or
// Paxos' slots.
type Status struct {
	// Set by Node.Status.
	Leader        uint64 // 0: unknown
	LeaderChanges uint64 // to another leader than before, since the start
	Applied       uint64 // position
	Queued        int    // records of unanswered own appends
	Proposed      int    // records that this node has proposed as a leader, and not applied
	Refused       uint64 // frames
	Drained       bool   // sealed, and every member has applied the Seal
	Nodes         []NodeStatus

	// Set by the Driver.
	Role       string // RoleLeader, "follower", "candidate", …
	Term       uint64 // Raft's term, or the round of Paxos' ballot
	Committed  uint64 // position
	Elections  uint64 // in which this node has stood, since the start
	Recovering bool   // this node leads, and has been deciding the slots of earlier leaders for long
	Installing bool   // this node gets entries from the other members' logs
	// Missing says why it gets none at present, or is nil. consensus.ErrTrimmed: the node needs a
	// snapshot, which must end before Awaits, unless that is 0.
	Missing error
	Awaits  consensus.LSN
	Keep    consensus.LSN       // as in consensus.LogletStatus
	Warning string              // likewise
	Stored  engine.ServerStatus // on a log server
	Meshed  bool                // every member hears all others, not only the leader
	Detail  map[string]string   // as in consensus.LogletStatus; nil: the role, the term and the positions
}

// RoleLeader is the Role of the leader.
const RoleLeader = "leader"

// NodeStatus is what is known of a member or a log server. Status.Nodes has the order of Spec.Nodes.
type NodeStatus struct {
	ID     uint64
	Behind uint64 // on the leader: positions that the node is not known to hold; set by the Driver

	server      bool
	recent      bool // heard of within two election timeouts
	applied     uint64
	lag         uint64
	hangs       bool
	clockOffset time.Duration // lead of its wall clock over this node's
}

// Status returns the Node's part of the status. lag and hangs are as in Send.
func (n *Node) Status(lag uint64, hangs bool) *Status {
	s := &Status{
		Leader: n.leader, LeaderChanges: n.leaderChanges, Applied: n.position.Applied, Queued: len(n.byKey), Proposed: len(n.proposed),
		Refused: n.refused, Drained: n.sealed != 0,
	}
	self := 0
	for i, p := range n.Peers {
		m := NodeStatus{ID: p.ID, server: !n.isMember(p), recent: n.lately(p.heard), applied: p.Applied, lag: p.Lag, hangs: p.Hangs}
		if p.read != 0 {
			m.clockOffset = p.clock.off(reading{n.clock.own, n.clock.own})
		}
		if p.Place == i {
			self = i + 1
		}
		s.Drained = s.Drained && (m.server || m.applied >= n.sealed)
		s.Nodes = append(s.Nodes, m)
	}
	s.Nodes = slices.Insert(s.Nodes, self, NodeStatus{ID: n.opts.Self, recent: true, applied: s.Applied, lag: lag, hangs: hangs})
	return s
}

// detail returns what people may want to know besides the nodes' states.
func (s *Status) detail() map[string]string {
	if s.Detail != nil {
		return s.Detail
	}
	return map[string]string{
		"role": s.Role, "term": strconv.FormatUint(s.Term, 10),
		"committed": strconv.FormatUint(s.Committed, 10), "applied": strconv.FormatUint(s.Applied, 10),
		"queued": strconv.Itoa(s.Queued), "refused": strconv.FormatUint(s.Refused, 10),
	}
}

// members returns the states of the nodes. A follower hears only from its leader.
func (s *Status) members() []consensus.MemberStatus {
	all := make([]consensus.MemberStatus, len(s.Nodes))
	for i, m := range s.Nodes {
		all[i] = consensus.MemberStatus{ID: m.ID, State: consensus.MemberPresent, Applied: m.applied}
		switch {
		case !m.recent && s.Leader != 0 && s.Role != RoleLeader && !s.Meshed:
			all[i].State = consensus.MemberUnknown
		case !m.recent:
			all[i].State = consensus.MemberMissing
		case m.hangs:
			all[i].State = consensus.MemberHangs
		}
		switch clock := m.clockOffset.Round(time.Millisecond); {
		case m.recent && m.server:
			all[i].Detail = fmt.Sprintf("clock %v", clock)
		case m.recent && m.lag == LagInstalling:
			all[i].Detail = fmt.Sprintf("installing a snapshot, clock %v", clock)
		case m.recent:
			all[i].Detail = fmt.Sprintf("%d to execute, clock %v", m.lag, clock)
		}
	}
	return all
}
