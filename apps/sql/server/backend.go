package server

import (
	"bufio"
	"io"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A backend is a pgproto3.Backend that keeps the buffer during a result. Package pgproto3 grows a
// new buffer after each Flush.
type backend struct {
	*pgproto3.Backend
	conn   *wire
	unsent []byte
	err    error // of encoding; the next flush returns it
}

func newBackend(conn io.ReadWriter) *backend {
	w := &wire{conn: conn, from: bufio.NewReader(conn)}
	return &backend{Backend: pgproto3.NewBackend(w, w), conn: w}
}

const (
	flushSize = 64 << 10 // bytes after which rows are sent
	idleSize  = 4 << 10  // the largest buffer that is kept between results
)

// Send adds a message to the buffer.
func (b *backend) Send(m pgproto3.BackendMessage) {
	if b.err == nil {
		b.unsent, b.err = m.Encode(b.unsent)
	}
}

// sendRow is Send for a DataRow, without an allocation.
func (b *backend) sendRow(values [][]byte) {
	if b.err == nil {
		b.unsent, b.err = (&pgproto3.DataRow{Values: values}).Encode(b.unsent)
	}
}

// Flush writes the buffer.
func (b *backend) Flush() error {
	err := b.write()
	if cap(b.unsent) > idleSize {
		b.unsent = nil
	}
	return err
}

// flushIfFull is Flush in the middle of a result.
func (b *backend) flushIfFull() error {
	if len(b.unsent) < flushSize && b.err == nil {
		return nil
	}
	return b.write()
}

func (b *backend) write() error {
	err := b.err
	if err == nil {
		_, err = b.conn.Write(b.unsent)
	}
	b.unsent, b.err = b.unsent[:0], nil
	return err
}
