package server

import (
	"errors"
	"os"
	"sync"
	"time"

	"ledgerd/consensus/view"
)

// A watchedConn notices that the client disconnects while nobody reads: while a statement runs.
// What the client sends meanwhile is kept for the next Read.
type watchedConn struct {
	view.Conn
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

// watchLater is watch for a statement that may be short.
func (c *watchedConn) watchLater(gone func()) (stop func()) {
	var mu sync.Mutex
	ended, stopWatch := false, func() {}
	timer := time.AfterFunc(watchDelay, func() {
		mu.Lock()
		defer mu.Unlock()
		if !ended {
			stopWatch = c.watch(gone)
		}
	})
	return func() {
		timer.Stop()
		mu.Lock()
		defer mu.Unlock()
		ended = true
		stopWatch()
	}
}

// watch calls gone when the client disconnects. Nobody may call Read until stop has returned.
func (c *watchedConn) watch(gone func()) (stop func()) {
	var done sync.WaitGroup
	done.Go(func() {
		buffer := make([]byte, 4096)
		for c.err == nil && len(c.early) < maxEarly {
			n, err := c.Conn.Read(buffer)
			c.early = append(c.early, buffer[:n]...)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
			if err != nil {
				c.err = err
				gone()
			}
		}
	})
	return func() {
		_ = c.Conn.SetReadDeadline(time.Now())
		done.Wait()
		_ = c.Conn.SetReadDeadline(time.Time{})
	}
}
