package wire

import (
	"bufio"
	"encoding/binary"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// Backends knows the relayed sessions of a server by the ids of their processes. A process that sends an
// error ignores SIGTERM and keeps its locks until the client has read it, so only its relay can end it.
// The zero value is ready, and safe for concurrent use.
type Backends struct{ byPID sync.Map }

// Watch returns the reader through which a relay reads a server's answers, from their start. hangUp closes the
// connection. The relay calls Forget after its last read.
func (b *Backends) Watch(answers io.Reader, hangUp func()) *Backend {
	return &Backend{all: b, answers: answers, hangUp: hangUp, begun: time.Now()}
}

// HangUpIfBlocked closes the connection of a process if its relay is not ready for more answers, and reports
// whether it has.
func (b *Backends) HangUpIfBlocked(pid int) bool {
	found, _ := b.byPID.Load(pid)
	one, ok := found.(*Backend)
	return ok && one.hangUpIfBlocked(0)
}

// HangUpBlockedFor closes the connections whose relays have been blocked for at least some time, and returns
// their number.
func (b *Backends) HangUpBlockedFor(least time.Duration) (closed int) {
	for _, one := range b.byPID.Range {
		if one.(*Backend).hangUpIfBlocked(least) {
			closed++
		}
	}
	return closed
}

// HangUpSoon is HangUpIfBlocked, and closes the connection in any case when the client has had some seconds
// to read its last message.
func (b *Backends) HangUpSoon(pid int) {
	if one, ok := b.byPID.Load(pid); ok && !b.HangUpIfBlocked(pid) {
		time.AfterFunc(3*time.Second, one.(*Backend).hangUp)
	}
}

// A Backend reads the answers of one server process.
type Backend struct {
	all     *Backends
	answers io.Reader
	hangUp  func()
	begun   time.Time
	blocked atomic.Int64 // when the last Read has returned, in nanoseconds after begun; -1 during a Read

	pid   atomic.Uint32
	start []byte // of the current message: its type, its length and 4 more bytes, which each message of a login has
	left  int64  // its bytes after those
}

// PID returns the id of the process, or 0 before its BackendKeyData has been read. It is safe for concurrent use.
func (b *Backend) PID() int { return int(b.pid.Load()) }

// AwaitPID peeks at the answers to a login without a password, until PID is known. answers must read from b.
// After a refused login, the error is io.EOF.
func (b *Backend) AwaitPID(answers *bufio.Reader) (err error) {
	for b.PID() == 0 && err == nil {
		_, err = answers.Peek(answers.Buffered() + 1)
	}
	return err
}

// Forget removes the process from its Backends.
func (b *Backend) Forget() { b.all.byPID.CompareAndDelete(b.PID(), b) }

func (b *Backend) hangUpIfBlocked(least time.Duration) bool {
	since := time.Duration(b.blocked.Load())
	if since < 0 || time.Since(b.begun)-since < least {
		return false
	}
	b.hangUp()
	return true
}

func (b *Backend) Read(p []byte) (int, error) {
	b.blocked.Store(-1)
	n, err := b.answers.Read(p)
	b.blocked.Store(int64(time.Since(b.begun)))
	for i := 0; i < n && b.PID() == 0; i++ {
		b.scan(p[i])
	}
	return n, err
}

func (b *Backend) scan(next byte) {
	if b.left > 0 {
		b.left--
		return
	}
	if b.start = append(b.start, next); len(b.start) < 1+4+4 {
		return
	}
	if b.start[0] == 'K' {
		b.pid.Store(binary.BigEndian.Uint32(b.start[1+4:]))
		b.all.byPID.Store(b.PID(), b)
	}
	b.left, b.start = int64(binary.BigEndian.Uint32(b.start[1:]))-4-4, b.start[:0]
}
