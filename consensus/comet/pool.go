package comet

import (
	"container/list"
	"slices"
	"sync"
	"time"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/mempool"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A pool holds the transactions that wait for a block. This node's own stay until they are in a
// block or given up. Those of each other member have a bound of their own, so that a flood
// displaces no other sender's. A transaction that is lost here is sent again by its sender.
//
// Blocks are shared in the same way. The next transaction in a proposal is the oldest of the
// waiting sender that has had the fewest bytes in blocks. So waiting senders get equal shares,
// whatever the sizes of their transactions, and a sender with few transactions is served in the
// next block. Within a sender's queue, a small transaction overtakes large ones.
//
// CometBFT uses the pool as its mempool. The pool wakes an idle chain: TxsAvailable fires when a
// transaction waits and no proposal is in progress.
type pool struct {
	maxForeign int           // bound for each other member's transactions, in bytes (costOf)
	ttl        time.Duration // of another member's transaction, after its last arrival
	// admission begins a proposal, as in app.admission. It is set before the consensus starts.
	admission func() func(tx []byte) bool

	mu struct {
		sync.Mutex
		queues   []*queue                  // this node's own first
		byKey    map[types.TxKey][]*pooled // copies of several senders, or one own transaction
		count    int                       // of all transactions
		bytes    int64
		own      []*pooled // by number; includes removed ones, until they are half
		removed  int       // removed transactions in own
		numbers  uint64
		closed   bool          // no more transactions are accepted
		notified bool          // TxsAvailable has fired at this height
		added    chan struct{} // closed when an own transaction is added; nil if nobody waits
	}
	available chan struct{}
}

var _ mempool.Mempool = (*pool)(nil)

// A queue holds the waiting transactions of one member. There are at most as many queues as
// members.
type queue struct {
	from     p2p.ID    // empty: this node
	waiting  list.List // of *pooled, oldest first
	cost     int       // of waiting (costOf)
	barriers int       // number of barriers in waiting
	served   int64     // bytes in blocks; only the difference to other queues counts
}

// A pooled transaction.
type pooled struct {
	tx     types.Tx
	key    types.TxKey
	queue  *queue
	at     *list.Element // in queue.waiting
	number uint64        // of this node's own transactions, ascending
	seen   time.Time
	gone   bool
	passed int // number of small transactions that have overtaken it
}

// own reports whether the transaction is this node's own.
func (t *pooled) own() bool { return t.queue.from == "" }

func newPool(maxForeign int, ttl time.Duration) *pool {
	p := &pool{maxForeign: maxForeign, ttl: ttl, available: make(chan struct{}, 1)}
	p.admission = func() func([]byte) bool { return func([]byte) bool { return true } }
	p.mu.byKey, p.mu.queues = map[types.TxKey][]*pooled{}, []*queue{{}}
	return p
}

// addOwn adds a transaction of this node.
func (p *pool) addOwn(tx []byte, now time.Time) types.TxKey {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := types.Tx(tx).Key()
	if p.mu.closed {
		return key
	}
	for _, t := range p.mu.byKey[key] {
		if t.own() {
			return key
		}
	}
	p.dropKey(key)
	p.mu.numbers++
	t := &pooled{tx: tx, key: key, queue: p.mu.queues[0], number: p.mu.numbers, seen: now}
	p.mu.own = append(p.mu.own, t)
	p.insert(t)
	if p.mu.added != nil {
		close(p.mu.added)
		p.mu.added = nil
	}
	return key
}

const (
	// pooledOverhead is roughly the memory for a transaction, beside its bytes. Without it, many
	// small transactions would take many times their member's bound.
	pooledOverhead = 256
	// maxForeignBarriers bounds the waiting barriers of each other member. An honest member has one
	// in flight; earlier ones may wait here if this node has not seen their block yet.
	maxForeignBarriers = 16
)

// costOf returns how much a transaction counts against its member's bound, in bytes.
func costOf(tx []byte) int { return len(tx) + pooledOverhead }

func isBarrier(tx []byte) bool { return len(tx) > 0 && tx[0] == kindBarrier }

// addForeign adds a transaction of another member, if there is room. Each sender's copy waits in
// that sender's queue. Otherwise a flooding member could send another member's record first, and
// keep it at the end of its own long queue.
func (p *pool) addForeign(tx []byte, from p2p.ID, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := types.Tx(tx).Key()
	for _, t := range p.mu.byKey[key] {
		if t.own() || t.queue.from == from {
			t.seen = now
			return
		}
	}
	// Without room, expired transactions are not searched for: a flooding member would cause a
	// search for each transaction. The next nudge removes them.
	if q := p.queueOf(from); !p.mu.closed && p.roomFor(tx, q) {
		p.insert(&pooled{tx: tx, key: key, queue: q, seen: now})
	}
}

func (p *pool) queueOf(from p2p.ID) *queue {
	for _, q := range p.mu.queues {
		if q.from == from {
			return q
		}
	}
	q := &queue{from: from}
	p.mu.queues = append(p.mu.queues, q)
	return q
}

func (p *pool) roomFor(tx []byte, q *queue) bool {
	return q.cost+costOf(tx) <= p.maxForeign && (!isBarrier(tx) || q.barriers < maxForeignBarriers)
}

func (p *pool) insert(t *pooled) {
	q := t.queue
	if q.waiting.Len() == 0 {
		p.join(q)
	}
	t.at = q.place(t)
	q.cost += costOf(t.tx)
	if isBarrier(t.tx) {
		q.barriers++
	}
	p.mu.byKey[t.key] = append(p.mu.byKey[t.key], t)
	p.mu.count++
	p.mu.bytes += int64(len(t.tx))
	p.notify()
}

// maxPassed bounds how often a large transaction is overtaken, and how many a small one overtakes.
const maxPassed = 32

// place adds a transaction at the end of the queue, but a small one before the large ones there.
func (q *queue) place(t *pooled) *list.Element {
	at := q.waiting.PushBack(t)
	for n := 0; len(t.tx) < consensus.SmallRecordBytes && n < maxPassed && at.Prev() != nil; n++ {
		ahead := at.Prev().Value.(*pooled)
		if len(ahead.tx) < consensus.SmallRecordBytes || ahead.passed == maxPassed {
			break
		}
		ahead.passed++
		q.waiting.MoveBefore(at, ahead.at)
	}
	return at
}

// join gives a newly waiting sender the served count of the least-served one, so that idle senders
// cannot save up turns. A higher count stays. If no sender waits, all counts restart at zero.
func (p *pool) join(q *queue) {
	if least, waits := p.leastServed(); waits {
		q.served = max(q.served, least)
		return
	}
	for _, q := range p.mu.queues {
		q.served = 0
	}
}

// leastServed returns the fewest bytes served to any waiting sender, or false if none waits.
func (p *pool) leastServed() (least int64, waits bool) {
	for _, q := range p.mu.queues {
		if q.waiting.Len() > 0 && (!waits || q.served < least) {
			least, waits = q.served, true
		}
	}
	return least, waits
}

// close drops all transactions and refuses new ones, because no block can hold them.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.closed = true
	p.dropAll()
}

// notify fires TxsAvailable, once for each height.
func (p *pool) notify() {
	if p.mu.notified || p.mu.count == 0 {
		return
	}
	p.mu.notified = true
	wait.Notify(p.available)
}

// nudge fires TxsAvailable again if transactions wait. If CometBFT has missed the signal, nothing
// else wakes the chain. nudge also removes expired transactions.
func (p *pool) nudge(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire(now)
	p.mu.notified = false
	p.notify()
}

func (p *pool) expire(now time.Time) {
	for _, q := range p.mu.queues[1:] {
		for e := q.waiting.Front(); e != nil; {
			next := e.Next()
			if t := e.Value.(*pooled); now.Sub(t.seen) > p.ttl {
				p.drop(t)
			}
			e = next
		}
	}
}

func (p *pool) dropAll() {
	for key := range p.mu.byKey {
		p.dropKey(key)
	}
}

// dropKey drops all copies of a transaction.
func (p *pool) dropKey(key types.TxKey) {
	for _, t := range slices.Clone(p.mu.byKey[key]) {
		p.drop(t)
	}
}

func (p *pool) drop(t *pooled) {
	q := t.queue
	q.waiting.Remove(t.at)
	q.cost -= costOf(t.tx)
	if isBarrier(t.tx) {
		q.barriers--
	}
	same := p.mu.byKey[t.key]
	if i := slices.Index(same, t); len(same) > 1 {
		p.mu.byKey[t.key] = slices.Delete(same, i, i+1)
	} else {
		delete(p.mu.byKey, t.key)
	}
	p.mu.count--
	p.mu.bytes -= int64(len(t.tx))
	t.gone = true
	if !t.own() {
		return
	}
	t.tx = nil
	if p.mu.removed++; p.mu.removed > len(p.mu.own)/2 {
		kept := p.mu.own[:0]
		for _, t := range p.mu.own {
			if !t.gone {
				kept = append(kept, t)
			}
		}
		clear(p.mu.own[len(kept):])
		p.mu.own, p.mu.removed = kept, 0
	}
}

// remove removes all copies of the transactions.
func (p *pool) remove(keys ...types.TxKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range keys {
		p.dropKey(key)
	}
}

// after returns this node's own transactions with higher numbers: as many as fit into bytes, but at
// least one. It also returns the last number, and a channel that is closed when there are more. If
// old is not zero, after returns only those that are due again.
func (p *pool) after(number uint64, bytes int, old time.Time) (txs [][]byte, last uint64, added <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last = number
	for _, t := range p.mu.own {
		if t.gone || t.number <= number || !old.IsZero() && !t.due(old) {
			continue
		}
		if bytes -= len(t.tx); bytes < 0 && len(txs) > 0 {
			break
		}
		txs, last = append(txs, t.tx), t.number
	}
	if p.mu.added == nil {
		p.mu.added = make(chan struct{})
	}
	return txs, last, p.mu.added
}

// due reports whether an own transaction is sent again, which is asked every resendAfter. It must have been added
// before old. A large one is sent less often, because its copies would slow down the very block that has it.
func (t *pooled) due(old time.Time) bool {
	return !t.seen.After(old) && int(1+old.Sub(t.seen)/resendAfter)%(1+len(t.tx)/extensionBytes) == 0
}

// maxHeld bounds the transactions of another member that wait for their authors' budgets. An honest member
// has few, and each costs time in every proposal.
const maxHeld = 256

// ReapMaxBytesMaxGas implements mempool.Mempool. A sender whose next transaction does not fit into the
// proposal leaves the rest of it to the others. Transactions beyond their authors' budgets take no room.
func (p *pool) ReapMaxBytesMaxGas(maxBytes, _ int64) types.Txs {
	p.mu.Lock()
	defer p.mu.Unlock()
	var txs types.Txs
	turns, shared, admit := p.turns(), map[types.TxKey]bool{}, p.admission()
	for room := min(maxBytes, maxProposalBytes); len(turns) > 0; {
		i := nextTurn(turns)
		t := turns[i].next.Value.(*pooled)
		turns[i].next = turns[i].next.Next()
		switch size := sizeOf(t.tx); {
		case shared[t.key]:
		case maxBytes >= 0 && size > room:
			turns[i].next = nil
		case !admit(t.tx):
			if turns[i].held++; turns[i].held > maxHeld && !t.own() {
				p.drop(t)
			}
		default:
			room -= size
			txs = append(txs, t.tx)
			turns[i].served += size
			if len(p.mu.byKey[t.key]) > 1 {
				shared[t.key] = true
			}
		}
		if turns[i].next == nil {
			turns = slices.Delete(turns, i, i+1)
		}
	}
	return txs
}

// A turn is a sender's progress in a proposal under construction.
type turn struct {
	next   *list.Element // the sender's next transaction
	served int64         // queue.served, plus the bytes in the proposal
	held   int           // transactions that were passed over
}

// turns returns a turn for each waiting sender.
func (p *pool) turns() (turns []turn) {
	for _, q := range p.mu.queues {
		if q.waiting.Len() > 0 {
			turns = append(turns, turn{next: q.waiting.Front(), served: q.served})
		}
	}
	return turns
}

// nextTurn returns the index of the least-served sender.
func nextTurn(turns []turn) int {
	best := 0
	for i, t := range turns {
		if t.served < turns[best].served {
			best = i
		}
	}
	return best
}

// ReapMaxTxs implements mempool.Mempool.
func (p *pool) ReapMaxTxs(n int) types.Txs {
	txs := p.ReapMaxBytesMaxGas(-1, -1)
	if n >= 0 && n < len(txs) {
		txs = txs[:n]
	}
	return txs
}

// Update implements mempool.Mempool. CometBFT calls it after each committed block.
func (p *pool) Update(_ int64, txs types.Txs, _ []*abci.ExecTxResult, _ mempool.PreCheckFunc, _ mempool.PostCheckFunc) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, tx := range txs {
		key := tx.Key()
		for _, t := range p.mu.byKey[key] {
			t.queue.served += sizeOf(tx)
		}
		p.dropKey(key)
	}
	p.boundLeads()
	p.mu.notified = false
	p.notify()
	return nil
}

// maxLead bounds the difference in served bytes between a sender and the least-served waiting one:
// one block. It matters if only this node knows a sender's transactions, and the other members'
// blocks serve everybody else. Without it, that sender would later have this node's blocks to
// itself for as long.
const maxLead = maxProposalBytes

func (p *pool) boundLeads() {
	least, waits := p.leastServed()
	for _, q := range p.mu.queues {
		if waits {
			q.served = min(q.served, least+maxLead)
		}
	}
}

// TxsAvailable implements mempool.Mempool.
func (p *pool) TxsAvailable() <-chan struct{} { return p.available }

// Size implements mempool.Mempool.
func (p *pool) Size() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.count
}

// SizeBytes implements mempool.Mempool.
func (p *pool) SizeBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.bytes
}

// CheckTx implements mempool.Mempool. It is not used, because no transactions arrive through
// CometBFT.
func (*pool) CheckTx(types.Tx, func(*abci.ResponseCheckTx), mempool.TxInfo) error {
	panic("comet: CheckTx is not used")
}

// RemoveTxByKey implements mempool.Mempool.
func (p *pool) RemoveTxByKey(key types.TxKey) error {
	p.remove(key)
	return nil
}

// Lock implements mempool.Mempool. Transactions may arrive during a commit, because they are judged
// when they are proposed.
func (*pool) Lock() {}

// Unlock implements mempool.Mempool.
func (*pool) Unlock() {}

// FlushAppConn implements mempool.Mempool.
func (*pool) FlushAppConn() error { return nil }

// Flush implements mempool.Mempool.
func (p *pool) Flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropAll()
}

// EnableTxsAvailable implements mempool.Mempool.
func (*pool) EnableTxsAvailable() {}
