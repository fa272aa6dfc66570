package listen

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	"ledgerd/apps/kit/port"
)

// An exchange is an HTTP request with its answer. It charges both to the request's reservation.
type exchange struct {
	http.ResponseWriter
	socket      *socket
	reservation *port.Reservation
	body        body
	status      int  // 0: the handler has set none
	streams     bool // the handler has flushed, or has taken the connection
}

// WriteHeader implements http.ResponseWriter. A handler takes a refused body for a malformed one, but
// the client should try again.
func (x *exchange) WriteHeader(status int) {
	if x.body.refused && status >= http.StatusBadRequest {
		x.Header().Set("Retry-After", "1")
		status = http.StatusServiceUnavailable
	}
	x.status = status
	x.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter. Without memory it closes the connection, because any status
// could mislead the client of a request that has had its effect.
func (x *exchange) Write(p []byte) (n int, err error) {
	err = x.reservation.Send(len(p), func() error {
		n, err = x.ResponseWriter.Write(p)
		return err
	})
	if errors.Is(err, port.ErrNoMemory) {
		x.socket.Close()
	}
	return n, err
}

// Unwrap is for http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// Flush implements http.Flusher.
func (x *exchange) Flush() { _ = x.FlushError() }

// FlushError is for http.ResponseController.
func (x *exchange) FlushError() error {
	x.streams = true
	return x.reservation.Send(0, http.NewResponseController(x.ResponseWriter).Flush)
}

// Hijack implements http.Hijacker.
func (x *exchange) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	x.streams = true
	return http.NewResponseController(x.ResponseWriter).Hijack()
}

// A body counts in socket.unread until it has arrived.
type body struct {
	io.Closer
	from    io.Reader
	socket  *socket
	left    int64 // bytes; negative: unknown
	refused bool  // by the reservation
	once    sync.Once
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	if b.left -= int64(n); b.left == 0 || errors.Is(err, io.EOF) {
		b.arrived()
	} else if errors.Is(err, port.ErrNoMemory) {
		b.refused = true
	}
	return n, err
}

func (b *body) arrived() {
	b.once.Do(func() { b.socket.update(func() { b.socket.unread = max(b.socket.unread-1, 0) }) })
}
