package paxos

import (
	"maps"
	"math"
	"slices"

	"ledgerd/consensus"
)

// maxWindow bounds how far a proposal may be ahead of the chosen prefix. So it also bounds the holes
// that a later leader fills.
const maxWindow = 1 << 16

// everything stands for all slots in follower.reported.
const everything = math.MaxUint64

// A proposer is a member in one of its ballots. It first repairs the slots that earlier ballots may
// have used, and then proposes new values.
//
//	slot    1 ······ chosen │ proposals ······ │ next ······ last │ ······
//	        chosen          │ in phase 2       │ to be repaired   │ free
type proposer struct {
	spec      *consensus.Spec
	ballot    ballot
	chosen    uint64     // all slots up to here are chosen
	proposals []proposal // for the slots after chosen
	followers []follower // by place in the spec, this member included

	found     map[uint64]vote // the reported vote with the highest ballot, for slots from next on
	last      uint64          // the highest slot that an earlier ballot may have chosen
	dropped   uint64          // the highest slot that is reported as dropped
	backedUp  uint64          // the log servers need not keep the slots up to here for a recovery
	repaired  bool            // all slots up to last are proposed or skipped
	heartbeat uint64          // number of the last heartbeat
	reads     []pendingRead   // at most one for each member
}

// A proposal is a slot in phase 2.
type proposal struct {
	value    []byte
	accepted consensus.MemberSet
}

// A follower is what a proposer knows of a node.
type follower struct {
	reported  uint64 // its votes are known for the slots below this one; 0: it has not promised
	confirmed uint64 // number of the last heartbeat that it has confirmed
	synced    uint64 // as in confirm
}

// A pendingRead waits for a set that may write to confirm a heartbeat.
type pendingRead struct {
	reader    int
	id        uint64
	heartbeat uint64 // the first that is sent after the read has arrived
	confirms  bool   // the reader had promised no higher ballot after its read began
}

// newProposer returns the proposer of a member whose log ends with the slot applied.
func newProposer(spec *consensus.Spec, b ballot, applied uint64) *proposer {
	return &proposer{
		spec: spec, ballot: b, chosen: applied, found: map[uint64]vote{},
		followers: make([]follower, len(spec.Members)+len(spec.Servers)),
	}
}

// next returns the first slot without a proposal.
func (p *proposer) next() uint64 { return p.chosen + uint64(len(p.proposals)) + 1 }

// those returns the nodes for which a condition holds.
func (p *proposer) those(holds func(place int, f follower) bool) (set consensus.MemberSet) {
	for place, f := range p.followers {
		if holds(place, f) {
			set.Add(place)
		}
	}
	return set
}

// Phase 1.

// needsPage reports whether the proposer waits for an acceptor's promise, or its next page of votes.
// The previous page must be used up first, which bounds the memory of a repair.
func (p *proposer) needsPage(place int) bool {
	return !p.repaired && p.spec.Accepts(place) && p.followers[place].reported <= p.next()
}

// promised takes in an acceptor's promise.
func (p *proposer) promised(place int, m *promise) {
	if p.repaired || m.from > p.next() {
		return
	}
	p.dropped = max(p.dropped, m.dropped)
	for _, v := range m.votes {
		if v.slot >= p.next() && p.found[v.slot].ballot.below(v.ballot) {
			p.found[v.slot], p.last = v, max(p.last, v.slot)
		}
	}
	end := uint64(everything)
	if m.more {
		end = m.votes[len(m.votes)-1].slot + 1
	}
	p.followers[place].reported = max(p.followers[place].reported, end)
}

// repair deals with the next slot that an earlier ballot may have used (invariants 1 and 2). It
// reports whether it has made progress.
func (p *proposer) repair() bool {
	slot := p.next()
	switch {
	case p.repaired:
		return false
	case slot <= p.dropped && len(p.proposals) > 0:
		return false // a commit beyond these proposals would say that their values are the chosen ones
	case slot <= p.dropped:
		p.chosen = p.dropped
		maps.DeleteFunc(p.found, func(slot uint64, _ vote) bool { return slot <= p.dropped })
	case !p.spec.MayElect(p.those(func(_ int, f follower) bool { return f.reported > slot })):
		return false
	case slot <= p.last:
		p.propose(p.found[slot].value) // for a hole, a no-op
		delete(p.found, slot)
	default: // a page ends with a vote, so all these acceptors have reported everything
		p.repaired = true
	}
	return true
}

// Phase 2.

// propose takes the next slot for a value. Unless repair calls it, the proposer must have repaired.
func (p *proposer) propose(value []byte) {
	p.proposals = append(p.proposals, proposal{value: value})
}

// proposal returns the proposal for a slot, or nil if the slot is not in phase 2.
func (p *proposer) proposal(slot uint64) *proposal {
	if slot <= p.chosen || slot >= p.next() {
		return nil
	}
	return &p.proposals[slot-p.chosen-1]
}

// accepted takes in an acceptor's vote, and extends the chosen prefix.
func (p *proposer) accepted(place int, slot uint64) {
	if proposal := p.proposal(slot); proposal != nil {
		proposal.accepted.Add(place)
	}
	for len(p.proposals) > 0 && p.spec.MayWrite(p.proposals[0].accepted) {
		p.proposals[0] = proposal{} // releases the value
		p.proposals, p.chosen = p.proposals[1:], p.chosen+1
	}
}

// Heartbeats and reads.

func (p *proposer) confirmed(place int, m *confirm) {
	f := &p.followers[place]
	f.confirmed, f.synced = max(f.confirmed, m.number), max(f.synced, m.synced)
}

// stable returns the highest slot whose entries enough members have synced (invariant 7). If the
// members are too few, all of them must have the entries, and the backup too.
func (p *proposer) stable() (slot uint64) {
	members := p.followers[:len(p.spec.Members)]
	if !p.spec.MembersSuffice() {
		slot = p.backedUp
		for _, f := range members {
			slot = min(slot, f.synced)
		}
		return slot
	}
	for _, f := range members {
		if f.synced > slot && p.spec.Redundant(func(place int) bool { return place < len(members) && members[place].synced >= f.synced }) {
			slot = f.synced
		}
	}
	return slot
}

// read queues a member's read, in the place of its earlier one.
func (p *proposer) read(reader int, m *read) {
	p.reads = slices.DeleteFunc(p.reads, func(r pendingRead) bool { return r.reader == reader })
	p.reads = append(p.reads, pendingRead{reader, m.id, p.heartbeat + 1, !p.ballot.below(m.promised)})
}

// tails returns the answers to the reads that are confirmed (invariant 6). A higher ballot that had
// chosen a value before a read began has a promise from one of the confirming acceptors. The
// proposer's own node confirms every read, because a higher promise there ends the proposer.
func (p *proposer) tails() (answers []envelope) {
	if !p.repaired || p.chosen < p.last {
		return nil
	}
	p.reads = slices.DeleteFunc(p.reads, func(r pendingRead) bool {
		confirmed := p.spec.MayWrite(p.those(func(place int, f follower) bool {
			return f.confirmed >= r.heartbeat || place == p.ballot.member || place == r.reader && r.confirms
		}))
		if confirmed {
			answers = append(answers, envelope{r.reader, &tail{r.id, p.chosen}})
		}
		return confirmed
	})
	return answers
}
