package hosted

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// The format is drawn in doc.go.
const (
	frameVersion = 1
	signTag      = "ledgerd/frame/1\x00"
)

// A point is the end of a log.
type point struct {
	Next   consensus.LSN // the first LSN that the log lacks
	Digest consensus.Digest
}

func pointOf(p store.Position) point { return point{p.Next, p.Digest} }

// A header is the fixed part of a frame.
type header struct {
	Version       uint8
	Cursor              // of the frame
	Before, After point // the log without the frame, and with it
	Writer        uint64
}

var headerBytes = binary.Size(header{})

// A frame is a write to the backing store. A frame without items is a fence.
type frame struct {
	header
	items []store.Item
	raw   []byte
}

// end returns the cursor of the next frame.
func (f *frame) end() Cursor { return Cursor{f.Position + 1, f.Bytes + uint64(len(f.raw))} }

func signed(seg consensus.Segment, body []byte) []byte {
	hash := sha256.Sum256(body)
	return slices.Concat([]byte(signTag), seg.Network[:], seg.Identity[:], hash[:])
}

// sign sets raw.
func (f *frame) sign(seg consensus.Segment, key ed25519.PrivateKey) {
	size := headerBytes + ed25519.SignatureSize
	for _, item := range f.items {
		size += item.Record.Size() + 4
	}
	f.Version = frameVersion
	b, _ := binary.Append(make([]byte, 0, size+64), binary.BigEndian, f.header) // never fails for numbers
	var group []consensus.Record
	for _, item := range f.items {
		if group = append(group, item.Record); !item.More {
			start := len(b) + 4
			b, group = leader.AppendGroup(append(b, 0, 0, 0, 0), item.UnixMilli, group...), group[:0]
			binary.BigEndian.PutUint32(b[start-4:], uint32(len(b)-start))
		}
	}
	f.raw = append(b, ed25519.Sign(key, signed(seg, b))...)
}

// errBadFrame means that the backing store has something at a position that no member has written there.
var errBadFrame = errors.New("the log goes on when the backing store has the right frame, or none")

// errFenced means that a recovery has ended the segment.
var errFenced = errors.New("a recovery has fenced the backing store; apply that recovery, or start a node that has")

// decodeFrame checks and decodes the frame at a position. The items share its memory.
func decodeFrame(seg consensus.Segment, position uint64, raw []byte) (*frame, error) {
	f := &frame{raw: raw}
	if err := f.decode(seg, position); err != nil {
		return nil, fmt.Errorf("frame %d %v; %w", position, err, errBadFrame)
	}
	return f, nil
}

func (f *frame) decode(seg consensus.Segment, position uint64) error {
	end := len(f.raw) - ed25519.SignatureSize
	if end < headerBytes || len(f.raw) > MaxFrameBytes {
		return fmt.Errorf("has %d bytes, which no frame has", len(f.raw))
	}
	_, _ = binary.Decode(f.raw, binary.BigEndian, &f.header) // the length is checked
	writer, named := seg.Spec.MemberByID(f.Writer)
	switch {
	case f.Version != frameVersion:
		return fmt.Errorf("has the version %d, want %d", f.Version, frameVersion)
	case !named || len(writer.NodeKey) == 0 || !ed25519.Verify(writer.NodeKey, signed(seg, f.raw[:end]), f.raw[end:]):
		return errors.New("is damaged, or no member has signed it for this epoch and network")
	case f.Position != position:
		return fmt.Errorf("was written for the position %d", f.Position)
	}
	for rest := f.raw[headerBytes:end]; len(rest) > 0; {
		if len(rest) < 4 || uint64(binary.BigEndian.Uint32(rest)) > uint64(len(rest)-4) {
			return errors.New("has a group that is cut off")
		}
		size := 4 + int(binary.BigEndian.Uint32(rest))
		group, err := leader.DecodeGroup(rest[4:size])
		if err != nil {
			return fmt.Errorf("is malformed: %v", err)
		}
		f.items, rest = append(f.items, group...), rest[size:]
	}
	return nil
}

// forked returns the error for a frame that does not fit this node's log.
func forked(position uint64, at point) error {
	return fmt.Errorf("%w: frame %d belongs to another history than this node's log, which ends at lsn %d", ErrLost, position, at.Next-1)
}

// after returns the items of f that follow a log. The log may end within the frame, because snapshots
// and observers know only groups. The caller then verifies the result against f.After. first is the
// position of Bounds.First.
func (f *frame) after(at point, first uint64, replica *store.Replica) ([]store.Item, error) {
	switch {
	case len(f.items) == 0:
		return nil, errFenced
	case f.Before == at:
		return f.items, nil
	case f.Before.Next > at.Next && f.Position == first && first > 0:
		return nil, fmt.Errorf("the frames before lsn %d: %w; only other members have them", f.Before.Next, consensus.ErrTrimmed)
	case f.Before.Next < at.Next && at.Next < f.After.Next && at == pointOf(replica.Position()):
		last, err := replica.LastKey()
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(f.items, func(item store.Item) bool { return item.Record.Key() == last }); i >= 0 {
			return f.items[i+1:], nil
		}
	}
	return nil, forked(f.Position, at)
}

// reach returns the end of a log after some verdicts.
func reach(from point, verdicts []store.Verdict) point {
	for _, v := range slices.Backward(verdicts) {
		if v.Kind == store.Data {
			return point{v.LSN + 1, v.Entry.Digest}
		}
	}
	return from
}
