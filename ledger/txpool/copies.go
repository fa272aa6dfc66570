package txpool

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/vm"
)

// This file decides which transactions a node shares, and what it does with the copies of others.

const (
	// A sender's next transaction is left to the node that has promised it: for absentWait if that
	// node has no link or may not append, and otherwise for presentWait. The latter is long, because a busy node may
	// need seconds, and duplicates would add to the load.
	absentWait  = time.Second
	presentWait = 15 * time.Second
	// maxStampLead bounds how far another node's stamp may be ahead of this node's clock, so that
	// a higher stamp always exists.
	maxStampLead = 24 * time.Hour
)

// shareSender offers the unshared transactions of a sender to the other nodes, by ascending nonce.
func (p *Pool) shareSender(s *sender) {
	var fresh []*entry
	for i := len(s.list) - 1; s.unshared > 0; i-- {
		if p.markShared(s, s.list[i]) {
			fresh = append(fresh, s.list[i])
		}
	}
	for _, e := range slices.Backward(fresh) {
		p.offer(e, nil)
	}
}

// shareFor shares the own transactions that a query asks for.
func (p *Pool) shareFor(q Query) {
	for _, address := range q.Senders {
		if s := p.mu.senders[address]; s != nil {
			p.shareSender(s)
		}
	}
	for _, hash := range q.Hashes {
		if e := p.mu.all[hash]; e != nil && e.unshared {
			p.shareSender(p.mu.senders[e.from])
		}
	}
	if q.All {
		for s := range p.mu.unshared {
			p.shareSender(s)
		}
	}
}

// offer queues a transaction on all links but one.
func (p *Pool) offer(e *entry, except *link) {
	for _, l := range p.mu.links {
		if l != except {
			l.offer(e.hash)
		}
	}
}

// copyOf returns a pooled transaction for another node, without its encoding.
func (p *Pool) copyOf(e *entry) txCopy {
	e.sent = true
	c, s := txCopy{Stamp: e.stamp, Relayed: !e.own()}, p.mu.senders[e.from]
	if i, _ := s.find(e.nonce); i >= s.pending() {
		c.Queued = uint64(max(0, p.opts.Now().Sub(s.expiresAt(i, 0))))
	}
	return c
}

var (
	errNoRoom    = errors.New("no room for more copies of this node")
	errOutranked = errors.New("the pool has a newer transaction with this nonce")
	errAhead     = errors.New("the stamp is ahead of the clock")
)

// receive takes a copy from the node of a link. The error is one of a copy that no honest node sends.
func (p *Pool) receive(l *link, c txCopy) error {
	hash, from := crypto.Keccak256Hash(c.Raw), source{l.node, c.Relayed}
	added := p.opts.Now().Add(-time.Duration(min(c.Queued, uint64(p.opts.QueueTTL))))
	err := p.screen(l, hash, c, added)
	if err == nil {
		tx, decodeErr := vm.DecodeTransaction(c.Raw)
		if decodeErr != nil || tx.Hash() != hash {
			return fmt.Errorf("%w: a transaction does not decode", errProtocol)
		}
		var e *entry
		if e, err = p.newEntry(tx, hash, p.head.Load()); err == nil {
			e.added, e.stamp, e.sent = added, c.Stamp, true
			err = p.enter(e, func(s *sender, read bool) error { return p.admitCopy(s, e, l, from, read) })
		}
	}
	if errors.Is(err, txpool.ErrAlreadyKnown) || errors.Is(err, core.ErrNonceTooLow) {
		return nil // every transaction may arrive on several ways, also through the log
	}
	result := "taken"
	if err != nil {
		result = label(err)
	}
	p.metrics.copies.WithLabelValues(result).Inc()
	return nil
}

// screen returns an error unless a copy is worth the recovery of its sender. If the pool has the
// transaction, screen updates it.
func (p *Pool) screen(l *link, hash common.Hash, c txCopy, added time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.plausible(c.Stamp) {
		return errAhead
	}
	e, r := p.mu.all[hash], p.roomOf(source{l.node, c.Relayed})
	fits := p.holdsCopy(r, len(c.Raw))
	if e == nil {
		if !fits {
			return errNoRoom
		}
		return nil
	}
	e.stamp, e.sent = max(e.stamp, c.Stamp), true
	e.joint = e.joint || !c.Relayed && !e.room.relayed && e.room.node != l.node
	if !e.own() && !c.Relayed {
		e.added = later(e.added, added)
		if e.room.relayed && fits {
			p.move(p.mu.senders[e.from], e, r)
		}
	}
	return txpool.ErrAlreadyKnown
}

func (p *Pool) plausible(stamp uint64) bool {
	return stamp <= uint64(p.opts.Now().Add(maxStampLead).UnixNano())
}

// admitCopy is the decision about a copy. It checks neither funds nor permissions, because this
// node's head may be older than the head of the accepting node.
func (p *Pool) admitCopy(s *sender, e *entry, l *link, from source, read bool) error {
	r, old := p.roomOf(from), s.pooled(e.nonce)
	var err error
	switch {
	case e.nonce < s.account.nonce:
		err = usedNonce(s.account.nonce, e.nonce)
	case e.huge:
		err = core.ErrInsufficientFunds
	case p.struck(e, from):
		err = errRemoved
		p.mu.dropped.Add(e.hash, err)
	case !p.holdsCopy(r, e.size):
		err = errNoRoom
	case old != nil:
		err = p.displace(s, old, e, r, read)
	default:
		if err = p.senderHolds(s, e); err == nil {
			s.insert(e)
			if read && e.nonce == s.nonce && s.account.balance.Lt(&e.cost) {
				p.hold(s, lacksFunds, e.added) // as on the node where it has reached its turn
			}
			p.accept(s, e, r)
		}
	}
	if err != nil {
		return err
	}
	if at := later(e.added, s.since).Add(p.opts.QueueTTL); s.crowd > 0 && at.Before(s.deadline) {
		s.deadline = at
		heap.Fix(&p.mu.expiry, s.at[expiryHeap]-1)
	}
	if p.mu.roster.Member && !l.member && !from.relayed {
		p.offer(e, l) // observers have no links to each other
	}
	return nil
}

// displace replaces old by a copy that outranks it. The successor of an own transaction is an own
// transaction too, so that the other node cannot withdraw it.
func (p *Pool) displace(s *sender, old, e *entry, r *room, read bool) error {
	old.rivalled, e.rivalled = true, true
	if !e.outranks(old) {
		p.mu.dropped.Add(e.hash, fmt.Errorf("%w by %v", errReplaced, old.hash))
		return errOutranked
	}
	if s.flight != nil && old.nonce < s.flightEnd {
		return errReplaceInFlight
	}
	if !old.own() {
		return p.replace(s, old, e, r)
	}
	err := e.admit(s.account, &s.cost, old)
	if err != nil && !read {
		return errStale
	}
	if err == nil {
		e.joint = true
		err = p.replace(s, old, e, &p.mu.own)
		p.shareSender(s)
	}
	return err
}

// outranks is the order in which all nodes choose among the transactions for a nonce (invariant 8).
// A replacement that a node accepts from a client outranks the replaced transaction.
func (e *entry) outranks(other *entry) bool {
	return cmp.Or(e.tx.GasFeeCapCmp(other.tx), e.tx.GasTipCapCmp(other.tx), cmp.Compare(e.stamp, other.stamp), e.hash.Cmp(other.hash)) > 0
}

// yields reports whether a sender with executable transactions is left to another node, and keeps
// the list of these senders. A copy that has become invalid is not, so that take drops it here too.
func (p *Pool) yields(s *sender, executable bool) bool {
	theirs := executable && !s.list[0].own() && s.list[0].fits(p.head.Load()) == nil
	if !theirs {
		s.yielded = time.Time{}
	} else if s.yielded.IsZero() || s.yieldedAt != s.nonce {
		s.yielded, s.yieldedAt, s.overdue = p.opts.Now(), s.nonce, false
		p.mu.yielding.keep(s, false)
	}
	theirs = theirs && !s.overdue
	p.mu.yielding.keep(s, theirs)
	return theirs
}

// takeOver lets the Batcher append the copies that their nodes have not appended in time.
func (p *Pool) takeOver(now time.Time) {
	for s := p.mu.yielding.front; s != nil && now.Sub(s.yielded) >= absentWait; {
		next, from := p.mu.yielding.next(s), s.list[0].room
		present := from.relayed || slices.ContainsFunc(p.mu.links, func(l *link) bool { return l.node == from.node && l.gives })
		if (!present || now.Sub(s.yielded) >= presentWait) && !from.paid.After(now) {
			s.overdue = true
			p.refresh(s)
		}
		s = next
	}
	p.signal(false)
}

// This node is the author of the copies that it takes over, and pays for them from its budget in the log. So where
// nodes may lie, all others together get only a small part of it: about 600 transfers a second, or 2,000,000
// gas of computation.
const (
	takeoverRate    = 256 << 10 // bytes a second
	takeoverBurst   = 15 * time.Second
	gasPerByte      = 64 // of the gas limit
	computedPerByte = 8  // see Computed
)

// takesOver reports whether a transaction of a sender counts towards takeoverRate.
func (p *Pool) takesOver(s *sender, e *entry) bool {
	return p.mu.roster.MayLie > 0 && !e.own() && !s.list[0].own()
}

// unpaid reports whether a transaction must wait for its room's part of takeoverRate.
func (p *Pool) unpaid(s *sender, e *entry) bool {
	return p.takesOver(s, e) && e.room.paid.After(p.opts.Now())
}

// chargeTakeover charges a transaction of a batch to its room.
func (p *Pool) chargeTakeover(s *sender, e *entry) {
	if p.takesOver(s, e) {
		p.mu.takenOver[e.hash] = e.room
		p.chargeRoom(e.room, uint64(e.size)+e.gas/gasPerByte)
	}
}

func (p *Pool) chargeRoom(r *room, bytes uint64) {
	r.paid = later(r.paid, p.opts.Now().Add(-takeoverBurst)).Add(time.Duration(bytes*uint64(p.parts(r))) * (time.Second / takeoverRate))
}

// Computed gets the vm.Spent.Computed of a transaction that this node has appended. The ledger calls it before Applied.
func (p *Pool) Computed(hash common.Hash, gas uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.mu.takenOver[hash]; r != nil {
		p.chargeRoom(r, gas/computedPerByte)
	}
}

// lastOwn returns the last own transaction of each sender among those that can be ordered now.
func (p *Pool) lastOwn() (hashes []common.Hash) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.paused {
		return nil
	}
	for _, s := range p.mu.senders {
		for _, e := range slices.Backward(s.list[:s.pending()]) {
			if e.own() {
				hashes = append(hashes, e.hash)
				break
			}
		}
	}
	return hashes
}
