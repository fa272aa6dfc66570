package txpool

import (
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/ledger/budget"
)

// ErrDeferred is wrapped by the reason for skipping a transaction that a later block may include.
var ErrDeferred = errors.New("the transaction must wait for a later block")

// An Allowance estimates the gas that the ledger would take now. The pool keeps the transactions beyond it,
// because the log would store them, and every replica would skip them. Its methods are called under the
// pool's lock, and must not block.
type Allowance interface {
	// Timestamp identifies the block, or the second, to which the gas belongs.
	Timestamp() uint64
	// OfChain returns the gas that is left in the block, and in the chain's budget.
	OfChain() (block, left uint64)
	// OfSender returns the gas that is left in a sender's budget, and the gas that its last transaction used.
	OfSender(common.Address) (left, last uint64)
	// OfReserve returns the gas that a holder has left once the chain's budget is used up.
	OfReserve(budget.Holder) uint64
}

// waitsForGas reports whether no node can append a transaction now, or the pooled one with its nonce. The caller
// does not hold mu.
func (p *Pool) waitsForGas(tx *types.Transaction) bool {
	from, _ := types.Sender(p.signer, tx) // the pool has checked the signature
	p.mu.Lock()
	var earlier uint64
	if s := p.mu.senders[from]; s != nil {
		earlier = tx.Nonce() - min(tx.Nonce(), s.nonce)
	}
	p.mu.Unlock()
	return p.opts.Deferred(tx, earlier)
}

// A ration is the part of an Allowance that one batch may use. A nil ration has no bounds.
type ration struct {
	Allowance
	block   uint64 // the largest gas limit that fits
	left    uint64
	senders map[*sender]*senderRation
	full    bool // the chain's gas has kept a transaction out

	drawn    budget.Reserves // by this batch; nil unless only reserves are left
	inFlight uint64          // gas that may draw on any of them
}

type senderRation struct{ left, last uint64 }

// headStart is the time for which the pool leaves new gas to atomic commits, after the chain's gas has run out. A
// commit cannot wait in the pool, and its client would otherwise always come too late. If the commits have
// taken all gas since the last head start, the pools go first.
const headStart = 200 * time.Millisecond

// rationOf returns the ration of the next batch. The appends in flight get one member's share of the gas that
// is left. Otherwise the fastest node would take all of it in each block. The caller holds mu.
func (p *Pool) rationOf(a Allowance) *ration {
	if a == nil {
		return nil
	}
	block, left := a.OfChain()
	r := &ration{Allowance: a, block: block, senders: make(map[*sender]*senderRation), full: min(block, left) == 0}
	if !r.full && p.mu.fullAt != 0 && p.mu.fullAt != a.Timestamp() {
		if p.mu.fullAt = 0; p.mu.served {
			p.mu.served, p.mu.resumeAt = false, p.opts.Now().Add(headStart)
		}
	}
	if !r.full && !p.opts.Now().Before(p.mu.resumeAt) {
		share := max(min(block, left)/uint64(len(p.mu.roster.Members)+1), 1)
		r.left = share - min(share, p.mu.expected)
	}
	if left == 0 && block > 0 {
		r.drawn, r.inFlight = budget.Reserves{}, p.mu.expected
	}
	return r
}

// noteFull starts the next headStart if a ration was too small. The caller holds mu.
func (p *Pool) noteFull(r *ration) {
	if r != nil && r.full {
		p.mu.fullAt = r.Timestamp()
	}
}

func (r *ration) empty() bool { return r != nil && r.left == 0 && r.drawn == nil }

// grant returns the gas that e is expected to use, or false if e must wait. The gas limit alone would not do,
// because web3j and other libraries give each transaction millions.
func (r *ration) grant(s *sender, e *entry) (expected uint64, ok bool) {
	if r == nil {
		return 0, true
	}
	holder := s.account.holder
	if holder == (budget.Holder{}) { // so no other sender has a reserve
		r.drawn = nil
	}
	if r.left == 0 && (r.drawn == nil || r.inFlight+r.drawn[holder]+e.gas > r.OfReserve(holder)) {
		return 0, false
	}
	own := r.senders[s]
	if own == nil {
		own = new(senderRation)
		own.left, own.last = r.OfSender(s.address)
		r.senders[s] = own
	}
	if own.left == 0 {
		return 0, false
	}
	if e.gas > r.block {
		r.full = true
		return 0, false
	}
	expected = e.gas
	if own.last > 0 {
		expected = min(e.gas, max(own.last, params.TxGas+params.TxCostFloorPerToken*uint64(e.size))) // EIP-7623
	}
	r.block, r.left, own.left = r.block-expected, r.left-min(r.left, expected), own.left-min(own.left, expected)
	if r.drawn != nil {
		r.drawn[holder] += expected
	}
	return expected, true
}
