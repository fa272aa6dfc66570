package sim

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// This file destroys a quorum, and recovers the log as the operator does with `ledgerd log
// recover`: stop the survivors, take the longest log among them, apply the recovery to each.
// Survivors that the operator does not reach learn of the recovery from their peers.

// disaster destroys so many nodes' disks that the others can never order again. A run has at most
// one.
func (w *world) disaster() {
	c := w.check
	if len(c.segs) == 0 || w.operator.recovery != nil || w.operator.recovering {
		return
	}
	last := c.segs[len(c.segs)-1]
	if last.Spec.Quorums.Hosted {
		w.hostDisaster(last)
		return
	}
	var victims, others []*node
	left := func() consensus.MemberSet {
		return last.Spec.SetOf(func(m consensus.Member) bool { return !slices.Contains(victims, w.operator.node(m)) })
	}
	for _, i := range w.rng.Perm(len(w.all)) {
		n := w.all[i]
		if n.gone != nil || n.strayed != 0 {
			return
		}
		// Without a member, the other nodes may elect and write, but have nobody to lead.
		leads := slices.ContainsFunc(last.Spec.Members, func(m consensus.Member) bool { return !slices.Contains(victims, w.operator.node(m)) })
		if last.Spec.Place(n.public()) >= 0 && leads && last.Spec.MayElect(left()) && last.Spec.MayWrite(left()) {
			victims = append(victims, n)
		} else if !n.server {
			others = append(others, n)
		}
	}
	if len(others) == 0 || last.Spec.MayOrder(left()) {
		return
	}
	w.say("a quorum of epoch %d is lost: %v", last.Epoch, victims)
	w.operator.recovering = true
	w.stats.Disasters++
	for _, n := range victims {
		n.destroy()
	}
	w.after(w.about(time.Second), func() { w.operator.recover(others) })
}

// survivor is a stopped node that still has its disk.
type survivor struct {
	n        *node
	store    *store.Store
	segments []consensus.Segment
	at       store.Position
	tail     engine.Unapplied // items that its engine has promised but not applied
	verdicts []store.Verdict
}

// recover recovers the log from the nodes that the operator reaches. No node runs meanwhile.
func (o *operator) recover(nodes []*node) {
	w := o.w
	var reached []*survivor
	for _, n := range nodes {
		n.fenced, n.hung, n.full, n.offset = true, 0, 0, 0
		if n.up {
			n.crash(pick(w, []loss{none, some, most}))
		}
		reached = append(reached, o.survey(n))
	}
	for _, n := range w.servers {
		if n.hung, n.full, n.offset = 0, 0, 0; n.up {
			n.crash(pick(w, []loss{none, some, most}))
		}
		n.fenced = true
	}
	// As the runbook demands, the operator reaches at least one node that holds the last SegmentStart and
	// the longest segment list. Nodes with a longer log may be out of reach.
	few := (w.chance(0.4) || w.opts.Plant == StayAhead) && w.opts.Plant != RecoverShortest
	slices.SortStableFunc(reached, func(a, b *survivor) int {
		order := cmp.Or(cmp.Compare(b.store.LastStarted(), a.store.LastStarted()), cmp.Compare(len(b.segments), len(a.segments)))
		if few && order == 0 {
			return cmp.Compare(a.at.Next, b.at.Next)
		}
		return order
	})
	all := slices.Clone(reached)
	for _, s := range reached {
		s.n.missed = s != reached[0] && (few || w.chance(0.2))
	}
	// The runbook also forbids leaving a quorum out of reach. There can be one if a switch has followed the disaster.
	last := w.check.segs[len(w.check.segs)-1]
	lives := !last.Spec.Quorums.Hosted && last.Spec.MayOrder(last.Spec.SetOf(func(m consensus.Member) bool {
		n := o.node(m)
		return (n.missed || n.server) && w.check.keepsDisk(last, m)
	}))
	reached = slices.DeleteFunc(reached, func(s *survivor) bool {
		if s.n.missed = s.n.missed && !lives; s.n.missed {
			w.must(s.store.Close(), "%v closes its store", s.n)
		}
		return s.n.missed
	})
	r := o.propose(reached, len(reached) == len(nodes))
	w.say("epoch %d is recovered up to lsn %d, %d nodes are reached, members %s", r.Epoch-1, r.Base-1, len(reached), o.names(r.Spec))
	o.recovery = &r
	held := consensus.LSN(1) // the first LSN that no survivor within reach has applied
	for _, s := range reached {
		if s.at.Next >= held {
			held, o.applied = s.at.Next, s.at
		}
		if s.at.Next > r.Base {
			w.fail("the recovery goes up to lsn %d, and %v holds the log up to %d", r.Base-1, s.n, s.at.Next-1)
		}
	}
	w.check.cut(r.Recovery, min(held, r.Base))
	if next := r.Segment(); next.Spec.Quorums.Hosted {
		w.must(reached[0].n.hosted(next).Create(timeless{}, next), "the operator creates epoch %d", next.Epoch)
	}
	for _, s := range reached {
		w.must(s.store.Close(), "%v closes its store", s.n)
		s.n.recover(r, s.isMember(r))
	}
	if dead := w.check.segs[r.Epoch-2]; dead.Spec.Quorums.Hosted {
		o.fence(dead, reached)
		w.sequence(dead).rebuildForked(all, held, r.Base)
	}
	o.recovering, o.recent, o.open = false, nil, nil
	for _, n := range w.all {
		n.fenced = false
		w.restart(n)
	}
}

// rebuildForked handles a recovery up to base that has taken over, from the LSN held on, the frame which
// replaces lost ones. A survivor out of reach may have another log that is too short for the recovery's digest.
// A real node finds that out by comparing its log with the members', and the operator gives it a new disk.
func (s *sequence) rebuildForked(all []*survivor, held, base consensus.LSN) {
	for _, other := range all {
		if s.forked && held <= s.lostAt && s.lostAt < other.at.Next && other.at.Next < base {
			other.n.loseDisk()
		}
	}
}

func (s *survivor) isMember(r consensus.SignedRecovery) bool {
	_, ok := r.Spec.Member(s.n.public())
	return ok
}

// survey does the work of `ledgerd log recover status` on a stopped node.
func (o *operator) survey(n *node) *survivor {
	n.openStore()
	s := &survivor{n: n, store: n.store, segments: n.store.Segments()}
	last := s.segments[len(s.segments)-1]
	replica, err := s.store.Replica(last.Epoch)
	o.w.must(err, "%v is surveyed", n)
	s.at = replica.Position()
	s.tail, s.verdicts = n.promised(last)
	o.w.say("%v survives at lsn %d of epoch %d, and has promised %d items", n, s.at.Next, last.Epoch, len(s.tail.Items))
	return s
}

// promised returns the items that a stopped member's engine has promised but not applied, up to a
// Seal.
func (n *node) promised(seg consensus.Segment) (engine.Unapplied, []store.Verdict) {
	tail, err := n.unapplied(seg)
	n.w.must(err, "%v reads its promises", n)
	if len(tail.Items) == 0 {
		return tail, nil
	}
	replica, err := n.store.Replica(seg.Epoch)
	n.w.must(err, "%v reads its promises", n)
	verdicts, err := replica.Judge(store.Batch{Items: tail.Items})
	n.w.must(err, "%v judges its promises", n)
	for i, v := range verdicts {
		if v.Next != nil {
			return tail, verdicts[:i]
		}
	}
	return tail, verdicts
}

// unapplied is engine.Kind.Unapplied. For a hosted segment it returns the backing store's further
// items, as far as the backing store supplies them.
func (n *node) unapplied(seg consensus.Segment) (all engine.Unapplied, err error) {
	if !seg.Spec.Quorums.Hosted {
		return engines[seg.Spec.Engine].Unapplied(n.store, seg)
	}
	if n.w.opts.Plant == IgnoreHost {
		return all, nil
	}
	page, err := n.hosted(seg).Unapplied(timeless{}, n.store, seg)
	for ; err == nil; page, err = page.Rest() {
		if all.Items, all.Indexes = append(all.Items, page.Items...), append(all.Indexes, page.Indexes...); page.Rest == nil {
			break
		}
	}
	n.say("reads %d items from the backing store: %v", len(all.Items), err)
	return all, nil
}

// reach returns the first LSN that a survivor has neither applied nor promised.
func (s *survivor) reach() consensus.LSN {
	next := s.at.Next
	for _, v := range s.verdicts {
		if v.Kind == store.Data {
			next = v.LSN + 1
		}
	}
	return next
}

// mostPromised returns the survivor in the dead segment whose promises a recovery takes over. Under
// Raft it would win an election. Under Paxos it is the most advanced member, after it has imported
// the votes of the others and of the log servers. On a backing store it has read the furthest.
func (o *operator) mostPromised(reached []*survivor, dead consensus.Segment) *survivor {
	w, kind := o.w, engines[dead.Spec.Engine]
	reached = slices.DeleteFunc(slices.Clone(reached), func(s *survivor) bool { return len(s.segments) != int(dead.Epoch) })
	if dead.Spec.Quorums.Hosted {
		return slices.MaxFunc(reached, func(a, b *survivor) int { return cmp.Compare(a.reach(), b.reach()) })
	}
	if kind.Export == nil {
		return slices.MaxFunc(reached, func(a, b *survivor) int {
			return cmp.Or(cmp.Compare(a.tail.Term, b.tail.Term), cmp.Compare(a.tail.Index, b.tail.Index))
		})
	}
	// An observer's position is no slot.
	members := slices.DeleteFunc(slices.Clone(reached), func(s *survivor) bool { return s.at.Observed })
	if len(members) == 0 {
		return &survivor{}
	}
	most := slices.MaxFunc(members, func(a, b *survivor) int { return cmp.Compare(a.at.Applied, b.at.Applied) })
	take := func(from *node, area *store.EngineArea) {
		var votes bytes.Buffer
		w.must(kind.Export(area, dead, most.at.Applied, &votes), "%v exports its votes", from)
		w.must(kind.Import(most.store, dead, &votes), "%v imports the votes of %v", most.n, from)
	}
	for _, s := range reached {
		if s != most {
			take(s.n, s.store.EngineArea(dead.Epoch))
		}
	}
	for _, n := range w.servers {
		if d := n.duty(dead); d != nil {
			n.openStore()
			take(n, n.store.EngineArea(d.area))
			w.must(n.store.Close(), "%v closes its store", n)
		}
	}
	most.tail, most.verdicts = most.n.promised(dead)
	return most
}

// lossless reports whether a recovery from all survivors must keep every acknowledged record, because
// too few disks are lost to have held all copies of one. This is the promise of Spec.Guarantees. A
// backing store that is well has all records after the longest log, unless it has trimmed them.
func (o *operator) lossless(dead consensus.Segment, longest consensus.LSN) bool {
	c, nodes := o.w.check, dead.Spec.Nodes()
	if dead.Spec.Quorums.Hosted {
		s := o.w.sequence(dead)
		return int(dead.Epoch) == len(c.segs) && !s.lost && !s.closed && longest >= s.first()
	}
	member := slices.ContainsFunc(dead.Spec.Members, func(m consensus.Member) bool {
		n := o.node(m)
		return c.keepsDisk(dead, m) && !n.slotUnknown
	})
	return member && int(dead.Epoch) == len(c.segs) && !dead.Spec.Redundant(func(place int) bool { return !c.keepsDisk(dead, nodes[place]) })
}

// propose makes a recovery from the longest log, followed by the survivors' promised entries. all
// says that the operator has reached every survivor.
func (o *operator) propose(reached []*survivor, all bool) consensus.SignedRecovery {
	best := reached[0]
	for _, s := range reached {
		if s.at.Next > best.at.Next || s.at.Next == best.at.Next && len(s.segments) > len(best.segments) {
			best = s
		}
	}
	if o.w.opts.Plant == RecoverShortest {
		for _, s := range reached {
			if s.at.Next < best.at.Next {
				best = s
			}
		}
	}
	dead := best.segments[len(best.segments)-1]
	r := consensus.Recovery{
		NetworkID: o.network, Epoch: dead.Epoch + 1, Count: 1, Base: best.at.Next, Digest: best.at.Digest, UnixMilli: best.at.UnixMilli,
	}
	most := o.mostPromised(reached, dead)
	continues := most.at.Next == r.Base
	for _, v := range most.verdicts {
		switch {
		case v.Kind != store.Data:
		case v.LSN+1 == best.at.Next:
			continues = v.Entry.Digest == best.at.Digest
		case v.LSN >= r.Base && continues:
			r.Base, r.Digest, r.UnixMilli = v.LSN+1, v.Entry.Digest, v.Entry.UnixMilli
		}
	}
	if (all || dead.Spec.Quorums.Hosted) && o.lossless(dead, best.at.Next) {
		o.w.stats.Lossless++
		o.w.check.keeps(r)
	}
	var members []*node
	for _, s := range reached {
		// The others cannot apply the recovery yet, and so cannot vote.
		if len(s.segments) == len(best.segments) {
			members = append(members, s.n)
		}
	}
	if o.w.mix.clock == 0 || len(members) > 3 {
		members = members[:1+o.w.rng.IntN(len(members))]
	}
	r.Spec = o.spec(members)
	return consensus.SignedRecovery{Recovery: r, Signatures: []consensus.Signature{r.Sign(o.admins[0]), r.Sign(o.admins[2])}}
}

// recover does the work of `ledgerd log recover apply` on a stopped node. The operator vouches for
// the disk of a member.
func (n *node) recover(r consensus.SignedRecovery, member bool) {
	w := n.w
	w.stats.Recovered++
	n.openStore()
	outvoted := n.missed && n.contradictsPromises(r.Recovery)
	n.missed = false
	n.durable = min(n.durable, r.Epoch-1)
	plan, err := n.store.PlanRecovery(r)
	hosted := plan.Dead.Spec.Quorums.Hosted
	again := errors.Is(err, consensus.ErrTrimmed) || errors.Is(err, consensus.ErrDiverged) && (hosted && w.sequence(plan.Dead).forked || !hosted && outvoted)
	if again || n.store.Next() < r.Base && errors.Is(err, consensus.ErrInvalid) {
		// Either the log was trimmed too far, or is another log than the recovered one, and the
		// node starts again with an empty disk. Or the log has not reached the dead segment, and the node
		// gets the recovery from its peers.
		w.must(n.store.Close(), "%v closes its store", n)
		if again {
			n.loseDisk()
		}
		return
	}
	w.must(err, "%v plans the recovery of epoch %d", n, r.Epoch-1)
	n.say("recovers: cuts lsn %d to %d, waits for entries: %v", plan.Cut, plan.Held-1, plan.Pending)
	if plan.Cuts() {
		w.stats.Cuts++
		if n.snapshot != nil && n.snapshot.log.LSN >= plan.Cut {
			n.snapshot = nil
		}
	}
	mayVote, err := n.store.MayVote(r.Epoch)
	w.must(err, "%v recovers", n)
	if member && !mayVote && !plan.Done {
		w.must(n.store.AllowVoting(r.Epoch), "%v vouches", n)
	}
	rest, salvages := n.salvageable(r.Recovery, plan)
	_, err = n.store.Recover(r)
	w.must(err, "%v recovers", n)
	if salvages {
		w.stats.Salvaged++
		replica, err := n.store.Replica(r.Epoch - 1)
		w.must(err, "%v salvages", n)
		n.seen = n.store.Next()
		_, err = replica.Apply(rest)
		w.must(err, "%v salvages", n)
		w.check.stored(n)
	}
	w.must(n.store.Close(), "%v closes its store", n)
}

// contradictsPromises reports whether the node's log differs from a recovered one only in the entries that
// the survivors had promised and not applied. A quorum may have chosen others in their place.
func (n *node) contradictsPromises(r consensus.Recovery) bool {
	applied := n.w.operator.applied
	before, err := n.store.DigestAt(applied.Next - 1)
	after, errAfter := n.store.DigestAt(r.Base - 1)
	return err == nil && errAfter == nil && before == applied.Digest && after != r.Digest
}

// salvageable returns the promised items with which a stopped member reaches a recovery's base.
func (n *node) salvageable(r consensus.Recovery, plan store.RecoveryPlan) (b store.Batch, ok bool) {
	if !plan.Pending || plan.Cuts() {
		return b, false
	}
	tail, verdicts := n.promised(plan.Dead)
	for i, v := range verdicts {
		if v.Kind == store.Data && v.LSN+1 == r.Base {
			same := v.Entry.Digest == r.Digest && v.Entry.UnixMilli == r.UnixMilli
			return tail.Batch(i), same
		}
	}
	return b, false
}

// rollBack returns the application to an earlier LSN, from which it replays the log.
func (a *app) rollBack(to consensus.LSN) {
	if a.applied > to {
		a.back(to)
	}
	if to < a.n.strayed {
		a.n.strayed = 0 // it replays the entry at which it diverged
	}
	a.saved = min(a.saved, to)
}

// cutOff handles a running node that holds entries which a recovery has removed. Its process ends,
// and the operator applies the recovery.
func (n *node) cutOff(err error) {
	r := *n.w.operator.recovery
	n.say("must be recovered: %v", err)
	n.stop()
	_, member := r.Spec.Member(n.public())
	n.recover(r, member)
	n.w.restart(n)
}

// ended does the work of virtual.Log.askOne: it handles a peer's answer about the end of a segment,
// and reports whether the segment has ended. down means that this has ended the process.
func (n *node) ended(seg consensus.Segment, end consensus.SegmentEnd) (ended, down bool) {
	w := n.w
	w.must(end.Verify(seg), "%v is told the end of epoch %d", n, seg.Epoch)
	if end.Recovery != nil {
		switch err := n.store.AcceptRecovery(*end.Recovery); {
		case errors.Is(err, consensus.ErrCutOff), errors.Is(err, consensus.ErrDiverged):
			n.cutOff(err)
			return true, true
		case err != nil:
			n.say("has no use for a recovery: %v", err)
			return false, false
		}
		n.missed = false
		w.must(n.applies(func() error { return nil }), "%v takes a recovery", n)
		return true, false
	}
	if _, known, err := n.store.SegmentEnd(seg.Epoch); err != nil || known {
		w.must(err, "%v looks for the end of epoch %d", n, seg.Epoch)
		return true, false
	}
	e, next := end.Seal, n.store.Next()
	if e.LSN == next {
		digest, err := n.store.DigestAt(next - 1)
		w.must(err, "%v looks at lsn %d", n, next-1)
		return e.Verify(digest) == nil, false
	}
	return e.LSN > next, false
}
