package raft

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// The formats are drawn in doc.go.

const (
	snapshotVersion   = 1
	snapshotDataBytes = 1 + 8 + 32
)

// wire is a raft message as a leader.Message.
type wire struct{ *raftpb.Message }

func (w wire) Encode(dst []byte) []byte {
	dst, err := proto.MarshalOptions{}.MarshalAppend(dst, w.Message)
	if err != nil {
		panic(fmt.Sprintf("raft: encode %v: %v", w.GetType(), err)) // what raft makes can be encoded
	}
	return dst
}

// decodeMessage decodes a raft message. The error is ErrInvalid or ErrTooLarge.
func decodeMessage(b []byte) (*raftpb.Message, error) {
	m := &raftpb.Message{}
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("%w: raft message: %v", consensus.ErrInvalid, err)
	}
	return m, validRaft(m)
}

// validRaft accepts only messages that members send each other, and only entries in this package's
// format. The raft library does not specify what it does with others.
func validRaft(m *raftpb.Message) error {
	switch t := m.GetType(); t {
	case raftpb.MsgApp, raftpb.MsgSnap:
	case raftpb.MsgAppResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp,
		raftpb.MsgTimeoutNow, raftpb.MsgReadIndex, raftpb.MsgReadIndexResp, raftpb.MsgSnapStatus:
		if m.Snapshot != nil {
			return fmt.Errorf("%w: %v with a snapshot", consensus.ErrInvalid, t)
		}
	default:
		return fmt.Errorf("%w: raft message %v from a peer", consensus.ErrInvalid, t)
	}
	if len(m.GetResponses()) > 0 {
		return fmt.Errorf("%w: raft message with responses", consensus.ErrInvalid)
	}
	if m.GetType() == raftpb.MsgApp {
		return validEntries(m)
	}
	return nil
}

func validEntries(m *raftpb.Message) error {
	term := m.GetLogTerm()
	for i, e := range m.GetEntries() {
		switch {
		case e.GetType() != raftpb.EntryNormal:
			return fmt.Errorf("%w: raft entry %d is a %v", consensus.ErrInvalid, e.GetIndex(), e.GetType())
		case e.GetIndex() != m.GetIndex()+1+uint64(i):
			return fmt.Errorf("%w: raft entry %d at place %d after %d", consensus.ErrInvalid, e.GetIndex(), i, m.GetIndex())
		case e.GetTerm() < term || e.GetTerm() > m.GetTerm():
			return fmt.Errorf("%w: raft entry %d of term %d after term %d, sent in term %d", consensus.ErrInvalid, e.GetIndex(), e.GetTerm(), term, m.GetTerm())
		}
		term = e.GetTerm()
		if len(e.GetData()) > 0 {
			if _, err := leader.DecodeGroup(e.GetData()); err != nil {
				return fmt.Errorf("raft entry %d: %w", e.GetIndex(), err)
			}
		}
	}
	return nil
}

// place is the data of a snapshot: the position in the log that belongs to its raft index.
type place struct {
	next   consensus.LSN
	digest consensus.Digest
}

func (p place) encode() []byte {
	b := make([]byte, 0, snapshotDataBytes)
	b = append(b, snapshotVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(p.next))
	return append(b, p.digest[:]...)
}

func decodePlace(b []byte) (place, error) {
	if len(b) != snapshotDataBytes || b[0] != snapshotVersion {
		return place{}, fmt.Errorf("%w: snapshot data of %d bytes", consensus.ErrInvalid, len(b))
	}
	return place{next: consensus.LSN(binary.BigEndian.Uint64(b[1:])), digest: consensus.Digest(b[9:])}, nil
}
