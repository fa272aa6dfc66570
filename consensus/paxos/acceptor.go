package paxos

import "slices"

// An acceptor makes promises and votes. Its answers wait for the disk (invariant 5):
//
//	prepare, accept ─► pending ─► beginWrite ─► writing ─► fsync ─► written ─► promise, accepted
//
// With acceptors=servers, a member does not vote, but still tracks promised and dropped.
type acceptor struct {
	promised ballot // requests below it are rejected; may be ahead of the disk
	dropped  uint64 // all slots up to here are chosen, and their votes may be deleted
	synced   uint64 // dropped, as of the last fsync
	lost     uint64 // the votes up to this slot were lost with the store (invariant 3)

	pending batch
	writing *batch // nil: no write is in progress
}

// A batch is the content of a write, with the requests waiting for its fsync.
type batch struct {
	promised ballot
	dropped  uint64
	votes    []vote // later ones replace earlier ones
	bytes    int    // of their values
	prepares []prepare
	sync     bool
	lifts    bool // ends the store's fence
}

// prepare queues the answer to a prepare whose ballot is promised.
func (a *acceptor) prepare(m prepare) {
	// A repeated question gets one answer.
	a.pending.prepares = slices.DeleteFunc(a.pending.prepares, func(old prepare) bool { return old.ballot.member == m.ballot.member })
	a.pending.prepares = append(a.pending.prepares, m)
}

// accept queues a vote whose ballot is promised. A vote for a dropped slot is acknowledged like any
// other, but not stored: the acceptor reports the slot as dropped to all later proposers.
func (a *acceptor) accept(v vote) {
	a.pending.votes = append(a.pending.votes, v)
	a.pending.bytes += len(v.value)
}

// drop forgets the votes up to a chosen slot.
func (a *acceptor) drop(slot uint64) { a.dropped = max(a.dropped, slot) }

// asked reports whether requests wait for a write.
func (b *batch) asked() bool { return len(b.votes) > 0 || len(b.prepares) > 0 }

// beginWrite returns the next write. It is synced if requests wait for it, or if sync is set.
func (a *acceptor) beginWrite(sync bool) *batch {
	b := a.pending
	b.promised, b.dropped, b.sync = a.promised, a.dropped, sync || b.asked()
	a.pending, a.writing = batch{}, &b
	return &b
}

// A pageReader returns stored votes from a slot on, by ascending slot, and whether there are more.
type pageReader func(from uint64) (votes []vote, more bool, err error)

// written ends the write in progress, and returns the answers that waited for it.
func (a *acceptor) written(page pageReader) (answers []envelope, err error) {
	b := a.writing
	if a.writing = nil; b.sync {
		a.synced = b.dropped
	}
	for _, v := range b.votes {
		answers = append(answers, envelope{v.ballot.member, &accepted{v.ballot, v.slot}})
	}
	for _, m := range b.prepares {
		if m.ballot.below(a.promised) {
			answers = append(answers, envelope{m.ballot.member, &reject{a.promised}})
			continue
		}
		if max(m.from, a.dropped+1) <= a.lost {
			continue // a slot with a lost vote would look empty
		}
		// All votes of lower ballots came before the prepare, so they are on the disk by now.
		answer := &promise{ballot: m.ballot, from: m.from, dropped: a.dropped}
		if answer.votes, answer.more, err = page(max(m.from, a.dropped+1)); err != nil {
			return nil, err
		}
		answers = append(answers, envelope{m.ballot.member, answer})
	}
	return answers, nil
}
