package port

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/wait"
)

// A Reservation has the memory of one request, as a part of the node's Memory. The request reserves
// bytes before it allocates them, and marks the times in which it waits for its client.
//
// An HTTP request has a reservation in its context, and the port reserves for its body and for each
// Write. Another protocol opens reservations with Port.Memory. The methods may be called concurrently.
// A nil reservation has no limit.
type Reservation struct {
	budget  *Memory
	client  string
	conn    io.Closer
	lasting bool
	patient bool
	account string // the owner when the charge began; guarded by the budget's lock

	size    atomic.Int64 // reserved bytes
	charged atomic.Int64 // bytes that the budget counts; changed under its lock
	waiting atomic.Int64 // when the wait for the client began, since Memory.begin; 0: the node works
	closed  atomic.Bool
}

type reservationKey struct{}

// WithReservation returns a context for ReservationOf.
func WithReservation(ctx context.Context, a *Reservation) context.Context {
	return context.WithValue(ctx, reservationKey{}, a)
}

// ReservationOf returns the reservation of a request, or nil.
func ReservationOf(ctx context.Context) *Reservation {
	a, _ := ctx.Value(reservationKey{}).(*Reservation)
	return a
}

// Another returns an empty reservation for a further request on the same connection.
func (a *Reservation) Another() *Reservation {
	if a == nil {
		return nil
	}
	return a.budget.Open(a.client, a.conn)
}

// Lasting is Another for what outlives a request, such as watches and prepared statements.
func (a *Reservation) Lasting() *Reservation {
	other := a.Another()
	if other != nil {
		other.lasting = true
	}
	return other
}

// Patient is Another for a caller that tries again for minutes, such as a stream of events. In a shortage, it leaves
// other connections more time to read, so that the receivers of one large event do not evict each other.
func (a *Reservation) Patient() *Reservation {
	other := a.Another()
	if other != nil {
		other.patient = true
	}
	return other
}

// Size returns the reserved bytes.
func (a *Reservation) Size() int {
	if a == nil {
		return 0
	}
	return int(a.size.Load())
}

// Reserve adds n bytes, or returns an ErrNoMemory. It does not wait, so the caller may hold locks.
func (a *Reservation) Reserve(n int) error {
	if a == nil || n <= 0 || a.size.Add(int64(n)) <= FreeBytes {
		return nil
	}
	err := a.budget.grow(a)
	if err != nil {
		a.Release(n)
	}
	return err
}

// The time for which Await tries, and its pauses.
const (
	awaitTime  = 5 * time.Second
	awaitPause = 20 * time.Millisecond
)

// Await is Reserve for a caller that has not allocated much yet: it waits some seconds for room.
// A large reservation does not wait, because large reservations could wait for each other.
func (a *Reservation) Await(ctx context.Context, n int) error {
	err := a.Reserve(n)
	for left := awaitTime; errors.Is(err, ErrMemoryBusy) && left > 0 && a.Size() <= smallBytes && wait.Sleep(ctx, awaitPause) == nil; left -= awaitPause {
		err = a.Reserve(n)
	}
	return err
}

// Release undoes the reservation of n bytes.
func (a *Reservation) Release(n int) {
	if a != nil && n > 0 && a.size.Add(-int64(n))+int64(n) > FreeBytes {
		a.budget.shrink(a)
	}
}

// Resize reserves or releases, so that the reservation has n bytes.
func (a *Reservation) Resize(n int) error {
	more := n - a.Size()
	a.Release(-more)
	return a.Reserve(more)
}

// Close releases everything. Later reservations above FreeBytes fail.
func (a *Reservation) Close() {
	if a == nil {
		return
	}
	if a.closed.Store(true); a.size.Load() > FreeBytes {
		a.budget.shrink(a)
	}
}

// owner returns the key of the share that the reservation counts for. No address begins with a space.
func (a *Reservation) owner() string {
	if c, ok := a.conn.(access.Connection); ok && c.CountsFor() != "" {
		return " " + c.CountsFor()
	}
	return a.client
}

// due returns the bytes that the budget should count.
func (a *Reservation) due() int64 {
	if a.closed.Load() {
		return 0
	}
	return max(a.size.Load()-FreeBytes, 0)
}

// BeginWait says that the request waits for its client to send or to read, from now until EndWait.
// Meanwhile the budget may evict the reservation (invariant 3 of Memory).
func (a *Reservation) BeginWait() {
	if a != nil {
		a.waiting.Store(int64(time.Since(a.budget.begin)))
	}
}

// EndWait undoes BeginWait.
func (a *Reservation) EndWait() {
	if a != nil {
		a.waiting.Store(0)
	}
}

// waited returns the time since BeginWait, or -1.
func (a *Reservation) waited() time.Duration {
	if since := a.waiting.Load(); since != 0 {
		return time.Since(a.budget.begin) - time.Duration(since)
	}
	return -1
}

// Send calls write, which sends n bytes to the client. The reservation waits meanwhile, and has at least
// n bytes. The error is write's, or an ErrNoMemory if write was not called.
func (a *Reservation) Send(n int, write func() error) error {
	if max(n, a.Size()) <= FreeBytes {
		return write()
	}
	more := n - a.Size()
	if err := a.Reserve(more); err != nil {
		return err
	}
	defer a.Release(more)
	a.BeginWait()
	defer a.EndWait()
	return write()
}

const (
	// bodyCopies is the memory for each byte of a request: a growing buffer, the decoded request, and
	// its command in a record.
	bodyCopies = 4
	// valueBytes is the memory for each comma and opening bracket: an empty JSON object can decode to a
	// large struct.
	valueBytes = 256
	// maxStep is the most bytes of a request for which a receiver reserves before they have arrived.
	maxStep = 8 << 20
)

// Receive returns a reader of a request's bytes. It reserves for them, their copies and their JSON
// values before it returns them, or fails with an ErrNoMemory. length is negative if it is unknown.
func (a *Reservation) Receive(ctx context.Context, r io.Reader, length int64) io.Reader {
	if a == nil {
		return r
	}
	return &receiver{ctx: ctx, reservation: a, from: r, length: length, covered: FreeBytes / bodyCopies}
}

type receiver struct {
	ctx         context.Context
	reservation *Reservation
	from        io.Reader

	length, read, covered int64 // in bytes
	since                 int64 // Reservation.waiting, from the first reservation on
}

func (r *receiver) Read(p []byte) (int, error) {
	if r.read == r.covered && r.read != r.length {
		step := min(r.read, maxStep)
		if r.length >= 0 { // all at once, so that a waiting request holds nothing
			step = min(r.length-r.read, maxStep)
		}
		if err := r.reservation.Await(r.ctx, bodyCopies*int(step)); err != nil {
			return 0, err
		}
		if r.covered += step; r.since == 0 {
			r.since = int64(time.Since(r.reservation.budget.begin))
		}
	}
	r.reservation.waiting.Store(r.since) // a trickle does not renew the wait
	n, err := r.from.Read(p[:min(int64(len(p)), max(r.covered-r.read, 1))])
	r.reservation.EndWait()
	r.read += int64(n)
	values := 0
	for _, mark := range []byte(",{[") {
		values += bytes.Count(p[:n], []byte{mark})
	}
	if err := r.reservation.Await(r.ctx, valueBytes*values); err != nil {
		return 0, err
	}
	return n, err
}
