package blockfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/rlp"
	"github.com/klauspost/compress/zstd"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

const (
	// MaxBytes bounds the sum of Block.Size in a file. The rest is for the overhead of incompressible blocks.
	MaxBytes = filestore.MaxBytes - 1<<20
	// MaxBlocks bounds the blocks in a file.
	MaxBlocks = 1 << 14

	magic      = "ldgblk1\n"
	frameBytes = 64 << 10
	maxFrames  = MaxBytes/frameBytes + 1
)

// A Block has the body and the receipts of a block in RLP.
type Block struct{ Body, Receipts []byte }

// Size returns the bytes of b without compression.
func (b Block) Size() int { return len(b.Body) + len(b.Receipts) }

// A Start is the place of a file in its chain.
type Start struct {
	First    uint64           // the number of its first block
	Previous consensus.Digest // the hash of the file before it
}

func (s Start) encode() []byte {
	return append(binary.BigEndian.AppendUint64([]byte(magic), s.First), s.Previous[:]...)
}

// A row describes a frame.
type row struct{ Blocks, Length, Plain, Checksum uint32 }

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// The options are valid, and both coders may be used concurrently.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20), zstd.WithEncoderCRC(false))
		return e
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecoderMaxMemory(MaxBytes), zstd.WithDecodeAllCapLimit(true))
		return d
	})
)

// A Writer makes a file in memory. The zero value has no blocks.
type Writer struct {
	rows   []row
	frames []byte
	plain  []byte // of the next frame
	blocks uint32 // in plain
}

// Add adds the next block. The caller observes MaxBytes and MaxBlocks.
func (w *Writer) Add(b Block) {
	w.plain, w.blocks = append(append(w.plain, b.Body...), b.Receipts...), w.blocks+1
	if len(w.plain) >= frameBytes {
		w.endFrame()
	}
}

func (w *Writer) endFrame() {
	at := len(w.frames)
	w.frames = encoder().EncodeAll(w.plain, w.frames)
	w.rows = append(w.rows, row{w.blocks, uint32(len(w.frames) - at), uint32(len(w.plain)), checksum(w.frames[at:])})
	w.plain, w.blocks = w.plain[:0], 0
}

// Finish returns the file.
func (w *Writer) Finish(s Start) []byte {
	if w.blocks > 0 {
		w.endFrame()
	}
	head := binary.BigEndian.AppendUint32(s.encode(), uint32(len(w.rows)))
	head, _ = binary.Append(head, binary.BigEndian, w.rows) // rows have a fixed size
	return slices.Concat(binary.BigEndian.AppendUint32(head, checksum(head)), w.frames)
}

func malformed(what string) error {
	return fmt.Errorf("%w: a file of blocks has a bad %s", consensus.ErrCorrupt, what)
}

// A place is a row with the sums of the rows before it.
type place struct {
	row
	first  uint64 // block
	offset int64  // in the file
}

// readTable reads all that precedes the frames.
func readTable(r *io.SectionReader) (s Start, places []place, err error) {
	const startLen, rowsAt, rowLen = len(magic) + 8 + 32, len(magic) + 8 + 32 + 4, 16
	head := make([]byte, rowsAt+maxFrames*rowLen+4) // a shorter file fails the comparison of its length
	if _, err := r.ReadAt(head[:min(r.Size(), int64(len(head)))], 0); err != nil {
		return s, nil, err
	}
	word := func(at int) uint32 { return binary.BigEndian.Uint32(head[at:]) }
	frames := int(word(startLen))
	end := rowsAt + frames*rowLen
	if !bytes.HasPrefix(head, []byte(magic)) || frames == 0 || frames > maxFrames || word(end) != checksum(head[:end]) {
		return s, nil, malformed("table")
	}
	s = Start{binary.BigEndian.Uint64(head[len(magic):]), consensus.Digest(head[len(magic)+8:])}
	next, plain := place{first: s.First, offset: int64(end + 4)}, 0
	for at := rowsAt; at < end; at += rowLen {
		next.row = row{word(at), word(at + 4), word(at + 8), word(at + 12)}
		places, plain = append(places, next), plain+int(next.Plain)
		next.first, next.offset = next.first+uint64(next.Blocks), next.offset+int64(next.Length)
	}
	if next.offset != r.Size() || plain > MaxBytes || next.first-s.First > MaxBlocks {
		return s, nil, malformed("length")
	}
	return s, places, nil
}

// A Frame has blocks that are compressed together.
type Frame struct {
	First  uint64 // the number of Blocks[0]
	Blocks []Block
	Size   int // of Blocks
}

// ReadFrame returns the frame with a block. Errors: consensus.ErrCorrupt, and r's.
func ReadFrame(r *io.SectionReader, number uint64) (Frame, error) {
	_, places, err := readTable(r)
	if err != nil {
		return Frame{}, err
	}
	for _, p := range places {
		if number-p.first < uint64(p.Blocks) {
			return p.read(r)
		}
	}
	return Frame{}, malformed("range")
}

func (p place) read(r *io.SectionReader) (Frame, error) {
	packed := make([]byte, p.Length)
	if _, err := r.ReadAt(packed, p.offset); err != nil {
		return Frame{}, err
	} else if checksum(packed) != p.Checksum {
		return Frame{}, malformed("checksum")
	}
	const slack = 16 // lets the decoder copy in larger steps
	plain, err := decoder().DecodeAll(packed, make([]byte, 0, p.Plain+slack))
	f, values := Frame{p.first, make([]Block, p.Blocks), len(plain)}, items{plain, &err}
	for i := range f.Blocks {
		f.Blocks[i] = Block{values.next(), values.next()}
	}
	if values.end(); err != nil || len(plain) != int(p.Plain) {
		return Frame{}, malformed("frame")
	}
	return f, nil
}

// items reads consecutive values of RLP without copying them. After an error, all values are empty.
type items struct {
	rest []byte
	err  *error // shared with the enclosing lists
}

func (s *items) more() bool { return len(s.rest) > 0 && *s.err == nil }

// next returns the encoding of the next value.
func (s *items) next() []byte {
	all := s.rest
	s.content(func(b []byte) (content, rest []byte, err error) {
		_, content, rest, err = rlp.Split(b)
		return content, rest, err
	})
	return slices.Clip(all[:len(all)-len(s.rest)])
}

func (s *items) list() items   { return items{s.content(rlp.SplitList), s.err} }
func (s *items) bytes() []byte { return s.content(rlp.SplitString) }

func (s *items) content(split func([]byte) (content, rest []byte, err error)) (content []byte) {
	if *s.err == nil {
		content, s.rest, *s.err = split(s.rest)
	}
	return content
}

// end fails if a value is left.
func (s *items) end() {
	if s.more() {
		*s.err = rlp.ErrMoreThanOneValue
	}
}
