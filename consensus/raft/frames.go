package raft

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// peer is what is known of another member.
type peer struct {
	*leader.Peer
	snap    uint64 // tick at which it was last sent a snapshot; 0: it needs none
	snapAt  uint64 // raft index of that
	strange bool   // it begins the segment from another log than this node's

	acked   entryID         // the last acknowledgement that was sent to it
	delayed *raftpb.Message // a repetition of acked for the next tick; or nil
}

// message takes in a raft message from a peer.
func (d *driver) message(from *leader.Peer, body []byte) error {
	m, err := decodeMessage(body)
	switch {
	case err != nil:
		return err
	case m.GetFrom() != from.ID || m.GetTo() != d.self:
		return fmt.Errorf("%w: raft message from %d to %d", consensus.ErrInvalid, m.GetFrom(), m.GetTo())
	}
	d.finishSnapshots()
	switch {
	case !d.heeds(d.peers[from.ID], m), d.fenced(m):
	case m.GetType() == raftpb.MsgSnapStatus:
		d.sendSnapshot(from.ID)
	case m.GetType() == raftpb.MsgSnap:
		return d.snapshot(from.ID, m)
	case m.GetType() == raftpb.MsgReadIndex:
		d.readIndex(m)
	case m.GetType() == raftpb.MsgTimeoutNow && (d.install != nil || d.hangs()): // it could order nothing
	default:
		d.step(m)
	}
	return nil
}

// finishSnapshots tells raft of the members that have applied their snapshots. From there on, raft's
// log can bring them up to date.
func (d *driver) finishSnapshots() {
	for _, id := range d.voters {
		if p := d.peers[id]; p != nil && p.snap != 0 && p.Applied >= p.snapAt {
			p.snap = 0
			d.rn.ReportSnapshot(id, raft.SnapshotFinish)
		}
	}
}

// heeds reports whether this node acts on a message. A leader's log before the segment may differ
// from this node's. Only a quorum can decide which log is right, so this node neither follows nor
// elects that leader. This node still answers heartbeats and rejects appends, to hear the leader's
// commit index. If a quorum commits the leader's SegmentStart, this node stops.
func (d *driver) heeds(p *peer, m *raftpb.Message) bool {
	var answer *raftpb.Message
	switch m.GetType() {
	case raftpb.MsgApp:
		if !d.compare(p, m) && p.strange { // the leader must send the SegmentStart again
			answer = &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: new(m.GetIndex()), Reject: new(true)}
		}
	case raftpb.MsgHeartbeat:
		answer = &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum()}
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	default:
	}
	if p.strange && answer != nil && m.GetTerm() >= d.term {
		answer.From, answer.To, answer.Term = new(d.self), new(m.GetFrom()), new(m.GetTerm())
		d.post(answer)
	}
	return !p.strange
}

// compare reports whether a message has a SegmentStart of another log. After this node has applied a
// SegmentStart, the answer is always false.
func (d *driver) compare(p *peer, m *raftpb.Message) (another bool) {
	if d.log.position.Started {
		return false
	}
	for _, e := range m.GetEntries() {
		if len(e.GetData()) == 0 {
			continue
		}
		group, err := leader.DecodeGroup(e.GetData())
		if err != nil || !consensus.IsSegmentStart(group[0].Record) { // a leader proposes the SegmentStart alone
			continue
		}
		if err = consensus.ValidSegmentStart(d.seg, group[0].Record); !errors.Is(err, consensus.ErrDiverged) {
			continue
		}
		if !p.strange {
			d.logger.Error("a leader begins from another log; it is not followed", "segment", d.seg.Epoch, "from", m.GetFrom(), "err", err)
		}
		if p.strange, another = true, true; m.GetCommit() >= e.GetIndex() {
			d.diverged = fmt.Errorf("committed by %s: %w", d.node.Name(m.GetFrom()), err)
		}
	}
	return another
}

// post sends a raft message.
func (d *driver) post(m *raftpb.Message) {
	p := d.peers[m.GetTo()]
	switch {
	case p == nil:
		return
	case m.GetType() == raftpb.MsgSnap:
		p.snap, p.snapAt = d.node.Ticks+1, m.GetSnapshot().GetMetadata().GetIndex()
	case m.GetType() == raftpb.MsgReadIndex:
		m.LogTerm = new(d.term) // for readIndex; raft leaves the term out, and does not use this field
	case m.GetType() == raftpb.MsgAppResp && p.delays(m):
		return
	}
	d.node.Post(p.Peer, wire{m})
}

// delays reports whether an acknowledgement waits for the next tick, because it repeats the
// previous one. Raft acknowledges each new commit index in this way, which would be a quarter of
// all frames. The repetition matters only if the previous acknowledgement was lost.
func (p *peer) delays(ack *raftpb.Message) bool {
	at := entryID{ack.GetIndex(), ack.GetTerm()}
	switch {
	case ack.GetReject():
		return false
	case at == p.acked:
		p.delayed = ack
		return true
	}
	p.acked, p.delayed = at, nil
	return false
}
