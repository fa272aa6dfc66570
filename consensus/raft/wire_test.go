package raft

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus/leader"

	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
)

func sampleMessage() *raftpb.Message {
	r := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 2}, Payload: []byte("payload")}
	return &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(5)), Index: new(uint64(7)), LogTerm: new(uint64(4)),
		Entries: []*raftpb.Entry{
			{Type: raftpb.EntryNormal.Enum(), Index: new(uint64(8)), Term: new(uint64(5))},
			{Type: raftpb.EntryNormal.Enum(), Index: new(uint64(9)), Term: new(uint64(5)), Data: leader.AppendGroup(nil, 99, r)},
		},
	}
}

// frameHeaderBytes is the size of a frame without messages (package leader).
const frameHeaderBytes = 98

// frameOf returns the frame in which the sender of a message would send it.
func frameOf(seg consensus.Segment, m *raftpb.Message) []byte {
	sender := leader.NewNode(seg, nil, leader.Options{Self: m.GetFrom()}, 1, nil)
	sender.Begin(leader.Inputs{Now: time.UnixMilli(1_700_000_000_000)})
	sender.Post(sender.Peer(m.GetTo()), wire{m})
	return sender.Send(0, false)[0].Data
}

// messagesOf returns the raft messages in a frame, and descriptions of all its messages.
func messagesOf(t *testing.T, frame []byte) (ms []*raftpb.Message, texts []string) {
	for rest := frame[frameHeaderBytes:]; len(rest) > 0; {
		kind, body := rest[0], rest[5:5+binary.BigEndian.Uint32(rest[1:])]
		rest = rest[5+len(body):]
		switch kind {
		case 1:
			m, err := decodeMessage(body)
			require.NoError(t, err)
			ms, texts = append(ms, m), append(texts, describe(m))
		case 2:
			r, err := consensus.DecodeRecord(body)
			require.NoError(t, err)
			texts = append(texts, fmt.Sprintf("append %d.%d", r.ID.Session, r.ID.Seq))
		default:
			texts = append(texts, fmt.Sprintf("refuse %x", body))
		}
	}
	return ms, texts
}

// transfers reports whether a frame hands over the lead.
func transfers(t *testing.T, frame []byte) bool {
	ms, _ := messagesOf(t, frame)
	return slices.ContainsFunc(ms, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgTimeoutNow })
}

// FuzzMessage: no message makes the decoder panic, and a decoded message can be encoded again.
func FuzzMessage(f *testing.F) {
	f.Add(wire{sampleMessage()}.Encode(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := decodeMessage(b); err == nil {
			again, err := decodeMessage(wire{m}.Encode(nil))
			require.NoError(t, err)
			require.True(t, proto.Equal(m, again))
		}
	})
}

func TestRefusedMessages(t *testing.T) {
	for name, change := range map[string]func(*raftpb.Message){
		"local type":        func(m *raftpb.Message) { m.Type = raftpb.MsgHup.Enum() },
		"storage type":      func(m *raftpb.Message) { m.Type = raftpb.MsgStorageAppend.Enum() },
		"proposal":          func(m *raftpb.Message) { m.Type = raftpb.MsgProp.Enum() },
		"transfer":          func(m *raftpb.Message) { m.Type = raftpb.MsgTransferLeader.Enum() },
		"responses":         func(m *raftpb.Message) { m.Responses = []*raftpb.Message{{}} },
		"config change":     func(m *raftpb.Message) { m.Entries[1].Type = raftpb.EntryConfChangeV2.Enum() },
		"gap":               func(m *raftpb.Message) { m.Entries[1].Index = new(uint64(10)) },
		"term goes back":    func(m *raftpb.Message) { m.Entries[1].Term = new(uint64(4)) },
		"term to come":      func(m *raftpb.Message) { m.Entries[1].Term = new(uint64(6)) },
		"unknown group":     func(m *raftpb.Message) { m.Entries[1].Data[0] = 77 },
		"heartbeat and all": func(m *raftpb.Message) { m.Type, m.Snapshot = raftpb.MsgHeartbeat.Enum(), &raftpb.Snapshot{} },
	} {
		m := sampleMessage()
		require.NoError(t, validRaft(m))
		change(m)
		require.ErrorIs(t, validRaft(m), consensus.ErrInvalid, name)
	}
}

func FuzzPlace(f *testing.F) {
	f.Add(place{next: 7}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := decodePlace(b)
		if err == nil && !bytes.Equal(b, p.encode()) {
			t.Fatalf("%x has another encoding", b)
		}
	})
}

func FuzzSlot(f *testing.F) {
	f.Add([]byte("01234567\x00data"))
	f.Add(ref{3, 4, 5, 6}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		e, became, err := decodeSlot(3, b)
		switch {
		case err != nil || became == ref{}:
		case len(e.GetData()) > 0:
			t.Fatal("a reference with data")
		default:
			require.Equal(t, b, became.encode(), "two encodings of one reference")
		}
	})
}
