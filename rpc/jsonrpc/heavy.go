package jsonrpc

import (
	"context"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/share"
)

// AcquireHeavy waits for one of the slots for expensive calls, at most for timeout. The slots keep
// a flood of such calls from starving the node, cheap calls and other clients. long marks a call
// that may hold its slot much longer than timeout. The error has the code CodeLimitExceeded, or is
// ctx's.
func (s *Server) AcquireHeavy(ctx context.Context, long bool, timeout time.Duration) (release func(), err error) {
	r := heavyRequest{client: CallerOf(ctx).Client(), long: long}
	if err := s.heavy.enter(ctx, r, timeout); err != nil {
		return nil, err
	}
	return func() { s.heavy.leave(r) }, nil
}

// AcquireReading is AcquireHeavy for a call that may read old data. Its slot is free for other calls while a read
// with the returned context waits for a closed file.
func (s *Server) AcquireReading(ctx context.Context, long bool, timeout time.Duration) (_ context.Context, release func(), err error) {
	return filestore.Hold(ctx, func(ctx context.Context) (func(), error) { return s.AcquireHeavy(ctx, long, timeout) })
}

// HeavyLoad returns the numbers of expensive calls that run and that wait.
func (s *Server) HeavyLoad() (running, waiting int) { return s.heavy.state() }

// heavyPool gives a few slots to expensive requests. Requests without a slot queue per client, and
// clients take turns, so a burst from one client delays the others by one request. Long requests,
// such as traces, may hold at most half of the slots, and so may a single client. So some slot
// always becomes free soon for other clients. A single slot is shared by all.
type heavyPool struct {
	places    int // number of slots
	half      int // slots for long requests, or for a single client; at least 1
	maxQueue  int // waiting requests of all clients
	maxClient int // waiting requests of a client

	mu struct {
		sync.Mutex
		taken   int
		long    int            // of taken, by long requests
		held    map[string]int // of taken, by client; no zeros
		waiting int            // invariant: the sum of the queues' lengths
		// Invariant: no waiting request could have a slot now.
		queues map[string][]*heavyTicket // by line; none is empty
		turns  []string                  // the waiting clients, in turn
	}
}

// heavyRequest is what the pool knows of a request.
type heavyRequest struct {
	client string // "": this process, whose requests have no limit of their own
	long   bool   // see Server.AcquireHeavy
}

// line returns the key of the request's queue. A named client has one turn for all its addresses.
func (r heavyRequest) line() string {
	if address, name := splitKey(r.client); name != "" {
		return r.client[len(address):]
	}
	return r.client
}

// heavyTicket is a waiting request.
type heavyTicket struct {
	heavyRequest
	called chan struct{} // closed when the request gets a slot
}

func newHeavyPool(places, maxQueue, maxClient int) *heavyPool {
	p := &heavyPool{places: places, half: max(places/2, 1), maxQueue: maxQueue, maxClient: maxClient}
	p.mu.held = make(map[string]int)
	p.mu.queues = make(map[string][]*heavyTicket)
	return p
}

// enter waits for a slot, which leave returns. Errors: -32005 if too many requests wait already or
// no slot became free within timeout; ctx's.
func (p *heavyPool) enter(ctx context.Context, r heavyRequest, timeout time.Duration) error {
	t, err := p.queue(r)
	if t == nil || err != nil {
		return err
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-t.called:
		return nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-timer.C:
		err = Busyf("the node is busy: none of the %d slots for calls and searches became free in %v; traces, and a single client, may use %d of them", p.places, timeout, p.half)
	}
	if !p.giveUp(r.line(), t) { // called meanwhile
		p.leave(r)
	}
	return err
}

// queue takes a slot, or returns a ticket to wait with.
func (p *heavyPool) queue(r heavyRequest) (*heavyTicket, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	queue := p.mu.queues[r.line()]
	switch {
	case p.mayEnter(r):
		p.take(r)
		return nil, nil
	case p.mu.waiting >= p.maxQueue:
		return nil, Busyf("the node is busy: %d calls and searches are waiting, at most %d may", p.mu.waiting, p.maxQueue)
	case r.line() != r.client && len(queue) >= share.Most(p.maxQueue-p.mu.waiting+len(queue)):
		return nil, Errorf(CodeLimitExceeded, "too many calls and searches of one client are waiting, at most %d may", len(queue))
	case len(queue) >= p.maxClient && countOf(queue, r.client) >= p.maxClient:
		return nil, Errorf(CodeLimitExceeded, "too many calls and searches of one client are waiting, at most %d may", p.maxClient)
	}
	if len(queue) == 0 {
		p.mu.turns = append(p.mu.turns, r.line())
	}
	t := &heavyTicket{r, make(chan struct{})}
	p.mu.queues[r.line()] = append(queue, t)
	p.mu.waiting++
	return t, nil
}

func countOf(queue []*heavyTicket, client string) (n int) {
	for _, t := range queue {
		if t.client == client {
			n++
		}
	}
	return n
}

// mayEnter reports whether a request may have a slot now. The caller holds p.mu, as for take and
// call.
func (p *heavyPool) mayEnter(r heavyRequest) bool {
	return p.mu.taken < p.places && (!r.long || p.mu.long < p.half) && (r.client == "" || p.mu.held[r.client] < p.half)
}

func (p *heavyPool) take(r heavyRequest) {
	p.mu.taken++
	p.mu.held[r.client]++
	if r.long {
		p.mu.long++
	}
}

// leave returns a slot and hands out free slots. These may be two, if one was reserved for short
// requests and another for other clients.
func (p *heavyPool) leave(r heavyRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.taken--
	if p.mu.held[r.client]--; p.mu.held[r.client] == 0 {
		delete(p.mu.held, r.client)
	}
	if r.long {
		p.mu.long--
	}
	for p.call() {
	}
}

// call gives a slot to a waiting request: of the first client in turn with an eligible request, the
// oldest such request. It returns false if there is none.
func (p *heavyPool) call() bool {
	for turn, client := range p.mu.turns {
		queue := p.mu.queues[client]
		i := slices.IndexFunc(queue, func(t *heavyTicket) bool { return p.mayEnter(t.heavyRequest) })
		if i < 0 {
			continue
		}
		p.take(queue[i].heavyRequest)
		close(queue[i].called)
		p.mu.waiting--
		p.mu.turns = slices.Delete(p.mu.turns, turn, turn+1)
		if len(queue) == 1 {
			delete(p.mu.queues, client)
			return true
		}
		p.mu.queues[client] = slices.Delete(queue, i, i+1)
		p.mu.turns = append(p.mu.turns, client)
		return true
	}
	return false
}

// giveUp withdraws a ticket. It returns false if the ticket has already been called.
func (p *heavyPool) giveUp(client string, t *heavyTicket) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	queue := p.mu.queues[client]
	for i := range queue {
		if queue[i] != t {
			continue
		}
		p.mu.waiting--
		if len(queue) > 1 {
			p.mu.queues[client] = append(queue[:i:i], queue[i+1:]...)
			return true
		}
		delete(p.mu.queues, client)
		for j, c := range p.mu.turns {
			if c == client {
				p.mu.turns = append(p.mu.turns[:j:j], p.mu.turns[j+1:]...)
				break
			}
		}
		return true
	}
	return false
}

// state returns the numbers of taken slots and of waiting requests.
func (p *heavyPool) state() (taken, waiting int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.taken, p.mu.waiting
}
