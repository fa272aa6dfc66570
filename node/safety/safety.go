package safety

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

const (
	// ServerRole is the Role in the status of a log server.
	ServerRole = "log server"
	// maxBehind is the number of entries that a log or an application may lack and still count. A busy
	// node is always behind, and the nodes do not answer at the same moment.
	maxBehind = 1000
	// minFree is the free space, in bytes, below which even a node without a reserve is about to fail.
	minFree = 256 << 20
)

// Abstains returns why the network cannot count on a node's vote now, or "". It is the one place that
// decides this from the node's own status, including its Health. A member sends the result to the other
// nodes as its Notice, so they also understand reasons that their version lacks.
func Abstains(s consensus.Status) string {
	if why := cmp.Or(s.Notice, s.Problem, s.Loglet.Problem); why != "" {
		return why
	}
	switch server := s.Role == ServerRole; {
	case s.Role == consensus.Observes.String():
		return "it only observes"
	case server && s.Loglet.Leader == 0, s.Loglet.State == consensus.StateElecting:
		return "it hears no leader or quorum"
	case !server && s.Loglet.State != consensus.StateOrdering:
		return "its engine is " + s.Loglet.State
	}
	return full(s.Health) // last, for MayStop
}

// full says that a node's disk is almost full, or is "".
func full(h consensus.Health) string {
	if h.DiskSize > 0 && h.DiskFree < minFree {
		return fmt.Sprintf("its disk has only %d MiB free", h.DiskFree>>20)
	}
	return h.Refuses
}

// Refusal returns the Health.Refuses of a node whose disk has no room for the writes of some applications.
// Version 1.0 has the same text, with the first of them (invariant 2).
func Refusal(apps []string, cause error) string {
	return fmt.Sprintf("%s%s: %v", refusalPrefix, strings.Join(apps, ", "), cause)
}

const refusalPrefix = "it refuses writes of "

// Refused returns the applications in a Refusal; nil for any other text.
func Refused(text string) []string {
	text, _, _ = strings.Cut(text, ":")
	if list, ok := strings.CutPrefix(text, refusalPrefix); ok {
		return strings.Split(list, ", ")
	}
	return nil
}

// A Network is the state of the last segment's nodes at one moment. A place is an index of Spec.Nodes.
type Network struct {
	segments []consensus.Segment
	epoch    consensus.Epoch
	spec     consensus.Spec
	answers  []*consensus.Status

	// Tail is the largest tail that an honest member must have reached.
	Tail consensus.LSN
	// Uncounted has, for each place, why the network cannot count on the node; "": it can.
	Uncounted []string
}

// Assess judges the nodes of the last segment. answers has the status of each place, or nil for a node
// that does not answer. A segment without members has one place.
func Assess(segments []consensus.Segment, answers []*consensus.Status) *Network {
	last := segments[len(segments)-1]
	n := &Network{segments: segments, epoch: last.Epoch, spec: last.Spec, answers: answers}
	if len(n.spec.Members) == 0 {
		n.spec.Members = []consensus.Member{{Name: "this node"}}
	}
	tails := make([]consensus.LSN, len(n.spec.Members))
	for place, s := range answers[:len(tails)] {
		if s != nil {
			tails[place] = s.Tail
		}
	}
	slices.Sort(tails)
	n.Tail = tails[len(tails)-1-n.spec.MaxByzantine()]
	for place, m := range n.spec.Nodes() {
		n.Uncounted = append(n.Uncounted, n.judge(place, m.ID))
	}
	n.discountRelayed()
	return n
}

// judge adds what the other nodes know to a node's own account.
func (n *Network) judge(place int, id uint64) string {
	s := n.answers[place]
	if s == nil {
		return "it does not answer"
	}
	sees := func(by *consensus.Status, state string) bool {
		return slices.ContainsFunc(by.Loglet.Members, func(m consensus.MemberStatus) bool { return m.ID == id && m.State == state })
	}
	unheard, dissent := 0, 0
	for _, other := range n.answers[:len(n.spec.Members)] {
		if other == nil || other.Epoch != n.epoch {
			continue
		}
		// Where members may lie, all hear each other. Otherwise only the leader hears all.
		witness := other.Loglet.State == consensus.StateOrdering && (other.Loglet.Leads || n.spec.Faults == consensus.ByzantineFaults)
		if witness && sees(other, consensus.MemberMissing) {
			unheard++
		}
		if _, differs := other.Dissent[id]; differs {
			dissent++
		}
	}
	switch why := Abstains(*s); {
	case s.Epoch != n.epoch:
		return fmt.Sprintf("it is in epoch %d", s.Epoch)
	case why != "":
		return why
	case sees(s, consensus.MemberHangs):
		return "its disk hangs"
	case dissent >= n.spec.ReportQuorum():
		return "it reports another history"
	case unheard > n.spec.MaxByzantine() && !n.spec.Quorums.Hosted:
		return "its votes do not arrive"
	case !n.spec.IsServer(place) && behind(s.Tail, n.Tail):
		return fmt.Sprintf("its log is %d entries behind", n.Tail-s.Tail)
	}
	return ""
}

func behind(at, tail consensus.LSN) bool { return at < tail && tail-at > maxBehind }

// discountRelayed stops counting one end of each relayed link, because the relay's failure would cost
// two nodes. It begins with the node that has the most such links. A node is believed only about its
// own links, so a liar costs one node at most.
func (n *Network) discountRelayed() {
	nodes := n.spec.Nodes()
	relayed := func(from, to int) bool {
		return slices.ContainsFunc(n.answers[from].Cuts, func(c consensus.CutLink) bool {
			return c.From == nodes[from].ID && c.To == nodes[to].ID && c.Relay != 0
		})
	}
	for !n.spec.Quorums.Hosted {
		links := make([]int, len(nodes))
		for a := range nodes {
			for b := range a {
				if n.counts(a) && n.counts(b) && (relayed(a, b) || relayed(b, a)) {
					links[a]++
					links[b]++
				}
			}
		}
		if slices.Max(links) == 0 {
			return
		}
		n.Uncounted[slices.Index(links, slices.Max(links))] = "it reaches another node only through a relay"
	}
}

func (n *Network) counts(place int) bool { return n.Uncounted[place] == "" }

func (n *Network) set(has func(place int) bool) (set consensus.MemberSet) {
	for place := range n.answers {
		if has(place) {
			set.Add(place)
		}
	}
	return set
}

// Safety returns the figures, without Warnings.
func (n *Network) Safety() *logapi.Safety {
	all := &logapi.Safety{Spare: logapi.Spare{Now: spare(n.spec, n.set(n.counts)), Planned: spare(n.spec, consensus.Everyone())}}
	// A node that does not count may still vote, for example with a disk that is almost full.
	if n.spec.MayOrder(n.set(func(place int) bool { return n.answers[place] != nil })) && n.orders() {
		all.Now = max(all.Now, 0)
	}
	for _, name := range slices.Sorted(maps.Keys(n.spec.Apps)) {
		app, writers, serving := logapi.AppSafety{Name: name}, n.writers(name), 0
		for _, place := range writers {
			if n.serves(place, name) {
				serving++
			} else if n.counts(place) {
				app.Unready = append(app.Unready, n.spec.Members[place].String())
			}
		}
		if slices.ContainsFunc(writers, func(place int) bool { return accepts(n.answers[place], name) }) {
			serving = max(serving, 1)
		}
		app.Now, app.Planned = min(all.Now, serving-1), min(all.Planned, len(writers)-1)
		all.Apps = append(all.Apps, app)
	}
	return all
}

// orders reports whether an honest member says that the log orders.
func (n *Network) orders() bool {
	members := 0
	for _, s := range n.answers {
		if s != nil && s.Epoch == n.epoch && s.Loglet.State == consensus.StateOrdering && s.Problem == "" && s.Loglet.Problem == "" {
			members++
		}
	}
	return members > n.spec.MaxByzantine()
}

// writers returns the places of the members that may write to an application.
func (n *Network) writers(app string) (places []int) {
	writers := apps.WritersOf(n.segments, app)
	for place, m := range n.spec.Members {
		if !n.spec.HasAuthors() || writers.Member(m.String()) == nil {
			places = append(places, place)
		}
	}
	return places
}

// serves reports whether a member counts, and could serve an application's clients by itself.
func (n *Network) serves(place int, app string) bool {
	applied, runs := running(n.answers[place], app)
	return runs && n.counts(place) && !behind(applied, n.answers[place].Tail)
}

// accepts reports whether a node takes the writes of an application. s may be nil.
func accepts(s *consensus.Status, app string) bool {
	_, runs := running(s, app)
	return runs && !slices.Contains(Refused(s.Health.Refuses), app)
}

// running reports whether an application runs on a node, and its position. s may be nil.
func running(s *consensus.Status, app string) (applied consensus.LSN, runs bool) {
	if s != nil {
		for _, a := range s.Health.Apps {
			if a.Name == app {
				return a.Applied, a.Problem == ""
			}
		}
	}
	return 0, false
}

// spare returns the largest number such that a set may still order after any that many of its nodes
// have failed; -1 if it may not order now. It takes the cheapest way to break a condition of
// Spec.MayOrder, because there are too many subsets to try.
func spare(spec consensus.Spec, up consensus.MemberSet) int {
	if !spec.MayOrder(up) {
		return -1
	}
	// count returns the number of such nodes that are up or down, and their numbers by zone, ascending.
	count := func(such func(place int) bool, isUp bool) (nodes int, zones []int) {
		sizes := make(map[string]int)
		for place, m := range spec.Nodes() {
			if such(place) && up.Has(place) == isUp {
				nodes++
				sizes[m.Zone]++
			}
		}
		return nodes, slices.Sorted(maps.Values(sizes))
	}
	// toHide returns the failures after which such nodes that are down could have all copies of a write.
	toHide := func(such func(place int) bool) int {
		down, zones := count(such, false)
		return max(spec.Copies()-down, spec.Quorums.Zones-len(zones))
	}
	member := func(place int) bool { return !spec.IsServer(place) }
	fatal, _ := count(member, true) // no member is left to lead
	if spec.Quorums.Hosted {
		return fatal - 1
	}
	acceptors, zones := count(spec.Accepts, true)
	smallest := 0 // without these, too few zones are left
	for _, size := range zones[:len(zones)-max(spec.Quorums.Zones, 1)+1] {
		smallest += size
	}
	fatal = min(fatal, acceptors-spec.Copies()+1, smallest, toHide(spec.Accepts))
	if spec.MembersSuffice() {
		fatal = min(fatal, toHide(member))
	}
	return fatal - 1
}
