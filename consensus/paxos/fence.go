package paxos

// An acceptor whose store was lost (store.Reset) still knows its promised ballot, and the highest slot
// for which it may have voted. It accepts values as before. But it answers a prepare only if that asks
// for later slots, so only a proposer that has the earlier ones counts on it. The fence ends when the
// acceptor would have dropped the lost votes anyway.

// promise tells the store the ballot and the highest slot, with the votes of the next write.
func (d *driver) promise(votes []vote) {
	if !d.isMember(d.self) && !d.spec.MembersSuffice() {
		// This server's votes are copies that no member replaces, so an operator must hear of their loss.
		d.store.Promise(d.seg)
		return
	}
	a := &d.acceptor
	last := max(d.disk.head.last, a.dropped, a.lost)
	for _, v := range votes {
		last = max(last, v.slot)
	}
	d.store.Promise(d.seg, a.promised.round, uint64(a.promised.member), a.promised.nonce, last)
}

// obey takes up the store's fence, unless that is nil.
func (d *driver) obey(fence []uint64) {
	if d.fenced = fence != nil; d.fenced {
		d.raise(ballot{fence[0], int(fence[1]), fence[2]})
		d.acceptor.lost = fence[3]
	}
}
