package txpool

import (
	"time"

	"github.com/ethereum/go-ethereum/common"
)

// A load counts transactions and the bytes of their encodings.
type load struct{ count, bytes int }

func (l load) plus(e *entry) load  { return load{l.count + 1, l.bytes + e.size} }
func (l load) minus(e *entry) load { return load{l.count - 1, l.bytes - e.size} }

func (l load) within(limit load) bool { return l.count <= limit.count && l.bytes <= limit.bytes }

// part returns one of n equal parts, rounded up.
func (l load) part(n int) load { return load{(l.count + n - 1) / n, (l.bytes + n - 1) / n} }

// A nodeID is the node key of another node, or self.
type nodeID string

const self nodeID = ""

// A source is the way by which a transaction has reached the pool.
type source struct {
	node    nodeID
	relayed bool // node has passed on a copy, and has promised nothing
}

// A room holds the transactions of one source. Rooms do not compete (invariant 7).
type room struct {
	source
	load
	paid time.Time // when its copies that this node has taken over are paid for; see chargeTakeover
}

// custody is the part of an entry that changes while the pool holds it. Pool.mu guards it.
type custody struct {
	room *room
	// stamp orders transactions of the same sender, nonce and price, and the votes to drop them. It
	// is the accepting node's time in nanoseconds since 1970, raised above every stamp that this
	// node knew for the nonce.
	stamp    uint64
	early    bool          // accepted here after a gap, and not executable since
	unshared bool          // own, and not offered to the links
	sent     bool          // another node has it, or may have it
	joint    bool          // several nodes have promised it
	rivalled bool          // another node has accepted another transaction for the nonce
	contest  uint64        // its number among the transactions of contested senders, or 0
	ripe     time.Time     // when it last became executable
	left     chan struct{} // closed when it leaves the pool; nil until Await needs it
	// replaced has the newest transactions for this nonce that this one has replaced.
	replaced []common.Hash
}

// maxReplaced is the largest length of custody.replaced.
const maxReplaced = 4

// own reports whether this node has promised the transaction. All others are copies.
func (c *custody) own() bool { return c.room.node == self }

// capacity returns the limit of the room for own transactions.
func (p *Pool) capacity() load { return load{p.opts.MaxTransactions, p.opts.MaxBytes} }

// relayedPart is the ratio of a node's room for its own transactions to its room for relayed ones.
const relayedPart = 4

// roomOf returns the room of another node.
func (p *Pool) roomOf(from source) *room {
	r := p.mu.rooms[from]
	if r == nil {
		r = &room{source: from}
		p.mu.rooms[from] = r
	}
	return r
}

// holdsCopy reports whether the room of another node can take size more bytes in one transaction.
func (p *Pool) holdsCopy(r *room, size int) bool {
	return r.count == 0 || load{r.count + 1, r.bytes + size}.within(p.capacity().part(p.parts(r)))
}

// parts returns the ratio of a limit to the share of another node's room. The other nodes have equal shares.
func (p *Pool) parts(r *room) int {
	parts := max(1, len(p.mu.roster.Members), len(p.mu.givers))
	if r.relayed {
		parts *= relayedPart
	}
	return parts
}

// holdsEarly reports whether the pool can promise a transaction that follows a gap, in the place of
// old or nil. These transactions may take half of the pool, so that the missing ones find room. The
// second quarter is for senders with few of them (64 by default), so that a few flooding senders
// cannot block the rest.
func (p *Pool) holdsEarly(s *sender, e, old *entry) bool {
	all, its, limit := p.mu.early.plus(e), s.early.plus(e), p.capacity()
	if old != nil && old.early {
		if e.size <= old.size {
			return true
		}
		all, its = all.minus(old), its.minus(old)
	}
	modest := its.count == 1 || its.within(limit.part(1024))
	return all.within(limit.part(4)) || modest && all.within(limit.part(2))
}

// makeRoom reports whether one more own transaction fits. For an executable one it evicts queued
// transactions of senders with a setback (invariant 1): the highest nonces of the sender with the
// most.
func (p *Pool) makeRoom(e *entry, executable bool) bool {
	for !p.mu.own.plus(e).within(p.capacity()) {
		if !executable || p.mu.crowds.Len() == 0 || p.mu.crowds.items[0].evictable == 0 {
			return false
		}
		victim := p.mu.crowds.items[0]
		p.leave(victim, victim.remove(len(victim.list)-1), errEvicted)
		p.refresh(victim)
	}
	return true
}

// occupy charges e to a room.
func (p *Pool) occupy(s *sender, e *entry, r *room) {
	e.room, r.load = r, r.plus(e)
	if !e.own() {
		s.copies++
		return
	}
	if e.early = s.follows(e); e.early {
		p.mu.early, s.early = p.mu.early.plus(e), s.early.plus(e)
	}
	e.unshared = true
	if s.unshared++; s.unshared == 1 {
		p.mu.unshared[s] = struct{}{}
	}
	p.note(record{kind: recordAccepted, entry: e})
}

// vacate undoes occupy.
func (p *Pool) vacate(s *sender, e *entry) {
	e.room.load = e.room.minus(e)
	if !e.own() {
		s.copies--
	}
	p.ripen(s, e)
	p.markShared(s, e)
}

// ripen ends the charge of an early transaction.
func (p *Pool) ripen(s *sender, e *entry) {
	if e.early {
		e.early, p.mu.early, s.early = false, p.mu.early.minus(e), s.early.minus(e)
	}
}

// markShared removes a transaction from the unshared ones, and reports whether it was there.
func (p *Pool) markShared(s *sender, e *entry) bool {
	if !e.unshared {
		return false
	}
	e.unshared = false
	if s.unshared--; s.unshared == 0 {
		delete(p.mu.unshared, s)
	}
	return true
}
