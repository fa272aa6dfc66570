package sim

import (
	"slices"
	"time"

	"ledgerd/consensus"
)

// standstill is how long the log may have no new entry while clients wait and a quorum of the
// members is well. It leaves time for elections, lost messages, and a client that tries a dead node
// first.
const standstill = 5 * time.Second

// progress checks that the log grows while a quorum of the last segment's members can order,
// whatever happens to the others.
type progress struct {
	tail  int           // number of entries at the last look
	since time.Duration // time of the last entry, or when the log could last not grow

	looked, waited time.Duration // in a hosted segment: time of the last look; sum of the waits
}

// look fails the run when the log stands still.
func (p *progress) look(w *world) {
	if segments := w.check.segs; len(segments) > 0 && segments[len(segments)-1].Spec.Quorums.Hosted {
		p.lookHosted(w, segments[len(segments)-1])
		return
	}
	if tail := len(w.check.log); tail != p.tail || !w.waiting() || !w.well() {
		p.tail, p.since = tail, w.now
		return
	}
	bound := standstill
	// Votes get lost, and members whose application lags leave campaigns to others.
	if w.mix.drop > 0.05 || w.mix.lag > 0 {
		bound *= 4
	}
	if w.now-p.since > bound {
		w.fail("the log has stood still for %v, and a quorum of its members is well", bound)
	}
}

// lookHosted is look for a segment in which any one member is enough. Clients go from node to node,
// so it adds up the times that they wait at members that are well.
func (p *progress) lookHosted(w *world, last consensus.Segment) {
	s := w.sequence(last)
	well := func(c *client) bool {
		n := c.at
		return c.busy && n != nil && n.up && n.hung < w.now && n.engineOf(last) != nil && n.reachesHost() && n.hostSlow < w.now && n.store.Next() >= s.first()
	}
	if tail := len(w.check.log); tail != p.tail || s.lost || s.closed || w.now < w.hostAway {
		p.tail, p.waited = tail, 0
	} else if slices.ContainsFunc(w.clients, well) {
		p.waited += w.now - p.looked
	}
	if p.looked, p.since = w.now, w.now; p.waited > standstill {
		w.fail("the log has stood still for %v, and the backing store and a member are well", standstill)
	}
}

// waiting reports whether a client waits for an append at a node that knows the last segment. An
// observer may hear late of a recovery.
func (w *world) waiting() bool {
	for _, c := range w.clients {
		if c.busy && c.at != nil && c.at.up && len(c.at.store.Segments()) >= len(w.check.segs) {
			return true
		}
	}
	return false
}

// well reports whether nodes that may order the last segment are up and connected, with working
// disks, which are still those with which the nodes take part. A member that installs a snapshot
// acknowledges nothing, and does not count.
func (w *world) well() bool {
	c := w.check
	if len(c.segs) == 0 {
		return false
	}
	last := c.segs[len(c.segs)-1]
	works := func(m consensus.Member) bool {
		n := w.operator.node(m)
		e := n.engineOf(last)
		return n.up && n.gone == nil && n.hung < w.now && c.keepsDisk(last, m) && (e == nil || !e.status.Installing)
	}
	return last.Spec.MayOrder(last.Spec.SetOf(func(m consensus.Member) bool {
		n := w.operator.node(m)
		return works(m) && !slices.ContainsFunc(last.Spec.Nodes(), func(peer consensus.Member) bool {
			other := w.operator.node(peer)
			return works(peer) && !(n.server && other.server) && (w.net.cut[[2]int{n.index, other.index}] || w.net.cut[[2]int{other.index, n.index}])
		})
	}))
}
