package leader

import (
	"encoding/binary"
	"fmt"

	"ledgerd/consensus"
)

// The format is drawn in doc.go.
const (
	frameVersion     = 2
	frameHeaderBytes = 1 + 32 + 8*8 + 1
)

// Kinds of message in a frame.
const (
	kindEngine = 1
	kindAppend = 2
	kindRefuse = 3
)

// header is what a frame reports about its sender.
type header struct {
	identity  consensus.Digest
	from, to  uint64
	unixMilli uint64
	sent      uint64
	echo      uint64
	held      uint64
	applied   uint64
	lag       uint64
	hangs     bool
}

func (h header) append(dst []byte) []byte {
	dst = append(dst, frameVersion)
	dst = append(dst, h.identity[:]...)
	for _, v := range [...]uint64{h.from, h.to, h.unixMilli, h.sent, h.echo, h.held, h.applied, h.lag} {
		dst = binary.BigEndian.AppendUint64(dst, v)
	}
	if h.hangs {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// decodeHeader decodes the header of a frame. body holds the messages, not decoded. The error is
// ErrInvalid.
func decodeHeader(b []byte) (h header, body []byte, err error) {
	switch {
	case len(b) < frameHeaderBytes:
		return header{}, nil, fmt.Errorf("%w: frame of %d bytes", consensus.ErrInvalid, len(b))
	case b[0] != frameVersion:
		return header{}, nil, fmt.Errorf("%w: frame of version %d, want %d", consensus.ErrInvalid, b[0], frameVersion)
	}
	h.identity = consensus.Digest(b[1:33])
	for i, v := range [...]*uint64{&h.from, &h.to, &h.unixMilli, &h.sent, &h.echo, &h.held, &h.applied, &h.lag} {
		*v = binary.BigEndian.Uint64(b[33+8*i:])
	}
	switch b[frameHeaderBytes-1] {
	case 0:
	case 1:
		h.hangs = true
	default:
		return header{}, nil, fmt.Errorf("%w: frame with the flags %x", consensus.ErrInvalid, b[frameHeaderBytes-1])
	}
	return h, b[frameHeaderBytes:], nil
}

// A message is one message of a frame. Its kind decides which field is set.
type message struct {
	kind   byte
	engine Message
	record consensus.Record
	key    consensus.RecordKey
}

// A Message is a message of the engine's own.
type Message interface {
	// Encode appends the message's encoding to dst.
	Encode(dst []byte) []byte
}

// encoded is a Message as it was received.
type encoded []byte

func (e encoded) Encode(dst []byte) []byte { return append(dst, e...) }

// append appends the message to a frame.
func (m message) append(dst []byte) []byte {
	dst = append(dst, m.kind, 0, 0, 0, 0)
	start := len(dst)
	switch m.kind {
	case kindEngine:
		dst = m.engine.Encode(dst)
	case kindAppend:
		dst = consensus.AppendRecord(dst, m.record)
	case kindRefuse:
		dst = append(dst, m.key[:]...)
	default:
		panic(fmt.Sprintf("leader: message of kind %d", m.kind))
	}
	binary.BigEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
	return dst
}

// decodeMessages decodes the messages of a frame. Records point into b. The error is ErrInvalid or
// ErrTooLarge.
func decodeMessages(b []byte) ([]message, error) {
	var ms []message
	for len(b) > 0 {
		if len(b) < 5 {
			return nil, fmt.Errorf("%w: %d bytes at the end of a frame", consensus.ErrInvalid, len(b))
		}
		kind, n := b[0], binary.BigEndian.Uint32(b[1:])
		if uint64(n) > uint64(len(b)-5) {
			return nil, fmt.Errorf("%w: message of %d bytes in a frame with %d left", consensus.ErrInvalid, n, len(b)-5)
		}
		m, err := decodeMessage(kind, b[5:5+n:5+n])
		if err != nil {
			return nil, err
		}
		ms = append(ms, m)
		b = b[5+n:]
	}
	return ms, nil
}

func decodeMessage(kind byte, b []byte) (m message, err error) {
	switch m.kind = kind; {
	case kind == kindEngine:
		m.engine = encoded(b)
	case kind == kindAppend:
		m.record, err = consensus.DecodeRecord(b)
	case kind == kindRefuse && len(b) == len(m.key):
		m.key = consensus.RecordKey(b)
	default:
		err = fmt.Errorf("%w: message of kind %d and %d bytes", consensus.ErrInvalid, kind, len(b))
	}
	return m, err
}
