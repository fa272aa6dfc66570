package raft

import (
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// errOverloaded: too many reads of the tail wait already.
var errOverloaded = errors.New("overloaded")

// A Read asks for a tail that is not below any acknowledged append. Done is called once, when the
// replica has got there.
type Read struct {
	Done func(error)
	Gone func() bool // reports that nobody waits any more; nil: somebody does
}

type round struct {
	ctx   string
	index uint64
	begun uint64
	reads []*Read
}

// queueReads takes in reads of the tail. Those that come while a round is under way wait for the
// next: it may have begun too early for them.
func (d *Driver) queueReads(reads []*Read) {
	for _, r := range reads {
		switch {
		case d.sealed != 0:
			r.Done(nil) // the tail does not move any more
		case len(d.reads) >= d.opts.MaxReads:
			r.Done(errOverloaded)
		default:
			d.reads = append(d.reads, r)
		}
	}
}

// beginRound asks the leader, and it its quorum, how far the log is committed (Raft thesis §6.4).
func (d *Driver) beginRound() {
	if d.round != nil || len(d.reads) == 0 || d.leader == 0 || d.install != nil {
		return
	}
	if len(d.voters) == 1 && !d.committedInTerm() {
		return // raft would answer for a single member at once
	}
	d.roundSeq++
	ctx := binary.BigEndian.AppendUint64(nil, d.self)
	ctx = binary.BigEndian.AppendUint64(ctx, d.nonce)
	ctx = binary.BigEndian.AppendUint64(ctx, d.roundSeq)
	d.round = &round{ctx: string(ctx), begun: d.tick, reads: d.reads}
	d.reads = nil
	d.rn.ReadIndex(ctx)
}

// committedInTerm reports whether an entry of the current term is committed. Until then a leader's
// commit index may be too low (Raft thesis §6.4, step 1).
func (d *Driver) committedInTerm() bool {
	term, err := d.log.Term(d.commit)
	return err == nil && term == d.term
}

// readIndex answers a follower's question for the commit index. Raft would first ask a quorum
// whether this node still leads. With at most three members, the follower and the leader are a
// quorum: both were still in this term after the read had begun, so no later leader had been
// elected by then. This saves one of two round trips, and depends on no clock.
func (d *Driver) readIndex(m *raftpb.Message) {
	confirmed := len(d.voters) <= 3 && m.GetLogTerm() == d.term
	if !confirmed || d.role != raft.StateLeader || !d.committedInTerm() {
		d.step(m)
		return
	}
	d.post(&raftpb.Message{
		Type: raftpb.MsgReadIndexResp.Enum(), From: new(d.self), To: new(m.GetFrom()),
		Term: new(d.term), Index: new(d.commit), Entries: m.GetEntries(),
	})
}

// askAgain puts the reads of a round that may get no answer into the next one.
func (d *Driver) askAgain() {
	if d.round != nil {
		d.reads, d.round = append(d.round.reads, d.reads...), nil
	}
}

func (d *Driver) confirm(rs raft.ReadState) {
	if r := d.round; r != nil && r.ctx == string(rs.RequestCtx) {
		r.index = rs.Index
		d.confirmed = append(d.confirmed, r)
		d.round = nil
	}
}

// answerReads answers the reads whose index is applied. After the Seal all are: nothing that is
// acknowledged comes behind it.
func (d *Driver) answerReads() {
	done := func(r *round) bool {
		if d.sealed == 0 && r.index > d.log.position.Applied {
			return false
		}
		for _, read := range r.reads {
			read.Done(nil)
		}
		return true
	}
	d.confirmed = slices.DeleteFunc(d.confirmed, done)
	if d.sealed != 0 {
		for _, r := range d.reads {
			r.Done(nil)
		}
		if d.reads = nil; d.round != nil {
			done(d.round)
			d.round = nil
		}
	}
}
