package txpool

import (
	"cmp"
	"container/heap"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"
)

// sender is an account with transactions in the pool or in an append in flight.
type sender struct {
	address common.Address
	nonce   uint64 // at the head, as last reported or read
	account account
	fresh   bool // account is up to date with all entries that are known to concern it

	// list holds the transactions by nonce. Invariant: nonces are distinct and none is below nonce.
	list  []*entry
	ready int // length of the prefix of list that starts at nonce and has no gap
	cost  uint256.Int
	bytes int

	// flight is the append in flight with the transactions whose nonces are below flightEnd, or
	// nil.
	flight      *taken
	flightEnd   uint64
	flightFirst common.Hash // the first of them

	// hold excludes the sender from batches until its state has been read again.
	hold    hold
	checked uint64  // Pool.mu.applied at the last read
	retried attempt // the sender at its last release
	since   time.Time

	// setback: since the sender's last included transaction, one was dropped or lacked funds.
	setback bool

	copies   int       // transactions in list that are not own
	unshared int       // transactions in list with custody.unshared
	early    load      // transactions in list with custody.early
	asked    time.Time // the other nodes have sent the transactions that they had at this time

	// While the first transaction is an executable copy, the sender is left to the other nodes.
	yielded   time.Time // since when; zero: it is not
	yieldedAt uint64    // the nonce then
	overdue   bool      // for too long, so this node appends the copy

	// The sender's part in the counts of the pool; refresh updates it.
	counted   counts
	waiting   int       // executable transactions while in the line, else 0
	deadline  time.Time // no queued transaction expires earlier; key in Pool.mu.expiry
	crowd     int       // queued transactions
	evictable int       // crowd after a setback, else 0; key in Pool.mu.crowds

	links [3]place // in the lists lineList, heldList and yieldList
	at    [2]int   // 1 + position in the heaps expiryHeap and crowdHeap, 0 if not there
}

// hold is the reason for holding a sender.
type hold int

const (
	free hold = iota
	// lacksFunds: a transaction reached its turn without funds. The sender is released when its
	// balance covers the next transaction and something has changed since its last release.
	// Otherwise a wrong balance could make the same transaction pass through the log again and
	// again.
	lacksFunds
	// strayNonce: the pool has a wrong nonce for the sender. Reading the state releases the sender.
	strayNonce
)

// attempt identifies a release of a sender, to recognise an unchanged one.
type attempt struct {
	nonce   uint64
	balance uint256.Int
	first   common.Hash
}

type counts struct{ pending, queued, inFlight int }

// find returns the index of the transaction with this nonce, or the index at which to insert it.
func (s *sender) find(nonce uint64) (int, bool) {
	n := len(s.list)
	if n == 0 || s.list[n-1].nonce < nonce {
		return n, false // a new transaction usually comes last
	}
	if i := nonce - s.list[0].nonce; i < uint64(n) && s.list[i].nonce == nonce {
		return int(i), true // the list usually has no gap
	}
	return slices.BinarySearchFunc(s.list, nonce, func(e *entry, nonce uint64) int { return cmp.Compare(e.nonce, nonce) })
}

// pooled returns the transaction with this nonce, or nil.
func (s *sender) pooled(nonce uint64) *entry {
	if i, ok := s.find(nonce); ok {
		return s.list[i]
	}
	return nil
}

// inFlight returns the number of transactions in flight, which are the first ones in list.
func (s *sender) inFlight() int {
	if s.flight == nil {
		return 0
	}
	i, _ := s.find(s.flightEnd)
	return i
}

// pending returns the number of transactions that are in flight or executable, which are a prefix
// of list. The others are queued.
func (s *sender) pending() int {
	n := s.inFlight()
	if s.hold == free {
		n = max(n, s.ready)
	}
	return n
}

// follows reports whether a nonce is missing before e.
func (s *sender) follows(e *entry) bool { return e.nonce > s.nonce+uint64(s.ready) }

// ordering reports whether this node or another one may be appending e. deferred means that the sender must wait
// for gas, at the other nodes too.
func (s *sender) ordering(e *entry, deferred bool) bool {
	i, _ := s.find(e.nonce)
	return i < s.inFlight() || e.sent && i < s.pending() && !deferred
}

// waitsFor says what keeps the queued transactions from being ordered.
func (s *sender) waitsFor() string {
	if s.hold == lacksFunds {
		return "waits for funds of its sender"
	}
	return fmt.Sprintf("waits for nonce %d", s.nonce+uint64(s.ready))
}

func (s *sender) insert(e *entry) {
	i, _ := s.find(e.nonce)
	s.list = slices.Insert(s.list, i, e)
	s.cost.Add(&s.cost, &e.cost)
	s.bytes += e.size
}

func (s *sender) replace(old, e *entry) {
	i, _ := s.find(old.nonce)
	s.list[i] = e
	s.cost.Sub(&s.cost, &old.cost)
	s.cost.Add(&s.cost, &e.cost)
	s.bytes += e.size - old.size
}

// remove removes the transaction at i and leaves a gap. For used nonces, see popFront.
func (s *sender) remove(i int) *entry {
	e := s.list[i]
	s.list = slices.Delete(s.list, i, i+1)
	s.ready = min(s.ready, i)
	s.forget(e)
	return e
}

// popFront removes the first transaction, whose nonce has been used.
func (s *sender) popFront() *entry {
	e := s.list[0]
	s.list[0] = nil
	s.list = s.list[1:] // amortised: append copies the rest when it runs out of room
	s.ready = max(0, s.ready-1)
	s.forget(e)
	return e
}

func (s *sender) forget(e *entry) {
	s.cost.Sub(&s.cost, &e.cost)
	s.bytes -= e.size
}

// advance raises the nonce at the head, which never decreases, and calls gone for each transaction
// whose nonce is then used.
func (s *sender) advance(nonce uint64, gone func(*entry)) {
	s.nonce = max(s.nonce, nonce)
	for len(s.list) > 0 && s.list[0].nonce < s.nonce {
		gone(s.popFront())
	}
}

// expiresAt returns the time at which the queued transaction at i exceeds ttl. If the transaction
// was executable first, and became queued because its sender was held or an earlier transaction was
// dropped, the time counts from then.
func (s *sender) expiresAt(i int, ttl time.Duration) time.Time {
	begin := s.list[i].added
	if s.since.After(begin) {
		begin = s.since
	}
	return begin.Add(ttl)
}

// refresh updates everything derived from s after a change: the executable prefix, the counters,
// and the place of s in the line, in the held list and in the orders of expiry and eviction. The
// caller holds mu.
func (p *Pool) refresh(s *sender) {
	p.extend(s)
	p.count(s)
	s.waiting, p.mu.waiting = 0, p.mu.waiting-s.waiting
	if executable := s.flight == nil && s.hold == free && s.ready > 0; !p.yields(s, executable) && executable {
		s.waiting = s.ready
		p.mu.waiting += s.ready
	}
	p.mu.line.keep(s, s.waiting > 0)
	if held := s.hold != free && len(s.list) > 0; held && s.hold == strayNonce && !s.links[heldList].in {
		p.mu.held.pushFront(s) // rare, and released at the first read
	} else {
		p.mu.held.keep(s, held)
	}
	p.rank(s)
	if len(s.list) == 0 && s.flight == nil {
		delete(p.mu.senders, s.address)
	}
}

// extend extends the executable prefix, and announces transactions that are executable for the
// first time.
func (p *Pool) extend(s *sender) {
	var news []*types.Transaction
	for s.ready < len(s.list) && s.list[s.ready].nonce == s.nonce+uint64(s.ready) {
		e := s.list[s.ready]
		e.ripe = p.opts.Now()
		if p.ripen(s, e); !e.announced {
			e.announced = true
			news = append(news, e.tx)
		}
		s.ready++
	}
	if news != nil {
		p.feed.send(news)
	}
}

func (p *Pool) count(s *sender) {
	now := counts{pending: s.pending(), inFlight: s.inFlight()}
	now.queued = len(s.list) - now.pending
	p.mu.counts.pending += now.pending - s.counted.pending
	p.mu.counts.queued += now.queued - s.counted.queued
	p.mu.counts.inFlight += now.inFlight - s.counted.inFlight
	s.counted = now
}

// rank keeps s in the orders of expiry and eviction while s has queued transactions.
func (p *Pool) rank(s *sender) {
	was, wasEvictable := s.crowd, s.evictable
	if s.crowd, s.evictable = s.counted.queued, 0; s.setback {
		s.evictable = s.crowd
	}
	switch {
	case was == 0 && s.crowd > 0:
		s.deadline = p.opts.Now().Add(p.opts.QueueTTL)
		heap.Push(&p.mu.expiry, s)
		heap.Push(&p.mu.crowds, s)
	case was > 0 && s.crowd == 0:
		heap.Remove(&p.mu.expiry, s.at[expiryHeap]-1)
		heap.Remove(&p.mu.crowds, s.at[crowdHeap]-1)
	case s.evictable != wasEvictable:
		heap.Fix(&p.mu.crowds, s.at[crowdHeap]-1)
	}
}

const (
	lineList = iota
	heldList
	yieldList
)

const (
	expiryHeap = iota
	crowdHeap
)

// place is a sender's place in a senderList.
type place struct {
	prev, next *sender
	in         bool
}

// senderList is a doubly linked list whose links are in the senders, so that joining and leaving
// needs no allocation. which selects the links of this list.
type senderList struct {
	front, back *sender
	which       int
}

// keep adds s at the back or removes it, unless member already holds.
func (l *senderList) keep(s *sender, member bool) {
	switch at := &s.links[l.which]; {
	case member && !at.in:
		l.pushBack(s)
	case !member && at.in:
		l.remove(s)
	}
}

func (l *senderList) next(s *sender) *sender { return s.links[l.which].next }

func (l *senderList) pushBack(s *sender) {
	s.links[l.which] = place{prev: l.back, in: true}
	if l.back == nil {
		l.front = s
	} else {
		l.back.links[l.which].next = s
	}
	l.back = s
}

func (l *senderList) pushFront(s *sender) {
	s.links[l.which] = place{next: l.front, in: true}
	if l.front == nil {
		l.back = s
	} else {
		l.front.links[l.which].prev = s
	}
	l.front = s
}

func (l *senderList) remove(s *sender) {
	at := s.links[l.which]
	if at.prev == nil {
		l.front = at.next
	} else {
		at.prev.links[l.which].next = at.next
	}
	if at.next == nil {
		l.back = at.prev
	} else {
		at.next.links[l.which].prev = at.prev
	}
	s.links[l.which] = place{}
}

// senderHeap is a heap for container/heap. Each sender stores its own position.
type senderHeap struct {
	items []*sender
	which int
}

func (h *senderHeap) Len() int { return len(h.items) }

func (h *senderHeap) Less(i, j int) bool {
	a, b := h.items[i], h.items[j]
	if h.which == expiryHeap {
		return a.deadline.Before(b.deadline)
	}
	return a.evictable > b.evictable
}

func (h *senderHeap) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	h.items[i].at[h.which], h.items[j].at[h.which] = i+1, j+1
}

func (h *senderHeap) Push(x any) {
	s := x.(*sender)
	h.items = append(h.items, s)
	s.at[h.which] = len(h.items)
}

func (h *senderHeap) Pop() any {
	last := len(h.items) - 1
	s := h.items[last]
	h.items[last] = nil
	h.items = h.items[:last]
	s.at[h.which] = 0
	return s
}
