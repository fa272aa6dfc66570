package paxos

import "ledgerd/consensus"

// Safety does not depend on this file. It decides when a proposer sends, and to which nodes.
//
// A value goes to all members, and to as many log servers as complete a copyset: a set that may write.
// If it is not chosen in time, the silent acceptors are late, and the value goes to another copyset.
// A late acceptor stays out of copysets until it confirms a later heartbeat.

// A lead has the timers of a proposer. Ticks are stored plus 1, so 0 means never.
type lead struct {
	begun      uint64 // tick of the campaign
	progressed uint64 // tick at which a slot was last proposed again, or applied
	working    bool   // as in the last heartbeat
	serversAt  uint64 // tick of the last heartbeat to the log servers
	links      []link // by place
	flights    []flight
}

// A link has the timers for one node.
type link struct {
	answered uint64 // tick of its last answer
	asked    uint64 // tick of the last prepare
	page     uint64 // follower.reported at that time
	late     uint64 // the heartbeat that it must confirm to be no longer late
	load     uint64 // on a log server: bytes sent to it
}

// A flight is a proposal that was sent, and is not in the chosen prefix.
type flight struct {
	slot      uint64
	to        consensus.MemberSet
	heartbeat uint64 // number of the last heartbeat before it was last sent
	again     uint64 // tick from which on it is sent again
	tries     int
}

func newLead(nodes int, tick uint64) lead { return lead{begun: tick + 1, links: make([]link, nodes)} }

// within reports whether a stored tick lies less than so many ticks back.
func (d *driver) within(tick uint64, ticks int) bool {
	return tick != 0 && d.node.Ticks+1-tick < uint64(ticks)
}

// patience is the number of ticks that a proposer waits for an answer. It is also the pause between
// heartbeats to log servers, which should get few bytes while they are not needed.
func (d *driver) patience() int { return max(1, d.opts.ElectionTicks/2) }

// noteAnswer notes that a node hears this proposer.
func (d *driver) noteAnswer(from int, m message) {
	switch m.(type) {
	case *promise, *accepted, *confirm:
		if d.proposer != nil {
			d.lead.links[from].answered = d.node.Ticks + 1
		}
	}
}

// runLead does the proposer's work of a step. beat: heartbeats are due. greeted: a node has come up.
func (d *driver) runLead(beat, greeted bool) {
	if d.proposer == nil {
		return
	}
	for d.hasRoom() && d.repair() {
		if len(d.proposer.proposals) > 0 { // a skip brings no entries
			d.lead.progressed = d.node.Ticks + 1
		}
		d.transmit()
	}
	d.catchUp.skipped = max(d.catchUp.skipped, d.proposer.dropped)
	if beat {
		d.noteBackup()
	}
	d.askForPages(greeted)
	d.retransmit()
	// A repair stands still if acceptors have gone, or the member that had reported slots as dropped.
	// The next ballot hears other acceptors, which may still have votes for these slots.
	stuck := d.repairing() && !d.within(max(d.lead.begun, d.lead.progressed), 2*d.opts.ElectionTicks)
	if working := !stuck && d.working(); beat || greeted || working != d.lead.working || d.proposer.heartbeat == 0 {
		d.beat(working, greeted)
	}
	if d.deliver(); stuck {
		d.proposer = nil
	}
}

// repairing reports whether this proposer still has to repair slots, or to fetch skipped ones.
func (d *driver) repairing() bool {
	return !d.proposer.repaired || d.position.Applied < d.proposer.dropped
}

// recovering reports whether this member has been applying the slots of earlier ballots for more than
// an election timeout. Appends wait until it is done.
func (d *driver) recovering() bool {
	return d.proposer != nil && !d.within(d.lead.begun, d.opts.ElectionTicks) && (d.repairing() || d.position.Applied < d.proposer.last)
}

// working reports whether this proposer can order, or makes progress in its repair. A leader without
// a quorum keeps its ballot, because returning acceptors may form a copyset before an electing set.
func (d *driver) working() bool {
	if d.hangs(2) || d.repairing() && !d.within(d.lead.progressed, d.opts.ElectionTicks) {
		return false
	}
	return d.spec.MayWrite(d.proposer.those(func(place int, _ follower) bool { return d.present(place) }))
}

func (d *driver) present(place int) bool {
	return place == d.self || d.within(d.lead.links[place].answered, 2*d.opts.ElectionTicks)
}

// beat sends a heartbeat to the members, and to the log servers if it is their turn.
func (d *driver) beat(working, greeted bool) {
	l := &d.lead
	servers := greeted || working != l.working || !d.within(l.serversAt, d.patience())
	if l.working = working; servers {
		l.serversAt = d.node.Ticks + 1
	}
	d.sendHeartbeat(d.proposer.those(func(place int, _ follower) bool { return servers || d.isMember(place) }), working)
}

// askForPages sends the prepares that are new, or that have had no answer in time.
func (d *driver) askForPages(again bool) {
	for place := range d.nodes {
		l, reported := &d.lead.links[place], d.proposer.followers[place].reported
		if d.proposer.needsPage(place) && (again || reported != l.page || !d.within(l.asked, d.patience())) {
			l.asked, l.page = d.node.Ticks+1, reported
			d.sendPrepare(place)
		}
	}
}

// hasRoom reports whether the unapplied proposals are below their limits in number and bytes.
func (d *driver) hasRoom() bool {
	return d.proposer.next() <= d.position.Applied+uint64(d.opts.MaxInflight) && d.learner.bytes < d.opts.MaxUncommittedBytes
}

// unbatched is the number of proposals in flight above which a leader without votes of its own lets
// appends gather. Other leaders let them gather while their own vote is being written.
const unbatched = 4

// hand gives the waiting appends to the leader. If this member leads, it proposes them.
func (d *driver) hand() {
	p, a := d.proposer, &d.acceptor
	if p == nil || !p.repaired || !d.hasRoom() || a.pending.asked() || a.writing != nil && a.writing.asked() ||
		!d.spec.Accepts(d.self) && len(p.proposals) >= unbatched {
		d.node.Hand(nil)
		return
	}
	d.node.Hand(func(group []byte) bool {
		if len(p.proposals) == maxWindow {
			return false
		}
		p.propose(group)
		return true
	})
	d.transmit()
}

// transmit sends the proposals that were not sent yet.
func (d *driver) transmit() {
	l, p := &d.lead, d.proposer
	for len(l.flights) > 0 && l.flights[0].slot <= p.chosen {
		l.flights = l.flights[1:]
	}
	for slot := p.chosen + uint64(len(l.flights)) + 1; slot < p.next(); slot++ {
		l.flights = append(l.flights, flight{slot: slot})
		d.fly(&l.flights[len(l.flights)-1])
	}
	d.deliver()
}

// retransmit sends the proposals again that were not chosen in time.
func (d *driver) retransmit() {
	for i := range d.lead.flights {
		f := &d.lead.flights[i]
		proposal := d.proposer.proposal(f.slot)
		if proposal == nil || d.node.Ticks < f.again || d.spec.MayWrite(proposal.accepted) {
			continue
		}
		for place := range d.nodes {
			if f.to.Has(place) && !proposal.accepted.Has(place) {
				d.lead.links[place].late = d.proposer.heartbeat + 1
			}
		}
		d.fly(f)
	}
}

// fly sends a proposal to the members and a copyset. The pause until the next try doubles twice.
//
// A node gets the value again only after the node has confirmed a later heartbeat. Until then the
// first copy may still wait on a slow link, which further copies would only clog.
func (d *driver) fly(f *flight) {
	proposal := d.proposer.proposal(f.slot)
	copyset := d.copyset(proposal.accepted, uint64(len(proposal.value)+voteOverhead))
	to := d.proposer.those(func(place int, node follower) bool {
		waits := f.to.Has(place) && node.confirmed <= f.heartbeat
		return (copyset.Has(place) || d.isMember(place)) && !proposal.accepted.Has(place) && !waits
	})
	for place := range d.nodes {
		if to.Has(place) {
			f.to.Add(place)
			f.heartbeat = d.proposer.heartbeat
		}
	}
	f.again, f.tries = d.node.Ticks+uint64(d.patience())<<min(f.tries, 2), f.tries+1
	d.sendAccept(f.slot, to)
}

// confirmReads sends a heartbeat to a copyset if a read waits for one.
func (d *driver) confirmReads() {
	if p := d.proposer; p != nil && len(p.reads) > 0 && p.reads[len(p.reads)-1].heartbeat > p.heartbeat {
		d.sendHeartbeat(d.copyset(consensus.MemberSet{}, 0), d.lead.working)
		d.deliver()
	}
}

// usable reports whether a node is likely to answer soon.
func (d *driver) usable(place int) bool {
	if place == d.self {
		return !d.hangs(1)
	}
	return d.present(place) && !d.peers[place].Hangs && d.proposer.followers[place].confirmed >= d.lead.links[place].late
}

// copyset extends a set until it may write: by all usable members, and then by usable log servers,
// whose load grows by size. If these are not enough, it returns all nodes.
func (d *driver) copyset(set consensus.MemberSet, size uint64) consensus.MemberSet {
	for place := range d.spec.Members {
		if d.usable(place) {
			set.Add(place)
		}
	}
	for !d.spec.MayWrite(set) {
		place := d.nextServer(set)
		if place == nobody {
			return consensus.Everyone()
		}
		set.Add(place)
		d.addLoad(place, size)
	}
	return set
}

// nextServer returns the usable log server with the least load outside a set, or nobody. While the
// set spans too few zones, only servers in further zones count.
func (d *driver) nextServer(set consensus.MemberSet) int {
	zones := map[string]bool{}
	for place, node := range d.nodes {
		if set.Has(place) && d.spec.Accepts(place) {
			zones[node.Zone] = true
		}
	}
	best := nobody
	for place := len(d.spec.Members); place < len(d.nodes); place++ {
		useless := set.Has(place) || len(zones) < d.spec.Quorums.Zones && zones[d.nodes[place].Zone]
		if !useless && d.usable(place) && (best == nobody || d.lead.links[place].load < d.lead.links[best].load) {
			best = place
		}
	}
	return best
}

// addLoad counts bytes for a log server. The load of absent servers rises too. Otherwise a returning
// server would get all values for a long time.
func (d *driver) addLoad(server int, size uint64) {
	links := d.lead.links
	for place := len(d.spec.Members); place < len(d.nodes); place++ {
		if !d.usable(place) {
			links[place].load = max(links[place].load, links[server].load)
		}
	}
	links[server].load += size
}
