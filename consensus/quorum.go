package consensus

import "slices"

// Quorums say which sets of a segment's nodes may write, and which may elect a leader (Flexible
// Paxos, Howard et al., OPODIS '16). The engine derives them from its parameters
// (EngineKind.Quorums). They are part of the spec, because the validity of a Seal depends on them.
//
// The zero value stands for the fault model's quorum of the members: a majority with CrashFaults,
// more than two thirds with ByzantineFaults.
type Quorums struct {
	Copies      int  // number of acceptors that store a write
	Zones       int  // number of zones that these acceptors span; 0: zones do not matter
	ServersOnly bool // only the log servers are acceptors; otherwise the members are, too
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
func (s Spec) Accepts(place int) bool { return !s.Quorums.ServersOnly || place >= len(s.Members) }

// Copies returns the number of acceptors that store a write; 0 without members.
func (s Spec) Copies() int {
	switch n := len(s.Members); {
	case s.Quorums.Copies != 0 || n == 0:
		return s.Quorums.Copies
	case s.Faults == ByzantineFaults:
		return 2*n/3 + 1
	default:
		return n/2 + 1
	}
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
