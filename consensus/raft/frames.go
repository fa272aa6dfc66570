package raft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
)

// peer is what is known of another member.
type peer struct {
	heard   uint64        // tick of the last frame; 0: none yet
	sent    uint64        // header.sent of the last frame
	got     time.Duration // Inputs.Elapsed when that came
	clock   reading       // its wall clock
	read    uint64        // tick of that reading; 0: there is none
	applied uint64
	lag     uint64
	hangs   bool   // its disk does
	snap    uint64 // tick at which it was last sent a snapshot; 0: it needs none
	snapAt  uint64 // raft index of that
	strange bool   // it begins the segment from another log than this node's

	acked   mark            // the last acknowledgement that was sent to it
	delayed *raftpb.Message // a repetition of acked for the next tick; or nil
}

type outgoing struct {
	to uint64
	m  message
}

// A Frame is for consensus.Channel.Send.
type Frame struct {
	To   uint64
	Data []byte
}

// frame takes in what a peer sent.
func (d *Driver) frame(b []byte) error {
	h, body, err := decodeHeader(b)
	if err != nil {
		return err
	}
	p := d.peers[h.from]
	switch {
	case h.identity != d.seg.Identity:
		return fmt.Errorf("%w: frame of epoch identity %v, this is %v", consensus.ErrInvalid, h.identity, d.seg.Identity)
	case p == nil || h.to != d.self:
		return fmt.Errorf("%w: frame from %s to %s at %s", consensus.ErrInvalid, d.name(h.from), d.name(h.to), d.name(d.self))
	}
	ms, err := decodeMessages(body)
	if err != nil {
		return fmt.Errorf("frame from %d: %w", h.from, err)
	}
	d.greeted = d.greeted || p.heard == 0
	p.heard, p.sent, p.got = d.tick+1, h.sent, d.elapsed
	d.readClock(p, h)
	p.applied, p.lag, p.hangs = max(p.applied, h.applied), h.lag, h.hangs
	if p.snap != 0 && p.applied >= p.snapAt { // from there on the log can bring it on
		p.snap = 0
		d.rn.ReportSnapshot(h.from, raft.SnapshotFinish)
	}
	for _, m := range ms {
		if err := d.message(h.from, m); err != nil {
			return fmt.Errorf("frame from %d: %w", h.from, err)
		}
	}
	return nil
}

func (d *Driver) message(from uint64, m message) error {
	switch m.kind {
	case kindAppend:
		if d.leader != d.self || d.forwBytes+m.record.Size() > d.forwardRoom(m.record.Size()) {
			d.out = append(d.out, outgoing{from, message{kind: kindRefuse, key: m.record.Key()}})
			return nil
		}
		d.forwarded = append(d.forwarded, m.record)
		d.forwBytes += m.record.Size()
	case kindRefuse:
		for _, a := range d.byKey[m.key] {
			if a.handed {
				d.doubt(a)
				a.after = d.tick + uint64(d.opts.HeartbeatTicks)
				d.cursor = 0
			}
		}
	case kindRaft:
		if m.raft.GetFrom() != from || m.raft.GetTo() != d.self {
			return fmt.Errorf("%w: raft message from %d to %d", consensus.ErrInvalid, m.raft.GetFrom(), m.raft.GetTo())
		}
		switch {
		case !d.heeds(d.peers[from], m.raft):
		case m.raft.GetType() == raftpb.MsgSnap:
			return d.snapshot(from, m.raft)
		case m.raft.GetType() == raftpb.MsgReadIndex:
			d.readIndex(m.raft)
		case m.raft.GetType() == raftpb.MsgTimeoutNow && (d.install != nil || d.hangs()): // it could order nothing
		default:
			d.step(m.raft)
		}
	}
	return nil
}

// heeds reports whether this node acts on a message. A leader's log before the segment may differ
// from this node's. Only a quorum can decide which log is right, so this node neither follows nor
// elects that leader. This node still answers heartbeats and rejects appends, to hear the leader's
// commit index. If a quorum commits the leader's Base, this node stops.
func (d *Driver) heeds(p *peer, m *raftpb.Message) bool {
	var answer *raftpb.Message
	switch m.GetType() {
	case raftpb.MsgApp:
		if !d.compare(p, m) && p.strange { // the leader must send the Base again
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

// compare reports whether a message has a Base of another log. After this node has applied a Base,
// the answer is always false.
func (d *Driver) compare(p *peer, m *raftpb.Message) (another bool) {
	if d.log.position.Started {
		return false
	}
	for _, e := range m.GetEntries() {
		if len(e.GetData()) == 0 {
			continue
		}
		group, err := decodeEnvelope(e.GetData())
		if err != nil || !consensus.IsBase(group[0].Record) { // a leader proposes the Base alone
			continue
		}
		if err = consensus.ValidBase(d.seg, group[0].Record); !errors.Is(err, consensus.ErrDiverged) {
			continue
		}
		if !p.strange {
			d.logger.Error("a leader begins from another log; it is not followed", "segment", d.seg.Epoch, "from", m.GetFrom(), "err", err)
		}
		if p.strange, another = true, true; m.GetCommit() >= e.GetIndex() {
			d.diverged = fmt.Errorf("committed by %s: %w", d.name(m.GetFrom()), err)
		}
	}
	return another
}

// post sends a raft message.
func (d *Driver) post(m *raftpb.Message) {
	switch p := d.peers[m.GetTo()]; {
	case p == nil:
	case m.GetType() == raftpb.MsgSnap:
		p.snap, p.snapAt = d.tick+1, m.GetSnapshot().GetMetadata().GetIndex()
	case m.GetType() == raftpb.MsgReadIndex:
		m.LogTerm = new(d.term) // for readIndex; raft leaves the term out, and does not use this field
	case m.GetType() == raftpb.MsgAppResp && p.delays(m):
		return
	}
	d.out = append(d.out, outgoing{m.GetTo(), message{kind: kindRaft, raft: m}})
}

// delays reports whether an acknowledgement waits for the next tick, because it repeats the
// previous one. Raft acknowledges each new commit index in this way, which would be a quarter of
// all frames. The repetition matters only if the previous acknowledgement was lost.
func (p *peer) delays(ack *raftpb.Message) bool {
	at := mark{ack.GetIndex(), ack.GetTerm()}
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

// recent says whether a member was heard of lately.
func (d *Driver) recent(p *peer) bool { return d.lately(p.heard) }

// lately reports whether a tick, plus one, was within the last two election timeouts; 0 stands for
// never.
func (d *Driver) lately(tick uint64) bool {
	return tick != 0 && d.tick+1-tick <= 2*uint64(d.opts.ElectionTicks)
}

// send packs the outgoing messages into frames for each member. A node also reports to all members
// at each heartbeat if it has applied the Seal, or if it lags and has no leader.
func (d *Driver) send(ticked bool) {
	if (d.refused > 0 && d.leader == 0 || d.sealed != 0) && ticked && d.tick%uint64(d.opts.HeartbeatTicks) == 0 {
		for _, id := range d.voters {
			if id != d.self {
				d.out = append(d.out, outgoing{to: id})
			}
		}
	}
	if len(d.out) == 0 {
		return
	}
	slices.SortStableFunc(d.out, func(a, b outgoing) int { return cmp.Compare(a.to, b.to) })
	h := header{
		identity: d.seg.Identity, from: d.self, unixMilli: uint64(max(0, d.clock.own+d.clock.now)), sent: uint64(d.elapsed) + d.nonce,
		applied: d.log.position.Applied, lag: d.lag(), hangs: d.hangs(),
	}
	var frame []byte
	end := func() {
		if frame != nil {
			d.act.Send = append(d.act.Send, Frame{h.to, frame})
			frame = nil
		}
	}
	for _, o := range d.out {
		if o.to != h.to || len(frame) > d.opts.MaxMessageBytes {
			end()
		}
		if h.to = o.to; frame == nil {
			if h.echo, h.held = 0, 0; d.peers[o.to].heard != 0 {
				h.echo, h.held = d.peers[o.to].sent, uint64(d.elapsed-d.peers[o.to].got)
			}
			frame = h.append(nil)
		}
		if o.m.kind == 0 {
			continue
		}
		b, err := appendMessage(frame, o.m)
		if err != nil {
			panic(fmt.Sprintf("raft: %v", err)) // what raft makes can be encoded
		}
		frame = b
	}
	end()
	clear(d.out)
	d.out = d.out[:0]
}
