package paxos

import (
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// Safety does not depend on this file. It keeps members from interrupting each other (invariant 9).
//
// A node rejects the old leader after hearing of a new ballot. So a member first canvasses, which
// changes nothing (PreVote, Raft thesis §9.6). A node supports it if the node has heard no working
// leader for a while. The member campaigns once its supporters may elect and write. Unlike in Raft,
// the length of its log does not matter (as in Omni-Paxos, EuroSys '23).
//
// Members canvass in a fixed order, one heartbeat apart: the preferred members, the others, and last
// the previous leader. So an election needs no random timeouts.

// nobody is the place of an unknown leader.
const nobody = -1

// An election is a node's view of the leader, and the state of the node's own canvass.
type election struct {
	preferred []int // places of the members in the parameter prefer

	ballot ballot // the promised ballot, as of the last look
	leader int    // the ballot's member, while it reports that it works; otherwise nobody
	quiet  int    // ticks since that report, or since the ballot was new
	fitter int    // ticks for which this member has been fitter than the leader

	canvassing bool
	supporters consensus.MemberSet
	round      uint64 // the highest that a supporter has promised
	campaigns  uint64
}

// newElection returns the election of a node that starts. The node does not wait for a leader first:
// if there is one, its canvass finds no support.
func newElection(preferred []int, opts leader.Options) election {
	return election{preferred: preferred, leader: nobody, quiet: opts.ElectionTicks}
}

// follow changes the leader.
func (d *driver) follow(place int) {
	if place == d.election.leader {
		return
	}
	d.election.leader, d.election.fitter = place, 0
	if place == nobody {
		d.node.Follow(0)
	} else {
		d.node.Follow(d.nodes[place].ID)
	}
}

// observe updates the election after the protocol has taken in a message.
func (d *driver) observe(from int, m message) {
	e := &d.election
	if e.ballot != d.acceptor.promised { // its member gets an election timeout to begin to work
		e.ballot, e.quiet, e.canvassing = d.acceptor.promised, 0, false
		d.follow(nobody)
	}
	_, proposes := m.(*accept)
	switch h, ok := m.(*heartbeat); {
	case proposes && e.leader == from: // the next heartbeat may wait behind large values
		e.quiet = 0
	case !ok || h.ballot != e.ballot:
	case h.working:
		e.quiet = 0
		d.follow(from)
	case e.leader == from:
		e.quiet = d.opts.ElectionTicks
		d.follow(nobody)
	}
}

func (d *driver) tickElection() {
	e := &d.election
	if e.quiet++; e.quiet >= d.opts.ElectionTicks {
		d.follow(nobody)
	}
	if e.fitter++; !d.isFitter() {
		e.fitter = 0
	}
	if d.node.Ticks%uint64(d.opts.ElectionTicks) == 0 {
		e.canvassing = false // old support does not count
	}
}

// isFitter reports whether this member should replace the leader: because it is preferred, or because
// the leader's application lags.
func (d *driver) isFitter() bool {
	e := &d.election
	if e.leader == nobody || e.leader == d.self || d.lags() {
		return false
	}
	return slices.Contains(e.preferred, d.self) && !slices.Contains(e.preferred, e.leader) || d.peers[e.leader].Lag > d.opts.MaxLag
}

// lags reports whether this member would have to catch up for long before it could lead.
func (d *driver) lags() bool {
	return d.lag() > d.opts.MaxLag || slices.ContainsFunc(d.node.Peers, func(p *leader.Peer) bool {
		return d.isAhead(p) && p.Applied-d.position.Applied > uint64(d.opts.MaxInflight)
	})
}

// rank returns how many members canvass before this one.
func (d *driver) rank() int {
	e := &d.election
	order := slices.Clone(e.preferred)
	for place := range d.spec.Members {
		if !slices.Contains(order, place) {
			order = append(order, place)
		}
	}
	if e.ballot != (ballot{}) {
		order = append(slices.DeleteFunc(order, func(place int) bool { return place == e.ballot.member }), e.ballot.member)
	}
	return slices.Index(order, d.self)
}

// due reports whether this member should canvass. A lagging member leaves the campaign to others for
// a while, but not for ever: perhaps no other member hears enough acceptors.
func (d *driver) due() bool {
	e, timeout := &d.election, d.opts.ElectionTicks
	if d.proposer != nil || e.quiet < timeout && e.fitter < 2*timeout {
		return false
	}
	if d.hangs(1) || d.catchUp.slotUnknown || len(d.catchUp.trimmed) > 0 {
		return false
	}
	turn := d.rank() * d.opts.HeartbeatTicks
	if d.lags() {
		turn += 2 * timeout
	}
	return e.quiet >= timeout+turn || e.fitter >= 2*timeout+turn
}

// canvass asks the acceptors for support when that becomes due, and again if repeat is set.
func (d *driver) canvass(repeat bool) {
	e := &d.election
	switch {
	case !d.due():
		e.canvassing = false
		return
	case !e.canvassing:
		e.canvassing, e.supporters, e.round = true, consensus.MemberSet{}, 0
	case !repeat:
		return
	}
	for place := range d.nodes {
		if place == d.self || d.spec.Accepts(place) {
			d.send(place, &canvass{base: d.seg.BaseDigest, fitter: e.fitter > 0})
		}
	}
	d.deliver()
}

// answerCanvass supports a member with the same log, if the leader is silent or the member is fitter.
// The timeouts of two nodes end up to a heartbeat apart. A log server does not know the base.
func (d *driver) answerCanvass(from int, m *canvass) {
	e := &d.election
	leaderless := e.quiet >= d.opts.ElectionTicks-d.opts.HeartbeatTicks || e.leader == from
	sameLog := !d.isMember(d.self) || m.base == d.seg.BaseDigest
	if (leaderless || m.fitter) && sameLog && !d.hangs(1) {
		d.send(from, &support{d.acceptor.promised})
	}
}

// takeSupport begins the campaign once the supporters are enough.
func (d *driver) takeSupport(from int, m *support) {
	e := &d.election
	if !e.canvassing {
		return
	}
	e.supporters.Add(from)
	if e.round = max(e.round, m.promised.round); d.spec.MayElect(e.supporters) && d.spec.MayWrite(e.supporters) {
		e.campaigns++
		d.campaign(e.round)
		d.lead = newLead(len(d.nodes), d.node.Ticks)
	}
}
