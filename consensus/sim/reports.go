package sim

import (
	"time"

	"ledgerd/consensus"
)

// This file performs a virtual.Reporter, as virtual.Log does. It also has the two faults that
// reports detect: a member that lies about its state, and a member whose application has diverged.

const (
	reportTick  = 250 * time.Millisecond
	reportEvery = 16
	reportIdle  = 2 * time.Second
)

// scan notes the reports and the last entry of an application among the entries in [lo, hi).
func (n *node) scan(lo, hi consensus.LSN) {
	if lo >= hi {
		return
	}
	segments := n.store.Segments()
	for _, e := range n.entries(max(lo, n.store.Trimmed()+1), hi) {
		if c, ok := consensus.ReportOf(segments[e.Epoch-1], e); ok {
			n.reporter.Ordered(c)
		}
		if e.Record.App != consensus.AppLog {
			n.data = e.LSN
		}
	}
}

// newestData returns the LSN of the last entry of an application that the node holds; 0 if there is
// none.
func (n *node) newestData() consensus.LSN {
	for lsn := n.store.Next() - 1; lsn > n.store.Trimmed(); lsn-- {
		if n.entries(lsn, lsn+1)[0].Record.App != consensus.AppLog {
			return lsn
		}
	}
	return 0
}

// reports makes the node's next report, if one is due, and compares the other nodes' reports with this
// node's state.
func (n *node) reports() {
	if !n.app.attached || n.missed || n.w.opts.Plant == NoReports || n.w.opts.Plant == StartUnchecked {
		return
	}
	segments := n.store.Segments()
	seg := segments[len(segments)-1]
	if at, member := n.reporter.Due(seg, n.public(), n.reported, n.applied(), n.data, n.mono()); at != 0 {
		n.reported = at
		n.report(seg, member, at)
	}
	for _, o := range n.reporter.Ready(n.applied()) {
		if _, err := n.reporter.Compare(o, n.app.stateHash(o.Report.At)); err != nil {
			n.diverged(err)
			return
		}
	}
}

func (n *node) report(seg consensus.Segment, member uint64, at consensus.LSN) {
	w, head := n.w, n.app.stateHash(at)
	if n.index == w.mix.byzantine && !w.calm {
		w.stats.Lies++
		head = consensus.Digest{byte(w.rng.IntN(3))}
		at -= consensus.LSN(w.rng.Int64N(int64(min(at, 3))))
	}
	record := consensus.SignStateReport(n.key, seg, member, at, head).Record()
	w.stats.Reports++
	w.check.offered(record.ID)
	n.append(record, callTimeout, func(lsn consensus.LSN, err error) {
		if err == nil {
			w.check.acked(n, record.ID, lsn)
		}
	})
}

// stray changes the state of a node's application, as if the application were not deterministic.
// The node must notice and stop; the others go on.
func (w *world) stray() {
	n := pick(w, w.nodes)
	for _, other := range w.nodes {
		if other.strayed != 0 || other.gone != nil {
			return
		}
	}
	if !n.up || !w.operator.mayWipe(n) || n.app.applied == 0 {
		return
	}
	n.strayed = n.app.applied
	n.say("the application diverges behind lsn %d", n.strayed)
	n.app.heads[n.strayed][0]++
	w.stats.Strays++
	w.operator.recent = nil // no repeated request names this node
}

// undetected reports whether the node should have noticed by now that its application has diverged.
// It should after the appends at the end of the run, if enough other members make reports about
// them.
func (n *node) undetected() bool {
	c := n.w.check
	last := c.segs[len(c.segs)-1]
	others := len(last.Spec.Members)
	if last.Spec.Place(n.public()) >= 0 {
		others--
	}
	return n.w.last && n.strayed != 0 && n.gone == nil && len(last.Spec.Members) > 1 && others >= last.Spec.ReportQuorum()
}
