package wire

import (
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
// connection. The relay calls forget after its last read.
func (b *Backends) Watch(answers io.Reader, hangUp func()) (_ io.Reader, forget func()) {
	one := &backend{all: b, answers: answers, hangUp: hangUp, begun: time.Now()}
	return one, func() { b.byPID.CompareAndDelete(one.pid, one) }
}

// HangUpIfBlocked closes the connection of a process if its relay is not ready for more answers, and reports
// whether it has.
func (b *Backends) HangUpIfBlocked(pid int) bool {
	found, _ := b.byPID.Load(pid)
	one, ok := found.(*backend)
	return ok && one.hangUpIfBlocked(0)
}

// HangUpBlockedFor closes the connections whose relays have been blocked for at least some time, and returns
// their number.
func (b *Backends) HangUpBlockedFor(least time.Duration) (closed int) {
	for _, one := range b.byPID.Range {
		if one.(*backend).hangUpIfBlocked(least) {
			closed++
		}
	}
	return closed
}

// HangUpSoon is HangUpIfBlocked, and closes the connection in any case when the client has had some seconds
// to read its last message.
func (b *Backends) HangUpSoon(pid int) {
	if one, ok := b.byPID.Load(pid); ok && !b.HangUpIfBlocked(pid) {
		time.AfterFunc(3*time.Second, one.(*backend).hangUp)
	}
}

type backend struct {
	all     *Backends
	answers io.Reader
	hangUp  func()
	begun   time.Time
	blocked atomic.Int64 // when the last Read has returned, in nanoseconds after begun; -1 during a Read

	pid   int    // 0 before BackendKeyData
	start []byte // of the current message: its type, its length and 4 more bytes, which each message of a login has
	left  int64  // its bytes after those
}

func (b *backend) hangUpIfBlocked(least time.Duration) bool {
	since := time.Duration(b.blocked.Load())
	if since < 0 || time.Since(b.begun)-since < least {
		return false
	}
	b.hangUp()
	return true
}

func (b *backend) Read(p []byte) (int, error) {
	b.blocked.Store(-1)
	n, err := b.answers.Read(p)
	b.blocked.Store(int64(time.Since(b.begun)))
	for i := 0; i < n && b.pid == 0; i++ {
		b.scan(p[i])
	}
	return n, err
}

func (b *backend) scan(next byte) {
	if b.left > 0 {
		b.left--
		return
	}
	if b.start = append(b.start, next); len(b.start) < 1+4+4 {
		return
	}
	if b.start[0] == 'K' {
		b.pid = int(binary.BigEndian.Uint32(b.start[1+4:]))
		b.all.byPID.Store(b.pid, b)
	}
	b.left, b.start = int64(binary.BigEndian.Uint32(b.start[1:]))-4-4, b.start[:0]
}
