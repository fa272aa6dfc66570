package audit

import (
	"encoding/binary"
	"hash/crc32"
	"iter"

	"github.com/golang/snappy"

	"ledgerd/consensus"
)

// A frame is a CRC-32 of its other bytes, a header, and a block of Snappy with rows. A row has only the texts
// that differ from the row before it. Its numbers are uvarints:
//
//	one bit for each such text │ rise of the LSN │ rise of the time │ length │ text │ length │ text │ …
//
// A file's extension has the version of this format.
type frame struct {
	header
	block []byte
}

const extension = ".v1"

// A header is stored big-endian.
type header struct {
	Bytes          uint32        // of the block
	After, Through consensus.LSN // the frame covers (After, Through]
	Recovery       uint64        // the count of the last recovery that the node knew
	UnixMilli      uint64        // of the last row; 0: there is none
}

// The texts of a row. The first seven change most often, and their bits fit into one byte.
const (
	textResource = iota
	textEnd
	textKind
	textOutcome
	textClient
	textNode
	textNodeOrganisation
	textOrganisation
	textObserver
	textUncertain // not empty: true
	textSegment   // see segmentMark
	texts
)

type row struct {
	lsn       consensus.LSN
	unixMilli uint64
	text      [texts]string
}

// segmentMark tells a segment from the segments of other timelines with the same LSNs.
func segmentMark(s *consensus.Segment) string { return string(s.Identity[:6]) }

func (r *row) appendTo(b []byte, before *row) []byte {
	var changed uint64
	for i := range r.text {
		if r.text[i] != before.text[i] {
			changed |= 1 << i
		}
	}
	for _, n := range [...]uint64{changed, uint64(r.lsn - before.lsn), r.unixMilli - before.unixMilli} {
		b = binary.AppendUvarint(b, n)
	}
	for i := 0; changed != 0; i, changed = i+1, changed>>1 {
		if changed&1 != 0 {
			b = append(binary.AppendUvarint(b, uint64(len(r.text[i]))), r.text[i]...)
		}
	}
	return b
}

// rows yields the rows from the oldest on. Each is valid until the next.
func (f frame) rows() iter.Seq[*row] {
	return func(yield func(*row) bool) {
		b, _ := snappy.Decode(nil, f.block) // the checksum was right
		number := func() uint64 {
			value, n := binary.Uvarint(b)
			b = b[min(max(n, 1), len(b)):]
			return value
		}
		for r := new(row); len(b) > 0; {
			changed := number()
			r.lsn += consensus.LSN(number())
			r.unixMilli += number()
			for i := range r.text {
				if changed&(1<<i) != 0 {
					n := number()
					n = min(n, uint64(len(b)))
					r.text[i], b = string(b[:n]), b[n:]
				}
			}
			if !yield(r) {
				return
			}
		}
	}
}

func appendFrame(b []byte, h header, rows []byte) []byte {
	block, start := snappy.Encode(nil, rows), len(b)
	h.Bytes = uint32(len(block))
	b, _ = binary.Append(append(b, 0, 0, 0, 0), binary.BigEndian, h) // a header has a fixed size
	b = append(b, block...)
	binary.BigEndian.PutUint32(b[start:], crc32.ChecksumIEEE(b[start+crc32.Size:]))
	return b
}

// framesIn returns the sound frames of a file. A damaged length hides the frames after it.
func framesIn(b []byte) (sound []frame) {
	for len(b) > crc32.Size {
		var h header
		sum, rest := binary.BigEndian.Uint32(b), b[crc32.Size:]
		n, err := binary.Decode(rest, binary.BigEndian, &h)
		end := n + int(h.Bytes)
		if err != nil || end > len(rest) {
			break
		}
		if b = rest[end:]; sum == crc32.ChecksumIEEE(rest[:end]) {
			sound = append(sound, frame{h, rest[n:end]})
		}
	}
	return sound
}
