package raft

import (
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
)

// An Append is a record on its way. Record and Done are the caller's to set.
type Append struct {
	Record consensus.Record
	Done   func(consensus.Offset, error) // called once, at the latest when the driver has noticed a withdrawal; it must not block

	key     consensus.RecordKey
	state   atomic.Int32
	done    bool   // answered or dropped
	handed  bool   // to raft or to the leader, in this term
	counted bool   // in Driver.handed
	at      uint64 // tick of that
	after   uint64 // not to be handed over before this tick
	doubt   uint64 // Driver.doubts when its fate became unknown; 0: it was never handed over, or is surely not in what this node has applied. See doubt.go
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

func (a *Append) take() bool {
	return a.state.CompareAndSwap(waiting, taken) || a.state.Load() == taken
}

// overdue hands over again what has had no answer for long, since the message or the leader's
// memory may be lost, and forgets what nobody waits for.
func (d *Driver) overdue() {
	d.sweep()
	for i, a := range d.own {
		if a.handed && d.tick-a.at >= uint64(d.opts.ElectionTicks) {
			d.doubt(a)
			d.cursor = min(d.cursor, i)
		}
	}
	d.reads = slices.DeleteFunc(d.reads, func(r *Read) bool { return r.Gone != nil && r.Gone() })
}

func (d *Driver) uncount(a *Append) {
	if a.counted {
		a.counted = false
		d.handed -= a.Record.Size()
	}
}

// sweep drops the appends that are done or given up.
func (d *Driver) sweep() {
	kept := d.own[:0]
	for _, a := range d.own {
		if s := a.state.Load(); !a.done && (s == withdrawn || s == left) {
			d.finish(a, 0, consensus.ErrUnknownFate) // nobody listens
		}
		if !a.done {
			kept = append(kept, a)
		}
	}
	clear(d.own[len(kept):])
	d.own, d.cursor = kept, 0
}

// finish answers an append.
func (d *Driver) finish(a *Append, o consensus.Offset, err error) {
	if a.done {
		return
	}
	a.done = true
	d.uncount(a)
	if same := slices.DeleteFunc(d.byKey[a.key], func(b *Append) bool { return a == b }); len(same) > 0 {
		d.byKey[a.key] = same
	} else {
		delete(d.byKey, a.key)
	}
	a.Done(o, err)
}

// hand gives appends to whoever orders them.
func (d *Driver) hand() {
	if d.cursor == len(d.own) && len(d.forwarded) == 0 && !d.owesBase() || d.install != nil {
		return
	}
	switch {
	case d.sealed != 0:
		d.answerSealed()
	case d.leader == d.self && d.role == raft.StateLeader:
		d.propose()
	case d.leader != 0:
		d.forward()
	}
}

// answerSealed answers everything that waits when the Seal has been applied: what was ordered
// before it has been answered already.
func (d *Driver) answerSealed() {
	for _, a := range d.own {
		if !a.done && a.take() {
			o, err := d.judge(a.Record)
			d.finish(a, o, err)
		}
	}
	d.sweep()
	d.forwarded, d.forwBytes = nil, 0
}

// owesBase reports whether this node leads a segment whose members have not ordered its Base, and
// has not proposed it in this term. It goes before everything else, so that it is the first item of
// the segment whoever comes to lead.
func (d *Driver) owesBase() bool {
	return d.leader == d.self && !d.log.position.Started && d.baseTerm != d.term
}

// propose puts as many records into raft's log as one write takes: as one group, or as several if
// they exceed the bounds of one. While a write is under way it waits, so that the next one is
// large.
func (d *Driver) propose() {
	if d.writing != nil || len(d.writes) > 0 {
		return
	}
	smallFirst(d.forwarded, consensus.Record.Size)
	smallFirst(d.own[d.cursor:], (*Append).size)
	now := d.clock.stamp(d.window())
	var group []consensus.Record
	size, total, dropped := 0, 0, false
	flush := func() bool {
		if len(group) > 0 {
			entry := &raftpb.Entry{Type: raftpb.EntryNormal.Enum(), Data: appendEnvelope(make([]byte, 0, envelopeHeaderBytes+size), now, group...)}
			err := d.rn.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(d.self), Entries: []*raftpb.Entry{entry}})
			dropped = dropped || err != nil
			group, size = group[:0], 0
		}
		return !dropped
	}
	add := func(r consensus.Record) bool {
		key := r.Key()
		if _, ok := d.proposed[key]; ok {
			return true
		}
		more := lengthBytes + r.Size()
		if (len(group) == consensus.MaxGroupEntries || len(group) > 0 && size+more > d.opts.MaxMessageBytes) && !flush() {
			return false
		}
		group = append(group, r)
		d.proposed[key] = struct{}{}
		size += more
		total += more
		return true
	}
	full := func() bool { return total >= d.opts.MaxBatchBytes }
	ok := true
	if d.owesBase() {
		d.baseTerm = d.term
		add(consensus.BaseRecord(d.seg))
		ok = flush()
	}
	half := func() bool { return d.cursor < len(d.own) && total >= d.opts.MaxBatchBytes/2 } // the rest is for the own
	n := 0
	for ; ok && n < len(d.forwarded) && !full() && !half(); n++ {
		d.forwBytes -= d.forwarded[n].Size()
		ok = add(d.forwarded[n])
	}
	d.forwarded = d.forwarded[n:]
	if len(d.forwarded) == 0 {
		d.forwarded = nil
	}
	for ok && d.cursor < len(d.own) && !full() {
		a := d.own[d.cursor]
		d.cursor++
		if a.done || a.handed || a.doubt != 0 || !a.take() {
			continue
		}
		a.handed, a.at = true, d.tick
		ok = add(a.Record)
	}
	if !flush() {
		// Raft's log is full of uncommitted entries, or the lead is being handed over. What raft
		// dropped is proposed again: the Base in the next step, own appends by overdue, and those
		// of other members by their senders. A copy of what raft took is harmless.
		clear(d.proposed)
		d.baseTerm = 0
	}
	d.observe()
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
func (d *Driver) forwardRoom(size int) int {
	if size < consensus.SmallRecordBytes {
		return d.opts.MaxForwardedBytes
	}
	return max(d.opts.MaxForwardedBytes/4*3, consensus.MaxRecordBytes)
}

// forward sends the own appends to the leader, as many as may be on their way.
func (d *Driver) forward() {
	smallFirst(d.own[d.cursor:], (*Append).size)
	first := -1
	for i := d.cursor; i < len(d.own); i++ {
		a := d.own[i]
		if a.done || a.handed || a.doubt != 0 {
			continue
		}
		if a.after > d.tick || d.handed > d.forwardRoom(a.size())/2 {
			if first < 0 {
				first = i
			}
			if a.after > d.tick {
				continue
			}
			break
		}
		if !a.take() {
			continue
		}
		a.handed, a.at, a.counted = true, d.tick, true
		d.handed += a.Record.Size()
		d.out = append(d.out, outgoing{d.leader, message{kind: kindAppend, record: a.Record}})
	}
	if d.cursor = len(d.own); first >= 0 {
		d.cursor = first
	}
}

// ordered answers the own appends of a record that was applied.
func (d *Driver) ordered(key consensus.RecordKey, v consensus.Verdict) {
	delete(d.proposed, key)
	for _, own := range slices.Clone(d.byKey[key]) {
		if own.take() {
			o, err := d.seg.Answer(v)
			d.finish(own, o, err)
		}
	}
}

// trimOwn forgets the answered appends at the front.
func (d *Driver) trimOwn() {
	n := 0
	for n < d.cursor && d.own[n].done {
		n++
	}
	rest := copy(d.own, d.own[n:])
	clear(d.own[rest:])
	d.own, d.cursor = d.own[:rest], d.cursor-n
}
