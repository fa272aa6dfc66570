package comet

import (
	"bytes"
	"fmt"
	"strconv"

	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"

	"ledgerd/consensus"
)

// memberAt returns the member with a validator address, or the zero value.
func (l *loglet) memberAt(address []byte) consensus.Member {
	for _, m := range l.seg.Spec.Members {
		if bytes.Equal(cmted25519.PubKey(m.ConsensusKey).Address(), address) {
			return m
		}
	}
	return consensus.Member{}
}

// nameAt returns the name of the member with a validator address, for messages.
func (l *loglet) nameAt(address []byte) string {
	if m := l.memberAt(address); m.ID != 0 {
		return m.String()
	}
	return fmt.Sprintf("validator %X", address)
}

// connected returns the number of connected members, including this node.
func (l *loglet) connected() int {
	n := 1
	for _, m := range l.members {
		if l.peers.Peers().Has(peerID(m)) {
			n++
		}
	}
	return n
}

// Status implements engine.Loglet.
func (l *loglet) Status() consensus.LogletStatus {
	l.mu.Lock()
	stopped := l.mu.err
	l.mu.Unlock()
	s := l.replica.Status(Name, stopped)
	proposer := l.memberAt(l.round.Load().proposer).ID
	s.Leads, s.Leader, s.Members, s.Detail = proposer == l.self.ID, proposer, l.known(), l.detail()
	if pieces, last := l.offended(); pieces > 0 {
		s.Warning = fmt.Sprintf("%d pieces of evidence that a member lies", pieces)
		if last != "" {
			s.Warning += "; the last: " + last
		}
	}
	switch {
	case s.State != consensus.StateOrdering:
	case l.stranded():
		s.State = consensus.StateTrimmed
	case present(s.Members) < l.seg.Spec.Majority():
		s.State = consensus.StateElecting
	}
	return s
}

func present(members []consensus.MemberStatus) (n int) {
	for _, m := range members {
		if m.State == consensus.MemberPresent {
			n++
		}
	}
	return n
}

func (l *loglet) detail() map[string]string {
	round := l.round.Load()
	l.mu.Lock()
	queued := len(l.mu.waiting)
	l.mu.Unlock()
	return map[string]string{
		"height": strconv.FormatUint(l.replica.Applied(), 10), "round": strconv.Itoa(int(round.round)),
		"queued": strconv.Itoa(queued), "pool": strconv.Itoa(l.pool.Size()), "refused": strconv.FormatUint(l.guard.refused.Load(), 10),
	}
}

// known is what this node knows of the members. Their positions are heights.
func (l *loglet) known() []consensus.MemberStatus {
	all := make([]consensus.MemberStatus, len(l.seg.Spec.Members))
	for i, m := range l.seg.Spec.Members {
		all[i] = consensus.MemberStatus{ID: m.ID, State: consensus.MemberMissing}
		if m.ID == l.self.ID {
			all[i].State, all[i].Applied = consensus.MemberPresent, l.replica.Applied()
		} else if r, ok := l.gossip.heard(peerID(m)); ok && l.peers.Peers().Has(peerID(m)) && !l.gossip.silent(peerID(m)) {
			all[i].State, all[i].Applied = consensus.MemberPresent, r.height
		}
	}
	return all
}

// offended returns the number of pieces of evidence, committed and pending, and a description of
// the last committed one.
func (l *loglet) offended() (pieces uint64, last string) {
	pieces, last = l.app.offences.sum()
	return pieces + uint64(l.evidence.Size()), last
}
