// Package wire encodes and decodes the fields of the log's binary formats, which packages consensus and
// store draw. All integers are big endian. A field of variable length is preceded by its length in
// four bytes.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Package consensus publishes and documents these errors.
var (
	ErrInvalid = errors.New("invalid")
	ErrVersion = errors.New("other version")
)

// CheckVersion is consensus.CheckVersion.
func CheckVersion(what string, found, own uint32) error {
	if found == own {
		return nil
	}
	return fmt.Errorf("%w: %s has version %d, and this program has version %d", ErrVersion, what, found, own)
}

// A Writer appends fields to its buffer.
type Writer struct{ Buf []byte }

// Uint8 appends one byte.
func (w *Writer) Uint8(v byte) { w.Buf = append(w.Buf, v) }

// Uint32 appends four bytes.
func (w *Writer) Uint32(v uint32) { w.Buf = binary.BigEndian.AppendUint32(w.Buf, v) }

// Uint64 appends eight bytes.
func (w *Writer) Uint64(v uint64) { w.Buf = binary.BigEndian.AppendUint64(w.Buf, v) }

// Fixed appends v without its length.
func (w *Writer) Fixed(v []byte) { w.Buf = append(w.Buf, v...) }

// Bytes appends v after its length.
func (w *Writer) Bytes(v []byte) { w.Uint32(uint32(len(v))); w.Buf = append(w.Buf, v...) }

// Text appends v after its length.
func (w *Writer) Text(v string) { w.Uint32(uint32(len(v))); w.Buf = append(w.Buf, v...) }

// A Reader keeps its first error and returns zeros from then on, so that decoders need no error
// checks between fields.
type Reader struct {
	Rest []byte
	Err  error
}

// Fail sets Err to an ErrInvalid with a reason, unless an earlier field has failed.
func (r *Reader) Fail(format string, args ...any) {
	if r.Err == nil {
		r.Err = fmt.Errorf("%w: "+format, append([]any{ErrInvalid}, args...)...)
	}
	r.Rest = nil
}

// Version reads the first byte of a format. Another version than own is an ErrVersion too.
func (r *Reader) Version(own byte) {
	if err := CheckVersion("its format", uint32(r.Uint8()), uint32(own)); err != nil {
		r.Fail("%w", err)
	}
}

// Take returns the next n bytes, which point into the input.
func (r *Reader) Take(n int) []byte {
	if r.Err != nil || n > len(r.Rest) {
		r.Fail("%d bytes wanted, %d left", n, len(r.Rest))
		return nil
	}
	v := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return v
}

// Uint8 reads one byte.
func (r *Reader) Uint8() byte {
	if v := r.Take(1); v != nil {
		return v[0]
	}
	return 0
}

// Uint32 reads four bytes.
func (r *Reader) Uint32() uint32 {
	if v := r.Take(4); v != nil {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}

// Uint64 reads eight bytes.
func (r *Reader) Uint64() uint64 {
	if v := r.Take(8); v != nil {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

// Digest reads a hash.
func (r *Reader) Digest() (d [32]byte) {
	copy(d[:], r.Take(len(d)))
	return d
}

// Count reads the number of elements that follow, each of at least min bytes. It fails if fewer
// bytes are left, so that a wrong count cannot make the decoder allocate.
func (r *Reader) Count(min int) int {
	n := r.Uint32()
	if uint64(n)*uint64(min) > uint64(len(r.Rest)) {
		r.Fail("%d elements of at least %d bytes in %d bytes", n, min, len(r.Rest))
		return 0
	}
	return int(n)
}

// Bytes reads what Writer.Bytes wrote. The result points into the input.
func (r *Reader) Bytes() []byte { return r.Take(int(r.Uint32())) }

// Text reads what Writer.Text wrote.
func (r *Reader) Text() string { return string(r.Bytes()) }

// Owned returns a copy of bytes; nil if there are none.
func (r *Reader) Owned() []byte { return append([]byte(nil), r.Bytes()...) }

// End returns the first error. Bytes left over are an error too.
func (r *Reader) End() error {
	if r.Err == nil && len(r.Rest) > 0 {
		r.Fail("%d bytes left over", len(r.Rest))
	}
	return r.Err
}
