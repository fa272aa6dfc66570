// Package budget bounds the gas that a chain, and each of its senders, uses over time. Without such a
// bound, free gas lets one account fill the disks of all members.
//
// A budget is a token bucket. Each block may use the gas of one block period, or of one second if there is no
// period, and unused gas is not saved. The gas of a transaction is known only after it has run. So a
// transaction is admitted while any gas is left, and what it uses beyond that is a debt on the next blocks.
//
// Invariants:
//
//  1. A verdict is a function of the blocks of the last Horizon seconds. So a budget has no state to store, to
//     prove in a snapshot, or to roll back.
//  2. For each n up to Horizon, the blocks whose timestamps lie within n seconds use less than
//     rate × (n - 1 + period) gas, plus the gas of one transaction and of one block's Reserves. What a
//     reserve gives is a debt too.
package budget

import (
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
)

// Horizon is the number of seconds after which used gas is forgotten.
const Horizon = 60

// Unlimited is the gas that is left without a budget.
const Unlimited = math.MaxUint64

// Rates are the budgets of a chain.
type Rates struct {
	Chain, Sender uint64 // gas a second; 0: no budget
	Period        uint64 // the block period, in seconds
}

// A Balance is the state of one budget for a block.
type Balance struct {
	Left uint64 // gas; 0: the block admits no transaction
	From uint64 // the first timestamp, from the block's on, at which gas is left
	Last uint64 // the gas of the newest transaction; 0: there is no recent one
}

// A Meter has the recently used gas. The zero value has none. Its methods may be called concurrently.
type Meter struct {
	mu      sync.Mutex
	chain   account
	senders map[common.Address]account
	swept   uint64 // the timestamp at which idle senders were last removed
}

// Charge adds the gas of a transaction in a block with a timestamp. Timestamps must not decrease.
func (m *Meter) Charge(sender common.Address, timestamp, gas uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.senders == nil {
		m.senders = make(map[common.Address]account)
	}
	if timestamp >= m.swept+Horizon {
		maps.DeleteFunc(m.senders, func(_ common.Address, a account) bool { return len(a.recent(timestamp)) == 0 })
		m.swept = timestamp
	}
	m.chain, m.senders[sender] = m.chain.with(timestamp, gas), m.senders[sender].with(timestamp, gas)
}

// OfChain returns the chain's balance for a block with a timestamp.
func (m *Meter) OfChain(r Rates, timestamp uint64) Balance {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.chain.balance(r.Chain, r.Period, timestamp)
}

// OfSender returns a sender's balance for a block with a timestamp.
func (m *Meter) OfSender(r Rates, timestamp uint64, sender common.Address) Balance {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.senders[sender].balance(r.Sender, r.Period, timestamp)
}

// An account has the gas that was charged to one budget.
type account struct {
	uses []use // by ascending timestamp
	last uint64
}

type use struct{ timestamp, gas uint64 }

func (a account) recent(now uint64) []use {
	uses := a.uses
	for len(uses) > 0 && uses[0].timestamp+Horizon <= now {
		uses = uses[1:]
	}
	return uses
}

func (a account) with(now, gas uint64) account {
	uses := a.recent(now)
	if len(uses) == 0 || uses[len(uses)-1].timestamp < now {
		uses = append(uses, use{timestamp: now})
	}
	uses[len(uses)-1].gas += gas
	return account{uses, gas}
}

// maxRate keeps the products in balance within 64 bits. No machine executes that much gas.
const maxRate = 1 << 48

// balance compares the gas since each recent timestamp with the gas that has accrued since then.
func (a account) balance(rate, period, now uint64) Balance {
	b := Balance{Left: Unlimited, From: now, Last: a.last}
	if rate == 0 {
		return b
	}
	rate, period = min(rate, maxRate), max(period, 1)
	b.Left = rate * period
	used := uint64(0)
	for _, u := range slices.Backward(a.recent(now)) {
		used += u.gas
		if accrued := rate * (now - min(now, u.timestamp) + period); used < accrued {
			b.Left = min(b.Left, accrued-used)
		} else {
			b.Left, b.From = 0, max(b.From, u.timestamp+min(used/rate+1-period, Horizon))
		}
	}
	return b
}
