package txpool

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/wait"
	"ledgerd/vm"
)

// StateReader is the part of a state that the pool reads. *state.StateDB implements it.
type StateReader interface {
	GetNonce(common.Address) uint64
	GetBalance(common.Address) *uint256.Int
	GetState(common.Address, common.Hash) common.Hash
}

// Chain is the part of the ledger that the pool uses. Its methods are called from many goroutines,
// and never under a lock of the pool.
type Chain interface {
	Config() *params.ChainConfig
	// CurrentHeader returns the head. The pool uses the values that the next block inherits: fork
	// rules, gas limit and base fee. If the next block gets another gas limit or base fee, the
	// header has the new values.
	CurrentHeader() *types.Header
	// Limits returns the limits for the transactions of the next block.
	Limits() vm.Limits
	// ReadState calls f with the state at the head, which is at least as new as the last Applied.
	// It may call f again if the first state went stale meanwhile.
	ReadState(f func(StateReader) error) error
}

// Options configure a Pool. Zero means the default.
type Options struct {
	MaxTransactions   int           `setting:"max_transactions" range:"1..10000000" doc:"Transactions in the pool."`
	MaxBytes          int           `setting:"max_bytes,bytes" range:"1MiB..64GiB" doc:"Bytes of all transactions in the pool."`
	MaxPerSender      int           `setting:"max_per_sender" range:"1..10000000" doc:"Transactions of one sender in the pool."`
	MaxBytesPerSender int           `setting:"max_bytes_per_sender,bytes" range:"128KiB..64GiB" doc:"Bytes of the transactions of one sender in the pool."`
	QueueTTL          time.Duration `setting:"queue_ttl" range:"1s..720h" doc:"Time after which the pool drops a transaction that waits for a missing nonce."`
	PriceBump         int           `setting:"price_bump" range:"1..1000" doc:"Percent by which a replacement must raise the fees of the transaction with the same nonce."`
	MinTip            uint64        `setting:"min_tip" doc:"Minimum tip in wei."`

	// DropHistory is the number of dropped transactions whose reason is kept. Default 16,384.
	DropHistory int

	// Signer recovers the senders. Default: the signer for the chain's rules.
	Signer types.Signer
	// Now is the clock, used only for the TTL. Default time.Now.
	Now        func() time.Time
	Logger     *slog.Logger          // nil discards
	Registerer prometheus.Registerer // nil: the metrics are not exported
}

// DefaultOptions returns the values that zero fields stand for.
func DefaultOptions() (o Options) {
	o.ensureDefaults()
	return o
}

// CheckSettings reports limits of a sender that exceed the limits of the pool.
func (o *Options) CheckSettings(bad func(key, format string, args ...any)) {
	if o.MaxPerSender > o.MaxTransactions {
		bad("max_per_sender", "%d is more than pool.max_transactions (%d)", o.MaxPerSender, o.MaxTransactions)
	}
	if o.MaxBytesPerSender > o.MaxBytes {
		bad("max_bytes_per_sender", "%d bytes are more than pool.max_bytes (%d)", o.MaxBytesPerSender, o.MaxBytes)
	}
}

// ensureDefaults replaces zero values by the defaults.
func (o *Options) ensureDefaults() {
	o.MaxTransactions = cmp.Or(o.MaxTransactions, 1<<16)
	o.MaxBytes = cmp.Or(o.MaxBytes, 128<<20)
	o.MaxPerSender = cmp.Or(o.MaxPerSender, max(1, o.MaxTransactions/4))
	o.MaxBytesPerSender = cmp.Or(o.MaxBytesPerSender, max(vm.MaxTxBytes, o.MaxBytes/4))
	o.QueueTTL = cmp.Or(o.QueueTTL, 3*time.Hour)
	o.PriceBump = cmp.Or(o.PriceBump, 10)
	o.DropHistory = cmp.Or(o.DropHistory, 1<<14)
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

// Validate reports all invalid fields.
func (o *Options) Validate() error {
	var errs []error
	positive := func(name string, v int) {
		if v < 0 {
			errs = append(errs, fmt.Errorf("txpool: %s is %d, must not be negative", name, v))
		}
	}
	positive("MaxTransactions", o.MaxTransactions)
	positive("MaxBytes", o.MaxBytes)
	positive("MaxPerSender", o.MaxPerSender)
	positive("MaxBytesPerSender", o.MaxBytesPerSender)
	positive("PriceBump", o.PriceBump)
	positive("DropHistory", o.DropHistory)
	if o.QueueTTL < 0 {
		errs = append(errs, fmt.Errorf("txpool: QueueTTL is %v, must not be negative", o.QueueTTL))
	}
	return errors.Join(errs...)
}

// Pool holds accepted transactions until they are ordered. All methods may be called concurrently.
type Pool struct {
	chain   Chain
	opts    Options
	signer  types.Signer
	rules   txpool.ValidationOptions
	metrics *metrics
	feed    feed

	head atomic.Pointer[types.Header]
	wake chan struct{} // tells the Batcher that there may be work for it

	mu struct {
		sync.Mutex
		closed bool

		all     map[common.Hash]*entry
		senders map[common.Address]*sender
		bytes   int
		counts  // Invariant: pending + queued == len(all), inFlight <= pending
		dropped lru.BasicLRU[common.Hash, error]

		line    senderList // senders with executable transactions, longest waiting first
		waiting int        // executable transactions of the senders in line
		held    senderList // senders whose state must be read again, oldest read first
		expiry  senderHeap // senders with queued transactions, earliest deadline first
		crowds  senderHeap // the same senders, most queued transactions first

		paused  bool   // no transaction is given to the Batcher
		applied uint64 // number of calls of Applied: the version of the pool's knowledge
		wakeAt  int    // the number of waiting transactions that wakes the Batcher; never 0
	}
}

// New returns an empty pool. It panics if opts is not valid.
func New(chain Chain, opts Options) *Pool {
	if err := opts.Validate(); err != nil {
		panic(err)
	}
	opts.ensureDefaults()
	if opts.Signer == nil {
		opts.Signer = types.LatestSigner(chain.Config())
	}
	p := &Pool{
		chain:  chain,
		opts:   opts,
		signer: opts.Signer,
		rules:  validationRules(chain.Config(), opts.MinTip),
		wake:   make(chan struct{}, 1),
	}
	p.head.Store(chain.CurrentHeader())
	p.mu.all = make(map[common.Hash]*entry)
	p.mu.senders = make(map[common.Address]*sender)
	p.mu.dropped = lru.NewBasicLRU[common.Hash, error](opts.DropHistory)
	p.mu.line.which, p.mu.held.which = lineList, heldList
	p.mu.expiry.which, p.mu.crowds.which = expiryHeap, crowdHeap
	p.mu.wakeAt = math.MaxInt // until a Batcher runs
	p.metrics = newMetrics(opts.Registerer, p)
	p.feed.missed = p.metrics.missed
	return p
}

// Close refuses further transactions and ends the subscriptions. The pool's content can still be
// read.
func (p *Pool) Close() {
	p.mu.Lock()
	p.mu.closed = true
	p.mu.Unlock()
	p.feed.close()
}

// Pause keeps executable transactions in the pool, or ends that.
func (p *Pool) Pause(paused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.paused = paused
	wait.Notify(p.wake)
}

// errStale means that the cached state of the sender does not suffice for a decision.
var errStale = errors.New("stale")

// maxReads bounds how often Add reads a state that keeps changing. After the last read Add accepts
// the transaction, and the Batcher checks the sender again.
const maxReads = 3

// Add accepts tx, or returns the reason for refusing it: an error of go-ethereum or one of the few
// in errors.go. The caller must not change tx afterwards. An accepted transaction is pending or
// queued; see Status and Content.
func (p *Pool) Add(tx *types.Transaction) error {
	err := p.add(tx)
	if err != nil {
		p.metrics.rejected.WithLabelValues(label(err)).Inc()
		return err
	}
	p.metrics.added.Inc()
	return nil
}

func (p *Pool) add(tx *types.Transaction) error {
	hash := tx.Hash()
	if p.Get(hash) != nil { // before the costly recovery, since clients often resend
		return txpool.ErrAlreadyKnown
	}
	e, err := p.newEntry(tx, hash, p.head.Load())
	if err != nil {
		return err
	}
	err = p.insert(e, nil)
	for reads := 1; errors.Is(err, errStale); reads++ {
		r := reading{last: reads == maxReads, applied: p.applied()}
		accounts, readErr := p.readAccounts(e.from)
		if readErr != nil {
			return readErr
		}
		r.account = accounts[0]
		err = p.insert(e, &r)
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

// insert puts e into the pool if the sender's state allows it and there is room. Without a reading
// it uses cached values. It returns errStale if these are missing or would lead to a refusal, or if
// the reading was overtaken.
func (p *Pool) insert(e *entry, r *reading) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closed {
		return errClosed
	}
	if p.mu.all[e.hash] != nil {
		return txpool.ErrAlreadyKnown
	}
	p.expire(e.added)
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
	}
	old := s.pooled(e.nonce)
	if err := e.admit(s.account, &s.cost, old); err != nil {
		if r == nil {
			return errStale
		}
		return err
	}
	if old != nil {
		return p.replace(s, old, e)
	}
	return p.append(s, e)
}

// replace puts e in the place of old.
func (p *Pool) replace(s *sender, old, e *entry) error {
	if s.flight != nil && e.nonce < s.flightEnd {
		return errReplaceInFlight
	}
	if !outbids(e.tx, old.tx, p.opts.PriceBump) {
		return txpool.ErrReplaceUnderpriced
	}
	growth := e.size - old.size
	if s.bytes+growth > p.opts.MaxBytesPerSender {
		return fmt.Errorf("%w: pooled %d bytes", txpool.ErrAccountLimitExceeded, s.bytes)
	}
	if p.mu.bytes+growth > p.opts.MaxBytes {
		return errPoolFull // evicting could hit old itself, and this case is rare
	}
	s.replace(old, e)
	p.leave(old, fmt.Errorf("%w by %v", errReplaced, e.hash))
	p.accept(s, e)
	if e.announced = old.announced; e.announced {
		p.feed.send([]*types.Transaction{e.tx})
	}
	return nil
}

// append adds e at a free nonce.
func (p *Pool) append(s *sender, e *entry) error {
	if len(s.list) >= p.opts.MaxPerSender {
		return fmt.Errorf("%w: pooled %d txs", txpool.ErrAccountLimitExceeded, len(s.list))
	}
	if s.bytes+e.size > p.opts.MaxBytesPerSender {
		return fmt.Errorf("%w: pooled %d bytes", txpool.ErrAccountLimitExceeded, s.bytes)
	}
	executable := s.hold == free && e.nonce <= s.nonce+uint64(s.ready)
	if !p.makeRoom(s, e.size, executable) {
		return errPoolFull
	}
	s.insert(e)
	p.accept(s, e)
	return nil
}

// accept finishes the insertion of e into its sender's list. The sender may be new, or makeRoom may
// have emptied it.
func (p *Pool) accept(s *sender, e *entry) {
	p.mu.senders[s.address] = s
	p.mu.all[e.hash] = e
	p.mu.bytes += e.size
	p.mu.dropped.Remove(e.hash)
	if s.hold == lacksFunds && s.fresh {
		p.reconsider(s)
	}
	p.refresh(s)
	p.signal(s.hold == strayNonce)
}

// makeRoom evicts queued transactions until size bytes and one more transaction fit, and reports
// whether they do. It evicts the highest nonces of the sender with the most queued transactions. An
// executable transaction may displace any queued one. A transaction that will be queued may only
// displace those of a sender with more queued transactions, so that two senders cannot displace
// each other in turns.
func (p *Pool) makeRoom(s *sender, size int, executable bool) bool {
	for len(p.mu.all) >= p.opts.MaxTransactions || p.mu.bytes+size > p.opts.MaxBytes {
		if p.mu.crowds.Len() == 0 {
			return false
		}
		victim := p.mu.crowds.items[0]
		if !executable && victim.crowd <= s.crowd+1 {
			return false
		}
		p.leave(victim.remove(len(victim.list)-1), errEvicted)
		p.refresh(victim)
	}
	return true
}

// leave records the end of a transaction that is no longer in a list. Included transactions have no
// reason.
func (p *Pool) leave(e *entry, reason error) {
	p.mu.bytes -= e.size
	if p.mu.all[e.hash] != e {
		return // included: already removed from all
	}
	delete(p.mu.all, e.hash)
	p.mu.dropped.Add(e.hash, reason)
	p.metrics.dropped.WithLabelValues(label(reason)).Inc()
}

// maxScans bounds the number of senders that one call of expire checks.
const maxScans = 64

// expire drops transactions that were queued for longer than the TTL.
func (p *Pool) expire(now time.Time) {
	for range maxScans {
		if p.mu.expiry.Len() == 0 || p.mu.expiry.items[0].deadline.After(now) {
			return
		}
		s := p.mu.expiry.items[0]
		next := now.Add(p.opts.QueueTTL)
		pending := s.pending()
		for i := len(s.list) - 1; i >= pending; i-- {
			if at := s.expiresAt(i, p.opts.QueueTTL); !at.After(now) {
				p.leave(s.remove(i), errExpired)
			} else if at.Before(next) {
				next = at
			}
		}
		s.deadline = next
		heap.Fix(&p.mu.expiry, 0)
		p.refresh(s)
	}
}

// signal wakes the Batcher if enough transactions wait, or if held is true and held senders need to
// be read.
func (p *Pool) signal(held bool) {
	if p.mu.waiting >= p.mu.wakeAt || held && p.unchecked() {
		wait.Notify(p.wake)
	}
}

// unchecked reports whether a held sender's state has not been read since the last entry.
func (p *Pool) unchecked() bool {
	return p.mu.held.front != nil && p.mu.held.front.checked != p.mu.applied
}

// Get returns the pooled transaction with this hash, with cached sender, or nil.
func (p *Pool) Get(hash common.Hash) *types.Transaction {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.mu.all[hash]; e != nil {
		return e.tx
	}
	return nil
}

// Nonce returns the next free nonce of account: its nonce at the head, plus the pooled transactions
// that follow without a gap. If the state cannot be read, Nonce logs the error and returns 0.
func (p *Pool) Nonce(account common.Address) uint64 {
	p.mu.Lock()
	if s := p.mu.senders[account]; s != nil {
		defer p.mu.Unlock()
		return s.nonce + uint64(s.ready)
	}
	p.mu.Unlock()
	var nonce uint64
	err := p.chain.ReadState(func(st StateReader) error {
		nonce = st.GetNonce(account)
		return nil
	})
	if err != nil {
		p.opts.Logger.Error("read nonce", "account", account, "err", err)
		return 0
	}
	return nonce
}

// Drop removes a transaction that is not in flight, and reports whether it did.
func (p *Pool) Drop(hash common.Hash) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.all[hash]
	if e == nil {
		return false
	}
	s := p.mu.senders[e.from]
	if i, _ := s.find(e.nonce); i < s.inFlight() {
		return false
	}
	p.drop(s, e, errRemoved, p.opts.Now())
	p.refresh(s)
	return true
}

// State is the state of a transaction in the pool.
type State int

const (
	StateUnknown  State = iota // not in the pool: never seen, included, or dropped long ago
	StatePending               // executable, waits for the next append
	StateQueued                // waits for an earlier nonce, or for its sender's funds
	StateInFlight              // being ordered
	StateDropped               // left without being included; see Reason
)

var stateNames = [...]string{"unknown", "pending", "queued", "in flight", "dropped"}

func (s State) String() string { return stateNames[s] }

// Status is the state of a transaction for the pool. The ledger knows the included ones.
type Status struct {
	State  State
	Reason string // why it was dropped, or what it waits for if it is queued
}

// Status returns the status of the transaction with this hash.
func (p *Pool) Status(hash common.Hash) Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.mu.all[hash]; e != nil {
		s := p.mu.senders[e.from]
		switch i, _ := s.find(e.nonce); {
		case i < s.inFlight():
			return Status{State: StateInFlight}
		case i < s.pending():
			return Status{State: StatePending}
		}
		return Status{State: StateQueued, Reason: s.waitsFor()}
	}
	if reason, ok := p.mu.dropped.Get(hash); ok {
		return Status{State: StateDropped, Reason: reason.Error()}
	}
	return Status{}
}

// Stats counts the transactions: pending (executable or in flight) and queued.
func (p *Pool) Stats() (pending, queued int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.counts.pending, p.mu.counts.queued
}

// Content returns all transactions by sender, sorted by nonce.
func (p *Pool) Content() (pending, queued map[common.Address][]*types.Transaction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pending, queued = make(map[common.Address][]*types.Transaction), make(map[common.Address][]*types.Transaction)
	for address, s := range p.mu.senders {
		if txs := transactions(s.list[:s.pending()]); len(txs) > 0 {
			pending[address] = txs
		}
		if txs := transactions(s.list[s.pending():]); len(txs) > 0 {
			queued[address] = txs
		}
	}
	return pending, queued
}

// ContentFrom returns the transactions of one sender, sorted by nonce.
func (p *Pool) ContentFrom(account common.Address) (pending, queued []*types.Transaction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.senders[account]
	if s == nil {
		return nil, nil
	}
	return transactions(s.list[:s.pending()]), transactions(s.list[s.pending():])
}

func transactions(list []*entry) []*types.Transaction {
	txs := make([]*types.Transaction, len(list))
	for i, e := range list {
		txs[i] = e.tx
	}
	return txs
}

// Inspect returns a line for each transaction, by sender and nonce, as txpool_inspect prints it.
func (p *Pool) Inspect() (pending, queued map[common.Address]map[uint64]string) {
	lines := func(content map[common.Address][]*types.Transaction) map[common.Address]map[uint64]string {
		out := make(map[common.Address]map[uint64]string, len(content))
		for account, txs := range content {
			out[account] = make(map[uint64]string, len(txs))
			for _, tx := range txs {
				out[account][tx.Nonce()] = summary(tx)
			}
		}
		return out
	}
	p1, q1 := p.Content()
	return lines(p1), lines(q1)
}

func summary(tx *types.Transaction) string {
	to := "contract creation"
	if tx.To() != nil {
		to = tx.To().Hex()
	}
	return fmt.Sprintf("%s: %v wei + %v gas × %v wei", to, tx.Value(), tx.Gas(), tx.GasPrice())
}

// SubscribeTransactions sends transactions to ch when they become executable, in nonce order for
// each sender. It never waits: transactions that do not fit into ch are skipped, and counted in a
// metric, so ch should be buffered. Close ends the subscription.
func (p *Pool) SubscribeTransactions(ch chan<- []*types.Transaction) event.Subscription {
	return p.feed.subscribe(ch)
}
