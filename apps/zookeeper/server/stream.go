package server

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/zookeeper/jute"
)

const (
	smallBuffer = 1 << 10  // of an idle connection
	largeBuffer = 64 << 10 // of a client that sends many requests at a time
	shortReads  = 100
	frameCopies = 3 // a request, its command and its record
	// maxPending is the number of bytes that may wait before the next request is read.
	maxPending = 1 << 20
	// linger bounds the time in which the last bytes are sent to a client.
	linger = time.Second
)

// errFrame means that a client has sent something that is not a request of the protocol.
var errFrame = errors.New("malformed frame")

// errLongFrame means that a request exceeds settings.MaxRequest.
var errLongFrame = fmt.Errorf("%w: too long", errFrame)

// An input splits what a client sends into frames.
type input struct {
	conn        io.Reader
	reservation *port.Reservation // of a buffer above largeBuffer, and of an answer that is being built
	most        int               // length of a frame
	buffer      []byte
	begin, end  int // of the bytes that are not read yet
	short       int // short reads in a row
}

// next returns the next frame, which is valid until the following call.
func (in *input) next() ([]byte, error) {
	for {
		frame, err := in.peek()
		if frame != nil || err != nil {
			in.begin += 4 + len(frame)
			in.reservation.EndWait()
			return frame, err
		}
		if err := in.fill(); err != nil {
			return nil, err
		}
	}
}

// peek returns the next frame if it has arrived, and nil otherwise.
func (in *input) peek() ([]byte, error) {
	have := in.buffer[in.begin:in.end]
	if len(have) < 4 {
		return nil, nil
	}
	length := binary.BigEndian.Uint32(have)
	if length == 0 {
		return nil, errFrame
	} else if uint64(length) > uint64(in.most) {
		return nil, fmt.Errorf("%w: %d bytes", errLongFrame, length)
	}
	if uint64(len(have)) < 4+uint64(length) {
		return nil, nil
	}
	return have[4 : 4+length : 4+length], nil
}

// fill waits for more bytes. The buffer grows while the client fills it, or for a long frame. It
// shrinks again after that frame, and after a number of short reads.
func (in *input) fill() error {
	rest := in.buffer[in.begin:in.end]
	size := min(max(len(in.buffer), smallBuffer), largeBuffer)
	switch {
	case in.end == len(in.buffer) && in.end > 0:
		size = max(size, min(2*size, largeBuffer))
	case in.short > shortReads:
		size = smallBuffer
	}
	if len(rest) >= 4 { // peek has checked the length
		size = max(size, 4+int(binary.BigEndian.Uint32(rest)))
	}
	if size = max(size, len(rest)+1); size != len(in.buffer) {
		if in.reservation.Release(in.reservation.Size()); size > largeBuffer {
			if err := in.reservation.Await(context.Background(), frameCopies*size); err != nil {
				return err
			}
			in.reservation.BeginWait()
		}
		in.buffer = make([]byte, size)
	}
	in.begin, in.end = 0, copy(in.buffer, rest)
	n, err := in.conn.Read(in.buffer[in.end:])
	in.end += n
	if in.short++; n >= smallBuffer/2 {
		in.short = 0
	}
	if n > 0 {
		return nil
	}
	return err
}

// An output collects frames for a client. A call of flush follows each add. While one goroutine
// writes, the frames of other goroutines wait, and it writes them next.
type output struct {
	conn        net.Conn
	reservation *port.Reservation // of the buffers above largeBuffer

	mu      sync.Mutex
	free    sync.Cond // signalled when busy ends
	waiting jute.Writer
	spare   jute.Writer
	busy    bool
	err     error
}

func (o *output) init(conn net.Conn, reservation *port.Reservation) {
	o.conn, o.reservation, o.free.L = conn, reservation, &o.mu
}

// charged returns the bytes of a buffer in its reservation.
func charged(buffer []byte) int {
	if cap(buffer) > largeBuffer {
		return cap(buffer)
	}
	return 0
}

// add appends a frame that write makes. Without memory the client loses its connection, because it
// must not miss a frame.
func (o *output) add(write func(*jute.Writer)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return
	}
	start, before := len(o.waiting), charged(o.waiting)
	o.waiting.Int(0)
	write(&o.waiting)
	binary.BigEndian.PutUint32(o.waiting[start:], uint32(len(o.waiting)-start-4))
	o.fail(o.reservation.Reserve(charged(o.waiting) - before))
}

// reserve reserves memory for a later frame, or ends the connection.
func (o *output) reserve(n int) bool {
	err := o.reservation.Reserve(n)
	o.abort(err)
	return err == nil
}

// abort ends the connection without a further frame, unless err is nil.
func (o *output) abort(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fail(err)
}

// fail is abort for a caller that holds mu.
func (o *output) fail(err error) {
	if err != nil && o.err == nil {
		o.err, o.waiting = err, nil
		go o.conn.Close() // which may block
	}
}

// flush writes all frames, or leaves them to the goroutine that is writing. It waits only if many
// bytes are left.
func (o *output) flush() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.busy && len(o.waiting) > maxPending {
		o.free.Wait()
	}
	if !o.busy {
		o.write()
	}
	return o.err
}

// finish writes everything before the connection ends, in at most the time linger.
func (o *output) finish() error {
	_ = o.conn.SetWriteDeadline(time.Now().Add(linger))
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.busy {
		o.free.Wait()
	}
	o.write()
	return o.err
}

// flushLater is flush for callers that must not wait.
func (o *output) flushLater() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.busy || len(o.waiting) == 0 {
		return
	}
	o.busy = true
	go func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.write()
	}()
}

// write writes until nothing waits. The caller holds mu.
func (o *output) write() {
	o.busy = true
	for len(o.waiting) > 0 && o.err == nil {
		frames := o.waiting
		o.waiting, o.spare = o.spare[:0], nil
		o.mu.Unlock()
		o.reservation.BeginWait()
		_, err := o.conn.Write(frames)
		o.reservation.EndWait()
		o.reservation.Release(charged(frames))
		o.mu.Lock()
		o.err = cmp.Or(o.err, err)
		if cap(frames) <= largeBuffer {
			o.spare = frames
		}
	}
	if o.err != nil {
		o.waiting = nil
	}
	o.busy = false
	o.free.Broadcast()
}
