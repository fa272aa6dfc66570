package raft

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// beginRound asks the leader, and it its quorum, how far the log is committed (Raft thesis §6.4).
func (d *driver) beginRound() {
	if len(d.voters) == 1 && !d.committedInTerm() {
		return // raft would answer for a single member at once
	}
	if id, ok := d.node.Ask(); ok {
		d.rn.ReadIndex(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id), d.self))
	}
}

func (d *driver) confirm(rs raft.ReadState) {
	if len(rs.RequestCtx) >= 8 {
		d.node.Confirm(binary.BigEndian.Uint64(rs.RequestCtx), rs.Index)
	}
}

// committedInTerm reports whether an entry of the current term is committed. Until then a leader's
// commit index may be too low (Raft thesis §6.4, step 1).
func (d *driver) committedInTerm() bool {
	term, err := d.log.Term(d.commit)
	return err == nil && term == d.term
}

// readIndex answers a follower's question for the commit index. Raft would first ask a quorum
// whether this node still leads. With at most three members, the follower and the leader are a
// quorum: both were still in this term after the read had begun, so no later leader had been
// elected by then. This saves one of two round trips, and depends on no clock.
func (d *driver) readIndex(m *raftpb.Message) {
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
