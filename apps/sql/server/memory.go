package server

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"reflect"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/dialect"
)

const (
	// messageCopies is the memory for each byte of a message: tokens, their translation, and values.
	messageCopies = 8
	// The memory for each token: in a list, and until SQLite has prepared its translation.
	tokenBytes      = 64
	translatedBytes = 512
	// baseHeap is the part of SQLite's memory that belongs to the connection, not to a statement.
	baseHeap = 4 << 20
)

// A wire is a connection after the first message. It reserves for each message before pgproto3
// allocates it, and tells the reservation when the session waits for its client.
type wire struct {
	conn        io.Writer
	from        *bufio.Reader
	reservation *port.Reservation // nil before the login
	left        int               // bytes of the current message
	reserved    int               // for the current message
}

// Read implements io.Reader. It never reads across the end of a message.
func (w *wire) Read(p []byte) (int, error) {
	if w.left == 0 {
		if err := w.begin(); err != nil {
			return 0, err
		}
	}
	n, err := w.from.Read(p[:min(len(p), w.left)])
	if w.left -= n; w.left == 0 {
		w.reservation.EndWait()
	}
	return n, err
}

// begin waits for the header of the next message.
func (w *wire) begin() error {
	w.reservation.Release(w.reserved)
	w.reserved = 0
	w.reservation.BeginWait()
	header, err := w.from.Peek(5)
	if err != nil {
		return err
	}
	w.left = 1 + int(max(binary.BigEndian.Uint32(header[1:]), 4))
	if size := messageCopies * w.left; size > port.FreeBytes && w.left <= maxMessage+5 { // pgproto3 refuses a longer one
		w.reservation.EndWait()
		if err := w.reserve(size); err != nil {
			return err
		}
		w.reservation.BeginWait()
	}
	return nil
}

// reserve adds bytes to the memory of the current message.
func (w *wire) reserve(n int) error {
	err := w.reservation.Await(context.Background(), n)
	if err == nil {
		w.reserved += n
	}
	return err
}

// tokens is dialect.Tokens for a text in the current message. It reserves for the tokens and for their
// translation.
func (w *wire) tokens(sql string) ([]dialect.Token, error) {
	listed := 2 * tokenBytes * min(len(sql), dialect.MaxTokens) // the list grows
	if err := w.reserve(listed); err != nil {
		return nil, err
	}
	all, err := dialect.Tokens(sql)
	if more := translatedBytes*len(all) - listed; more > 0 {
		return all, w.reserve(more)
	}
	return all, err
}

// Write implements io.Writer.
func (w *wire) Write(p []byte) (n int, err error) {
	err = w.reservation.Send(len(p), func() error {
		n, err = w.conn.Write(p)
		return err
	})
	return n, err
}

// memory has the reservations of a session.
type memory struct {
	reservation *port.Reservation // of messages, of SQLite's heap and of values
	kept        *port.Reservation // of prepared statements and portals

	heap    reflect.Value // see heapOf
	values  int           // the most that functions or a row of the current statement have needed
	charged int           // for heap and values
}

// heapOf returns the slice that is the memory of a connection's SQLite. It only grows. The package has
// a limit for it but no getter, so this reads an unexported field.
func heapOf(db *sqlite3.Conn) reflect.Value {
	return reflect.ValueOf(db).Elem().FieldByName("wrp").Elem().FieldByName("Memory").Elem().FieldByName("Buf")
}

// need charges the reservation for SQLite's heap, and for values of some bytes on Go's heap.
func (m *memory) need(bytes int64) error {
	values := max(m.values, int(bytes))
	more := max(m.heap.Len()-baseHeap, 0) + values - m.charged
	if err := m.reservation.Reserve(more); err != nil {
		return err
	}
	m.reservation.Release(-more)
	m.values, m.charged = values, m.charged+more
	return nil
}

// A charging context charges a session for SQLite's heap whenever SQLite asks whether to go on.
type charging struct {
	context.Context
	memory *memory
	err    error // of the reservation
}

// Err implements context.Context.
func (c *charging) Err() error {
	if c.err == nil {
		c.err = c.memory.need(0)
	}
	return cmp.Or(c.err, c.Context.Err())
}

// chargeKept charges for the statements and portals. An error ends the session.
func (c *session) chargeKept() error {
	size := 0
	count := func(s *statement) { size += 2*len(s.sql) + tokenBytes*len(s.tokens) }
	for _, s := range c.statements {
		count(s)
	}
	for _, p := range c.portals {
		count(p.statement)
		for _, value := range p.values {
			switch v := value.(type) {
			case string:
				size += len(v)
			case []byte:
				size += len(v)
			}
		}
	}
	return c.memory.kept.Resize(size)
}

// returnHeap gives a grown heap back to the system, unless a portal needs it.
func (c *session) returnHeap() error {
	if c.memory.heap.Len() <= baseHeap {
		return nil
	}
	for name, p := range c.portals {
		if name != "" || !p.finished && !p.broken {
			return nil
		}
	}
	return c.reconnect()
}
