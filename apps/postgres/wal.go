package postgres

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// A position is an offset in the WAL. PostgreSQL calls it an LSN, which here means a position in the
// shared log.
type position uint64

// String returns PostgreSQL's notation.
func (p position) String() string { return fmt.Sprintf("%X/%X", uint64(p)>>32, uint32(p)) }

func parsePosition(text string) (position, error) {
	var high, low uint32
	if _, err := fmt.Sscanf(text, "%X/%X", &high, &low); err != nil {
		return 0, fmt.Errorf("position %q in the WAL: %w", text, err)
	}
	return position(high)<<32 | position(low), nil
}

// segment returns the start of the WAL file that has p.
func (p position) segment() position { return p - p%segmentBytes }

// The layout of the WAL on 64-bit little-endian machines (access/xlog_internal.h and xlogrecord.h).
// Records are aligned to 8 bytes, and continue after the header of the next page. A record begins:
//
//	length 4 | transaction 4 | previous record 8 | info 1 | resource manager 1 | 2 | CRC-32C 4
const (
	segmentBytes       = 16 << 20
	pageBytes          = 8 << 10
	pageHeaderBytes    = 24
	segmentHeaderBytes = 40 // the header of a segment's first page
	recordHeaderBytes  = 24
	infoOffset         = 16
	managerOffset      = 17
	checksumOffset     = 20
	infoSwitch         = 0x40 // with resource manager 0: the rest of the segment is padding
)

var (
	errNotWAL  = errors.New("the bytes are not valid WAL")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A scanner finds the ends of records in a stream of WAL, and checks their checksums. It keeps
// nothing of a record but the header. Its fields are exported for encoding/binary.
type scanner struct {
	End   position // of the bytes so far
	Whole position // the end of the last whole record. Invariant: Whole <= End

	// The record after Whole.
	Header   [recordHeaderBytes]byte
	Read     uint64 // its bytes so far, without the headers of pages
	Checksum uint32 // of its bytes after the header
}

// scannerAt returns a scanner for a stream that begins with a record, or with a segment.
func scannerAt(p position) scanner { return scanner{End: p, Whole: p} }

// scan takes the bytes at End. After errNotWAL, the scanner must not be used.
func (s *scanner) scan(wal []byte) error { return s.read(wal, nil) }

// read is scan, and gives visit each part of a record after its header, with its offset there. visit may be nil.
func (s *scanner) read(wal []byte, visit func(header []byte, offset int, part []byte)) error {
	for len(wal) > 0 {
		inPage, header := int(s.End%pageBytes), pageHeaderBytes
		if s.End%segmentBytes < pageBytes {
			header = segmentHeaderBytes
		}
		n := min(len(wal), pageBytes-inPage)
		if inPage < header {
			n = min(n, header-inPage)
		} else {
			at := s.Read
			if n = s.take(wal[:n]); visit != nil && at >= recordHeaderBytes && at < s.length() {
				visit(s.Header[:], int(at-recordHeaderBytes), wal[:n])
			}
		}
		s.End, wal = s.End+position(n), wal[n:]
		if err := s.endRecord(); err != nil {
			return fmt.Errorf("%w: the record at %v %w", errNotWAL, s.Whole, err)
		}
	}
	return nil
}

func (s *scanner) length() uint64  { return uint64(binary.LittleEndian.Uint32(s.Header[:])) }
func (s *scanner) aligned() uint64 { return (s.length() + 7) &^ 7 }

// inPadding reports whether a switch of the WAL file has been read, but not the rest of its segment.
func (s *scanner) inPadding() bool {
	return s.Read >= max(recordHeaderBytes, s.aligned()) && s.Header[managerOffset] == 0 && s.Header[infoOffset]&0xF0 == infoSwitch && s.End%segmentBytes != 0
}

// xid returns the transaction of the record at End, or 0.
func (s *scanner) xid() uint32 { return binary.LittleEndian.Uint32(s.Header[4:]) }

// take reads the next part of the current record from the bytes of one page, and returns its size.
func (s *scanner) take(wal []byte) int {
	n := uint64(len(wal))
	switch {
	case s.Read < recordHeaderBytes:
		n = uint64(copy(s.Header[s.Read:], wal))
	case s.Read < s.length():
		n = min(n, s.length()-s.Read)
		s.Checksum = crc32.Update(s.Checksum, castagnoli, wal[:n])
	case s.Read < s.aligned():
		n = min(n, s.aligned()-s.Read)
	}
	s.Read += n
	return int(n)
}

// endRecord moves Whole if the current record has ended.
func (s *scanner) endRecord() error {
	switch {
	case s.Read < recordHeaderBytes || s.Read < s.aligned():
		return nil
	case s.length() < recordHeaderBytes:
		return fmt.Errorf("has a length of %d", s.length())
	case crc32.Update(s.Checksum, castagnoli, s.Header[:checksumOffset]) != binary.LittleEndian.Uint32(s.Header[checksumOffset:]):
		return errors.New("has a wrong checksum")
	case s.inPadding():
		return nil
	}
	*s = scannerAt(s.End)
	return nil
}
