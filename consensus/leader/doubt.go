package leader

// An append that was handed over but not answered may be in the log: the message that would bring
// it here is late, or the leader is gone. It is handed over again. The second copy is void if the
// first one is among the last W entries (package consensus, sequencer). But this node may have been
// cut off while more than W entries were ordered. So it first catches up with everything that is
// committed, as for a consistent read. If the first copy is there, the append is answered instead.
//
//	handed over ─ no answer, refused, new leader or term ──► in doubt ── caught up ──► handed over
//
// One case remains: the first copy is still on its way to the log when this node asks, and is
// ordered more than W entries before the second one.

// doubt marks an append that was handed over as in doubt.
func (n *Node) doubt(a *Append) {
	if a.handed {
		a.handed = false
		n.doubts++
		a.doubt = n.doubts
		n.uncount(a)
	}
}

// resolve begins a consistent read if there are appends in doubt that no earlier read covers. This
// read does not count towards MaxReads.
func (n *Node) resolve() {
	if n.resolving == n.doubts {
		return
	}
	n.resolving = n.doubts
	upTo := n.doubts
	n.reads = append(n.reads, &Read{Done: func(err error) {
		for i, a := range n.own {
			if err == nil && a.doubt != 0 && a.doubt <= upTo {
				a.doubt = 0
				n.cursor = min(n.cursor, i)
			}
		}
	}})
}
