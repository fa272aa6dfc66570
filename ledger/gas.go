package ledger

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/ledger/budget"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// This file decides which transactions must wait for a later block. Every replica decides that at a
// transaction's turn. The pool asks in advance, so that the log carries few transactions twice.

// maxOverdue is the time after the end of its period from which an open block takes no transactions, in
// milliseconds. After an outage, contracts would otherwise run at a time that is long past.
const maxOverdue = 5000

// A deferral is the reason why a transaction must wait.
type deferral struct {
	cause string
	wait  time.Duration // until a repetition may succeed
}

func (d deferral) Error() string {
	return fmt.Sprintf("%s; repeat the transaction in %d ms", d.cause, d.wait.Milliseconds())
}

// Unwrap tells the pool to keep the transaction, and an atomic commit whether to repeat it at once.
func (d deferral) Unwrap() []error {
	if d.wait == 0 {
		return []error{txpool.ErrDeferred, apps.ErrPostponed}
	}
	return []error{txpool.ErrDeferred, apps.ErrBusy}
}

// RetryAfter implements logapi's hint for clients.
func (d deferral) RetryAfter() time.Duration { return d.wait }

// An allowance is the gas that one block has left. It implements vm.Budget and txpool.Allowance.
type allowance struct {
	meter       *budget.Meter
	rates       budget.Rates
	timestamp   uint64 // of the block
	limit, used uint64 // its gas
	due, now    uint64 // the log's time from which it may end, and the present one, in milliseconds
}

func (p Parameters) rates() budget.Rates {
	return budget.Rates{Chain: p.GasPerSecond, Sender: p.SenderGasPerSecond, Period: p.BlockPeriod}
}

// Paced reports whether the chain has a block period or a gas budget.
func (p Parameters) Paced() bool { return p.rates() != budget.Rates{} }

func (p Parameters) budgeted() bool { return p.GasPerSecond > 0 || p.SenderGasPerSecond > 0 }

// budgetOf returns the budget for entries of b with a time, or nil if there is none. The caller holds exec.
func (l *Ledger) budgetOf(b *openBlock, now uint64) vm.Budget {
	p := l.exec.parameters
	if !p.Paced() {
		return nil
	}
	return &allowance{l.meter.Load(), p.rates(), b.header.Time, l.limitsOf(p).GasOf(p.GasLimit), b.GasUsed(), max(b.due, b.first.UnixMilli), now}
}

// allowanceNow estimates the allowance for an entry that is ordered now, or returns nil if the chain is not Paced.
func (l *Ledger) allowanceNow() *allowance {
	p := l.NextParameters()
	if !p.Paced() {
		return nil
	}
	now := time.Now()
	a := &allowance{meter: l.meter.Load(), rates: p.rates(), limit: l.limitsOf(p).GasOf(p.GasLimit), now: uint64(now.UnixMilli())}
	if v := l.openView(); v != nil {
		a.timestamp, a.used, a.due = v.header.Time, v.gasUsed, v.due
	} else {
		a.timestamp, a.due = l.NextHeader(l.CurrentHeader(), now).Time, a.now
	}
	return a
}

// Admit implements vm.Budget.
func (a *allowance) Admit(sender common.Address, gasLimit uint64) error {
	chain, own := a.meter.OfChain(a.rates, a.timestamp), a.meter.OfSender(a.rates, a.timestamp, sender)
	var cause string
	switch {
	case gasLimit > a.limit: // no block has room for it, as the executor will say
		return nil
	case own.Left == 0:
		cause = "the sender's gas budget (senderGasPerSecond) is used up"
	case chain.Left == 0:
		cause = "the chain's gas budget (gasPerSecond) is used up"
	case gasLimit > a.limit-a.used:
		cause = "the block is full"
	case a.now > a.due+maxOverdue:
		cause = "the block is overdue"
	default:
		return nil
	}
	at := a.due // the next block begins then, if this one has transactions
	if ahead := max(chain.From, own.From) - a.timestamp; ahead > a.rates.Period || a.used == 0 {
		at = (a.due/1000 + ahead) * 1000
	}
	return deferral{cause, time.Duration(at-min(at, a.now)) * time.Millisecond}
}

// Charge implements vm.Budget.
func (a *allowance) Charge(sender common.Address, gas uint64) {
	a.used += gas
	a.meter.Charge(sender, a.timestamp, gas)
}

// OfChain implements txpool.Allowance.
func (a *allowance) OfChain() (block, left uint64) {
	block = budget.Unlimited
	if a.rates.Period > 0 {
		block = a.limit - min(a.limit, a.used)
	}
	return block, a.meter.OfChain(a.rates, a.timestamp).Left
}

// OfSender implements txpool.Allowance.
func (a *allowance) OfSender(sender common.Address) (left, last uint64) {
	b := a.meter.OfSender(a.rates, a.timestamp, sender)
	return b.Left, b.Last
}

// mustWait returns the deferral that a transaction would get now, or nil if it need not wait.
func (l *Ledger) mustWait(tx *types.Transaction) *deferral {
	if a := l.allowanceNow(); a != nil {
		sender, _ := types.Sender(l.executor.Signer(), tx) // the pool has checked the signature
		if d, ok := errors.AsType[deferral](a.Admit(sender, tx.Gas())); ok && d.wait > 0 {
			return &d
		}
	}
	return nil
}

// loadMeter fills the meter from the recent blocks, unless it has followed them. The caller holds exec, and no
// block is open.
func (l *Ledger) loadMeter() error {
	head := l.exec.head
	if !l.exec.parameters.budgeted() || l.exec.metered == head.Hash() {
		return nil
	}
	if err := l.writer.drain(context.Background()); err != nil {
		return err
	}
	var recent []common.Hash
	for h := head; l.lsnOf(h) > 0 && h.Time+budget.Horizon > head.Time; {
		if first, _ := l.idleRun(h.Number.Uint64()); first != nil {
			h = first
		} else if h.GasUsed > 0 {
			recent = append(recent, h.Hash())
		}
		number := h.Number.Uint64() - 1
		if h = l.HeaderByNumber(number); h == nil {
			return corrupt("block %d is missing", number)
		}
	}
	meter := new(budget.Meter)
	for _, hash := range slices.Backward(recent) {
		block, receipts := l.BlockByHash(hash), l.ReceiptsByHash(hash)
		if block == nil || len(receipts) != len(block.Transactions()) {
			return corrupt("block %v or its receipts are missing", hash)
		}
		signer := l.executor.SignerOf(block.Number(), block.Time())
		for i, tx := range block.Transactions() {
			sender, _ := types.Sender(signer, tx) // it was executed
			meter.Charge(sender, block.Time(), receipts[i].GasUsed)
		}
	}
	l.meter.Store(meter)
	l.exec.metered = head.Hash()
	return nil
}

// A space is the gas that is left in a draft while the batches of a group are put into it. If their gas limits
// exceed a block's, another draft begins before the first batch that does not fit. Without a block period,
// each draft is a block, so blocks grow with the load of the whole network.
type space struct {
	limit   uint64 // of the block
	used    uint64 // sum of the gas limits
	batches int
}

// newSpace returns the space of an empty block with a gas limit.
func (l *Ledger) newSpace(gasLimit uint64) space {
	return space{limit: l.limitsOf(Parameters{}).GasOf(gasLimit)}
}

// put adds a batch. It returns false if the batch does not fit, and so begins the next draft.
func (s *space) put(txs []*types.Transaction) bool {
	gas := uint64(0)
	for _, tx := range txs {
		gas += min(tx.Gas(), math.MaxUint64-gas)
	}
	fits := s.batches == 0 || gas <= s.limit-min(s.used, s.limit)
	if !fits {
		s.used, s.batches = 0, 0
	}
	s.used += min(gas, math.MaxUint64-s.used)
	s.batches++
	return fits
}
