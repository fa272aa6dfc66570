package txpool

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/params"
)

// ErrDeferred is wrapped by the reason for skipping a transaction that a later block may include.
var ErrDeferred = errors.New("the transaction must wait for a later block")

// An Allowance estimates the gas that the ledger would take now. The pool keeps the transactions beyond it,
// because the log would store them, and every replica would skip them. Its methods are called under the
// pool's lock, and must not block.
type Allowance interface {
	// OfChain returns the gas that is left in the block, and in the chain's budget.
	OfChain() (block, left uint64)
	// OfSender returns the gas that is left in a sender's budget, and the gas that its last transaction used.
	OfSender(common.Address) (left, last uint64)
}

// A ration is the part of an Allowance that one batch may use. A nil ration has no bounds.
type ration struct {
	Allowance
	block   uint64 // the largest gas limit that fits
	left    uint64
	senders map[*sender]*senderRation
}

type senderRation struct{ left, last uint64 }

// rationOf returns the ration of the next batch. The appends in flight get one member's share of the gas that
// is left. Otherwise the fastest node would take all of it in each block. The caller holds mu.
func (p *Pool) rationOf(a Allowance) *ration {
	if a == nil {
		return nil
	}
	block, left := a.OfChain()
	if left = min(block, left); left > 0 {
		left = max(left/uint64(len(p.mu.roster.Members)+1), 1)
	}
	return &ration{a, block, left - min(left, p.mu.expected), make(map[*sender]*senderRation)}
}

func (r *ration) empty() bool { return r != nil && r.left == 0 }

// grant returns the gas that e is expected to use, or false if e must wait. The gas limit alone would not do,
// because web3j and other libraries give each transaction millions.
func (r *ration) grant(s *sender, e *entry) (expected uint64, ok bool) {
	if r == nil {
		return 0, true
	}
	own := r.senders[s]
	if own == nil {
		own = new(senderRation)
		own.left, own.last = r.OfSender(s.address)
		r.senders[s] = own
	}
	if r.left == 0 || own.left == 0 || e.gas > r.block {
		return 0, false
	}
	expected = e.gas
	if own.last > 0 {
		expected = min(e.gas, max(own.last, params.TxGas+params.TxCostFloorPerToken*uint64(e.size))) // EIP-7623
	}
	r.block, r.left, own.left = r.block-expected, r.left-min(r.left, expected), own.left-min(own.left, expected)
	return expected, true
}
