package port

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

// ErrNoMemory means that a request cannot have the memory that it needs, now or ever. The text says
// which.
var ErrNoMemory = errors.New("out of memory for requests")

// ErrMemoryBusy is the ErrNoMemory after which another attempt may succeed.
var ErrMemoryBusy = fmt.Errorf("%w: the node is busy; try again", ErrNoMemory)

const (
	// FreeBytes is the memory of each reservation that the budget does not count. A connection's buffers
	// cost as much, and the ports limit their number. So most requests take no lock and never fail.
	FreeBytes = 16 << 10
	// smallBytes is the size up to which a reservation may use the last eighth of the budget.
	smallBytes = 1 << 20
)

// A waitLimit is the time for which a reservation may wait for its client: a base, and a further second
// for each rate bytes of the reservation.
type waitLimit struct {
	base time.Duration
	rate int64
}

var (
	always        = waitLimit{20 * time.Second, 1 << 20}
	inAShortage   = waitLimit{time.Second, 32 << 20}
	forThePatient = waitLimit{10 * time.Second, 4 << 20} // replaces inAShortage if a Patient reservation needs the room
)

func (l waitLimit) exceeded(a *Reservation) bool {
	return a.waited() > l.base+time.Duration(a.charged.Load()*1000/l.rate)*time.Millisecond
}

// Memory is the budget that the requests on all ports of a node share. Each request has an
// Reservation. Its methods may be called concurrently.
//
// Invariants:
//
//  1. The reservations together hold at most the budget, apart from their FreeBytes.
//  2. Large reservations leave an eighth of it to small ones. A named client, and else a remote address,
//     has at most three quarters, and lasting reservations have at most half.
//  3. A reservation waits for its client only for an allowance, which is short while another connection
//     needs the memory. Then the budget evicts the reservation: it is closed with its connection.
type Memory struct {
	size  int64
	begin time.Time // the origin of Reservation.waiting

	mu struct {
		sync.Mutex
		stats    MemoryStats
		lasting  int64                     // the part of stats.Used in lasting reservations
		clients  map[string]int64          // the parts of stats.Used; no zeros
		charged  map[*Reservation]struct{} // the reservations above FreeBytes
		sweeping bool                      // a timer will call sweep
	}
}

// MemoryStats are the numbers of a Memory.
type MemoryStats struct {
	Used             int64 // in bytes
	Refused, Evicted int64 // reservations and reservations, so far
}

// NewMemory returns a budget of size bytes.
func NewMemory(size int64) *Memory {
	b := &Memory{size: size, begin: time.Now().Add(-1)}
	b.mu.clients, b.mu.charged = make(map[string]int64), make(map[*Reservation]struct{})
	return b
}

// Open returns an empty reservation of a client (access.Network). To evict the reservation, the
// budget closes conn, which must be comparable. A nil budget returns a nil reservation.
func (b *Memory) Open(client string, conn io.Closer) *Reservation {
	if b == nil {
		return nil
	}
	return &Reservation{budget: b, client: client, conn: conn}
}

// Stats returns the current numbers.
func (b *Memory) Stats() MemoryStats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.stats
}

// grow charges a reservation for its size.
func (b *Memory) grow(a *Reservation) (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer func() {
		if err != nil {
			b.mu.stats.Refused++
		}
	}()
	if a.closed.Load() {
		return fmt.Errorf("%w: the request has ended", ErrNoMemory)
	}
	want := a.due()
	more, limit := want-a.charged.Load(), b.size
	if want > smallBytes {
		limit = b.size / 8 * 7
	}
	if a.charged.Load() == 0 {
		a.account = a.owner()
	}
	share := limit
	if a.account != "" {
		share = b.size / 4 * 3
	}
	switch {
	case want > share:
		return fmt.Errorf("%w: the request needs more than %d MiB; ask for less, or raise node.memory", ErrNoMemory, share>>20)
	case a.lasting && b.mu.lasting+more > b.size/2:
		return ErrMemoryBusy
	}
	excess := b.mu.clients[a.account] + more - share
	if more > 0 && !b.makeRoom(a, max(excess, b.mu.stats.Used+more-limit), excess > 0) {
		return ErrMemoryBusy
	}
	b.charge(a, want)
	return nil
}

// makeRoom frees some bytes for a reservation, by evicting the largest slow reservations of other
// connections; with own, only connections of its client. It evicts none if that is not enough. The caller
// holds mu.
func (b *Memory) makeRoom(a *Reservation, bytes int64, own bool) bool {
	if bytes <= 0 {
		return true
	}
	limit := inAShortage
	if a.patient {
		limit = forThePatient
	}
	var slow []*Reservation
	for other := range b.mu.charged {
		if other.conn != a.conn && (!own || other.account == a.account) && limit.exceeded(other) {
			slow = append(slow, other)
		}
	}
	slices.SortFunc(slow, func(x, y *Reservation) int { return cmp.Compare(y.charged.Load(), x.charged.Load()) })
	for i, other := range slow {
		if bytes -= other.charged.Load(); bytes <= 0 {
			for _, victim := range slow[:i+1] {
				b.evict(victim)
			}
			return true
		}
	}
	return false
}

// shrink takes back the charge for memory that a reservation has released.
func (b *Memory) shrink(a *Reservation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.charge(a, min(a.due(), a.charged.Load()))
}

// sweep evicts the reservations whose clients are too slow. It runs each second while any is charged.
func (b *Memory) sweep() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for a := range b.mu.charged {
		if always.exceeded(a) {
			b.evict(a)
		}
	}
	if b.mu.sweeping = len(b.mu.charged) > 0; b.mu.sweeping {
		time.AfterFunc(time.Second, b.sweep)
	}
}

// evict closes a reservation and its connection. The memory is free as soon as the request's goroutine
// has noticed. The caller holds mu, as for charge.
func (b *Memory) evict(a *Reservation) {
	a.closed.Store(true)
	b.charge(a, 0)
	b.mu.stats.Evicted++
	go a.conn.Close() // TLS may block
}

// charge sets the bytes that a reservation has of the budget.
func (b *Memory) charge(a *Reservation, bytes int64) {
	more := bytes - a.charged.Swap(bytes)
	b.mu.stats.Used += more
	if a.lasting {
		b.mu.lasting += more
	}
	if b.mu.clients[a.account] += more; b.mu.clients[a.account] == 0 {
		delete(b.mu.clients, a.account)
	}
	if bytes == 0 {
		delete(b.mu.charged, a)
		return
	}
	if b.mu.charged[a] = struct{}{}; !b.mu.sweeping {
		b.mu.sweeping = true
		time.AfterFunc(time.Second, b.sweep)
	}
}
