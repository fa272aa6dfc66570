package raft

import "go.etcd.io/raft/v3/raftpb"

// A member whose store was lost (store.Reset) still knows its term and its last entry. It votes as if its
// log still ended with that entry, so each leader has all entries that the member has acknowledged
// (invariant 10). It accepts entries like any lagging member.

// before reports whether a log that ends with e is less up to date than one that ends with other
// (Raft thesis §3.6.1).
func (e entryID) before(other entryID) bool {
	return e.term < other.term || e.term == other.term && e.index < other.index
}

// loadFence takes up the store's fence, if there is one. The member leaves the term in which it may have
// voted. That also ends the lead of that term's leader, which would never send the lost entries again.
func (s *storage) loadFence() error {
	bound, err := s.store.Fence(s.replica.Segment())
	if bound != nil {
		if s.fence = (&entryID{index: bound[1], term: bound[2]}); s.hard.term <= bound[0] {
			s.hard.term, s.hard.vote = bound[0]+1, 0
		}
	}
	if err == nil {
		s.promise(&write{hard: s.hard})
	}
	return err
}

// promise tells the store the term and the last entry after a write, and reports whether the write
// reaches the fence.
func (s *storage) promise(w *write) (lifts bool) {
	last := w.rebased
	if n := len(w.entries); n > 0 {
		last = entryID{w.entries[n-1].GetIndex(), w.entries[n-1].GetTerm()}
	} else if last == (entryID{}) {
		last.index = s.last
		last.term, _ = s.Term(s.last) // the last entry always has one
	}
	if lifts = s.fence != nil && !last.before(*s.fence); s.fence != nil && !lifts {
		last = *s.fence
	}
	s.store.Promise(s.replica.Segment(), w.hard.term, last.index, last.term)
	return lifts
}

// unplaced reports whether the log comes from a snapshot of the node, so that no raft index belongs to its
// end. Only a raft snapshot can tell the index.
func (s *storage) unplaced() bool {
	return s.position.Applied == 0 && s.position.Next > s.replica.Segment().Base && s.pending == nil
}

// fenced reports whether a member with a fence must ignore a message.
func (d *driver) fenced(m *raftpb.Message) bool {
	switch fence := d.log.fence; m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		// Of two members, each has all committed entries.
		return fence != nil && len(d.voters) > 2 && entryID{m.GetIndex(), m.GetLogTerm()}.before(*fence)
	case raftpb.MsgTimeoutNow:
		return fence != nil
	case raftpb.MsgApp:
		if d.log.unplaced() && d.install == nil {
			d.askForSnapshot(m.GetFrom())
		}
		// The member takes no entries until its snapshot is installed. A leader of version 1.0 refuses the
		// request for a newer snapshot, but then sends one as soon as it has compacted its raft log.
		return d.log.unplaced() || fence != nil && d.install != nil && d.log.last == 0
	default:
		return false
	}
}
