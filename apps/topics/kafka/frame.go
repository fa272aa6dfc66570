package kafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/port"
)

// A request is a frame. Numbers are big-endian. Only flexible versions have tags (KIP-482):
//
//	length 4 | api key 2 | version 2 | correlation id 4 | length 2 | client id | tags | body
const (
	maxLoginBytes = 64 << 10  // of any frame, until the client has a right
	maxFrameBytes = 100 << 20 // socket.request.max.bytes
	maxItems      = 1 << 19   // in all lists of a request
	itemBytes     = 512       // of memory for an item: decoded, in a command, and in the answer
	// firstRead bounds a frame's initial buffer. The buffer doubles as the bytes arrive.
	firstRead = 2 << 20
)

var errMalformed = errors.New("malformed request")

// frameLength reads and checks the length prefix. trusted reports whether the client has a right.
func frameLength(in *bufio.Reader, trusted func() bool) (int, error) {
	var prefix [4]byte
	if _, err := io.ReadFull(in, prefix[:]); err != nil {
		return 0, err
	}
	length, limit := int(int32(binary.BigEndian.Uint32(prefix[:]))), maxLoginBytes
	if length > limit && trusted() {
		limit = maxFrameBytes
	}
	if length < 0 || length > limit {
		return 0, fmt.Errorf("%w: a frame of %d bytes, the limit is %d", errMalformed, length, limit)
	}
	return length, nil
}

// readFrame reads the rest of a frame, and reserves the memory.
func (all *buffers) readFrame(ctx context.Context, in io.Reader, length int, reservation *port.Reservation) (frame []byte, err error) {
	for len(frame) < length {
		size := min(max(2*len(frame), firstRead), length)
		if err := reservation.Await(ctx, size); err != nil {
			return nil, err
		}
		larger := all.get(size)
		have := copy(larger, frame)
		reservation.Release(have)
		reservation.BeginWait()
		_, err := io.ReadFull(in, larger[have:])
		if reservation.EndWait(); err != nil {
			return nil, err
		}
		frame = larger
	}
	return frame, nil
}

type header struct {
	key, version int16
	correlation  int32
	clientID     string
}

// decode returns a frame's request, after it has reserved memory for the items. The request shares the
// frame's memory.
func decode(frame []byte, apis map[int16]api, reservation *port.Reservation) (h header, body kmsg.Request, err error) {
	in := kbin.Reader{Src: frame}
	h = header{key: in.Int16(), version: in.Int16(), correlation: in.Int32()}
	a, known := apis[h.key]
	tooNew := h.key == apiVersionsKey && h.version > a.max
	if !in.Ok() || !known || h.version < a.min || h.version > a.max && !tooNew {
		return h, nil, fmt.Errorf("%w: %s (%d) of version %d is not supported", errMalformed, kmsg.NameForKey(h.key), h.key, h.version)
	}
	body = kmsg.RequestForKey(h.key)
	if body.SetVersion(h.version); tooNew {
		return h, body, nil
	}
	if id := in.NullableString(); id != nil {
		h.clientID = *id
	}
	s := scanner{Reader: in, flexible: body.IsFlexible()}
	s.tags()
	encoded := s.Src
	if s.scan(a.layouts[h.version]); !s.ok() {
		return h, nil, fmt.Errorf("%w: %s is cut off, or has too long a string, or more than %d items", errMalformed, kmsg.NameForKey(h.key), maxItems)
	}
	bytes := s.items * itemBytes
	if h.key != produceKey { // whose batches stay in the frame, and go into the log in parts
		bytes += 2 * len(frame)
	}
	if err := reservation.Reserve(bytes + 2*s.textBytes); err != nil {
		return h, nil, err
	}
	if err := body.ReadFrom(encoded); err != nil {
		return h, nil, fmt.Errorf("%w: %s: %w", errMalformed, kmsg.NameForKey(h.key), err)
	}
	return h, body, nil
}

// appendAnswer appends the frame of an answer: length 4 | correlation id 4 | tags | body.
func appendAnswer(dst []byte, h header, answer kmsg.Response) []byte {
	from := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, 0, 0, 0, 0), uint32(h.correlation))
	if answer.IsFlexible() && h.key != apiVersionsKey { // a client reads that answer before it knows the versions
		dst = append(dst, 0)
	}
	dst = answer.AppendTo(dst)
	binary.BigEndian.PutUint32(dst[from:], uint32(len(dst)-from-4))
	return dst
}
