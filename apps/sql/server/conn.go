package server

import (
	"errors"
	"os"
	"time"

	"ledgerd/apps/kit/port"
)

// A watchedConn notices a disconnect while a statement runs. Bytes from that time are kept for the
// next Read.
type watchedConn struct {
	port.Conn
	early []byte // read, but not yet returned by Read
	err   error  // returned after early
}

// maxEarly is the number of bytes that a client may send ahead while it is watched.
const maxEarly = 64 << 10

// Read implements net.Conn.
func (c *watchedConn) Read(b []byte) (int, error) {
	if len(c.early) > 0 {
		n := copy(b, c.early)
		c.early = c.early[n:]
		return n, nil
	}
	if c.err != nil {
		return 0, c.err
	}
	return c.Conn.Read(b)
}

// watchDelay is the time after which a client is watched. Most statements are shorter.
const watchDelay = 10 * time.Millisecond

// watch calls gone when the client disconnects. Read must not be called until stop has returned.
func (c *watchedConn) watch(gone func()) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(watchDelay, func() {
		defer close(done)
		buffer := make([]byte, 4096)
		for c.err == nil && len(c.early) < maxEarly {
			n, err := c.Conn.Read(buffer)
			c.early = append(c.early, buffer[:n]...)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
			if c.err = err; err != nil {
				gone()
			}
		}
	})
	return func() {
		if !timer.Stop() {
			_ = c.Conn.SetReadDeadline(time.Now())
			<-done
			_ = c.Conn.SetReadDeadline(time.Time{})
		}
	}
}
