package txpool

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"

	"ledgerd/consensus"
)

// The file of the journal, version 1. Numbers are big endian.
//
//	header   "ledgerd pool\n" | version 4 | salt 4 | CRC-32C of the header so far 4
//	frame    CRC-32C 4 | length of the record 4 | durable 8 | record
//
//	record   1 | stamp 8 | sender 20 | transaction (EIP-2718)     accepted
//	         2 | hash 32                                          gone
//	         3 | stamp 8 | hash 32                                this node's vote to drop it
//
// The checksum of a frame covers the rest of the frame. It starts with the salt, so that the data
// of a transaction cannot pass for a frame. durable is the length of the file that was synced when
// the frame was written.
//
// A crash cuts the last frame. A power failure may also leave sectors of zeros between frames, but
// only after the durable part. Every other bad frame is damage if it is whole, or if a good one follows.
const (
	journalMagic   = "ledgerd pool\n"
	journalVersion = 1
	headerBytes    = len(journalMagic) + 12
	frameBytes     = 16
	sectorBytes    = 512
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A salt is the random start of the checksums in one file.
type salt uint32

// newHeader returns the beginning of a new file.
func newHeader() ([]byte, salt) {
	s := rand.Uint32()
	b := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte(journalMagic), journalVersion), s)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), salt(s)
}

// appendFrame appends the frame of a record.
func (s salt) appendFrame(b []byte, r record, durable int64) []byte {
	at := len(b)
	b = r.appendTo(append(b, make([]byte, frameBytes)...))
	binary.BigEndian.PutUint32(b[at+4:], uint32(len(b)-at-frameBytes))
	binary.BigEndian.PutUint64(b[at+8:], uint64(durable))
	binary.BigEndian.PutUint32(b[at:], crc32.Update(uint32(s), castagnoli, b[at+4:]))
	return b
}

// frameAt returns the record of the frame at an offset, or nil if there is no good frame.
func (s salt) frameAt(file []byte, at int) (record []byte, durable uint64) {
	b := file[at:]
	if len(b) < frameBytes {
		return nil, 0
	}
	length, durable := uint64(binary.BigEndian.Uint32(b[4:])), binary.BigEndian.Uint64(b[8:])
	if length == 0 || length > uint64(len(b)-frameBytes) || durable > uint64(at) ||
		crc32.Update(uint32(s), castagnoli, b[4:frameBytes+length]) != binary.BigEndian.Uint32(b) {
		return nil, 0
	}
	return b[frameBytes : frameBytes+length], durable
}

// parseJournal returns the records of a file, and the number of bytes in a cut tail. Errors:
// consensus.ErrCorrupt, consensus.ErrVersion.
func parseJournal(file []byte) (records [][]byte, cut int, err error) {
	if len(file) < headerBytes || !bytes.HasPrefix(file, []byte(journalMagic)) ||
		crc32.Checksum(file[:headerBytes-4], castagnoli) != binary.BigEndian.Uint32(file[headerBytes-4:]) {
		return nil, 0, fmt.Errorf("%w: the header is damaged", consensus.ErrCorrupt)
	}
	if err := consensus.CheckVersion("the format", binary.BigEndian.Uint32(file[len(journalMagic):]), journalVersion); err != nil {
		return nil, 0, err
	}
	s, at := salt(binary.BigEndian.Uint32(file[len(journalMagic)+4:])), headerBytes
	for r, _ := s.frameAt(file, at); r != nil; r, _ = s.frameAt(file, at) {
		records, at = append(records, r), at+frameBytes+len(r)
	}
	if s.damagedAt(file, at) {
		return nil, 0, fmt.Errorf("%w: the record at byte %d is damaged, and good records follow", consensus.ErrCorrupt, at)
	}
	if isWhole(file, at) {
		return nil, 0, fmt.Errorf("%w: the last record, at byte %d, is damaged", consensus.ErrCorrupt, at)
	}
	return records, len(file) - at, nil
}

// isWhole reports whether the frame at an offset ends with the file, and has no unwritten sector.
func isWhole(file []byte, at int) bool {
	if len(file)-at <= frameBytes || int64(binary.BigEndian.Uint32(file[at+4:])) != int64(len(file)-at-frameBytes) {
		return false
	}
	return !hasZeroSector(append(slices.Clip(file), make([]byte, -len(file)&(sectorBytes-1))...), at)
}

// damagedAt reports whether the first bad frame is damage, and not the beginning of a cut tail.
func (s salt) damagedAt(file []byte, bad int) bool {
	unwritten := false
	for at := bad + 1; at < len(file); at++ {
		r, durable := s.frameAt(file, at)
		if r == nil {
			continue
		}
		if unwritten = unwritten || hasZeroSector(file[:at], bad); !unwritten || durable > uint64(bad) {
			return true
		}
		at += frameBytes + len(r) - 1
	}
	return false
}

// hasZeroSector reports whether a sector has only zeros from an offset on.
func hasZeroSector(file []byte, from int) bool {
	for end := (from/sectorBytes + 1) * sectorBytes; end <= len(file); from, end = end, end+sectorBytes {
		if len(bytes.TrimLeft(file[from:end], "\x00")) == 0 {
			return true
		}
	}
	return false
}
