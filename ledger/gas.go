package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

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

// meters have the recent gas.
type meters struct {
	used   budget.Meter // the gas in the receipts, which is equal on all replicas
	wasted budget.Waste // see chargeWaste
}

// An allowance is the gas that one block has left.
type allowance struct {
	meter       *budget.Meter // meters.used
	rates       budget.Rates
	drawn       budget.Reserves
	holderOf    func(common.Address) budget.Holder // reads the state
	timestamp   uint64                             // of the block
	limit, used uint64                             // its gas
	due, now    uint64                             // the log's time from which it may end, and the present one, in milliseconds
	overruled   bool                               // it began before a change of the permissions, and so takes no more transactions
}

// A stepBudget is the vm.Budget of one step of a block. All replicas must reach the same verdicts, so it has no
// access to the waste that only this node has noted.
type stepBudget struct {
	allowance
	wasteOf map[common.Hash]uint64 // in this step
	wasteBy map[common.Address]uint64
	draws   budget.Holder // whose reserve pays for the admitted transaction; zero: none
}

// An estimate is the txpool.Allowance for an entry that this node appends now.
type estimate struct {
	allowance
	wasted *budget.Waste
}

func (p Parameters) rates() budget.Rates {
	return budget.Rates{Chain: p.GasPerSecond, Sender: p.SenderGasPerSecond, Period: p.BlockPeriod}
}

// Paced reports whether the chain has a block period or a gas budget.
func (p Parameters) Paced() bool { return p.rates() != budget.Rates{} }

func (p Parameters) budgeted() bool { return p.GasPerSecond > 0 || p.SenderGasPerSecond > 0 }

// budgetOf returns the budget for a step of b at a time of the log. The caller holds exec.
func (l *Ledger) budgetOf(b *openBlock, now uint64) *stepBudget {
	p := l.exec.parameters
	a := allowance{
		meter: &l.meters.Load().used, rates: p.rates(), timestamp: b.header.Time, limit: l.limitsOf(p).GasOf(p.GasLimit), used: b.GasUsed(),
		due: max(b.due, b.first.UnixMilli), now: now, overruled: uint64(b.first.Epoch) < l.overruled.Load(),
		drawn: b.drawn, holderOf: func(sender common.Address) budget.Holder { return budget.HolderOf(b.state, sender) },
	}
	return &stepBudget{allowance: a, wasteOf: make(map[common.Hash]uint64), wasteBy: make(map[common.Address]uint64)}
}

// offer gives the transactions of a draft to the open block, under the budgets.
func (d *Draft) offer(b *openBlock, txs []*types.Transaction, referee vm.Referee) ([]vm.Skipped, error) {
	if !d.ledger.exec.parameters.Paced() {
		return b.Offer(txs, referee, nil)
	}
	a := d.ledger.budgetOf(b, d.Entry().UnixMilli)
	skipped, err := b.Offer(txs, referee, a)
	if a.rates.Sender > 0 && len(skipped)+len(a.wasteOf) > 0 {
		d.chargeWaste(a, skipped)
	}
	return skipped, err
}

// chargeWaste charges the senders for the waste of a step. A skipped transaction uses no gas, but it stays in the
// log of every node, so its bytes count at the price of EIP-7623. Only the node that has appended it charges for
// it, because a hostile member could append a victim's transaction again and again.
func (d *Draft) chargeWaste(a *stepBudget, skipped []vm.Skipped) {
	waste, index := &d.ledger.meters.Load().wasted, 0
	repeats := make(map[common.Address]bool) // of a sender's first skipped transaction, which causes the later skips
	for _, p := range d.prepared {
		for i, tx := range p.txs {
			var reason error
			if len(skipped) > 0 && skipped[0].Index == index {
				reason, skipped = skipped[0].Err, skipped[1:]
			}
			index++
			gas := a.wasteOf[tx.Hash()]
			if reason == nil && gas == 0 || reason != nil && !p.appendedHere(i) || errors.Is(reason, txpool.ErrDeferred) {
				continue // the first budget bounds the deferred ones
			}
			sender, _ := types.Sender(d.ledger.executor.Signer(), tx) // it has run, or this node has checked it
			if reason != nil {
				gas += tx.Size() * params.TxTokenPerNonZeroByte * params.TxCostFloorPerToken
				repeated := waste.Skipped(tx.Hash())
				if _, later := repeats[sender]; !later || !errors.Is(reason, core.ErrNonceTooHigh) {
					repeats[sender] = repeated
				}
			}
			waste.Meter(reason != nil && repeats[sender]).Charge(sender, a.timestamp, gas)
		}
	}
}

// checkRepetition returns a deferral for a transaction that was skipped before, while its sender's budget for such
// repetitions is used up. It must not wait in the pool, where it would take its sender's nonce.
func (l *Ledger) checkRepetition(tx *types.Transaction) error {
	if !l.meters.Load().wasted.Repeats(tx.Hash()) {
		return nil
	}
	if a := l.allowanceNow(); a != nil {
		sender, _ := types.Sender(l.executor.Signer(), tx) // the pool has checked the signature
		if b := a.wasted.Meter(true).OfSender(a.rates, a.timestamp, sender); b.Left == 0 {
			return deferral{"the transaction was skipped before, and has been repeated too often", time.Duration(b.From-a.timestamp) * time.Second}
		}
	}
	return nil
}

// admitted is the budget of transactions that have been included once.
type admitted struct{ *stepBudget }

// Admit implements vm.Budget.
func (a admitted) Admit(sender common.Address, gasLimit uint64) error {
	_ = a.stepBudget.Admit(sender, gasLimit) // finds the reserve that has paid
	return nil
}

// allowanceNow estimates the allowance for an entry that is ordered now, or returns nil if the chain is not Paced.
func (l *Ledger) allowanceNow() *estimate {
	p := l.NextParameters()
	if !p.Paced() {
		return nil
	}
	now, meters := time.Now(), l.meters.Load()
	a := allowance{meter: &meters.used, rates: p.rates(), limit: l.limitsOf(p).GasOf(p.GasLimit), now: uint64(now.UnixMilli())}
	a.holderOf = func(sender common.Address) (h budget.Holder) { // an unreadable state shows no reserve
		_ = poolChain{l}.ReadState(func(st txpool.StateReader) error { h = budget.HolderOf(st, sender); return nil })
		return h
	}
	if v := l.openView(); v != nil {
		a.timestamp, a.used, a.due, a.drawn = v.header.Time, v.gasUsed, v.due, v.drawn
		a.overruled = uint64(v.span.First.Epoch) < l.overruled.Load()
	} else {
		a.timestamp, a.due = l.NextHeader(l.CurrentHeader(), now).Time, a.now
	}
	return &estimate{a, &meters.wasted}
}

// admit returns a deferral if a transaction must wait. own is its sender's balance. draws is the holder whose
// reserve replaces the chain's budget, or zero.
func (a *allowance) admit(sender common.Address, own budget.Balance, gasLimit uint64) (draws budget.Holder, _ error) {
	chain := a.meter.OfChain(a.rates, a.timestamp)
	if chain.Left == 0 {
		if h := a.holderOf(sender); a.drawn.Left(a.rates, h) >= max(gasLimit, 1) {
			draws, chain = h, budget.Balance{Left: budget.Unlimited, From: a.timestamp}
		}
	}
	var cause string
	switch {
	case gasLimit > a.limit: // no block has room for it, as the executor will say
		return draws, nil
	case a.overruled:
		cause = "the permissions change with the next block"
	case own.Left == 0:
		cause = "the sender's gas budget (senderGasPerSecond) is used up"
	case chain.Left == 0:
		cause = "the chain's gas budget (gasPerSecond) is used up"
	case gasLimit > a.limit-a.used:
		cause = "the block is full"
	case a.now > a.due+maxOverdue:
		cause = "the block is overdue"
	default:
		return draws, nil
	}
	at := a.due // the next block begins then, if this one has transactions
	if ahead := max(chain.From, own.From) - a.timestamp; ahead > a.rates.Period || a.used == 0 {
		at = (a.due/1000 + ahead) * 1000
	}
	return draws, deferral{cause, time.Duration(at-min(at, a.now)) * time.Millisecond}
}

// Admit implements vm.Budget. The sender's waste in this step counts too.
func (a *stepBudget) Admit(sender common.Address, gasLimit uint64) (err error) {
	own := a.meter.OfSender(a.rates, a.timestamp, sender)
	if own.Left > 0 && a.wasteBy[sender] >= own.Left {
		own.Left, own.From = 0, a.timestamp+max(a.rates.Period, 1)
	}
	a.draws, err = a.admit(sender, own, gasLimit)
	return err
}

// Charge implements vm.Budget.
func (a *stepBudget) Charge(sender common.Address, gas uint64) {
	if a.used += gas; a.draws != (budget.Holder{}) {
		a.drawn[a.draws] += gas
	}
	a.meter.Charge(sender, a.timestamp, gas)
}

// Waste implements vm.Budget.
func (a *stepBudget) Waste(tx common.Hash, sender common.Address, gas uint64) {
	a.wasteOf[tx] += gas
	a.wasteBy[sender] += gas
}

// balanceOf returns a sender's balance. The recent waste that this node has noted counts too.
func (a *estimate) balanceOf(sender common.Address) budget.Balance {
	b, w := a.meter.OfSender(a.rates, a.timestamp, sender), a.wasted.Meter(false).OfSender(a.rates, a.timestamp, sender)
	b.Left, b.From = min(b.Left, w.Left), max(b.From, w.From)
	return b
}

// Timestamp implements txpool.Allowance.
func (a *estimate) Timestamp() uint64 { return a.timestamp }

// OfChain implements txpool.Allowance.
func (a *estimate) OfChain() (block, left uint64) {
	block = budget.Unlimited
	if a.overruled {
		block = 0
	} else if a.rates.Period > 0 {
		block = a.limit - min(a.limit, a.used)
	}
	return block, a.meter.OfChain(a.rates, a.timestamp).Left
}

// OfSender implements txpool.Allowance.
func (a *estimate) OfSender(sender common.Address) (left, last uint64) {
	b := a.balanceOf(sender)
	return b.Left, b.Last
}

// OfReserve implements txpool.Allowance.
func (a *estimate) OfReserve(h budget.Holder) uint64 { return a.drawn.Left(a.rates, h) }

// mustWait returns the deferral that a transaction would get now, or nil if it need not wait.
func (l *Ledger) mustWait(tx *types.Transaction) *deferral {
	if a := l.allowanceNow(); a != nil {
		sender, _ := types.Sender(l.executor.Signer(), tx) // the pool has checked the signature
		_, err := a.admit(sender, a.balanceOf(sender), tx.Gas())
		if d, ok := errors.AsType[deferral](err); ok && d.wait > 0 {
			return &d
		}
	}
	return nil
}

// deferred implements txpool.Options.Deferred. Each earlier transaction uses at least the gas of a transfer.
func (l *Ledger) deferred(tx *types.Transaction, earlier uint64) bool {
	if a := l.allowanceNow(); a != nil && earlier > 0 {
		sender, _ := types.Sender(l.executor.Signer(), tx) // the pool has checked the signature
		block, chain := a.OfChain()
		if chain/params.TxGas < earlier {
			chain += a.OfReserve(a.holderOf(sender))
		}
		if min(block, chain, a.balanceOf(sender).Left)/params.TxGas < earlier {
			return true
		}
	}
	return l.mustWait(tx) != nil
}

// metered reports whether the gas of the block h still counts after head. Such a block stays in the database and in
// snapshots also without a budget, because the next segment may set one.
func (l *Ledger) metered(h, head *types.Header) bool {
	return l.lsnOf(h) > 0 && h.Time+budget.Horizon > head.Time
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
	for h := head; l.metered(h, head); {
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
	fresh := new(meters)
	for _, hash := range slices.Backward(recent) {
		block, unreadable := l.BlockByHash(context.Background(), hash)
		receipts, err := l.ReceiptsByHash(context.Background(), hash)
		if err = cmp.Or(unreadable, err); err != nil {
			return err
		}
		if block == nil || len(receipts) != len(block.Transactions()) {
			return corrupt("block %v or its receipts are missing", hash)
		}
		signer := l.executor.SignerOf(block.Number(), block.Time())
		for i, tx := range block.Transactions() {
			sender, _ := types.Sender(signer, tx) // it was executed
			fresh.used.Charge(sender, block.Time(), receipts[i].GasUsed)
		}
	}
	l.meters.Store(fresh)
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
