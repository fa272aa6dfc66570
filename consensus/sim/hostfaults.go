package sim

import (
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted/hostedtest"
)

// This file has the faults of a hosted segment: the backing store is away or loses frames, and a member
// returns with an old backup.

// outage takes the backing store away for a while: from all nodes, or from one.
func (w *world) outage() {
	w.stats.Outages++
	until := w.now + w.between(w.mix.minCut, w.mix.maxCut)
	if n := pick(w, w.nodes); w.chance(0.5) {
		n.say("is cut off the backing store until %v", until)
		n.hostCut = max(n.hostCut, until)
		return
	}
	w.say("the backing store is away until %v", until)
	w.hostAway = max(w.hostAway, until)
	for _, s := range w.sequences {
		s.memory.Restart(func(map[string]*hostedtest.Stored) {})
	}
}

// hostDisaster ends a hosted segment. The backing store loses frames, or is gone for good, or is
// well; and some members lose their disks. The nodes run on for a while, until the operator recovers
// the log.
func (w *world) hostDisaster(last consensus.Segment) {
	if slices.ContainsFunc(w.all, func(n *node) bool { return n.gone != nil || n.strayed != 0 }) {
		return
	}
	s, spared := w.sequence(last), pick(w, w.nodes)
	if spared.durable < last.Epoch {
		return
	}
	w.operator.recovering = true
	w.stats.Disasters++
	switch w.rng.IntN(5) {
	case 0:
		w.say("the backing store of epoch %d is gone", last.Epoch)
		s.closed = true
	case 1:
		w.say("epoch %d is given up, although its backing store is well", last.Epoch)
	default:
		s.lose()
	}
	var others []*node
	for _, n := range w.nodes {
		if n == spared || last.Spec.Place(n.public()) < 0 || w.chance(0.7) {
			others = append(others, n)
		} else {
			n.destroy()
		}
	}
	w.after(w.about(2*time.Second), func() { w.operator.recover(others) })
}

// lose makes the backing store lose its last frames, or the whole sequence.
func (s *sequence) lose() {
	w, data := s.w, s.stored()
	least := int(data.First.Position) + min(1, int(data.First.Position)) // the frame of a trim's cursor stays
	emptied := len(data.Frames) <= least || w.chance(0.15)
	if s.lost, s.silent = true, w.chance(0.3); !emptied {
		s.kept = max(least, len(data.Frames)-pick(w, []int{1, 1, 2, 3, 10}))
		s.lostAt = firstLSN(data.Frames[s.kept])
	} else {
		s.lostAt = s.seg.Base
	}
	w.say("the backing store keeps %d of %d frames of epoch %d, up to lsn %d", s.kept, len(data.Frames), s.seg.Epoch, s.lostAt-1)
	w.stats.HostLosses++
	edit := s.memory.Restart
	if s.silent {
		edit = s.memory.Edit
	}
	edit(func(all map[string]*hostedtest.Stored) {
		if data.Frames = data.Frames[:s.kept]; emptied {
			clear(all)
		}
	})
}

// fence does the work of `ledgerd log recover apply` on the backing store of the dead segment. Without a
// fence, or with lost frames, the operator takes the backing store away from the nodes.
func (o *operator) fence(dead consensus.Segment, reached []*survivor) {
	s, fenced := o.w.sequence(dead), false
	for _, survivor := range reached {
		placed, err := survivor.n.hosted(dead).Fence(timeless{}, dead)
		survivor.n.say("fences epoch %d: %v, %v", dead.Epoch, placed, err)
		if placed && fenced {
			o.w.fail("%v has placed a second fence in epoch %d", survivor.n, dead.Epoch)
		}
		fenced = fenced || placed
	}
	if s.closed = s.closed || s.lost || !fenced; fenced {
		o.w.stats.Fences++
	}
}

// backUp copies a node's disk. Later the node returns with this copy, if it has voted in no segment
// since then, and if the network tolerates the loss of its disk.
func (w *world) backUp() {
	n, epochs := pick(w, w.nodes), len(w.check.segs)
	steady := func() bool {
		return n.up && !n.missed && n.strayed == 0 && !w.operator.recovering && len(w.check.segs) == epochs && int(n.durable) == epochs
	}
	if !steady() || !w.check.segs[epochs-1].Spec.Quorums.Hosted {
		return
	}
	wipes, kept, old := n.wipes, n.snapshot, n.disk.after(n.store, most, 0)
	state := app{n: n, heads: slices.Clone(n.app.heads), digests: slices.Clone(n.app.digests), applied: n.app.applied, saved: n.app.applied}
	w.after(w.about(3*time.Second), func() {
		if w.calm || !steady() || n.wipes != wipes || !w.operator.mayLose(n) {
			return
		}
		n.say("gets its disk from an old backup")
		w.stats.Backups++
		n.discard()
		n.disk, n.snapshot, *n.app, n.owed = old, kept, state, w.check.tail()
		n.synced = 0
		w.restart(n)
	})
}
