package rpc

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/rpc/ethjson"
)

// Bounds of the intake. Heads that do not fit are read from the store, so the bound only limits
// memory.
const (
	maxIntakeHeads        = 64
	maxIntakeTransactions = 16384
)

// hub distributes the announcements of the ledger and the pool to subscribers (invariants 1 and 2).
// It has three goroutines:
//
//	intake     receives at once, so that ledger and pool never wait for a client;
//	           if full, drops the oldest
//	dispatch   for each head in order: loads the heads that the intake dropped, encodes once,
//	           and offers the message to every subscriber
//	syncing    checks periodically whether the node is behind
//
// Each subscriber has a goroutine of its own that writes to the connection. If it blocks, only the
// subscriber's queue fills.
type hub struct {
	*node
	done chan struct{}             // closed when run ends; no announcements follow
	txs  chan []*types.Transaction // from the pool

	intake struct {
		sync.Mutex
		heads        []ledger.HeadEvent
		transactions []*types.Transaction
	}
	wake chan struct{} // capacity 1: signals that the intake is not empty

	mu struct {
		sync.Mutex
		subscribers map[*subscriber]struct{}
		waiters     map[common.Hash][]chan<- *ethjson.Receipt // for eth_sendRawTransactionSync; capacity 1
		// The hub follows the pool only for subscribers with onTransactions, because each
		// announcement wakes two goroutines.
		pending int                // number of such subscribers
		pool    event.Subscription // while pending > 0
	}
}

func newHub(n *node) *hub {
	h := &hub{node: n, done: make(chan struct{}), wake: make(chan struct{}, 1)}
	h.txs = make(chan []*types.Transaction, maxIntakeTransactions) // another node may send its whole pool at once
	h.mu.subscribers = make(map[*subscriber]struct{})
	h.mu.waiters = make(map[common.Hash][]chan<- *ethjson.Receipt)
	return h
}

func (h *hub) run(ctx context.Context) error {
	defer close(h.done)
	heads := make(chan ledger.HeadEvent, 16)
	headSub := h.backend.SubscribeHeads(heads)
	defer headSub.Unsubscribe()
	// Read after subscribing, so that no head is missed. Clients may have subscribed before run began.
	head := h.backend.CurrentHeader().Number.Uint64()
	next := min(h.started, head) + 1
	if head >= next {
		if ev, err := h.load(ctx, head); err == nil { // or the next head tries again
			h.takeHead(ev)
		}
	}

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		headsEnd := headSub.Err()
		for {
			select {
			case ev := <-heads:
				h.takeHead(ev)
			case batch := <-h.txs:
				h.takeTransactions(batch)
			case <-headsEnd: // the ledger was closed; no heads follow
				headsEnd = nil
			case <-ctx.Done():
				return nil
			}
		}
	})
	g.Go(func() error {
		for {
			select {
			case <-h.wake:
				events, transactions := h.takeIntake()
				h.dispatchTransactions(transactions)
				for _, ev := range events {
					next = h.dispatchFrom(ctx, next, ev)
				}
			case <-ctx.Done():
				return nil
			}
		}
	})
	g.Go(func() error {
		for range wait.Ticks(ctx, h.opts.SyncingInterval) {
			h.dispatchSyncing(ctx)
		}
		return nil
	})
	return g.Wait()
}

// dispatchSyncing tells the "syncing" subscribers whether the node is behind.
func (h *hub) dispatchSyncing(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var progress *syncProgress
	asked := false
	for s := range h.mu.subscribers {
		if s.onSyncing == nil {
			continue
		}
		if !asked {
			var err error
			if progress, err = h.syncProgress(ctx); err != nil {
				return // try again at the next tick
			}
			asked = true
		}
		s.offer(s.onSyncing(progress))
	}
}

func (h *hub) takeHead(ev ledger.HeadEvent) {
	h.intake.Lock()
	if ev.Rewound {
		h.intake.heads = nil // they no longer exist
	}
	if len(h.intake.heads) == maxIntakeHeads {
		oldest := 0
		if h.intake.heads[0].Rewound {
			oldest = 1
		}
		h.intake.heads = slices.Delete(h.intake.heads, oldest, oldest+1)
	}
	h.intake.heads = append(h.intake.heads, ev)
	h.intake.Unlock()
	h.wakeUp()
}

func (h *hub) takeTransactions(batch []*types.Transaction) {
	h.intake.Lock()
	h.intake.transactions = append(h.intake.transactions, batch...)
	if over := len(h.intake.transactions) - maxIntakeTransactions; over > 0 {
		h.intake.transactions = append(h.intake.transactions[:0], h.intake.transactions[over:]...)
		h.metrics.droppedTxs.Add(float64(over))
	}
	h.intake.Unlock()
	h.wakeUp()
}

func (h *hub) wakeUp() { wait.Notify(h.wake) }

func (h *hub) takeIntake() (heads []ledger.HeadEvent, txs []*types.Transaction) {
	h.intake.Lock()
	defer h.intake.Unlock()
	heads, txs = h.intake.heads, h.intake.transactions
	h.intake.heads, h.intake.transactions = nil, nil
	return heads, txs
}

// dispatchFrom announces the blocks from next up to ev's, and returns the number after it.
func (h *hub) dispatchFrom(ctx context.Context, next uint64, ev ledger.HeadEvent) uint64 {
	number := ev.Block.NumberU64()
	if ev.Rewound {
		return number + 1
	}
	if !h.listened() {
		next = max(next, number)
	}
	for next = h.mode.Announced(next, h.subscribed()); next < number && ctx.Err() == nil; next = h.mode.Announced(next+1, h.subscribed()) {
		missed, err := h.load(ctx, next)
		if err != nil && next > h.backend.CurrentHeader().Number.Uint64() {
			return next // a development chain has removed the blocks, and announces that next
		}
		if err != nil {
			h.opts.Logger.Warn("cannot announce a block; ending the subscriptions", "block", next, "err", err)
			h.cutOff()
			next = number
			break
		}
		h.metrics.reloaded.Inc()
		h.dispatchHead(missed)
	}
	if next == number {
		h.dispatchHead(ev)
		next++
	}
	return next
}

// listened reports whether anybody waits for announcements.
func (h *hub) listened() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.mu.subscribers)+len(h.mu.waiters) > 0
}

// subscribed reports whether a subscriber wants to hear of heads.
func (h *hub) subscribed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.mu.subscribers {
		if s.onHead != nil {
			return true
		}
	}
	return false
}

// cutOff ends the subscriptions that would otherwise miss a block without knowing it.
func (h *hub) cutOff() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.mu.subscribers {
		s.mu.Lock()
		ends := s.onHead != nil && !s.mu.full
		s.mu.full = s.mu.full || ends
		s.mu.Unlock()
		if ends {
			s.onOverflow()
		}
	}
}

// loadTimeout bounds the wait for a closed file, during which no new block is announced.
const loadTimeout = time.Second

// load returns the announcement of a stored block.
func (h *hub) load(ctx context.Context, number uint64) (ev ledger.HeadEvent, err error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	if ev.Block, err = h.backend.BlockByNumber(ctx, number); ev.Block == nil {
		return ev, cmp.Or(err, ethjson.ErrUnknownBlock)
	}
	if ev.Receipts, err = h.chain.Receipts(ctx, ev.Block); err != nil {
		return ev, err
	}
	for _, r := range ev.Receipts {
		ev.Logs = append(ev.Logs, r.Logs...)
	}
	ev.Position, _ = ledger.PositionOf(ev.Block.Header())
	return ev, nil
}

func (h *hub) dispatchHead(ev ledger.HeadEvent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := newAnnouncement(ev, h.node)
	if len(h.mu.waiters) > 0 {
		h.answerWaiters(a)
	}
	for s := range h.mu.subscribers {
		if s.onHead != nil {
			s.offer(s.onHead(a))
		}
	}
}

func (h *hub) answerWaiters(a *announcement) {
	for i, tx := range a.Block.Transactions() {
		for _, w := range h.mu.waiters[tx.Hash()] {
			w <- a.receiptForms()[i]
		}
		delete(h.mu.waiters, tx.Hash())
	}
}

func (h *hub) dispatchTransactions(txs []*types.Transaction) {
	if len(txs) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	a := &pendingAnnouncement{transactions: txs, forms: h.chain.Forms}
	for s := range h.mu.subscribers {
		if s.onTransactions != nil {
			s.offer(s.onTransactions(a))
		}
	}
}

// await registers for the receipt of a future transaction. The caller must call forget in the end.
func (h *hub) await(hash common.Hash) (ch <-chan *ethjson.Receipt, forget func()) {
	w := make(chan *ethjson.Receipt, 1)
	h.mu.Lock()
	h.mu.waiters[hash] = append(h.mu.waiters[hash], w)
	h.mu.Unlock()
	return w, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		left := slices.DeleteFunc(h.mu.waiters[hash], func(other chan<- *ethjson.Receipt) bool { return other == w })
		if h.mu.waiters[hash] = left; len(left) == 0 {
			delete(h.mu.waiters, hash)
		}
	}
}

// subscribe adds s to the receivers of all further announcements.
func (h *hub) subscribe(s *subscriber) {
	s.limit, s.wake = h.opts.MaxQueueBytes, make(chan struct{}, 1)
	h.mu.Lock()
	h.mu.subscribers[s] = struct{}{}
	if s.onTransactions != nil {
		if h.mu.pending++; h.mu.pending == 1 {
			h.mu.pool = h.pool.SubscribeTransactions(h.txs)
		}
	}
	h.mu.Unlock()
	h.metrics.subscriptions.WithLabelValues(s.kind).Inc()
}

func (h *hub) unsubscribe(s *subscriber) {
	h.mu.Lock()
	if _, ok := h.mu.subscribers[s]; ok && s.onTransactions != nil {
		if h.mu.pending--; h.mu.pending == 0 {
			h.mu.pool.Unsubscribe()
		}
	}
	delete(h.mu.subscribers, s)
	h.mu.Unlock()
	h.metrics.subscriptions.WithLabelValues(s.kind).Dec()
}

// subscriber is a receiver of announcements with its queue. onHead, onTransactions and onSyncing
// select and encode the messages. They run under the hub's lock and must not block. Lock order:
// hub.mu before subscriber.mu.
type subscriber struct {
	kind           string
	onHead         func(*announcement) []json.RawMessage
	onTransactions func(*pendingAnnouncement) []json.RawMessage
	onSyncing      func(*syncProgress) []json.RawMessage // nil: the node is not behind
	onOverflow     func()                                // called once, when the queue is full

	limit int
	wake  chan struct{} // capacity 1: signals that the queue is not empty
	mu    struct {
		sync.Mutex
		queue []json.RawMessage
		bytes int
		full  bool
	}
}

// offer queues all messages or none. An empty queue accepts any number, since otherwise a block
// with more logs than the limit could never be announced.
func (s *subscriber) offer(messages []json.RawMessage) {
	if len(messages) == 0 {
		return
	}
	size := 0
	for _, m := range messages {
		size += len(m)
	}
	s.mu.Lock()
	overflow := false
	switch {
	case s.mu.full:
	case s.mu.bytes > 0 && s.mu.bytes+size > s.limit:
		s.mu.full, overflow = true, true
		s.mu.queue, s.mu.bytes = nil, 0
	default:
		s.mu.queue = append(s.mu.queue, messages...)
		s.mu.bytes += size
	}
	s.mu.Unlock()
	if overflow {
		s.onOverflow()
		return
	}
	wait.Notify(s.wake)
}

// take removes the first message of the queue.
func (s *subscriber) take() (m json.RawMessage, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.queue) == 0 {
		return nil, false
	}
	m = s.mu.queue[0]
	s.mu.queue[0] = nil
	s.mu.queue = s.mu.queue[1:]
	s.mu.bytes -= len(m)
	return m, true
}

// overflown reports that messages were lost. No more are queued then.
func (s *subscriber) overflown() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.full
}
