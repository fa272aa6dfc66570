package peer

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
)

// FuzzFrames decodes and takes a member's message. Only frames from that member to this node in
// this epoch may be delivered.
func FuzzFrames(f *testing.F) {
	seg := consensus.Segment{Identity: identity(1)}
	for id := uint64(1); id <= 3; id++ {
		seg.Spec.Members = append(seg.Spec.Members, consensus.Member{ID: id, NodeKey: publicOf(id)})
	}
	directory := NewDirectory()
	directory.Set(View{Segments: []consensus.Segment{seg}})
	node, err := Listen(Options{Key: testKey(1), Network: testNetwork, Roster: directory, Address: "127.0.0.1:0", MaxFrameBytes: 64})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, node.Close()) })
	m := &channel{mesh: &mesh{identity: seg.Identity, keys: map[uint64]publicKey{}}, node: node, self: 1}
	for _, member := range seg.Spec.Members {
		m.keys[member.ID] = publicKey(member.NodeKey)
	}
	node.mu.joined[seg.Identity] = m

	add := func(frames ...*peerpb.Frame) {
		b, err := proto.Marshal(&peerpb.Frames{Frames: frames})
		require.NoError(f, err)
		f.Add(b)
	}
	add(&peerpb.Frame{Epoch: seg.Identity[:], From: 2, To: 1, Frame: []byte("good")}, &peerpb.Frame{Epoch: seg.Identity[:], From: 3, To: 1})
	add(&peerpb.Frame{Epoch: seg.Identity[:31], From: 2, To: 1})
	add(&peerpb.Frame{Epoch: make([]byte, 32), From: 2, To: 1}, &peerpb.Frame{Epoch: seg.Identity[:], To: 1, Frame: make([]byte, 65)})
	f.Add([]byte{0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f})
	rights := directory.Rights(publicOf(2))
	f.Fuzz(func(t *testing.T, b []byte) {
		frames := &peerpb.Frames{}
		if proto.Unmarshal(b, frames) != nil {
			return
		}
		var want, got [][]byte
		for _, frame := range frames.GetFrames() {
			if len(frame.GetEpoch()) != 32 {
				break // the stream ends here
			}
			if bytes.Equal(frame.GetEpoch(), seg.Identity[:]) && frame.GetFrom() == 2 && frame.GetTo() == 1 && len(frame.GetFrame()) <= 64 {
				want = append(want, frame.GetFrame())
			}
		}
		m.deliver = func(frame []byte) { got = append(got, frame) }
		s := &session{key: publicKey(publicOf(2))}
		s.rights.Store(&rights)
		err := node.take(s, frames)
		if err != nil && !errors.Is(err, consensus.ErrInvalid) {
			t.Fatal(err)
		}
		if len(want) != len(got) {
			t.Fatalf("delivered %d frames, want %d", len(got), len(want))
		}
		for i := range want {
			if !bytes.Equal(want[i], got[i]) {
				t.Fatalf("frame %d is %q, want %q", i, got[i], want[i])
			}
		}
	})
}

// FuzzEntries decodes an answer: what comes out is dense, in bounds, and encodes to what came in.
func FuzzEntries(f *testing.F) {
	e := consensus.Entry{LSN: 5, Epoch: 1, UnixMilli: 7, Record: record(1)}
	next := e
	next.LSN = 6
	b, err := proto.Marshal(encodeEntries([]consensus.Entry{e, next}))
	require.NoError(f, err)
	f.Add(b, uint64(5), uint64(7))
	f.Add(b, uint64(5), uint64(6))
	f.Add(b, uint64(4), uint64(0))
	f.Add([]byte{}, uint64(1), uint64(2))
	f.Fuzz(func(t *testing.T, b []byte, from, end uint64) {
		in := &peerpb.Entries{}
		if proto.Unmarshal(b, in) != nil {
			return
		}
		entries, err := decodeEntries(in, consensus.LSN(from), consensus.LSN(end))
		if err != nil {
			return
		}
		if len(entries) == 0 {
			t.Fatal("no entries and no error")
		}
		for i, e := range entries {
			if e.LSN != consensus.LSN(from)+consensus.LSN(i) || end != 0 && e.LSN >= consensus.LSN(end) {
				t.Fatalf("entry %d in the place of %d, end %d", e.LSN, from+uint64(i), end)
			}
		}
		if again := encodeEntries(entries); !proto.Equal(again, &peerpb.Entries{Entries: in.GetEntries()}) {
			t.Fatal("does not encode to what was decoded")
		}
	})
}

// FuzzFailure reads the detail of an error.
func FuzzFailure(f *testing.F) {
	for _, w := range wire {
		b, err := proto.Marshal(&peerpb.Failure{Kinds: []peerpb.Failure_Kind{w.kind, w.kind}, Lsn: 3})
		require.NoError(f, err)
		f.Add(b)
	}
	f.Add([]byte{0x08, 0x63}) // a kind of the future
	f.Fuzz(func(t *testing.T, b []byte) {
		failure := &peerpb.Failure{}
		if proto.Unmarshal(b, failure) != nil {
			return
		}
		kinds := kindsOf(failure, "text")
		if len(kinds) > len(wire) {
			t.Fatalf("%d kinds of %d", len(kinds), len(wire))
		}
		for _, kind := range kinds {
			if kind == nil || kind.Error() == "" {
				t.Fatalf("kind %v", kind)
			}
		}
	})
}

// FuzzStream: whatever arrives on a stream, each message is whole, within its limit, and followed
// by the next one.
func FuzzStream(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x03abc\x00\x00\x00\x00\x00\x00\x00\x01x"), uint16(4))
	f.Add([]byte("\x00\x00\x00\x03ab"), uint16(200))
	f.Add([]byte("\xff\xff\xff\xffabcdefgh"), uint16(1))
	f.Fuzz(func(t *testing.T, b []byte, most uint16) {
		s := &stream{in: bufio.NewReaderSize(bytes.NewReader(b), 16)}
		for rest := b; ; {
			m, err := s.receive(int(most))
			if err != nil {
				if len(rest) >= lengthBytes && !errors.Is(err, consensus.ErrTooLarge) && len(rest)-lengthBytes >= int(binary.BigEndian.Uint32(rest)) {
					t.Fatalf("%q has a message, but: %v", rest, err)
				}
				return
			}
			size := int(binary.BigEndian.Uint32(rest))
			if size > int(most) || !bytes.Equal(m, rest[lengthBytes:][:size]) {
				t.Fatalf("%q of %q", m, rest)
			}
			rest = rest[lengthBytes+size:]
		}
	})
}
