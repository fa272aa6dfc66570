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

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/wait"
	"ledgerd/ledger/keyhint"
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

	// BlockPeriod returns the least time between two blocks, or 0.
	BlockPeriod() time.Duration
	// ReadState calls f with the state after the head and the open block, at least as new as the last Applied.
	// It may call f again if the first state went stale meanwhile.
	ReadState(f func(StateReader) error) error
	// Screen returns the verdict of vm.Executor.Screen on that state.
	Screen(tx *types.Transaction) error
}

// Options configure a Pool. Zero means the default.
type Options struct {
	MaxTransactions   int           `setting:"max_transactions" range:"1..10000000" doc:"Transactions that this node has accepted. Half of them may wait for a missing nonce. The copies from other nodes take about as much room again."`
	MaxBytes          int           `setting:"max_bytes,bytes" range:"1MiB..64GiB" doc:"Bytes of these transactions."`
	MaxPerSender      int           `setting:"max_per_sender" range:"1..10000000" doc:"Transactions of one sender in the pool."`
	MaxBytesPerSender int           `setting:"max_bytes_per_sender,bytes" range:"128KiB..64GiB" doc:"Bytes of the transactions of one sender in the pool."`
	QueueTTL          time.Duration `setting:"queue_ttl" range:"1s..720h" doc:"Time after which the pool drops a transaction that waits for a missing nonce."`
	PriceBump         int           `setting:"price_bump" range:"1..1000" doc:"Percent by which a replacement must raise the fees of the transaction with the same nonce. With a base fee of 0, the same fees replace a stuck transaction."`
	MinTip            uint64        `setting:"min_tip" doc:"Minimum tip in wei."`

	// DropHistory is the number of dropped transactions whose reason is kept. Default 16,384.
	DropHistory int

	// Dir is the existing directory of the journal, in FS. "": the pool is only in memory.
	Dir string
	FS  vfs.FS
	// Fatal is called when the journal cannot write. It must end the process. nil: the process
	// panics.
	Fatal func(error)
	// Rewinds means that the chain may return to an earlier block. The journal then records each
	// included transaction, whose nonce may become unused again.
	Rewinds bool
	// Network has the other nodes. nil: there are none.
	Network Network
	// Deferred reports whether a transaction would now have to wait for gas, after a number of earlier
	// transactions of its sender. It is not called under a lock of the pool. nil: none would.
	Deferred func(tx *types.Transaction, earlier uint64) bool
	// Refuse returns a further reason to refuse a client's valid transaction, or nil. It is not called under a
	// lock of the pool. It may be nil.
	Refuse func(*types.Transaction) error

	// Signer recovers the senders. Default: the signer for the chain's rules.
	Signer types.Signer
	// Now is the clock for stamps and for the ages of transactions. Default time.Now.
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
	if o.Deferred == nil {
		o.Deferred = func(*types.Transaction, uint64) bool { return false }
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) { panic(err) }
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
	chain    Chain
	opts     Options
	signer   types.Signer
	hints    *keyhint.Scheme
	hinting  atomic.Bool // other members would use hints
	rules    txpool.ValidationOptions
	metrics  *metrics
	feed     feed
	journal  *journal // nil: none
	restored bool     // the journal had transactions

	started chan struct{} // closed by start, when the first links exist
	start   func()
	running chan struct{} // like started, but only Run closes it, so the ledger has resumed its open block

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

		line     senderList // senders with executable transactions, longest waiting first
		waiting  int        // executable transactions of the senders in line
		held     senderList // senders whose state must be read again, oldest read first
		yielding senderList // senders whose next transaction another node appends, longest waiting first
		expiry   senderHeap // senders with queued transactions, earliest deadline first
		crowds   senderHeap // the same senders, most evictable transactions first

		own      room
		early    load                 // the own transactions with custody.early
		unshared map[*sender]struct{} // the senders with unshared transactions
		noted    []record             // wait for the journal

		roster Roster
		links  []*link
		rooms  map[source]*room     // of other nodes
		givers map[nodeID]time.Time // when each node last had a link and the right to append

		takenOver map[common.Hash]*room                         // who pays for the copies in flight; see chargeTakeover
		votes     map[nodeID]*lru.BasicLRU[common.Hash, uint64] // stamps, by member

		questions lru.BasicLRU[common.Address, questions]
		contests  uint64 // the newest custody.contest
		settled   uint64 // up to this contest, the other nodes have sent their rivals

		mineEvery time.Duration // see Pause

		moved chan struct{} // closed at the next Applied; nil: nobody waits

		open     int    // Applied.Open
		expected uint64 // taken.expected of the appends in flight

		fullAt   uint64    // the Allowance.Timestamp at which the chain's gas has run out, or 0
		resumeAt time.Time // the end of headStart
		served   bool      // a block has got a transaction of any node's pool since the last headStart began

		paused  bool   // no transaction is given to the Batcher
		noSpace bool   // a full disk has refused the last batch
		applied uint64 // number of calls of Applied: the version of the pool's knowledge
		wakeAt  int    // the number of waiting transactions that wakes the Batcher; never 0
	}
}

// Open returns a pool with the transactions of its journal. Errors: invalid options,
// consensus.ErrCorrupt or consensus.ErrVersion for the journal, and errors of the disk.
func Open(chain Chain, opts Options) (*Pool, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	p := newPool(chain, opts)
	if opts.Dir != "" {
		if err := p.openJournal(); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// newPool returns an empty pool without a journal.
func newPool(chain Chain, opts Options) *Pool {
	opts.ensureDefaults()
	if opts.Signer == nil {
		opts.Signer = types.LatestSigner(chain.Config())
	}
	p := &Pool{
		chain:  chain,
		opts:   opts,
		signer: opts.Signer,
		hints:  keyhint.NewScheme(opts.Signer),
		rules:  validationRules(chain.Config(), opts.MinTip),
		wake:   make(chan struct{}, 1),
	}
	p.head.Store(chain.CurrentHeader())
	p.mu.all = make(map[common.Hash]*entry)
	p.mu.senders = make(map[common.Address]*sender)
	p.mu.dropped = lru.NewBasicLRU[common.Hash, error](opts.DropHistory)
	p.mu.questions = lru.NewBasicLRU[common.Address, questions](maxContested)
	p.mu.unshared = make(map[*sender]struct{})
	p.mu.rooms, p.mu.givers, p.mu.takenOver = make(map[source]*room), make(map[nodeID]time.Time), make(map[common.Hash]*room)
	p.mu.votes = make(map[nodeID]*lru.BasicLRU[common.Hash, uint64])
	p.started, p.running = make(chan struct{}), make(chan struct{})
	p.start = sync.OnceFunc(func() { close(p.started) })
	if p.Networked() {
		p.setRoster(opts.Network.Roster())
	} else {
		p.mu.roster.Member = true
		p.start()
		close(p.running)
	}
	p.mu.line.which, p.mu.held.which, p.mu.yielding.which = lineList, heldList, yieldList
	p.mu.expiry.which, p.mu.crowds.which = expiryHeap, crowdHeap
	p.mu.wakeAt = math.MaxInt // until a Batcher runs
	p.metrics = newMetrics(opts.Registerer, p)
	p.feed.missed = p.metrics.missed
	return p
}

// Close refuses further transactions, ends the subscriptions, and syncs the journal. The pool's
// content can still be read.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.mu.closed = true
	p.mu.Unlock()
	p.feed.close()
	if p.journal == nil {
		return nil
	}
	return p.journal.close()
}

// Restored reports whether Open has found waiting transactions in the journal.
func (p *Pool) Restored() bool { return p.restored }

// Pause keeps executable transactions in the pool, or ends that. mineEvery is the time between the
// blocks that a development chain makes by itself, or 0.
func (p *Pool) Pause(paused bool, mineEvery time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.paused, p.mu.mineEvery = paused, mineEvery
	wait.Notify(p.wake)
}

// BlockPeriod returns the time between two blocks, or 0 if transactions do not wait for a clock.
func (p *Pool) BlockPeriod() time.Duration {
	period := p.chain.BlockPeriod()
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(period, p.mu.mineEvery)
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
				p.leave(s, s.remove(i), errExpired)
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

// Drop removes a transaction that is not in flight from this node, and reports whether it did. See
// DropEverywhere for a network.
func (p *Pool) Drop(hash common.Hash) bool {
	defer p.writeRewindable()
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.all[hash]
	return e != nil && p.withdraw(e)
}

// withdraw drops e on request, unless it is in flight.
func (p *Pool) withdraw(e *entry) bool {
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
