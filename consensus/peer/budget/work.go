package budget

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus/wait"
)

// Estimates of the work that this node cannot measure.
const (
	HandshakeWork = 500 * time.Microsecond
	CallWork      = 50 * time.Microsecond
	ByteWork      = time.Nanosecond // to copy and encrypt it
)

const (
	// burst is the time for which an idle peer saves up its work.
	burst = 4 * time.Second
	// maxMeasured bounds the charge for one turn. A longer turn has waited for a disk or a backup,
	// or the process was paused.
	maxMeasured = 250 * time.Millisecond
)

// A pace is a token bucket that allows debt, because most work is known only afterwards.
type pace struct {
	processors float64             // seconds of work in a second
	queue      *semaphore.Weighted // of one; its holder is the next to work

	mu   sync.Mutex
	paid time.Time // when the debt is paid
}

// charge adds work, and returns the time until the debt is paid, which is negative without a debt.
func (p *pace) charge(work time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	debt := max(p.paid.Sub(now), -burst) + time.Duration(float64(work)/p.processors)
	p.paid = now.Add(debt)
	return debt
}

// Spend waits until the peer's earlier work is paid for, and then charges more. Each guest has one
// place in the pool's queue, so guests take turns however many calls they make. The error is ctx's.
func (a *Account) Spend(ctx context.Context, work time.Duration) error {
	for _, s := range a.shares {
		if err := s.pace.queue.Acquire(ctx, 1); err != nil {
			return err
		}
		defer s.pace.queue.Release(1)
		if debt := s.pace.charge(0); debt > 0 {
			if err := wait.Sleep(ctx, debt); err != nil {
				return err
			}
		}
	}
	a.charge(work)
	return nil
}

func (a *Account) charge(work time.Duration) {
	a.worked.Add(work.Seconds())
	for _, s := range a.shares {
		s.pace.charge(work)
	}
}

// Work calls f in one of the peer's turns, and charges its time. f must not wait for the log or for
// another node. The error is f's or ctx's.
func (a *Account) Work(ctx context.Context, f func() error) error {
	for i, s := range a.shares {
		if err := s.turns.Acquire(ctx, 1); err != nil {
			return err
		}
		defer s.turns.Release(1)
		if i == 0 { // so that a guest in debt holds no turn of the pool
			if err := a.Spend(ctx, 0); err != nil {
				return err
			}
		}
	}
	begun := time.Now()
	err := f()
	a.charge(min(time.Since(begun), maxMeasured))
	return err
}

// A Lane is a kind of an engine's work. Each has the work of one share to itself, so that a member's
// votes never wait for its records, or for a snapshot that it fetches.
type Lane int

const (
	Received Lane = iota // messages from the peer
	Sent                 // messages that the peer has asked for
	Checked              // records from the peer
	lanes
)

// Charge adds work to a lane, and returns for how long the caller must do no more of it. The result
// is not positive while the peer is within its budget.
func (a *Account) Charge(lane Lane, work time.Duration) time.Duration {
	a.worked.Add(work.Seconds())
	return a.lanes[lane].charge(work)
}
