package leader

import (
	"slices"
	"sync/atomic"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// An Append is a record on its way. Record and Done are the caller's to set.
type Append struct {
	Record consensus.Record
	Done   func(consensus.Offset, error) // called once, at the latest when the driver has noticed a withdrawal; it must not block

	key     consensus.RecordKey
	state   atomic.Int32
	done    bool   // answered or dropped
	handed  bool   // to the present leader
	counted bool   // in Node.handed
	at      uint64 // tick of that
	after   uint64 // not to be handed over before this tick
	doubt   uint64 // Node.doubts when its fate became unknown; 0: it was never handed over, or is surely not in what this node has applied. See doubt.go
}

// States of an append. Only one that waits can be withdrawn for sure.
const (
	waiting = iota
	taken
	withdrawn // surely not in
	left      // the caller does not wait any more
)

// Withdraw gives the append up, and reports whether it is surely not in: it was not handed over. It
// may be called beside Step.
func (a *Append) Withdraw() bool {
	if a.state.CompareAndSwap(waiting, withdrawn) {
		return true
	}
	a.state.CompareAndSwap(taken, left)
	return false
}

// ready reports whether the append is to be handed over.
func (a *Append) ready() bool { return !a.done && !a.handed && a.doubt == 0 }

func (a *Append) take() bool {
	return a.state.CompareAndSwap(waiting, taken) || a.state.Load() == taken
}

// overdue hands over again what has had no answer for long, since the message or the leader's
// memory may be lost, and forgets what nobody waits for.
func (n *Node) overdue() {
	n.sweep()
	for i, a := range n.own {
		if a.handed && n.Ticks-a.at >= uint64(n.opts.ElectionTicks) {
			n.doubt(a)
			n.cursor = min(n.cursor, i)
		}
	}
	n.reads = slices.DeleteFunc(n.reads, func(r *Read) bool { return r.Gone != nil && r.Gone() })
}

func (n *Node) uncount(a *Append) {
	if a.counted {
		a.counted = false
		n.handed -= a.Record.Size()
	}
}

// sweep drops the appends that are done or given up.
func (n *Node) sweep() {
	kept := n.own[:0]
	for _, a := range n.own {
		if s := a.state.Load(); !a.done && (s == withdrawn || s == left) {
			n.finish(a, 0, consensus.ErrUnknownFate) // nobody listens
		}
		if !a.done {
			kept = append(kept, a)
		}
	}
	clear(n.own[len(kept):])
	n.own, n.cursor = kept, 0
}

// finish answers an append.
func (n *Node) finish(a *Append, o consensus.Offset, err error) {
	if a.done {
		return
	}
	a.done = true
	n.uncount(a)
	if same := slices.DeleteFunc(n.byKey[a.key], func(b *Append) bool { return a == b }); len(same) > 0 {
		n.byKey[a.key] = same
	} else {
		delete(n.byKey, a.key)
	}
	a.Done(o, err)
}

// Waiting returns the number of records whose own appends have no answer yet.
func (n *Node) Waiting() int { return len(n.byKey) }

// Hand gives the waiting appends to the leader. If this node leads, Hand calls propose with encoded
// groups, up to Options.MaxBatchBytes in all. propose returns false if it has dropped the group. A
// nil propose makes the appends wait, so that the next group is large.
func (n *Node) Hand(propose func(group []byte) bool) {
	switch {
	case n.cursor == len(n.own) && len(n.forwarded) == 0 && !n.owesStart():
	case n.sealed != 0:
		n.answerSealed()
	case n.leads() && propose != nil:
		n.propose(propose)
	case !n.leads() && n.leader != 0:
		n.forward()
	}
}

// takeForwarded takes a record that another member has forwarded, or refuses it.
func (n *Node) takeForwarded(from *Peer, r consensus.Record) {
	if !n.leads() || n.forwBytes+r.Size() > n.forwardRoom(r.Size()) {
		n.out = append(n.out, outgoing{from, message{kind: kindRefuse, key: r.Key()}})
		return
	}
	n.forwarded = append(n.forwarded, r)
	n.forwBytes += r.Size()
}

// takeRefusal makes a refused append wait for a heartbeat before it is handed over again.
func (n *Node) takeRefusal(key consensus.RecordKey) {
	for _, a := range n.byKey[key] {
		if a.handed {
			n.doubt(a)
			a.after = n.Ticks + uint64(n.opts.HeartbeatTicks)
			n.cursor = 0
		}
	}
}

// answerSealed answers everything that waits when the Seal has been applied: what was ordered
// before it has been answered already.
func (n *Node) answerSealed() {
	for _, a := range n.own {
		if !a.done && a.take() {
			o, err := n.replica.AnswerSealed(a.Record)
			n.finish(a, o, err)
		}
	}
	n.sweep()
	n.forwarded, n.forwBytes = nil, 0
}

// owesStart reports whether this node leads a segment whose members have not ordered its
// SegmentStart, and has not proposed it yet. It goes before everything else, so that it is the first
// item of the segment whoever comes to lead.
func (n *Node) owesStart() bool {
	return n.leads() && !n.position.Started && !n.based
}

// propose proposes as many records as one write takes: as one group, or as several if they exceed
// the bounds of one. The records of gathering applications stay in their queues.
func (n *Node) propose(propose func(group []byte) bool) {
	smallFirst(n.forwarded, consensus.Record.Size)
	smallFirst(n.own[n.cursor:], (*Append).size)
	now, gathering := n.clock.stamp(n.window()), n.gathering()
	var group []consensus.Record
	size, total, dropped := 0, 0, false
	flush := func() bool {
		if len(group) > 0 {
			dropped = !propose(AppendGroup(make([]byte, 0, groupHeaderBytes+size), now, group...)) || dropped
			group, size = group[:0], 0
		}
		return !dropped
	}
	add := func(r consensus.Record) bool {
		key := n.replica.Key(r)
		if _, ok := n.proposed[key]; ok {
			return true
		}
		more := lengthBytes + r.Size()
		if (len(group) == consensus.MaxGroupEntries || len(group) > 0 && size+more > n.opts.MaxMessageBytes) && !flush() {
			return false
		}
		group = append(group, r)
		n.proposed[key] = struct{}{}
		n.pace(r.App)
		size += more
		total += more
		return true
	}
	full := func() bool { return total >= n.opts.MaxBatchBytes }
	ok := true
	if n.owesStart() {
		n.based = true
		add(consensus.SegmentStart(n.seg))
		ok = flush()
	}
	half := func() bool { return n.cursor < len(n.own) && total >= n.opts.MaxBatchBytes/2 } // the rest is for the own
	n.forwarded = slices.DeleteFunc(n.forwarded, func(r consensus.Record) bool {
		if !ok || full() || half() || slices.Contains(gathering, r.App) {
			return false
		}
		n.forwBytes -= r.Size()
		ok = add(r)
		return true
	})
	held := len(n.own) // the first own append that gathers
	for ; ok && n.cursor < len(n.own) && !full(); n.cursor++ {
		switch a := n.own[n.cursor]; {
		case !a.ready():
		case slices.Contains(gathering, a.Record.App):
			held = min(held, n.cursor)
		case a.take():
			a.handed, a.at = true, n.Ticks
			ok = add(a.Record)
		}
	}
	n.cursor = min(n.cursor, held)
	if !flush() {
		// The dropped records are proposed again: the SegmentStart in the next step, own appends by overdue,
		// and forwarded appends by their senders. A copy of an accepted record is harmless.
		clear(n.proposed)
		n.based = false
	}
}

func (a *Append) size() int { return a.Record.Size() }

// lookAhead is the number of waiting records among which the small ones go first. Together they fill
// a quarter of a batch at most, so they cannot keep the large ones out.
const lookAhead = 32

// smallFirst moves the small records near the front of a queue before the large ones.
func smallFirst[T any](queue []T, size func(T) int) {
	small := 0
	for i, r := range queue[:min(len(queue), lookAhead)] {
		if size(r) < consensus.SmallRecordBytes {
			copy(queue[small+1:i+1], queue[small:i])
			queue[small] = r
			small++
		}
	}
}

// forwardRoom returns the bytes of forwarded appends up to which a record of a size is accepted. Large
// records leave a part of the room to small ones.
func (n *Node) forwardRoom(size int) int {
	if size < consensus.SmallRecordBytes {
		return n.opts.MaxForwardedBytes
	}
	return max(n.opts.MaxForwardedBytes/4*3, consensus.MaxRecordBytes)
}

// forward sends the own appends to the leader, as many as may be on their way.
func (n *Node) forward() {
	smallFirst(n.own[n.cursor:], (*Append).size)
	first := -1
	for i := n.cursor; i < len(n.own); i++ {
		a := n.own[i]
		if !a.ready() {
			continue
		}
		if a.after > n.Ticks || n.handed > n.forwardRoom(a.size())/2 {
			if first < 0 {
				first = i
			}
			if a.after > n.Ticks {
				continue
			}
			break
		}
		if !a.take() {
			continue
		}
		a.handed, a.at, a.counted = true, n.Ticks, true
		n.handed += a.Record.Size()
		n.out = append(n.out, outgoing{n.Peer(n.leader), message{kind: kindAppend, record: a.Record}})
	}
	if n.cursor = len(n.own); first >= 0 {
		n.cursor = first
	}
}

// ordered answers the own appends of a record that was applied.
func (n *Node) ordered(v store.Verdict) {
	delete(n.proposed, v.Key)
	for _, own := range slices.Clone(n.byKey[v.Key]) {
		if own.take() {
			o, err := v.Answer(n.seg)
			n.finish(own, o, err)
		}
	}
}

// Fetched reports that this node has applied entries of another member's log. They lack the
// duplicates and void records, so this node may have missed the verdicts on its proposals. It
// proposes these records again when they are repeated.
func (n *Node) Fetched() { clear(n.proposed) }

// trimOwn forgets the answered appends at the front.
func (n *Node) trimOwn() {
	i := 0
	for i < n.cursor && n.own[i].done {
		i++
	}
	rest := copy(n.own, n.own[i:])
	clear(n.own[rest:])
	n.own, n.cursor = n.own[:rest], n.cursor-i
}
