package apply

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// The quorum is lost after quorumMisses looks in a row have found that the log does not order. An
// election or a change of the engine takes less. Looks are counted instead of time, so that a pause
// of this process raises no alarm.
const (
	quorumPoll   = 250 * time.Millisecond
	quorumMisses = 10
)

// A quorum knows whether this node reaches enough members to order records. It is lost at first.
type quorum struct {
	log  SharedLog
	held atomic.Pointer[context.Context] // ends with the quorum; nil while it is lost

	mu struct {
		sync.Mutex
		lose   context.CancelFunc // ends held
		misses int
		tail   consensus.LSN // at the last look
	}
}

// watch looks at the log until ctx ends.
func (q *quorum) watch(ctx context.Context) {
	for range wait.Ticks(ctx, quorumPoll) {
		tail, _ := q.log.Tail(ctx, consensus.Fast) // 0 if the log is closed
		_, err := q.ask()
		q.mu.Lock()
		// New entries prove a quorum, also if the members are too busy to send their heartbeats.
		if q.mu.misses++; err == nil || tail > q.mu.tail {
			q.mu.misses, q.mu.tail = 0, tail
		}
		if q.mu.misses >= quorumMisses && q.held.Swap(nil) != nil {
			q.mu.lose()
		}
		q.mu.Unlock()
	}
}

// get returns a context that ends with the quorum, or the reason why there is none.
func (q *quorum) get() (context.Context, error) {
	if held := q.held.Load(); held != nil {
		return *held, nil
	}
	return q.ask()
}

// ask is get without patience. A log that orders restores the quorum at once.
func (q *quorum) ask() (context.Context, error) {
	if err := q.log.Ordering(); err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held.Load() == nil {
		held, lose := context.WithCancel(context.Background())
		q.mu.lose, q.mu.misses = lose, 0
		q.held.Store(&held)
	}
	return *q.held.Load(), nil
}

// Quorum returns nil while this node reaches a quorum, as apps.Log.Quorum does. The node's own
// status uses it too, so that all ports agree.
func (h *Dispatcher) Quorum() error {
	_, err := h.quorum.get()
	return err
}

// Quorum implements apps.Log.
func (p *Applier) Quorum() error { return p.dispatcher.Quorum() }

// WhileQuorum implements apps.Log.
func (p *Applier) WhileQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	held, err := p.dispatcher.quorum.get()
	if err != nil {
		cancel(apps.ErrNoQuorum)
		return ctx, func() {}
	}
	stop := context.AfterFunc(held, func() { cancel(apps.ErrNoQuorum) })
	return ctx, func() { stop(); cancel(nil) }
}
