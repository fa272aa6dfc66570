package etcd

import (
	"encoding/binary"
	"errors"

	"ledgerd/apps/kit/port"
)

// The parts of HTTP/2 (RFC 9113) that an intake knows.
const (
	prefaceBytes = 24
	frameData    = 0x0
	frameReset   = 0x3
	flagPadded   = 0x8
)

// An intake charges a connection for its incomplete requests. gRPC buffers a whole message before a
// handler sees it, for any number of streams, and offers no hook. So the intake follows the frames:
//
//	frame     length 3 | type 1 | flags 1 | stream 4 | payload
//	message   compressed 1 | length 4 | protobuf           in the payloads of a stream's DATA frames
type intake struct {
	reservation *port.Reservation
	header      [9]byte // of the current frame
	have        int     // bytes of the next header
	left        int     // bytes of the current payload
	partial     map[uint32]partial
	done        int // bytes that have left partial since the wait began
}

// A partial is the beginning of a message.
type partial struct {
	prefix [5]byte
	have   int // bytes, with the prefix
}

// cost returns the memory of the message so far, with its place in the map. gRPC drops a message
// above maxMessage and resets its stream, so its end may never come.
func (m partial) cost() int {
	const place = 128
	if m.have >= len(m.prefix) && binary.BigEndian.Uint32(m.prefix[1:]) > maxMessage {
		return place
	}
	return m.have + place*min(m.have, 1)
}

func newIntake(reservation *port.Reservation) *intake {
	return &intake{reservation: reservation, header: [9]byte{3: frameReset}, left: prefaceBytes, partial: make(map[uint32]partial)}
}

// scan follows the next bytes of the connection. An error ends the connection.
func (in *intake) scan(b []byte) error {
	for len(b) > 0 {
		if in.left == 0 {
			n := copy(in.header[in.have:], b)
			if b, in.have = b[n:], (in.have+n)%len(in.header); in.have > 0 {
				break
			}
			in.left = int(binary.BigEndian.Uint32(in.header[:]) >> 8)
		}
		n, stream := min(in.left, len(b)), binary.BigEndian.Uint32(in.header[5:])&^(1<<31)
		switch kind := in.header[3]; {
		case kind == frameReset:
			in.forget(stream)
		case kind == frameData && in.header[4]&flagPadded != 0:
			return errors.New("a padded frame, which no client of gRPC sends")
		case kind == frameData:
			if err := in.add(stream, b[:n]); err != nil {
				return err
			}
		}
		b, in.left = b[n:], in.left-n
	}
	return nil
}

// add follows the next bytes of a stream.
func (in *intake) add(stream uint32, b []byte) error {
	m := in.partial[stream]
	for len(b) > 0 {
		if m.have < len(m.prefix) {
			n := copy(m.prefix[m.have:], b)
			if b, m.have = b[n:], m.have+n; m.have < len(m.prefix) {
				break
			}
		}
		missing := len(m.prefix) + int(binary.BigEndian.Uint32(m.prefix[1:])) - m.have
		if missing > len(b) {
			m.have += len(b)
			break
		}
		b, m = b[missing:], partial{}
		in.forget(stream)
	}
	if m.have == 0 {
		return nil
	}
	if in.reservation.Size() <= port.FreeBytes {
		in.reservation.BeginWait()
	}
	more := m.cost() - in.partial[stream].cost()
	in.partial[stream] = m
	return in.reservation.Reserve(more)
}

// forget releases a message that is complete or cancelled. A busy client always has incomplete
// messages, so its wait begins again whenever it has completed as much as it holds.
func (in *intake) forget(stream uint32) {
	m, ok := in.partial[stream]
	if !ok {
		return
	}
	delete(in.partial, stream)
	in.reservation.Release(m.cost())
	if in.done += m.cost(); in.done >= in.reservation.Size() {
		in.done = 0
		in.reservation.BeginWait()
	}
}
