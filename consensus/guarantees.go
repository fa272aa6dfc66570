package consensus

import (
	"fmt"
	"slices"
	"strings"
)

// Guarantees say in words what a segment needs to order, and which faults it survives. Each text
// completes a sentence that begins with "The segment needs" or "The segment survives".
type Guarantees struct {
	Needs    string // "2 of 3 members"
	Survives string // "1 member down; 1 lost disk"
}

// Guarantees describes the quorums of a valid spec. "Down" counts the nodes that may fail in the worst
// case while the others still elect and write. "Lost disks" counts the disks that may be destroyed
// while every acknowledged write is still on another disk. If more disks are lost than nodes may be
// down, it takes a Recovery to go on.
func (s Spec) Guarantees() Guarantees {
	if len(s.Members) == 0 {
		return Guarantees{Needs: "its one node", Survives: "a restart, but no lost disk"}
	}
	if s.Quorums.Hosted {
		return Guarantees{Needs: "its backing store, and " + s.some(1), Survives: s.survivesHosted()}
	}
	return Guarantees{Needs: s.needs(), Survives: s.survives()}
}

// survivesHosted counts the members' disks. Only a single member never trims the backing store.
func (s Spec) survivesHosted() string {
	if len(s.Members) == 1 {
		return "the loss of the member's disk, if a backup has all earlier epochs; no loss of the backing store's data"
	}
	return counted(len(s.Members)-1, "member") + " down; " + counted(s.Majority()-1, "lost disk")
}

// NeedsToBegin says in words which sets satisfy MayBegin.
func (s Spec) NeedsToBegin() string {
	holders := s.some(s.holders()) + inZones(s.holderZones())
	switch {
	case s.Quorums.Copies == 0:
		return holders
	case len(s.Servers) == 0: // a set that may write holds the history
		return s.needs()
	}
	return s.acceptorsNeeded() + "; and " + holders + " to hold the earlier entries"
}

func (s Spec) needs() string {
	switch n := len(s.Members); {
	case len(s.Servers) == 0:
		return s.acceptorsNeeded()
	case s.Quorums.ServersOnly && n > s.Copies():
		return s.acceptorsNeeded() + "; and " + s.some(n-s.Copies()+1) + " to have every entry"
	}
	return s.acceptorsNeeded() + "; and a member to lead"
}

// acceptorsNeeded describes MayWrite and MayElect.
func (s Spec) acceptorsNeeded() string {
	n, copies, zones := len(s.acceptors()), s.Copies(), s.Quorums.Zones
	write, elect := fmt.Sprintf("%d of %s%s", copies, counted(n, s.acceptor()), inZones(zones)), n-copies+1
	switch {
	case s.Quorums.Copies == 0, zones <= 1 && elect == copies:
		return write
	case zones <= 1:
		return fmt.Sprintf("%s for a write, and %d for an election", write, elect)
	}
	return fmt.Sprintf("%s for a write, and for an election any %d, or all outside %s", write, elect, counted(zones-1, "zone"))
}

func (s Spec) survives() string {
	down := counted(s.mayBeDown(), s.acceptor()) + " down"
	if s.Faults == ByzantineFaults {
		down += " or lying"
	}
	if s.Quorums.ServersOnly {
		down = fmt.Sprintf("%s and %s down", counted(s.mayBeDown(), s.acceptor()), counted(s.holders()-1, "member"))
	}
	if zones := s.zonesMayBeDown(); zones > 0 {
		down += ", or " + counted(zones, "whole zone")
	}
	if !s.Quorums.ServersOnly && s.mayBeDown() >= len(s.Members) {
		down += ", while a member is up"
	}
	if s.Faults == ByzantineFaults {
		return down
	}
	disks := counted(s.Copies()-1, "lost disk")
	if s.Copies() > len(s.Members) {
		disks += ", while a member keeps its disk"
	}
	return down + "; " + disks
}

// mayBeDown returns the largest number such that the other acceptors may write and elect, whichever
// acceptors are down.
func (s Spec) mayBeDown() int {
	n := len(s.acceptors())
	// An election fails once the absent acceptors could write.
	most := min(n-s.Copies(), s.Copies()-1)
	if zones := s.Quorums.Zones; zones > 1 { // a write fails once only the largest zones are left
		most = min(most, n-sum(zoneSizes(s.acceptors())[:zones-1])-1)
	}
	return most
}

// zonesMayBeDown is mayBeDown for whole zones, members included; 0 if a node has no zone.
func (s Spec) zonesMayBeDown() (down int) {
	if slices.ContainsFunc(s.Nodes(), func(m Member) bool { return m.Zone == "" }) {
		return 0
	}
	sizes, members := zoneSizes(s.acceptors()), zoneSizes(s.Members)
	for ; down+1 < min(len(sizes), len(members)); down++ {
		gone := sum(sizes[:down+1])
		writes := sum(sizes)-gone >= s.Copies() && len(sizes)-down-1 >= s.Quorums.Zones
		if elects := max(gone, sum(members[:down+1])) < s.Copies() || down+1 < s.Quorums.Zones; !writes || !elects {
			break
		}
	}
	return down
}

// acceptor returns the noun for the nodes that count in quorums.
func (s Spec) acceptor() string {
	switch {
	case s.Quorums.ServersOnly:
		return "log server"
	case len(s.Servers) > 0:
		return "node"
	}
	return "member"
}

// some returns "2 of 3 members".
func (s Spec) some(members int) string {
	return fmt.Sprintf("%d of %s", members, counted(len(s.Members), "member"))
}

func inZones(zones int) string {
	if zones <= 1 {
		return ""
	}
	return " in " + counted(zones, "zone")
}

// counted returns "no disk", "1 disk" or "2 disks".
func counted(n int, noun string) string {
	switch n {
	case 0:
		return "no " + noun
	case 1:
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func sum(numbers []int) (total int) {
	for _, n := range numbers {
		total += n
	}
	return total
}

// Names returns the names of the nodes in a set, for messages: "bank-a, bank-b", or "none".
func (s Spec) Names(set MemberSet) string {
	var names []string
	for place, m := range s.Nodes() {
		if set.Has(place) {
			names = append(names, m.String())
		}
	}
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}
