package budget

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus/wait"
)

// FreeBytes is the size up to which a message is not counted.
const FreeBytes = 8 << 10

// A Use names one half of a share's memory.
type Use int

const (
	ForCalls Use = iota
	ForStreams
	uses
)

type memory struct {
	free    *semaphore.Weighted
	used    atomic.Int64 // bytes
	waiting atomic.Int64 // Holds
	missed  atomic.Int64 // Holds that have found no room, so far
}

// A Hold is the memory of one message. It is not safe for concurrent use.
type Hold struct {
	account *Account
	use     Use
	bytes   int64
}

// Hold returns an empty Hold. The caller calls Release in the end.
func (a *Account) Hold(use Use) Hold { return Hold{account: a, use: use} }

// Take makes room for a message of this many bytes, or blames the peer and fails. It never waits.
func (h *Hold) Take(bytes int) error {
	if !h.grow(bytes, noWait) {
		return h.account.exceeded(overMemory, "no memory for a request of %d bytes", bytes)
	}
	return nil
}

// Make calls build as in Account.Work, and returns the answer once h has room for its bytes. It may
// call build again if the answer is larger than FreeBytes. The error is build's or ctx's.
func Make[T any](ctx context.Context, h *Hold, build func() (answer T, bytes int, err error)) (kept T, _ error) {
	for {
		size, fits := 0, false
		err := h.account.Work(ctx, func() error {
			answer, bytes, err := build()
			if size, fits = bytes, err == nil && h.grow(bytes, noWait); fits {
				kept = answer
				h.account.charge(time.Duration(bytes) * ByteWork)
			}
			return err
		})
		if err != nil || fits {
			return kept, err
		}
		h.Release() // two calls that wait with a part of their memory could block each other
		if !h.grow(size, func(m *memory, bytes int64) bool {
			m.waiting.Add(1)
			defer m.waiting.Add(-1)
			return m.free.Acquire(ctx, bytes) == nil
		}) {
			return kept, ctx.Err()
		}
	}
}

func noWait(m *memory, bytes int64) bool { return m.free.TryAcquire(bytes) }

// grow takes the missing bytes from all of the account's shares, or from none.
func (h *Hold) grow(bytes int, take func(*memory, int64) bool) bool {
	a := h.account
	more := min(int64(bytes), a.budget.half) - h.bytes
	if bytes <= FreeBytes || more <= 0 {
		return true
	}
	for i, s := range a.shares {
		m := &s.memory[h.use]
		if !take(m, more) {
			m.missed.Add(1)
			h.give(a.shares[:i], more)
			return false
		}
		m.used.Add(more)
	}
	h.bytes += more
	a.held.Add(float64(more))
	return true
}

func (h *Hold) give(shares []*share, bytes int64) {
	for _, s := range shares {
		s.memory[h.use].used.Add(-bytes)
		s.memory[h.use].free.Release(bytes)
	}
}

// Release empties h, which may be used again.
func (h *Hold) Release() {
	if h.bytes > 0 {
		h.give(h.account.shares, h.bytes)
		h.account.held.Sub(float64(h.bytes))
		h.bytes = 0
	}
}

// The time that a guest has for one message while the pool lacks memory. A greedy guest uses more
// than half of its own memory.
const (
	patience       = 20 * time.Second
	greedyPatience = time.Second
)

// Transfer calls f, which waits until the peer has sent or taken the message. It closes conn if the
// peer is too slow (invariant 3), and f must then return.
func (h *Hold) Transfer(conn io.Closer, f func()) {
	if a := h.account; h.bytes > 0 && a.guest() {
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan struct{})
		watch := time.AfterFunc(greedyPatience/2, func() { // most transfers need no goroutine
			defer close(ended)
			h.evictIfSlow(ctx, conn)
		})
		defer func() {
			if cancel(); !watch.Stop() {
				<-ended
			}
		}()
	}
	f()
}

func (h *Hold) evictIfSlow(ctx context.Context, conn io.Closer) {
	a := h.account
	own, pool := &a.shares[0].memory[h.use], &a.budget.guests.memory[h.use]
	begun, missed := time.Now(), pool.missed.Load()
	for range wait.Ticks(ctx, greedyPatience/2) {
		short := pool.waiting.Load() > 0 || pool.missed.Load() > missed
		if short && (own.used.Load() > a.budget.half/2 || time.Since(begun) > patience) {
			_ = a.exceeded(Slow, "it delays a message of %d bytes while other nodes need the memory", h.bytes)
			_ = conn.Close()
			return
		}
		missed = pool.missed.Load()
	}
}

// queueBytes bounds the records of one share that wait in the engine. All guests together fill at
// most half of the room that a member of CometBFT has at each other member.
const queueBytes = 4 << 20

// Enqueue waits until the peer may pass a record of this many bytes to the engine. The caller calls
// release when the engine has answered. The error is ctx's.
func (a *Account) Enqueue(ctx context.Context, bytes int) (release func(), _ error) {
	size := int64(min(max(bytes, FreeBytes), queueBytes))
	give := func(shares []*share) {
		for _, s := range shares {
			s.queued.Release(size)
		}
	}
	for i, s := range a.shares {
		if err := s.queued.Acquire(ctx, size); err != nil {
			give(a.shares[:i])
			return nil, err
		}
	}
	return func() { give(a.shares) }, nil
}
