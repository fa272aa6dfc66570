package server

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus/metric"
)

// A meteredConn counts and times the requests of a client after its first message. It looks only at
// the bytes, so it serves this server and the other databases alike. A request begins with the client's
// next byte, and ends with ReadyForQuery. The first one is the login. One goroutine may read while
// another one writes.
type meteredConn struct {
	port.Conn
	requests *metric.Requests
	origin   time.Time
	began    atomic.Int64 // the time since origin at which the open request began; 0: there is none
	left     atomic.Bool  // the client has ended the session

	// Of the writing goroutine.
	method  string
	outcome metric.Outcome
	start   []byte // of the current message: its header, and the first fields of an error
	rest    int    // bytes of the current message's body that have not been written
}

// The header of a message has its type and its length. An error has its code within errorStart bytes.
const headerBytes, errorStart = 5, 64

func newMeteredConn(conn port.Conn, requests *metric.Requests) *meteredConn {
	c := &meteredConn{Conn: conn, requests: requests, origin: time.Now().Add(-1), method: "login"}
	c.began.Store(1)
	return c
}

// Read implements net.Conn.
func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	const terminate = "X\x00\x00\x00\x04"
	if errors.Is(err, io.EOF) || bytes.HasSuffix(p[:n], []byte(terminate)) {
		c.left.Store(true)
	} else if n > 0 && c.began.Load() == 0 {
		c.began.Store(int64(time.Since(c.origin)))
	}
	return n, err
}

// Write implements net.Conn. A request ends before its answer is sent, because the next request may
// follow at once.
func (c *meteredConn) Write(p []byte) (int, error) {
	for unseen := p; len(unseen) > 0; {
		if len(c.start) < headerBytes {
			n := min(len(unseen), headerBytes-len(c.start))
			if c.start, unseen = append(c.start, unseen[:n]...), unseen[n:]; len(c.start) < headerBytes {
				break
			}
			c.rest = max(int(binary.BigEndian.Uint32(c.start[1:]))-4, 0)
		}
		n := min(len(unseen), c.rest)
		if c.start[0] == 'E' {
			c.start = append(c.start, unseen[:min(n, errorStart-len(c.start))]...)
		}
		if c.rest, unseen = c.rest-n, unseen[n:]; c.rest > 0 {
			break
		}
		switch c.start[0] {
		case 'E':
			c.outcome = max(c.outcome, outcomeOf(c.start[headerBytes:]))
		case 'Z':
			c.endRequest()
		}
		c.start = c.start[:0]
	}
	return c.Conn.Write(p)
}

func (c *meteredConn) endRequest() {
	if began := c.began.Swap(0); began != 0 {
		c.requests.Observe(c.method, c.outcome, time.Since(c.origin)-time.Duration(began))
	} else { // it has arrived before the answer to the previous one
		c.requests.Count(c.method, c.outcome)
	}
	c.method, c.outcome = "query", metric.OK
}

// finish counts the request that the end of the session has cut off. Nobody may write any more.
func (c *meteredConn) finish() {
	if c.outcome == metric.OK && !c.left.Load() {
		c.outcome = metric.Failed
	}
	if c.outcome != metric.OK && c.began.Load() != 0 {
		c.endRequest()
	}
}

// outcomeOf returns the outcome for the fields of an ErrorResponse, by the class of its SQLSTATE.
func outcomeOf(fields []byte) metric.Outcome {
	_, code, _ := strings.Cut("\x00"+string(fields), "\x00C")
	// No resources, a shutdown, an error of the system, an internal error, and an unknown outcome.
	for _, class := range []string{"53", "57P", "58", "XX", "40003"} {
		if strings.HasPrefix(code, class) {
			return metric.Failed
		}
	}
	return metric.Refused
}
