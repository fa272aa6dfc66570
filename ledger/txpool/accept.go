package txpool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
)

// Add accepts tx, or returns the reason for refusing it: an error of go-ethereum or one of the few
// in errors.go. The caller must not change tx afterwards. An accepted transaction is pending or
// queued; see Status and Content. Add asks no other node and does not wait for the journal.
//
// After txpool.ErrAlreadyKnown the transaction is this node's own too, even if it was a copy.
func (p *Pool) Add(tx *types.Transaction) error {
	return p.Submit(context.Background(), tx, time.Time{})
}

// Submit is Add for a client's request, with the time of its arrival. Submit first asks the other
// nodes if their transactions or blocks of that time may change the decision. After a replacement,
// Submit waits until the other nodes have the new transaction. Both waits are bounded as in Sync.
//
// The node may give the client a hash after Write, Flush or Await.
func (p *Pool) Submit(ctx context.Context, tx *types.Transaction, arrived time.Time) error {
	err := p.submit(ctx, tx, arrived)
	if errors.Is(err, txpool.ErrAlreadyKnown) {
		err = p.adopt(tx.Hash())
	}
	if err != nil {
		p.metrics.rejected.WithLabelValues(label(err)).Inc()
		return err
	}
	p.metrics.added.Inc()
	return nil
}

var (
	// errStale means that the cached state of the sender does not suffice for a decision.
	errStale = errors.New("stale")
	// errUnasked means that the decision needs the other nodes' transactions of the sender.
	errUnasked = errors.New("unasked")
	// errUnscreened means that the decision needs Chain.Screen, which must not run under the lock.
	errUnscreened = errors.New("unscreened")
)

// A submission is a client's transaction on its way into the pool.
type submission struct {
	*entry
	arrived  time.Time // of the request; zero: do not ask other nodes
	asked    time.Time // the start of a Sync for its sender; zero: there was none
	deferred bool      // Options.Deferred, asked only where it matters
	replaces bool
	screened bool
	verdict  error // of Chain.Screen
}

func (p *Pool) submit(ctx context.Context, tx *types.Transaction, arrived time.Time) error {
	hash := tx.Hash()
	if p.Get(hash) != nil { // before the costly recovery, since clients often resend
		return txpool.ErrAlreadyKnown
	}
	e, err := p.newEntry(tx, hash, p.head.Load())
	if err == nil && p.opts.Refuse != nil {
		err = p.opts.Refuse(tx)
	}
	if err != nil {
		return err
	}
	if !arrived.IsZero() {
		p.awaitStart(ctx)
	}
	sub := &submission{entry: e, arrived: arrived, deferred: p.mayWaitElsewhere(e)}
	if err = p.enterScreened(sub); errors.Is(err, errUnasked) {
		sub.asked = time.Now()
		p.Sync(ctx, Query{Senders: []common.Address{e.from}})
		if err := ctx.Err(); err != nil {
			return err
		}
		err = p.enterScreened(sub)
	}
	if errors.Is(err, errReplaceInFlight) && p.waitsForGas(tx) {
		sub.deferred = true
		err = p.enterScreened(sub)
	}
	if sub.replaces && !arrived.IsZero() {
		p.Sync(ctx, Query{})
	}
	return err
}

// enterScreened is enter for a client's transaction. Copies are not screened, so that other nodes cannot
// keep this node's judge busy.
func (p *Pool) enterScreened(sub *submission) error {
	decide := func(s *sender, read bool) error { return p.admit(s, sub, read) }
	sub.screened = false
	if err := p.enter(sub.entry, decide); !errors.Is(err, errUnscreened) {
		return err
	}
	sub.screened, sub.verdict = true, p.chain.Screen(sub.tx)
	return p.enter(sub.entry, decide)
}

// A decision puts an entry into its sender's list, or returns the reason for refusing it. It runs
// under mu. read is false if the sender's account comes from the cache.
type decision func(s *sender, read bool) error

// maxReads bounds how often enter reads a state that keeps changing. After the last read it
// decides, and the Batcher checks the sender again.
const maxReads = 3

// enter calls decide with the sender of e. It reads the sender's state if the cache lacks it, or if
// decide returns errStale.
func (p *Pool) enter(e *entry, decide decision) error {
	err := p.insert(e, nil, decide)
	for reads := 1; errors.Is(err, errStale); reads++ {
		r := reading{last: reads == maxReads, applied: p.applied()}
		accounts, readErr := p.readAccounts(e.from)
		if readErr != nil {
			return readErr
		}
		r.account = accounts[0]
		err = p.insert(e, &r, decide)
	}
	return err
}

// reading is a sender's state, read at version applied of the pool's knowledge.
type reading struct {
	account
	applied uint64
	last    bool // no further read will follow, so decide with this one
}

func (p *Pool) applied() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.applied
}

// insert is one attempt of enter. Without a reading it uses cached values. It returns errStale if
// these are missing, or if the reading was overtaken.
func (p *Pool) insert(e *entry, r *reading, decide decision) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closed {
		return errClosed
	}
	if p.mu.all[e.hash] != nil {
		return txpool.ErrAlreadyKnown
	}
	p.expire(p.opts.Now())
	s := p.mu.senders[e.from]
	overtaken := r != nil && r.applied != p.mu.applied
	switch {
	case r == nil && (s == nil || !s.fresh), overtaken && !r.last:
		return errStale
	case s == nil:
		s = &sender{address: e.from, nonce: r.nonce}
		if overtaken { // its nonce may be outdated, and no later entry corrects it
			s.hold, s.checked = strayNonce, r.applied
		}
	}
	if r != nil {
		s.account, s.fresh = r.account, !overtaken
		s.account.nonce = max(s.account.nonce, s.nonce)
		if len(s.list) == 0 { // an append has not returned yet; its authorizations may have used nonces
			s.nonce = s.account.nonce
		}
	}
	return decide(s, r != nil)
}

// admit is the decision about a client's transaction.
func (p *Pool) admit(s *sender, sub *submission, read bool) error {
	e, old := sub.entry, s.pooled(sub.nonce)
	if !sub.arrived.IsZero() && !p.mayAppend() {
		return ErrNoMember
	}
	refusal := e.admit(s.account, &s.cost, old)
	if refusal != nil && !read {
		return errStale
	}
	if refusal == nil && (s.account.judged || e.tx.Type() == types.SetCodeTxType) {
		if !sub.screened {
			return errUnscreened
		}
		refusal = sub.verdict
	}
	// The common case is the next nonce of a sender that only this node serves.
	contested := p.contested(e)
	plain := refusal == nil && !contested && !sub.deferred && s.copies == 0 && s.ready == len(s.list) && e.nonce == s.nonce+uint64(s.ready)
	s.asked = later(s.asked, sub.asked)
	if !plain && len(p.mu.links) > 0 && s.asked.Before(sub.arrived) && !errors.Is(refusal, core.ErrNonceTooLow) {
		return errUnasked
	}
	if refusal != nil {
		return refusal
	}
	if e.stamp = p.stampFor(e, old); contested {
		p.mu.contests++
		e.contest = p.mu.contests
	}
	var err error
	if old == nil {
		err = p.append(s, e)
	} else if err = p.mayReplace(s, old, e, sub.deferred); err == nil {
		err = p.replace(s, old, e, &p.mu.own)
		sub.replaces = err == nil
	}
	if err == nil && !plain {
		p.shareSender(s)
	}
	return err
}

// stampFor returns the stamp of a new transaction that replaces old, or nil.
func (p *Pool) stampFor(e, old *entry) uint64 {
	stamp := uint64(e.added.UnixNano())
	if old != nil {
		stamp = max(stamp, old.stamp+1)
	}
	for _, votes := range p.mu.votes {
		if voted, ok := votes.Peek(e.hash); ok {
			stamp = max(stamp, voted+1)
		}
	}
	return stamp
}

// mayReplace returns the reason why a client cannot replace old by e, or nil. Where gas is free the
// same price replaces a stuck transaction, because the sender may have no funds for a higher one. But a
// replaced transaction cannot return in this way, because anybody could send it again.
func (p *Pool) mayReplace(s *sender, old, e *entry, deferred bool) error {
	if s.ordering(old, deferred) {
		return errReplaceInFlight
	}
	baseFee := p.head.Load().BaseFee
	reason, _ := p.mu.dropped.Peek(e.hash)
	free := (baseFee == nil || baseFee.Sign() == 0) && !errors.Is(reason, errReplaced) && p.stuck(s, old)
	if outbids(e.tx, old.tx, p.opts.PriceBump) || free && e.tx.GasFeeCapCmp(old.tx) >= 0 && e.tx.GasTipCapCmp(old.tx) >= 0 {
		return nil
	}
	return txpool.ErrReplaceUnderpriced
}

// stuck reports whether a transaction will get no block unless somebody acts. While the pool orders
// transactions, an executable one is never stuck, however long it waits for its turn or for the gas budget.
func (p *Pool) stuck(s *sender, e *entry) bool {
	i, _ := s.find(e.nonce)
	return i >= s.pending() || p.mu.paused && p.late(e, p.mu.mineEvery)
}

// latePeriods is the number of block periods, each of at least a second, after which an executable
// transaction is late.
const latePeriods = 5

func (p *Pool) late(e *entry, period time.Duration) bool {
	return p.opts.Now().Sub(e.ripe)/latePeriods >= max(period, time.Second)
}

// Delayed reports whether the pool holds a transaction that cannot be expected in the next block: it is
// stuck or late, or it waits until a client of a development chain asks for a block.
func (p *Pool) Delayed(hash common.Hash) bool {
	period := p.BlockPeriod()
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.all[hash]
	return e != nil && (p.stuck(p.mu.senders[e.from], e) || p.late(e, period) || p.mu.paused && p.mu.mineEvery == 0)
}

// replace puts e in the place of old, and charges it to r.
func (p *Pool) replace(s *sender, old, e *entry, r *room) error {
	if s.bytes+e.size-old.size > p.opts.MaxBytesPerSender {
		return fmt.Errorf("%w: pooled %d bytes", txpool.ErrAccountLimitExceeded, s.bytes)
	}
	if r.node == self {
		after := r.plus(e)
		if old.own() {
			after = after.minus(old)
		}
		if !after.within(p.capacity()) {
			return errPoolFull // evicting could hit old itself, and this case is rare
		}
		if s.follows(e) && !p.holdsEarly(s, e, old) {
			return errQueueFull
		}
	}
	s.replace(old, e)
	p.leave(s, old, fmt.Errorf("%w by %v", errReplaced, e.hash))
	e.announced = old.announced
	e.replaced = append(old.replaced[max(0, len(old.replaced)+1-maxReplaced):], old.hash)
	p.accept(s, e, r)
	if old.announced {
		p.feed.send([]*types.Transaction{e.tx})
	}
	return nil
}

// append adds an own transaction at a free nonce.
func (p *Pool) append(s *sender, e *entry) error {
	if err := p.senderHolds(s, e); err != nil {
		return err
	}
	if err := p.promises(s, e); err != nil {
		return err
	}
	s.insert(e)
	p.accept(s, e, &p.mu.own)
	return nil
}

// senderHolds returns an error unless the limits of a sender allow one more transaction.
func (p *Pool) senderHolds(s *sender, e *entry) error {
	if len(s.list) >= p.opts.MaxPerSender {
		return fmt.Errorf("%w: pooled %d txs", txpool.ErrAccountLimitExceeded, len(s.list))
	}
	if s.bytes+e.size > p.opts.MaxBytesPerSender {
		return fmt.Errorf("%w: pooled %d bytes", txpool.ErrAccountLimitExceeded, s.bytes)
	}
	return nil
}

// promises returns an error unless this node has room to promise e.
func (p *Pool) promises(s *sender, e *entry) error {
	if s.follows(e) && !p.holdsEarly(s, e, nil) {
		return errQueueFull
	}
	if !p.makeRoom(e, s.hold == free && !s.follows(e)) {
		return errPoolFull
	}
	return nil
}

// accept finishes the insertion of e into its sender's list. The sender may be new, or makeRoom may
// have emptied it.
func (p *Pool) accept(s *sender, e *entry, r *room) {
	p.mu.senders[s.address] = s
	p.mu.all[e.hash] = e
	p.mu.bytes += e.size
	p.mu.dropped.Remove(e.hash)
	p.occupy(s, e, r)
	if s.hold == lacksFunds && s.fresh {
		p.reconsider(s)
	}
	p.refresh(s)
	p.signal(s.hold == strayNonce)
}

// adopt makes a copy this node's own, because a client takes "already known" for a promise. It
// returns that error, unless there is no room.
func (p *Pool) adopt(hash common.Hash) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.all[hash]
	if e == nil || e.own() {
		return txpool.ErrAlreadyKnown
	}
	s := p.mu.senders[e.from]
	if err := p.promises(s, e); err != nil {
		return err
	}
	e.joint = true
	p.move(s, e, &p.mu.own)
	p.shareSender(s)
	p.refresh(s)
	p.signal(false)
	return txpool.ErrAlreadyKnown
}

// move charges a pooled transaction to another room.
func (p *Pool) move(s *sender, e *entry, to *room) {
	p.vacate(s, e)
	p.occupy(s, e, to)
}

// leave records the end of a transaction that is no longer in a list. Included transactions have no
// reason.
func (p *Pool) leave(s *sender, e *entry, reason error) {
	p.mu.bytes -= e.size
	p.vacate(s, e)
	if e.left != nil {
		close(e.left)
	}
	if e.own() && (p.opts.Rewinds || !errors.Is(reason, core.ErrNonceTooLow)) {
		p.note(record{kind: recordGone, hash: e.hash}) // otherwise the state shows that it is gone
	}
	if p.mu.all[e.hash] != e {
		return // included: already removed from all
	}
	delete(p.mu.all, e.hash)
	p.mu.dropped.Add(e.hash, reason)
	p.metrics.dropped.WithLabelValues(label(reason)).Inc()
}

// Await returns nil once the pool does not hold a transaction, or ctx's error. The transaction is
// then in a published block, unless it was dropped.
func (p *Pool) Await(ctx context.Context, hash common.Hash) error {
	p.mu.Lock()
	e := p.mu.all[hash]
	if e != nil && e.left == nil {
		e.left = make(chan struct{})
	}
	p.mu.Unlock()
	if e == nil {
		return nil
	}
	select {
	case <-e.left:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
