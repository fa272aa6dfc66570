package txpool

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus/wait"
)

// Applied is the outcome of an entry of the log, from any node.
type Applied struct {
	// Header is the head after the entry, in the form of Chain.CurrentHeader. If nothing was
	// included it is the previous head.
	Header *types.Header
	// Open is the number of transactions in the open block after Header.
	Open int

	// Included are the transactions that the entry has added to a block, in order, with cached senders.
	Included []*types.Transaction
	// Parts means that they are parts of atomic commits.
	Parts bool
	// Skipped are the transactions that were not valid at their turn.
	Skipped []Skipped
	// Touched are the accounts that each included transaction has involved (vm.Result.Touched).
	Touched [][]common.Address
}

// Skipped is a transaction that was not valid at its turn.
type Skipped struct {
	Hash common.Hash
	Tx   *types.Transaction // nil if it does not decode
	Err  error              // the reason; wraps a sentinel of go-ethereum's core or of package vm
}

// Applied updates the pool with the outcome of an entry. The ledger calls it for every entry with a
// transaction, in order and from one goroutine at a time: after Chain shows the state after the
// entry, and before the entry's Propose returns. When the next block gets another gas limit or base
// fee, the ledger also calls it with a Header alone.
//
// Included transactions leave the pool, as do others with a used nonce. For a skipped transaction,
// the reason decides:
//
//	nonce too low                          dropped; the sender's nonce is read again
//	nonce too high                         kept, since an earlier one was skipped; if it is the
//	                                       sender's first, the nonce is read again
//	insufficient funds                     kept; the sender is held until the state has changed
//	block gas limit reached                kept, unless it does not fit an empty block either
//	ErrDeferred                            kept
//	anything else: permissions, gas, type  dropped as permanently invalid
//
// A nonce can also advance without a transaction of the account: by an EIP-7702 authorization, or
// when the account's delegated code creates a contract. The pool discovers that through the first
// two reasons. A sender that waits for its next nonce has nothing to skip, so Applied reads its nonce
// if it has sent a transaction, or if one has touched it.
func (p *Pool) Applied(a Applied) {
	defer p.writeRewindable()
	if gapped := p.apply(a); len(gapped) > 0 {
		if err := p.Changed(gapped...); err != nil {
			p.opts.Logger.Error("read the nonces of waiting senders", "err", err)
		}
	}
}

// apply does the work of Applied that needs no state. It returns the touched senders that wait for
// their next nonce.
func (p *Pool) apply(a Applied) (gapped []common.Address) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.head.Swap(a.Header).Number.Cmp(a.Header.Number) != 0 && p.mu.waiting > 0 {
		wait.Notify(p.wake) // the next block has a new Allowance
	}
	p.mu.open, p.mu.served = a.Open, p.mu.served || len(a.Included) > 0 && !a.Parts
	p.mu.applied++
	now := p.opts.Now()
	if p.mu.moved != nil {
		close(p.mu.moved)
		p.mu.moved = nil
	}
	if p.Networked() {
		p.announceUnseen(a.Included)
	}
	touched := make([]*sender, 0, len(a.Included)+len(a.Skipped))
	for _, tx := range a.Included {
		if s := p.included(tx); s != nil {
			touched = append(touched, s)
		}
	}
	for _, skipped := range a.Skipped {
		if e := p.mu.all[skipped.Hash]; e != nil {
			s := p.mu.senders[e.from]
			p.skipped(s, e, skipped.Err, len(a.Included) == 0, now)
			touched = append(touched, s)
		} else if p.Networked() && final(skipped.Err) && !p.mu.dropped.Contains(skipped.Hash) {
			p.mu.dropped.Add(skipped.Hash, skipped.Err) // as on the node that had it
		}
	}
	for i, s := range touched {
		if i == 0 || touched[i-1] != s { // skips most repeated calls for a block of one sender
			p.refresh(s)
		}
	}
	p.expire(now)
	p.signal(true)
	if p.mu.counts.queued == 0 {
		return nil
	}
	for _, accounts := range a.Touched {
		for _, address := range accounts {
			touched = append(touched, p.mu.senders[address])
		}
	}
	for _, s := range touched {
		if s != nil && s.ready == 0 && len(s.list) > 0 {
			gapped = append(gapped, s.address)
		}
	}
	slices.SortFunc(gapped, common.Address.Cmp)
	return slices.Compact(gapped)
}

// announceUnseen announces the transactions of a block that reach this node only now.
func (p *Pool) announceUnseen(included []*types.Transaction) {
	var unseen []*types.Transaction
	for _, tx := range included {
		if e := p.mu.all[tx.Hash()]; e == nil || !e.announced {
			unseen = append(unseen, tx)
		}
	}
	if unseen != nil {
		p.feed.send(unseen)
	}
}

// final reports whether a transaction that was skipped for a reason is always dropped.
func final(reason error) bool {
	return !slices.ContainsFunc([]error{core.ErrNonceTooHigh, core.ErrInsufficientFunds, core.ErrInsufficientFundsForTransfer, core.ErrGasLimitReached, ErrDeferred},
		func(passing error) bool { return errors.Is(reason, passing) })
}

// writeRewindable writes the journal of a chain that may rewind. So a transaction that has left the
// pool cannot return with its nonce.
func (p *Pool) writeRewindable() {
	if p.opts.Rewinds {
		_ = p.Write() // a failure has ended the process
	}
}

// Changed tells the pool that accounts have changed in another way than Applied says; without
// addresses, any account. The state must not change meanwhile.
func (p *Pool) Changed(addresses ...common.Address) error {
	if len(addresses) == 0 {
		p.mu.Lock()
		addresses = slices.Collect(maps.Keys(p.mu.senders))
		p.mu.Unlock()
	}
	accounts, err := p.readAccounts(addresses...)
	if err != nil {
		return err
	}
	defer p.writeRewindable()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.applied++
	for i, address := range addresses {
		s := p.mu.senders[address]
		if s == nil {
			continue
		}
		s.account, s.fresh, s.checked, s.hold = accounts[i], true, p.mu.applied, free
		s.nonce, s.ready = s.account.nonce, 0
		s.advance(s.nonce, func(e *entry) { p.leave(s, e, usedNonce(s.nonce, e.nonce)) })
		p.refresh(s)
	}
	p.signal(true)
	return nil
}

// included removes tx and the transactions whose nonce it used up. It returns the sender, or nil if
// the sender has nothing in the pool.
func (p *Pool) included(tx *types.Transaction) *sender {
	hash := tx.Hash()
	var from common.Address
	if e := p.mu.all[hash]; e != nil {
		from = e.from
		delete(p.mu.all, hash) // so that leave records no reason
	} else {
		from, _ = types.Sender(p.signer, tx) // cannot fail for an executed transaction
		p.mu.dropped.Remove(hash)            // dropped here, but included through another node
	}
	s := p.mu.senders[from]
	if s == nil {
		return nil
	}
	s.fresh, s.setback = false, false
	s.advance(tx.Nonce()+1, func(e *entry) { p.leave(s, e, usedNonce(tx.Nonce()+1, e.nonce)) })
	return s
}

// skipped updates the pool by the reason for which a pooled transaction was skipped. unused reports
// that nothing was included, so that the whole block gas was available.
func (p *Pool) skipped(s *sender, e *entry, reason error, unused bool, now time.Time) {
	s.fresh = false
	switch {
	case errors.Is(reason, core.ErrNonceTooLow):
		p.drop(s, e, reason, now)
		p.hold(s, strayNonce, now)
	case errors.Is(reason, core.ErrNonceTooHigh):
		if e.nonce == s.nonce {
			p.hold(s, strayNonce, now)
		}
	case errors.Is(reason, core.ErrInsufficientFunds), errors.Is(reason, core.ErrInsufficientFundsForTransfer):
		s.setback = true
		p.hold(s, lacksFunds, now)
	case errors.Is(reason, ErrDeferred):
	case errors.Is(reason, core.ErrGasLimitReached):
		if unused { // the limit was lowered, and no header has shown it yet
			p.drop(s, e, txpool.ErrGasLimit, now)
		}
	default:
		p.drop(s, e, reason, now)
	}
}

// drop removes a transaction whose nonce has not been used. The sender's later transactions become
// queued.
func (p *Pool) drop(s *sender, e *entry, reason error, now time.Time) {
	i, _ := s.find(e.nonce)
	s.since, s.setback = now, true
	p.leave(s, s.remove(i), reason)
	p.opts.Logger.Debug("transaction dropped", "tx", e.hash, "sender", s.address, "nonce", e.nonce, "err", reason)
}

// hold excludes s from batches until its state has been read again.
func (p *Pool) hold(s *sender, why hold, now time.Time) {
	if s.hold == free {
		s.since = now
	}
	if s.hold != strayNonce { // strayNonce is stronger: its release checks everything
		s.hold = why
	}
}

// maxRechecks bounds the number of held senders per read.
const maxRechecks = 64

// recheck reads the state of held senders that have not been read since the last entry, and
// releases those that may succeed now. It returns false if there were none. The Batcher limits its
// rate: even with thousands of held senders, each head costs at most one read of maxRechecks
// senders.
func (p *Pool) recheck() bool {
	p.mu.Lock()
	applied := p.mu.applied
	var addresses []common.Address
	for s := p.mu.held.front; s != nil && s.checked != applied && len(addresses) < maxRechecks; s = p.mu.held.next(s) {
		addresses = append(addresses, s.address)
	}
	p.mu.Unlock()
	if len(addresses) == 0 {
		return false
	}
	accounts, err := p.readAccounts(addresses...)
	if err != nil {
		p.opts.Logger.Error("recheck senders", "err", err)
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, address := range addresses {
		s := p.mu.senders[address]
		if s == nil || !s.links[heldList].in {
			continue // removed or released meanwhile
		}
		s.account, s.fresh, s.checked = accounts[i], p.mu.applied == applied, applied
		p.mu.held.remove(s)
		p.mu.held.pushBack(s)
		p.reconsider(s)
		p.refresh(s)
	}
	return true
}

// reconsider releases a held sender if its account, as just read, allows it. The caller then calls
// refresh.
func (p *Pool) reconsider(s *sender) {
	if s.hold == strayNonce {
		if s.account.nonce < s.nonce && s.fresh {
			s.nonce, s.ready = s.account.nonce, 0
		}
		s.advance(s.account.nonce, func(e *entry) { p.leave(s, e, usedNonce(s.account.nonce, e.nonce)) })
		s.hold = free
		return
	}
	first := s.list[0] // not empty: senders are in the held list only while they have transactions
	now := attempt{nonce: s.nonce, balance: s.account.balance, first: first.hash}
	if now != s.retried && !s.account.balance.Lt(&first.cost) {
		s.hold, s.retried = free, now
	}
}
