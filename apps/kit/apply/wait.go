package apply

import (
	"cmp"
	"context"
	"runtime"
	"sync"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/queue"
)

// waiters are the calls that wait until an LSN is applied, the lowest first. An entry without
// waiters costs O(1).
type waiters struct {
	mu    sync.Mutex
	queue queue.Queue[*waiter]
}

type waiter struct {
	queue.Place
	lsn  consensus.LSN
	done chan struct{} // closed once lsn is applied
}

// Compare implements queue.Item.
func (w *waiter) Compare(other *waiter) int { return cmp.Compare(w.lsn, other.lsn) }

// add returns a waiter for lsn. reached closes its done.
func (w *waiters) add(lsn consensus.LSN) *waiter {
	w.mu.Lock()
	defer w.mu.Unlock()
	one := &waiter{lsn: lsn, done: make(chan struct{})}
	w.queue.Put(one)
	return one
}

// drop removes a waiter whose caller has given up.
func (w *waiters) drop(one *waiter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queue.Remove(one)
}

// reached wakes the waiters for LSNs up to applied.
func (w *waiters) reached(applied consensus.LSN) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 && w.queue[0].lsn <= applied {
		close(w.queue[0].done)
		w.queue.Remove(w.queue[0])
	}
}

// A barrier asks the log for its consistent tail on behalf of all waiting calls. A call that
// arrives during a query waits for the next one, because the current answer may miss an entry that
// was acknowledged before the call.
type barrier struct {
	log     SharedLog
	running context.Context     // bounds the queries
	spawn   func(f func()) bool // starts a goroutine; false: the dispatcher has ended

	mu   sync.Mutex
	next *query // the next query; nil without waiting calls
	busy bool   // a query is running
}

// A query is one request for the tail and, once done is closed, its answer.
type query struct {
	done chan struct{}
	tail consensus.LSN
	err  error
}

// tail returns the first unwritten LSN. It lies above every append that was acknowledged before the
// call.
func (b *barrier) tail(ctx context.Context) (consensus.LSN, error) {
	b.mu.Lock()
	if b.next == nil {
		b.next = &query{done: make(chan struct{})}
	}
	r := b.next
	if !b.busy {
		b.busy = b.spawn(b.ask)
	}
	busy := b.busy
	b.mu.Unlock()
	if !busy {
		return 0, apps.ErrStopped
	}
	select {
	case <-r.done:
		return r.tail, r.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// ask queries the log until no calls wait.
func (b *barrier) ask() {
	for {
		b.mu.Lock()
		r := b.next
		if b.next = nil; r == nil {
			b.busy = false
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		r.tail, r.err = b.log.Tail(b.running, consensus.Consistent)
		close(r.done)
		runtime.Gosched() // the callers answer their clients first, and more calls share the next query
	}
}
