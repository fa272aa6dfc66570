package jsonrpc

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus/wait"
)

// Bounds for the work in progress. HTTP/1.1 has one request per connection, so the limit on
// connections is enough. An HTTP/2 connection has up to maxStreams requests, and a websocket has no
// limit of its own.
const (
	minRequests     = 4096    // lower bound for the limit on concurrent HTTP requests
	maxUnanswered   = 64      // messages of a websocket without an answer yet
	minUnanswered   = 4       // the same, if answers are long
	unansweredBytes = 4 << 20 // approximate total size of the answers of a websocket in progress
)

// Errors of Quota.Acquire.
var (
	ErrLimit       = errors.New("limit reached")
	ErrClientLimit = errors.New("limit of one client reached")
)

// A Quota is a limited amount, of which a single client may take a part. Its methods may be called
// concurrently.
type Quota struct {
	limit, clientLimit int

	mu struct {
		sync.Mutex
		taken   int
		clients map[string]int // parts of taken, by key; no zeros
		names   share.Table
	}
}

// NewQuota returns a quota with a limit for all clients together and a limit for each client.
func NewQuota(limit, clientLimit int) *Quota {
	q := &Quota{limit: limit, clientLimit: clientLimit}
	q.mu.clients = make(map[string]int)
	return q
}

// Acquire reserves n for a client until Release. It does not wait, but returns ErrLimit or
// ErrClientLimit. client is a Caller.QuotaKey. The limit for each client holds unless its address is
// empty, and a named client has its default share over all its addresses.
func (q *Quota) Acquire(client string, n int) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	address, name := splitKey(client)
	switch {
	case q.mu.taken+n > q.limit:
		return ErrLimit
	case address != "" && q.mu.clients[client]+n > q.clientLimit,
		!q.mu.names.Allows(share.Sender{Holder: name}, int64(n), int64(q.mu.taken), int64(q.limit)):
		return ErrClientLimit
	}
	q.mu.taken += n
	if q.mu.names.Add(name, int64(n)); address != "" {
		q.mu.clients[client] += n
	}
	return nil
}

// Release returns n that a client has acquired.
func (q *Quota) Release(client string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.taken -= n
	address, name := splitKey(client)
	if q.mu.names.Add(name, -int64(n)); address == "" {
		return
	}
	if q.mu.clients[client] -= n; q.mu.clients[client] == 0 {
		delete(q.mu.clients, client)
	}
}

// Idle runs a wait without which the running call could answer too. It skips the wait if such calls
// occupy half of the port's connections, or a quarter for this client. On a websocket, the waiting call
// makes room for another message. So these waits never keep other calls out.
func (s *Server) Idle(ctx context.Context, await func()) {
	caller := CallerOf(ctx)
	if ctx.Err() != nil || s.idlers.Acquire(caller.QuotaKey(), 1) != nil {
		return
	}
	defer s.idlers.Release(caller.QuotaKey(), 1)
	if caller.socket != nil {
		caller.socket.window.end(0)
		defer caller.socket.window.begin()
	}
	await()
}

// limitAnswer returns the bytes to write for the answer to r: the answer, or an error if the answer
// is too long. A batch has its own limit.
func (s *Server) limitAnswer(r *request, answer []byte) []byte {
	if n := len(answer); !r.batch && n > s.opts.MaxResponseBytes {
		return errorAnswer(r.calls[0].id, Errorf(CodeResponseTooLarge, "response too large: %d bytes, at most %d", n, s.opts.MaxResponseBytes))
	}
	return answer
}

// Reserve reserves memory that a method is about to allocate, until its answer is sent. The error
// has the code CodeLimitExceeded.
func Reserve(ctx context.Context, bytes int) error {
	return noMemory(port.ReservationOf(ctx).Reserve(bytes))
}

// noMemory adds the code to an error of a port.Reservation.
func noMemory(err error) error {
	if err == nil {
		return nil
	}
	return Busyf("%v", err)
}

func errorAnswer(id json.RawMessage, err error) []byte {
	return appendAnswer(nil, id, errorField, encodeError(err))
}

// window bounds the unanswered messages of a websocket: many, or few if the answers are long. One
// goroutine calls wait; any may call begin and end.
type window struct {
	opened chan struct{} // capacity 1: signals that a message was answered
	mu     struct {
		sync.Mutex
		begun   int // messages without an answer yet
		longest int // length of the longest recent answer, in bytes
	}
}

func newWindow() *window { return &window{opened: make(chan struct{}, 1)} }

// wait returns when another message may begin, or when the socket is ending, or with ctx's error.
func (w *window) wait(ctx context.Context, ending *atomic.Bool) error {
	for w.full() && !ending.Load() {
		select {
		case <-w.opened:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (w *window) full() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.begun >= min(maxUnanswered, max(minUnanswered, unansweredBytes/max(w.mu.longest, 1)))
}

func (w *window) begin() {
	w.mu.Lock()
	w.mu.begun++
	w.mu.Unlock()
}

// end records that a message was answered with an answer of this length.
func (w *window) end(bytes int) {
	w.mu.Lock()
	w.mu.begun--
	w.mu.longest = max(bytes, w.mu.longest-w.mu.longest/8)
	w.mu.Unlock()
	w.wake()
}

// wake makes wait check its conditions again.
func (w *window) wake() { wait.Notify(w.opened) }
