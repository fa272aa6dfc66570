package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// This file answers three questions about a segment:
//
//	who orders           MayWrite, MayElect, MayOrder
//	who must be ready    MayBegin, HoldsHistory
//	whom to believe      Majority, MaxByzantine, ReportQuorum, Confirmations, AdmissionQuorum

// Quorums say which sets of a segment's nodes may write, and which may elect a leader (Flexible
// Paxos, Howard et al., OPODIS '16). The engine derives them from its parameters
// (Kind.Quorums). They are part of the spec, because the validity of a Seal depends on them.
//
// The zero value stands for the fault model's quorum of the members: a majority with CrashFaults,
// more than two thirds with ByzantineFaults.
type Quorums struct {
	Copies      int  `json:"copies,omitempty"`      // number of acceptors that store a write
	Zones       int  `json:"zones,omitempty"`       // number of zones that these acceptors span; 0: zones do not matter
	ServersOnly bool `json:"serversOnly,omitempty"` // only the log servers are acceptors
	// Hosted: another system orders and stores the log, so any one member can write. The other
	// fields are zero.
	Hosted bool `json:"hosted,omitempty"`
}

// Nodes returns the members, and then the log servers. A MemberSet holds indexes of this list.
func (s Spec) Nodes() []Member { return slices.Concat(s.Members, s.Servers) }

// node returns Nodes()[place].
func (s Spec) node(place int) *Member {
	if place < len(s.Members) {
		return &s.Members[place]
	}
	return &s.Servers[place-len(s.Members)]
}

// Accepts reports whether the node at an index of Nodes is an acceptor: it counts in quorums.
func (s Spec) Accepts(place int) bool { return !s.Quorums.ServersOnly || s.IsServer(place) }

// IsServer reports whether the node at an index of Nodes is a log server.
func (s Spec) IsServer(place int) bool { return place >= len(s.Members) }

// Linked reports whether the nodes at two indexes of Nodes exchange messages. Two log servers do not.
func (s Spec) Linked(a, b int) bool { return !s.IsServer(a) || !s.IsServer(b) }

// SetOf returns the set of the nodes that satisfy a condition.
func (s Spec) SetOf(in func(Member) bool) (set MemberSet) {
	for place := range len(s.Members) + len(s.Servers) {
		if in(*s.node(place)) {
			set.Add(place)
		}
	}
	return set
}

// Copies returns the number of acceptors that store a write; 0 without members.
func (s Spec) Copies() int {
	if s.Quorums.Copies != 0 {
		return s.Quorums.Copies
	}
	return s.Majority()
}

// MayWrite reports whether a set has Copies acceptors, in at least Quorums.Zones zones.
func (s Spec) MayWrite(set MemberSet) bool {
	return s.Redundant(func(place int) bool { return set.Has(place) && s.Accepts(place) })
}

// MayElect reports whether the nodes outside a set may not write. So every set that may elect has
// an acceptor in common with every set that may write.
func (s Spec) MayElect(set MemberSet) bool {
	return !s.Redundant(func(place int) bool { return !set.Has(place) && s.Accepts(place) })
}

// Redundant reports whether data is stored often enough: by Copies nodes, in at least Quorums.Zones
// zones. holds reports whether the node at an index of Nodes stores the data.
func (s Spec) Redundant(holds func(place int) bool) bool {
	copies, zones := 0, make([]string, 0, 8)
	for place := range len(s.Members) + len(s.Servers) {
		if !holds(place) {
			continue
		}
		copies++
		if zone := s.node(place).Zone; len(zones) < s.Quorums.Zones && !slices.Contains(zones, zone) {
			zones = append(zones, zone)
		}
	}
	return copies >= s.Copies() && len(zones) >= s.Quorums.Zones
}

// MembersSuffice reports whether the members can store a write often enough without the log servers.
// If not, the servers have the further copies of the log, and drop a slot only behind a backup.
func (s Spec) MembersSuffice() bool {
	return s.Redundant(func(place int) bool { return !s.IsServer(place) })
}

// NeedsBackup reports whether the entries before a segment with this spec have fewer copies than its
// own entries will. last is the spec before it. Log servers never get earlier entries, and the slots
// of a removed server are not copied.
func (s Spec) NeedsBackup(last Spec) bool {
	gone := func(server Member) bool { return s.Place(server.NodeKey) < 0 }
	return len(s.Servers) > 0 && !s.MembersSuffice() && (last.MembersSuffice() || slices.ContainsFunc(last.Servers, gone))
}

// MayOrder reports whether the nodes of a set can order, whatever has happened before: they have a
// member to lead, may elect it, and may write. The other members must be too few to hold the only
// copies of entries that the log servers have dropped.
func (s Spec) MayOrder(set MemberSet) bool {
	if len(s.membersIn(set)) == 0 || s.Quorums.Hosted {
		return len(s.membersIn(set)) > 0
	}
	return s.MayElect(set) && s.MayWrite(set) && !s.Redundant(func(place int) bool { return !s.IsServer(place) && !set.Has(place) })
}

// MayBegin reports whether a Seal may begin the segment with the attestations of a set. A node that
// orders alone without a key cannot sign, so the empty set may begin its segment.
func (s Spec) MayBegin(set MemberSet) bool {
	return s.keyless() || s.MayElect(set) && s.MayWrite(set) && s.HoldsHistory(set)
}

// HoldsHistory reports whether the entries before the segment are safe once the members in a set
// store them. Log servers never get these entries. So they need as many members as a write needs
// acceptors, in as many zones, or else all members and all their zones.
func (s Spec) HoldsHistory(set MemberSet) bool {
	members := s.membersIn(set)
	return s.keyless() || len(members) >= s.holders() && len(zoneSizes(members)) >= s.holderZones()
}

func (s Spec) holders() int     { return min(s.Copies(), len(s.Members)) }
func (s Spec) holderZones() int { return min(s.Quorums.Zones, len(zoneSizes(s.Members))) }

// keyless reports whether a node without a node key orders the segment alone.
func (s Spec) keyless() bool {
	return len(s.Members) == 0 || len(s.Members) == 1 && len(s.Members[0].NodeKey) == 0
}

func (s Spec) membersIn(set MemberSet) (members []Member) {
	for place, m := range s.Members {
		if set.Has(place) {
			members = append(members, m)
		}
	}
	return members
}

// acceptors returns the nodes that count in quorums.
func (s Spec) acceptors() []Member {
	if s.Quorums.ServersOnly {
		return s.Servers
	}
	return s.Nodes()
}

// zoneSizes returns the number of nodes in each zone, largest first. Nodes without a zone share one.
func zoneSizes(nodes []Member) []int {
	sizes := make(map[string]int)
	for _, m := range nodes {
		sizes[m.Zone]++
	}
	return slices.SortedFunc(maps.Values(sizes), func(a, b int) int { return b - a })
}

// Majority returns the fault model's quorum of the members: more than half with CrashFaults, more
// than two thirds with ByzantineFaults. 0 without members.
func (s Spec) Majority() int {
	switch n := len(s.Members); {
	case n == 0:
		return 0
	case s.Faults == ByzantineFaults:
		return 2*n/3 + 1
	default:
		return n/2 + 1
	}
}

// MaxByzantine returns how many members may lie.
func (s Spec) MaxByzantine() int {
	if s.Faults != ByzantineFaults {
		return 0
	}
	return len(s.Members) - s.Majority()
}

// ReportQuorum returns how many members cannot all be wrong about a state: a majority where members
// may only crash, one more than may lie where members may lie. Quorums do not change it.
func (s Spec) ReportQuorum() int {
	if s.Faults == ByzantineFaults {
		return s.MaxByzantine() + 1
	}
	return s.Majority()
}

// Confirmations returns how many members must confirm a fact about the log, such as a digest. It is
// a Majority, unless the segment can go on writing with fewer members up.
func (s Spec) Confirmations() int { return min(s.Majority(), s.fewestMembers()) }

// fewestMembers returns the number of members that an elected leader needs to go on writing, itself
// included, while all log servers are up.
func (s Spec) fewestMembers() int {
	if s.Quorums.Hosted || s.Quorums.ServersOnly {
		return 1
	}
	return max(1, s.Copies()-len(s.Servers), s.Quorums.Zones-len(zoneSizes(s.Servers)))
}

// AdmissionQuorum returns how many of the other members and log servers must have stored the name of a
// new disk before it may vote. Any two sets of that many nodes share an honest node. It is 0 for a
// node without others, and for hosted members, which do not vote.
func (s Spec) AdmissionQuorum() int {
	others := len(s.Members) + len(s.Servers) - 1
	if others < 1 || s.Quorums.Hosted {
		return 0
	}
	return (others+s.MaxByzantine())/2 + 1
}

// validateQuorums returns an ErrInvalid unless all nodes together may order.
func (s Spec) validateQuorums() error {
	q, acceptors := s.Quorums, s.acceptors()
	unplaced := slices.IndexFunc(acceptors, func(m Member) bool { return m.Zone == "" })
	var err error
	switch zones := len(zoneSizes(acceptors)); {
	case q == Quorums{} || q == Quorums{Hosted: true}:
		if len(s.Servers) > 0 {
			err = errors.New("log servers need an engine that sets the number of copies")
		}
	case q.Hosted:
		err = errors.New("a hosted log has no copies, zones or acceptors")
	case s.Faults != CrashFaults:
		err = fmt.Errorf("the quorums for %s faults cannot be changed", s.Faults)
	case len(acceptors) == 0 && q.ServersOnly:
		err = errors.New("only log servers are acceptors, and there are none")
	case len(acceptors) == 0:
		err = errors.New("the engine needs at least one member")
	case q.Copies < 1 || q.Copies > len(acceptors):
		err = fmt.Errorf("%d copies; want 1 to %d, the number of acceptors", q.Copies, len(acceptors))
	case q.Zones < 0 || q.Zones > q.Copies:
		err = fmt.Errorf("%d copies cannot span %d zones", q.Copies, q.Zones)
	case q.Zones > 1 && unplaced >= 0:
		err = fmt.Errorf("a write must span %d zones, and %v has no zone", q.Zones, acceptors[unplaced])
	case q.Zones > zones:
		err = fmt.Errorf("a write must span %d zones, and the acceptors are in %d", q.Zones, zones)
	}
	if err != nil {
		return fmt.Errorf("%w: spec: %w", ErrInvalid, err)
	}
	return nil
}
