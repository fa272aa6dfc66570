package paxos

import "ledgerd/consensus"

// maxNodes is the number of places in a consensus.MemberSet.
const maxNodes = 8 * uint64(len(consensus.MemberSet{}))

// An envelope is a message for the node at a place in the spec, which may be the sender.
type envelope struct {
	to int
	message
}

// A protocol is Paxos on one node, as a step function: each method takes one event, and adds
// messages to out. Any order of calls is safe, and messages may be lost, doubled or reordered.
// The driver times the calls, so that the log makes progress.
type protocol struct {
	spec  *consensus.Spec
	self  int // place in the spec
	nonce uint64

	acceptor acceptor
	learner  learner   // unused on a log server
	proposer *proposer // nil unless this member campaigns or leads

	out []envelope
}

func (p *protocol) send(to int, m message) { p.out = append(p.out, envelope{to, m}) }

func (p *protocol) isMember(place int) bool { return place < len(p.spec.Members) }

// receive handles a message of the two phases. The driver handles elections and catching up.
func (p *protocol) receive(from int, m message) {
	if r, ok := m.(request); ok {
		if r.in().below(p.acceptor.promised) {
			p.send(from, &reject{p.acceptor.promised})
			return
		}
		p.raise(r.in())
	}
	switch m := m.(type) {
	case *prepare:
		p.acceptor.prepare(*m)
	case *accept:
		if p.spec.Accepts(p.self) {
			p.acceptor.accept(m.vote)
		}
		if p.isMember(p.self) {
			p.learner.commit(m.ballot, m.chosen)
			p.learner.learn(m.vote)
		}
	case *commit:
		p.learner.commit(m.ballot, m.chosen)
	case *heartbeat:
		if p.learner.commit(m.ballot, m.chosen); !p.isMember(p.self) {
			p.acceptor.drop(m.stable)
		}
		p.send(from, &confirm{m.ballot, m.number, p.acceptor.synced})
	case *reject:
		p.raise(m.promised)
	default:
		if p.proposer != nil {
			p.receiveAsProposer(from, m)
		}
	}
}

// raise promises b, if b is above the last promise. A new promise ends this node's proposer.
func (p *protocol) raise(b ballot) {
	if p.acceptor.promised.below(b) {
		p.acceptor.promised, p.proposer = b, nil
	}
}

func (p *protocol) receiveAsProposer(from int, m message) {
	proposer, chosen := p.proposer, p.proposer.chosen
	switch m := m.(type) {
	case *promise:
		if m.ballot == proposer.ballot {
			proposer.promised(from, m)
		}
	case *accepted:
		if m.ballot == proposer.ballot {
			proposer.accepted(from, m.slot)
		}
	case *confirm:
		if m.ballot == proposer.ballot {
			proposer.confirmed(from, m)
		}
	case *read:
		proposer.read(from, m)
	}
	p.announce(chosen)
}

// announce tells the members if more slots are chosen than before, and answers confirmed reads.
func (p *protocol) announce(before uint64) {
	if p.proposer.chosen > before {
		for place := range p.spec.Members {
			p.send(place, &commit{p.proposer.ballot, p.proposer.chosen})
		}
	}
	p.out = append(p.out, p.proposer.tails()...)
}

// campaign begins a new ballot, in a round above the promised ballot's and above round.
func (p *protocol) campaign(round uint64) {
	b := ballot{max(round, p.acceptor.promised.round) + 1, p.self, p.nonce}
	p.raise(b)
	p.proposer = newProposer(p.spec, b, p.learner.applied)
}

// The next four methods need a proposer.

// repair repairs the next slot, announces skipped slots, and reports whether it has made progress.
func (p *protocol) repair() bool {
	defer p.announce(p.proposer.chosen)
	return p.proposer.repair()
}

// sendPrepare asks an acceptor for its promise, and its votes from the next slot on.
func (p *protocol) sendPrepare(to int) { p.send(to, &prepare{p.proposer.ballot, p.proposer.next()}) }

// sendAccept sends the proposal for a slot to a set of nodes.
func (p *protocol) sendAccept(slot uint64, to consensus.MemberSet) {
	m := &accept{vote{slot, p.proposer.ballot, p.proposer.proposal(slot).value}, p.proposer.chosen}
	for place := range p.proposer.followers {
		if to.Has(place) {
			p.send(place, m)
		}
	}
}

// sendHeartbeat sends a new heartbeat to a set of nodes.
func (p *protocol) sendHeartbeat(to consensus.MemberSet, working bool) {
	p.proposer.heartbeat++
	m := &heartbeat{commit{p.proposer.ballot, p.proposer.chosen}, p.proposer.heartbeat, p.proposer.stable(), working}
	for place := range p.proposer.followers {
		if to.Has(place) {
			p.send(place, m)
		}
	}
}

// sendRead asks the leader how far the log is chosen.
func (p *protocol) sendRead(leader int, id uint64) { p.send(leader, &read{id, p.acceptor.promised}) }

// written ends the write in progress.
func (p *protocol) written(page pageReader) error {
	answers, err := p.acceptor.written(page)
	p.out = append(p.out, answers...)
	return err
}

// applied notes that this member's log holds all slots through slot (invariant 7).
func (p *protocol) applied(slot uint64) {
	p.learner.advance(slot)
	p.acceptor.drop(slot)
	if p.proposer != nil && !p.proposer.repaired {
		p.proposer.dropped = max(p.proposer.dropped, slot)
	}
}
