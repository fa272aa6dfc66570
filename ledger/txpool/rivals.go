package txpool

import (
	"context"
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
)

// Two threads behind a load balancer may read the same nonce, and send different transactions with it
// to two nodes. Only one of these rivals may get a hash (invariant 11).
//
// Every node hears of each read of a pending nonce, because the reading node asks for the sender. A
// sender is contested after two such questions in a short time, unless both were this node's own. For
// a contested sender, a node asks the others before it accepts a transaction, shares the transaction
// at once, and waits for another round trip before it answers (Lost). So either the later node refuses
// its transaction, or both nodes learn of the rival, and let the log decide.

const (
	// contestTime is the longest expected time between the read of a nonce and its use.
	contestTime = 3 * time.Second
	// maxContested bounds the senders whose questions the pool remembers.
	maxContested = 1 << 14
	// maxRivalry bounds the wait for the log's decision between rivals.
	maxRivalry = 5 * time.Second
)

// questions has the times of the newest questions for a sender.
type questions struct{ last, previous, foreign time.Time }

// noteQuestion records a question of this node or of another one. The caller holds mu, as for contested.
func (p *Pool) noteQuestion(senders []common.Address, foreign bool) {
	for _, address := range senders {
		q, _ := p.mu.questions.Peek(address)
		if q.previous, q.last = q.last, p.opts.Now(); foreign {
			q.foreign = q.last
		}
		p.mu.questions.Add(address, q)
	}
}

// contested reports whether another node may be accepting a rival of a new transaction.
func (p *Pool) contested(e *entry) bool {
	q, ok := p.mu.questions.Peek(e.from)
	return ok && e.added.Sub(earlier(q.previous, q.foreign)) < contestTime
}

// mayWaitElsewhere reports whether an earlier rival of a new transaction may be waiting for the gas budget
// at another node. Such a rival can stay unshared for long, so this node must ask for it.
func (p *Pool) mayWaitElsewhere(e *entry) bool {
	if !p.Networked() {
		return false
	}
	p.mu.Lock()
	known := p.mu.senders[e.from] != nil
	p.mu.Unlock()
	return !known && p.opts.Deferred(e.tx, 0)
}

// Lost follows Submit, and reports whether the nonce of tx has gone to a rival. The result may also be
// true if the log has ordered tx twice, so the caller must look for tx in the ledger. Lost waits only
// for a contested sender, and only for a bounded time after the arrival of the client's request.
func (p *Pool) Lost(ctx context.Context, tx *types.Transaction, arrived time.Time) bool {
	if !p.Networked() {
		return false
	}
	from, _ := types.Sender(p.signer, tx) // Submit has checked the signature
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.mu.all[tx.Hash()]; e != nil && e.contest > p.mu.settled {
		covered := p.mu.contests // so the calls of a batch share the round trip
		p.mu.Unlock()
		p.Sync(ctx, Query{})
		if p.mu.Lock(); ctx.Err() == nil {
			p.mu.settled = max(p.mu.settled, covered)
		}
	}
	decided := func() bool {
		s := p.mu.senders[from]
		if s == nil {
			return true
		}
		i, ok := s.find(tx.Nonce())
		return !ok || i >= s.pending() || !s.list[i].rivalled
	}
	if !decided() {
		bounded, cancel := context.WithDeadline(ctx, arrived.Add(maxRivalry))
		defer cancel()
		_ = p.awaitEntries(bounded, decided) // until then, the nodes keep the rival with the highest rank
	}
	reason, _ := p.mu.dropped.Peek(tx.Hash())
	return errors.Is(reason, errReplaced) || errors.Is(reason, core.ErrNonceTooLow)
}
