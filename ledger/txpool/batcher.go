package txpool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/keyhint"
)

// taken is a batch between take and release.
type taken struct {
	senders  []*sender // in the order of the line
	txs      []*types.Transaction
	entries  []*entry       // of txs
	hints    []keyhint.Hint // for txs
	gas      uint64         // sum of the gas limits
	expected uint64         // sum of the results of ration.grant
	items    int            // sum of the sizes in a payload
	weight   int            // from 1 to fullWeight
}

// fullWeight is the weight of a batch that has reached one of its limits.
const fullWeight = 8

// weigh sets the weight, by the limit to which the batch is nearest.
func (t *taken) weigh(gasLimit uint64, limits batch.Limits) {
	fill := max(
		float64(len(t.txs))/float64(limits.Transactions),
		float64(t.items)/float64(limits.Bytes),
		float64(t.gas)/float64(gasLimit),
	)
	t.weight = int(math.Ceil(min(fill, 1) * fullWeight))
}

// add puts e into the batch, or returns false if the batch is full. A transaction that is larger than
// limits.Bytes gets a batch of its own.
func (t *taken) add(e *entry, gasLimit uint64, limits batch.Limits) bool {
	items := t.items + batch.ItemSize(e.size)
	if len(t.txs) == limits.Transactions || t.gas+e.gas > gasLimit || len(t.txs) > 0 && batch.Size(items) > limits.Bytes {
		return false
	}
	t.txs, t.gas, t.items = append(t.txs, e.tx), t.gas+e.gas, items
	t.entries, t.hints = append(t.entries, e), append(t.hints, e.hint)
	return true
}

// heavyGas is the expected gas above which a transaction's sender comes last in its batch, where nodes may lie.
// The ledger then defers the rest of an entry after much computation, and the others would always be that rest.
const heavyGas = 500_000

// putLast moves the transactions of some senders to the end, in their order.
func (t *taken) putLast(senders map[common.Address]bool) {
	if len(senders) == 0 {
		return
	}
	t.entries = moveLast(t.entries, func(e *entry) bool { return senders[e.from] })
	for i, e := range t.entries {
		t.txs[i], t.hints[i] = e.tx, e.hint
	}
}

// moveLast moves some elements to the end, and keeps the order of both parts.
func moveLast[E any](all []E, moves func(E) bool) []E {
	last := slices.DeleteFunc(slices.Clone(all), func(e E) bool { return !moves(e) })
	return append(slices.DeleteFunc(all, moves), last...)
}

// longBacklog is the number of executable transactions from which take may leave a sender out.
const longBacklog = 64

// take returns the next batch, or nil if nothing is executable within the allowance, which may be nil.
// The batch's transactions are in
// flight until release. The first transaction that does not fit ends the batch, so that small
// transactions cannot overtake a large one for ever.
//
// A batch with all senders would be the only one in flight, so ordering, execution and writing
// could not overlap. If several batches are waiting, take therefore leaves about half of the
// senders with a long backlog for the next batch.
//
// After a full disk has refused a batch, revocations get a batch of their own, which the log accepts.
func (p *Pool) take(limits batch.Limits, allowance Allowance) *taken {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.noSpace {
		if t := p.takeIf(limits, allowance, isRevocation); t != nil {
			return t
		}
	}
	return p.takeIf(limits, allowance, func(*types.Transaction) bool { return true })
}

// takeIf is take for the wanted transactions. The caller holds mu.
func (p *Pool) takeIf(limits batch.Limits, allowance Allowance, wanted func(*types.Transaction) bool) *taken {
	var (
		head   = p.head.Load()
		t      = new(taken)
		unfit  []*sender
		unpaid []*sender
		open   = true
		quota  = max(2*limits.Transactions, p.mu.waiting/2)
		ration = p.rationOf(allowance)
		heavy  = make(map[common.Address]bool)
	)
	defer p.noteFull(ration)
	add := func(s *sender, e *entry) bool {
		if !wanted(e.tx) || p.unpaid(s, e) {
			return false
		}
		expected, granted := ration.grant(s, e)
		if !granted {
			return false
		}
		if open = t.add(e, head.GasLimit, limits); open {
			s.flightEnd, t.expected = e.nonce+1, t.expected+expected
			p.chargeTakeover(s, e)
			if p.mu.roster.MayLie > 0 && cmp.Or(expected, e.gas) > heavyGas {
				heavy[e.from] = true
			}
		}
		return open
	}
	for s := p.mu.line.front; s != nil && open && !ration.empty(); s = p.mu.line.next(s) {
		if quota <= 0 && s.ready >= longBacklog {
			continue
		}
		e := s.list[0]
		if e.fits(head) != nil {
			unfit = append(unfit, s)
			continue
		}
		if add(s, e) {
			t.senders = append(t.senders, s)
			quota -= s.ready
		} else if p.unpaid(s, e) {
			unpaid = append(unpaid, s)
		}
	}
	rest := slices.Clone(t.senders)
	for round := 1; open && len(rest) > 0; round++ {
		more := rest[:0]
		for _, s := range rest {
			if open && round < s.ready && s.list[round].fits(head) == nil && add(s, s.list[round]) {
				more = append(more, s)
			}
		}
		rest = more
	}
	for _, s := range t.senders {
		s.flight, s.flightFirst = t, s.list[0].hash
		p.refresh(s)
	}
	for _, s := range unpaid { // they wait for takeOver again
		s.yielded = time.Time{}
		p.refresh(s)
	}
	for _, s := range unfit {
		p.drop(s, s.list[0], s.list[0].fits(head), p.opts.Now())
		p.refresh(s)
	}
	if len(t.txs) == 0 {
		return nil
	}
	t.putLast(heavy)
	p.mu.expected += t.expected
	if t.weight = fullWeight; open {
		t.weigh(head.GasLimit, limits)
	}
	return t
}

// release ends the flight of t. Transactions still in the pool are executable again. Their senders
// go to the front of the line after an error, where they were before, and otherwise to the back. There,
// a sender whose first transaction the ledger has deferred precedes those that have had their turn.
func (p *Pool) release(t *taken, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.expected -= t.expected
	p.mu.noSpace = errors.Is(err, consensus.ErrNoSpace)
	for i := 0; i < len(t.entries) && len(p.mu.takenOver) > 0; i++ {
		delete(p.mu.takenOver, t.entries[i].hash)
	}
	if err != nil {
		slices.Reverse(t.senders)
	} else {
		t.senders = moveLast(t.senders, func(s *sender) bool { return len(s.list) == 0 || s.list[0].hash != s.flightFirst })
	}
	for _, s := range t.senders {
		s.flight, s.flightEnd = nil, 0
		p.refresh(s)
		if err != nil && s.links[lineList].in {
			p.mu.line.remove(s)
			p.mu.line.pushFront(s)
		}
	}
}

// await sets the number of waiting transactions that wakes the Batcher, and returns the current
// number.
func (p *Pool) await(n int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.wakeAt = n
	if p.mu.paused {
		return 0
	}
	return p.mu.waiting
}

// tidy drops expired transactions and reports whether held senders need to be read.
func (p *Pool) tidy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expire(p.opts.Now())
	return p.unchecked()
}

// ProposeFunc appends a payload to the shared log. It returns nil after the record was applied here
// and Pool.Applied was called. It returns an error if that did not happen or the outcome is
// unknown. It returns soon after ctx has ended.
type ProposeFunc func(ctx context.Context, payload []byte) error

// BatcherOptions configure a Batcher. Zero means the default.
type BatcherOptions struct {
	MaxTransactions int `setting:"max_transactions" range:"1..100000" doc:"Transactions in one record."`
	MaxBytes        int `setting:"max_bytes,bytes" range:"132KiB..1020KiB" doc:"Bytes of the transactions in one record."`
	MaxInFlight     int `setting:"max_in_flight" range:"1..256" doc:"Full records that the node appends at the same time. A smaller one counts as a fraction, at least 1/8."`

	// Linger is the time between the starts of two appends while others are in flight. A full batch
	// does not wait. Default 5 ms.
	Linger time.Duration
	// MinInterval is the shortest time between the starts of two appends, for chains whose
	// timestamps must increase. Default 0.
	MinInterval time.Duration
	// Pace returns the time that the ledger wants between two blocks now, and whether the batcher must
	// keep it. Otherwise the log's leader keeps it. nil: no time.
	Pace func() (interval time.Duration, keep bool)
	// Allowance returns the gas that the ledger would take now. It, or its result, is nil if there is no bound.
	Allowance func() Allowance
	// MaxRecords returns how many records the log takes from this node at a time, or 0 for any number.
	// Transactions then wait in the pool, where they gather, and not in small records. It may be nil.
	MaxRecords func() int

	// MinBackoff and MaxBackoff bound the pause after a failed append, which doubles with each
	// failure. Defaults 20 ms and 5 s.
	MinBackoff, MaxBackoff time.Duration
}

// DefaultBatcherOptions returns the values that zero fields stand for.
func DefaultBatcherOptions() (o BatcherOptions) {
	o.ensureDefaults()
	return o
}

// ensureDefaults replaces zero values by the defaults, and keeps the limits within the protocol's.
func (o *BatcherOptions) ensureDefaults() {
	o.MaxInFlight = max(1, cmp.Or(o.MaxInFlight, 4))
	o.Linger = cmp.Or(o.Linger, 5*time.Millisecond)
	o.MinBackoff = cmp.Or(o.MinBackoff, 20*time.Millisecond)
	o.MaxBackoff = max(o.MinBackoff, cmp.Or(o.MaxBackoff, 5*time.Second))
	o.MaxTransactions = min(max(1, cmp.Or(o.MaxTransactions, batch.MaxTransactions)), batch.MaxTransactions)
	o.MaxBytes = min(max(1, cmp.Or(o.MaxBytes, batch.MaxBytes)), batch.MaxBytes)
}

const (
	recheckInterval   = 100 * time.Millisecond // between two reads of held senders
	allowanceInterval = 50 * time.Millisecond  // between two looks at a used up Allowance, which grows with time
	tidyInterval      = 10 * time.Second       // between two checks of the clock on an idle node
	// recordsPerInterval bounds the small records of a node in one block, because every member
	// verifies the signature of each.
	recordsPerInterval = 3
)

// Batcher appends the transactions of a pool to the shared log. A pool has at most one Batcher at a
// time.
//
// If no append is in flight, waiting transactions are appended at once, so a quiet network adds no
// delay. While appends are in flight, the next batch gathers. It is appended when the last of them
// returns, when it is full, or Linger after the last start. So batches grow with the load, and up
// to MaxInFlight batches hide the latency of a slow engine. A fast engine, and all replicas, are
// spared a block per transaction. Small batches count less, so that transactions keep reaching the
// engine during a slow fsync, and the next fsync covers them all.
type Batcher struct {
	pool    *Pool
	propose ProposeFunc
	opts    BatcherOptions

	// Owned by the goroutine of Run.
	returned  chan outcome
	inFlight  int           // sum of the weights
	last      time.Time     // start of the last append
	notBefore time.Time     // end of the pause after a failure
	backoff   time.Duration // the last pause; 0 after a success
	recheckAt time.Time
}

// outcome is the result of an append.
type outcome struct {
	batch *taken
	start time.Time
	err   error
}

// NewBatcher returns a batcher for pool.
func NewBatcher(pool *Pool, propose ProposeFunc, opts BatcherOptions) *Batcher {
	opts.ensureDefaults()
	if opts.Pace == nil {
		opts.Pace = func() (time.Duration, bool) { return 0, false }
	}
	if opts.Allowance == nil {
		opts.Allowance = func() Allowance { return nil }
	}
	return &Batcher{pool: pool, propose: propose, opts: opts, returned: make(chan outcome)}
}

// Run appends batches until ctx ends. It returns ctx's error after all appends have returned. It
// may then be called again.
func (b *Batcher) Run(ctx context.Context) error {
	timer := time.NewTimer(tidyInterval)
	defer timer.Stop()
	defer b.pool.await(math.MaxInt)
	for ctx.Err() == nil {
		timer.Reset(time.Until(b.step(ctx, time.Now())))
		select {
		case <-ctx.Done():
		case out := <-b.returned:
			b.finish(ctx, out)
		case <-b.pool.wake:
		case <-timer.C:
		}
	}
	for b.inFlight > 0 {
		b.finish(ctx, <-b.returned)
	}
	return ctx.Err()
}

// step does everything that is due, and returns the time of the next step if no event comes first.
func (b *Batcher) step(ctx context.Context, now time.Time) time.Time {
	next := now.Add(tidyInterval)
	if b.pool.tidy() {
		if !now.Before(b.recheckAt) && b.pool.recheck() {
			b.recheckAt = now.Add(recheckInterval)
		}
		next = b.recheckAt
	}
	for b.inFlight < b.opts.MaxInFlight*fullWeight {
		waiting := b.pool.await(1)
		if waiting == 0 {
			return next
		}
		if enough, at := b.due(now); waiting < enough && at.After(now) {
			if b.pool.await(enough) >= enough {
				continue // enough have arrived meanwhile
			}
			return earlier(next, at)
		}
		t := b.pool.take(batch.Limits{Transactions: b.opts.MaxTransactions, Bytes: b.opts.MaxBytes}, b.opts.Allowance())
		if t != nil {
			b.start(ctx, t, now)
		} else if b.pool.await(waiting+1) == waiting { // otherwise take has dropped some, or others have arrived
			return earlier(next, now.Add(allowanceInterval))
		}
	}
	b.pool.await(math.MaxInt) // until an append returns
	return next
}

// due returns the number of waiting transactions that suffices to start an append now, and the time
// from which any number suffices.
func (b *Batcher) due(now time.Time) (enough int, at time.Time) {
	at = b.notBefore
	if b.opts.MinInterval > 0 && !b.last.IsZero() {
		at = later(at, b.last.Add(b.opts.MinInterval))
	}
	if at.After(now) {
		return math.MaxInt, at
	}
	interval, keep := b.opts.Pace()
	switch {
	case keep && interval > 0:
		return b.opts.MaxTransactions, b.last.Add(interval)
	case b.inFlight == 0:
		return 1, now
	}
	return b.opts.MaxTransactions, b.last.Add(max(b.opts.Linger, interval/recordsPerInterval))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func (b *Batcher) start(ctx context.Context, t *taken, now time.Time) {
	if b.opts.MaxRecords != nil {
		if most := b.opts.MaxRecords(); most > 0 {
			t.weight = max(t.weight, b.opts.MaxInFlight*fullWeight/most)
		}
	}
	b.inFlight += t.weight
	b.last = now
	b.pool.metrics.batchSize.Observe(float64(len(t.txs)))
	go func() {
		b.returned <- outcome{batch: t, start: now, err: b.propose(ctx, t.payload())}
	}()
}

// raws returns the encodings of the transactions.
func (t *taken) raws() [][]byte {
	raw := make([][]byte, len(t.txs))
	for i, e := range t.entries {
		raw[i] = e.encoding()
	}
	return raw
}

func encodingOf(tx *types.Transaction) []byte {
	raw, err := tx.MarshalBinary()
	if err != nil {
		panic(fmt.Sprintf("txpool: transaction %v was accepted but does not encode: %v", tx.Hash(), err))
	}
	return raw
}

// payload encodes the batch.
func (t *taken) payload() []byte {
	raw := t.raws()
	payload := batch.Encode(raw)
	if len(payload) > batch.MaxBytes || len(payload) != batch.Size(t.items) {
		panic(fmt.Sprintf("txpool: batch of %d transactions has %d bytes, expected %d, limit %d",
			len(raw), len(payload), batch.Size(t.items), batch.MaxBytes))
	}
	return batch.WithHints(payload, keyhint.Encode(t.hints))
}

// finish releases the batch of an append. After a failure there is a pause, because the cause (a
// log that is being switched, a lost quorum) usually makes the next append fail too.
func (b *Batcher) finish(ctx context.Context, out outcome) {
	b.inFlight -= out.batch.weight
	b.pool.release(out.batch, out.err)
	b.pool.metrics.batchSeconds.Observe(time.Since(out.start).Seconds())
	if out.err == nil {
		b.backoff, b.notBefore = 0, time.Time{}
		return
	}
	b.pool.metrics.batchFailed.Inc()
	now := time.Now()
	if ctx.Err() != nil || now.Before(b.notBefore) {
		return // shutting down, or a further failure with the same cause
	}
	b.backoff = min(max(2*b.backoff, b.opts.MinBackoff), b.opts.MaxBackoff)
	b.notBefore = now.Add(b.backoff)
	b.pool.opts.Logger.Warn("append failed, its transactions will be retried",
		"transactions", len(out.batch.txs), "retry_in", b.backoff, "err", out.err)
}
