package sim

import (
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/paxos"
)

// This file has the log servers. A server is a node with a disk, a clock and all their faults, but
// without a log or an application. It runs a driver of package paxos for each segment that names it.

// serverTick is the interval at which a server looks at another node's segment list.
const serverTick = 300 * time.Millisecond

// A duty is a segment that a server has taken on. The list of duties is on the server's disk.
type duty struct {
	seg    consensus.Segment
	area   consensus.Epoch
	engine *runner // nil while the server is down, and after the duty has ended
	ended  bool
}

// startServer resumes the server's duties.
func (n *node) startServer() {
	for _, d := range n.duties {
		if !d.ended {
			n.resume(d)
		}
	}
	n.every(serverTick, n.learn)
}

func (n *node) resume(d *duty) {
	self := d.seg.Spec.Nodes()[d.seg.Spec.Place(n.public())]
	driver, err := paxos.NewServerDriver(n.store, d.area, d.seg, n.engineOptions(self.ID), n.w.rng.Uint64())
	n.w.must(err, "%v serves epoch %d", n, d.seg.Epoch)
	d.engine = n.run(d.seg, self.ID, nil, driver)
}

// duty returns the server's duty for a segment, or nil.
func (n *node) duty(seg consensus.Segment) *duty {
	if i := slices.IndexFunc(n.duties, func(d *duty) bool { return d.seg.Identity == seg.Identity }); i >= 0 {
		return n.duties[i]
	}
	return nil
}

// takeOn begins to serve a segment, if the segment names the server's present key.
func (n *node) takeOn(seg consensus.Segment) bool {
	if _, lost := n.store.Fence(seg); lost != nil || seg.Spec.Place(n.public()) < 0 {
		return false
	}
	if n.duty(seg) == nil {
		n.say("serves epoch %d", seg.Epoch)
		d := &duty{seg: seg, area: consensus.Epoch(len(n.duties) + 1)}
		n.duties = append(n.duties, d)
		n.resume(d)
	}
	return true
}

// prepareServer answers a Prepare.
func (n *node) prepareServer(p consensus.Prepare, done func(consensus.Ready, error)) {
	q := p.Request
	if !n.takeOn(q.Segment()) {
		done(consensus.Ready{}, fmt.Errorf("%w: not among the log servers", consensus.ErrInvalid))
		return
	}
	n.connect(q.Segment(), prepareTimeout, func(reach consensus.MemberSet, err error) {
		done(consensus.SignReady(n.key, q.Hash(), p.At, consensus.Digest{}, consensus.Digest{}, reach), err)
	})
}

// learn asks a node for its segment list. The server takes on the last segment, even if it has missed the
// preparation. It ends a duty if another segment has won the epoch, or if enough members of a later
// segment hold the entries.
func (n *node) learn() {
	w, other := n.w, pick(n.w, n.w.nodes)
	n.call(other, askTimeout, func(reply func(any)) {
		if !other.missed && other.rotten == 0 {
			reply(other.store.Segments())
		}
	}, func(v any, err error) {
		segments, _ := v.([]consensus.Segment)
		if err != nil {
			return
		}
		last := segments[len(segments)-1]
		n.takeOn(last)
		for _, d := range n.duties {
			if d.ended || d.seg.Epoch > last.Epoch {
				continue
			}
			if segments[d.seg.Epoch-1].Identity != d.seg.Identity || d.seg.Epoch < last.Epoch && w.check.held(last.Spec, last.Epoch) {
				n.say("stops serving epoch %d", d.seg.Epoch)
				d.engine.close(func() {})
				d.engine, d.ended = nil, true
			}
		}
	})
}
