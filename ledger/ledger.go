package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/beacon"
	"github.com/ethereum/go-ethereum/consensus/ethash"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/ledger/keyhint"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// App is the ledger's name in the records of the log.
const App = genesis.AppLedger

// Options configure a ledger. The zero value is usable.
type Options struct {
	CacheBytes    int    `setting:"cache,bytes" range:"16MiB..1024GiB" doc:"Memory for the caches of blocks and state."`
	StateHistory  uint64 `setting:"state_history" range:"0..1000000000000" doc:"Number of newest blocks whose state can be queried, at least 128; 0 for all (an archive). If some of these states are missing, as after a restore, the node executes the old blocks again in the background."`
	BlockHistory  uint64 `setting:"block_history" range:"0..1000000000000" doc:"Number of newest blocks whose transactions and receipts the node keeps at least; 0 for all. It deletes older ones file by file, and answers with the error for pruned history (EIP-4444). Headers and indexes stay."`
	ArchiveProofs bool   `setting:"archive_proofs" doc:"Keeps the tries of these states, for eth_getProof on old blocks (about 3 KB per transaction)."`
	Catalog       bool   `setting:"catalog" doc:"Keeps lists of contracts, tokens and their holders, and sums for time series, for the explorer. Switched on later, the node adds the older blocks in the background."`

	ProofWindow time.Duration `setting:"proof_window" range:"0s..1h" doc:"How long eth_getProof still answers for a block that is not among the newest 128, counted from the next block. The node must have its state, and must not have restarted since."`

	// Files gets the transactions and receipts of old blocks (package blockstore). nil: they stay in the store.
	Files *filestore.Store

	// PipelineDepth is the number of executed blocks that may wait to be written. Default 4.
	PipelineDepth int
	// SyncInterval is the time between syncs of the store, which advance Durable(). Default 3 s.
	SyncInterval time.Duration

	// Turn returns when this node makes the heartbeat after a block: the number of nodes that try
	// before it, or false if this node does not try. nil: this node is the only one.
	Turn func(block uint64) (others int, ok bool)

	// Develop adds the development chain, if the genesis asks for one (package dev). Open calls it
	// before the ledger has a head or a pool.
	Develop func(*Core) (*Setup, error)

	Pool    txpool.Options        `section:"pool" doc:"Transactions that wait to be ordered. All nodes should have the same settings."`
	Batcher txpool.BatcherOptions `section:"batcher" doc:"How the node combines waiting transactions into records of the shared log."`

	// Fatal is called when the store fails to write in the background. It must end the process. nil:
	// the process panics.
	Fatal func(error)

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	fs        vfs.FS      // of the store; tests replace it
	fileBytes int         // blockstore.Options.FileBytes
	original  Development // see Core.Original
}

// ensureDefaults replaces zero values by the defaults.
func (o *Options) ensureDefaults() {
	o.CacheBytes = cmp.Or(o.CacheBytes, 256<<20)
	o.PipelineDepth, o.SyncInterval = cmp.Or(o.PipelineDepth, 4), cmp.Or(o.SyncInterval, 3*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Pool.Logger, o.Pool.Registerer = cmp.Or(o.Pool.Logger, o.Logger), cmp.Or(o.Pool.Registerer, o.Registerer)
}

// OffHeap returns the bytes of pebble's blocks and of trie nodes, which Go's collector does not see.
func (o *Options) OffHeap() int64 { return int64(o.CacheBytes + o.CacheBytes/4) }

// Ledger is the EVM ledger. Open returns an application for an apply.Dispatcher; Run applies a log to
// it and accepts transactions. The read methods may be called concurrently and see the published
// head.
type Ledger struct {
	*queries // the methods of index.Reader

	dir      string
	opts     Options
	genesis  *genesis.Genesis
	config   *params.ChainConfig // of the whole chain; the genesis may have only the prefix's
	first    *types.Header       // the genesis block's
	store    *store
	indexes  *index.Writer
	executor *vm.Executor
	hints    *keyhint.Scheme // for the executor's signer
	engine   *beacon.Beacon
	pool     *txpool.Pool
	metrics  *metrics
	blockGas uint64 // vm.Limits.BlockGas

	dev     Development              // nil, except in a development chain
	foreign atomic.Pointer[Ancestry] // nil: zero

	applier atomic.Pointer[apply.Applier] // set while Run runs
	head    atomic.Pointer[types.Header]  // the published head
	// The newest executed block: a copy of exec.head that can be read without exec.
	newest  atomic.Pointer[types.Header]
	applied atomic.Uint64              // LSN; written under exec, after newest
	durable atomic.Uint64              // LSN
	next    atomic.Pointer[Parameters] // of the block after head; set by the writer
	last    atomic.Pointer[anchor]     // the newest known entry that has changed the state hash
	shown   atomic.Pointer[openView]   // the published part of the open block; nil: there is none
	changed atomic.Bool                // next has a change that no published block has
	meters  atomic.Pointer[meters]
	moved   chan struct{} // tells beat that the next heartbeat may be due at another time
	heads   event.FeedOf[HeadEvent]
	recent  recentBlocks

	// overruled is the newest epoch that has changed the permissions while a block was open.
	overruled atomic.Uint64

	ahead     readAhead
	warnVoid  rate.Sometimes
	unwritten sync.Map // common.Hash -> *types.Header, executed and not yet in the store
	spans     sync.Map // block number -> *span, of the open block and of blocks that are not yet in the store

	syncing sync.Mutex // keeps the store open during a sync; locked before exec

	// exec is the serial stage: the state that the next block is executed on. No reader waits for it.
	exec struct {
		sync.Mutex
		head   *types.Header // of the newest executed block; set by setNewest
		closed bool

		span    *span       // of the open block; nil: there is none
		open    *openBlock  // its execution; nil also before resume
		metered common.Hash // the newest block, if meters have the gas up to it

		authorWork  time.Duration // usage.Budget.Work in authorEpoch
		authorEpoch consensus.Epoch

		parameters Parameters                 // of the next block
		epoch      consensus.Epoch            // the epoch of parameters
		segments   func() []consensus.Segment // of the log that Run applies; nil before Run
	}
	writer writer
	pace   pace
}

var _ interface {
	apps.App
	apps.HashHistory
	apply.BatchInterval
	apply.Prefetcher
	filestore.Lister
} = (*Ledger)(nil)

// Open opens or creates the ledger in dir, at the newest stored block. Errors:
// consensus.ErrWrongNetwork if dir holds another genesis, consensus.ErrLocked if another process
// has it open, apply.ErrDivergence if the state does not match the newest block.
func Open(dir string, g *genesis.Genesis, opts Options) (*Ledger, error) {
	opts.ensureDefaults()
	if err := opts.Pool.Validate(); err != nil {
		return nil, fmt.Errorf("ledger: %w", err)
	}
	s, err := openStore(dir, &opts, g)
	if err != nil {
		return nil, err
	}
	l := &Ledger{
		dir:      dir,
		warnVoid: rate.Sometimes{First: 10, Interval: 10 * time.Second},
		opts:     opts,
		genesis:  g,
		store:    s,
		blockGas: maxBlockGas,
		engine:   beacon.New(ethash.NewFaker()),
		recent:   newRecentBlocks(opts.CacheBytes / 16 * 3),
		moved:    make(chan struct{}, 1),
	}
	l.meters.Store(new(meters))
	if err := l.open(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return l, nil
}

func (l *Ledger) open() (err error) {
	if l.metrics, err = newMetrics(l.opts.Registerer, l); err != nil {
		return err
	}
	if l.first, err = l.store.init(l.genesis); err != nil {
		return err
	}
	config, prefix := l.genesis.Rules()
	l.config, l.executor = config, vm.NewExecutor(config, l)
	l.executor.Continue(prefix)
	l.executor.SetInitialCodeSize(l.genesis.Ledger.MaxCodeSize)
	if err := l.openClosed(l.store); err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	var setup *Setup
	if l.genesis.Ledger.Cheats {
		if setup, err = l.develop(); err != nil {
			return err
		}
	}
	l.hints = keyhint.NewScheme(l.executor.Signer())
	if err := l.recover(setup); err != nil {
		return err
	}
	l.opts.Pool.Deferred, l.opts.Pool.Refuse = l.deferred, l.checkRepetition
	if l.pool, err = txpool.Open(poolChain{l}, l.opts.Pool); err != nil {
		return err
	}
	if setup != nil {
		l.pool.Pause(setup.Paused, setup.MineEvery)
	}
	l.writer.start(l, l.opts.PipelineDepth)
	return nil
}

// Run applies log to the ledger with a dispatcher of its own, and appends the pool's transactions to
// the log. It returns when ctx ends or after a permanent failure of the log, the store or this
// replica (an *apply.StopError, possibly caused by apply.ErrDivergence). It returns a
// *rollbackTarget if the log was recovered without the newest blocks.
func (l *Ledger) Run(ctx context.Context, log Log) error {
	dispatcher, err := apply.NewDispatcher(log, apply.Options{Logger: l.opts.Logger, Registerer: l.opts.Registerer})
	if err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	defer l.applier.Store(nil) // the next Run may be on another log
	applier, err := dispatcher.Add(App, &app{Ledger: l}, apply.AppOptions{Unbatched: true})
	if err != nil {
		return err
	}
	dispatching, stop := context.WithCancel(ctx)
	defer stop()
	go func() { <-applier.Done(); stop() }()
	if err := dispatcher.Run(dispatching); err != nil || ctx.Err() != nil {
		return err
	}
	return applier.Err()
}

// work appends the pool's transactions to the log, and runs the other background tasks.
func (l *Ledger) work(ctx context.Context, applier *apply.Applier, log apps.LogReader) error {
	l.applier.Store(applier)
	batching := l.opts.Batcher
	batching.Pace = func() (time.Duration, bool) {
		segments := log.Segments()
		return l.Interval(), len(segments[len(segments)-1].Spec.Members) < 2
	}
	batching.Allowance = func() txpool.Allowance {
		if a := l.allowanceNow(); a != nil {
			return a
		}
		return nil
	}
	if l.genesis.Ledger.StrictTimestamps {
		// Otherwise timestamps would run ahead of the clock.
		batching.MinInterval = max(batching.MinInterval, time.Second)
	}
	g, ctx := errgroup.WithContext(ctx)
	batching.MaxRecords = applier.MaxInFlight
	g.Go(func() error { return ignoreEnd(ctx, l.runBatcher(ctx, applier, batching)) })
	g.Go(func() error { l.beat(ctx, log); return nil })
	if l.dev != nil {
		g.Go(func() error { return ignoreEnd(ctx, l.dev.Run(ctx)) })
	}
	g.Go(func() error { l.pool.Run(ctx, applier.Quorum); return nil })
	g.Go(func() error { return l.keepDurable(ctx) })
	g.Go(func() error { return l.closeFiles(ctx) })
	g.Go(func() error { return l.backfill(ctx) })
	g.Go(func() error { return l.buildCatalog(ctx) })
	g.Go(func() error { return l.store.past.Run(ctx) })
	return g.Wait()
}

// ignoreEnd returns nil instead of the error of a service that was told to end.
func ignoreEnd(ctx context.Context, err error) error {
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		return nil
	}
	return err
}

// Log is the part of the shared log that the ledger uses. *virtual.Log implements it.
type Log = apply.SharedLog

// enterSegments applies the parameters in the log's segments, from the entry after applied on.
func (l *Ledger) enterSegments(ctx context.Context, log apps.LogReader, applied consensus.LSN) error {
	l.exec.Lock()
	defer l.exec.Unlock()
	l.exec.segments = log.Segments
	segments := log.Segments()
	if p, _ := l.positionOf(l.exec.head); p.Span > 0 && l.exec.open == nil { // the header names the epoch of its end
		l.exec.epoch = l.firstEpochOf(l.exec.head)
	}
	l.exec.parameters = l.withHeaderless(l.exec.parameters, segments[:min(len(segments), int(l.exec.epoch))])
	if err := l.enterAt(applied); err != nil {
		return err
	}
	// Handed over even if unchanged: after a Restore the pool does not know the parameters.
	if err := l.announceParameters(); err != nil {
		return err
	}
	if err := l.resume(); err != nil {
		return err
	}
	return l.writer.drain(ctx)
}

// propose appends one batch, and returns after its effects are published.
func (l *Ledger) propose(ctx context.Context, payload []byte) error {
	_, err := l.order(ctx, l.applier.Load(), payload)
	return err
}

// order appends a record, and returns its result once its block, if there is one, is published.
func (l *Ledger) order(ctx context.Context, applier *apply.Applier, payload []byte) (any, error) {
	out, err := applier.Propose(ctx, payload)
	if err != nil {
		return nil, err
	}
	if r, ok := out.Result.(*batchResult); ok {
		select {
		case <-r.Published:
		case <-l.writer.failed:
			return nil, l.writer.err
		}
	}
	return out.Result, nil
}

// Drain returns once every executed block is published.
func (l *Ledger) Drain(ctx context.Context) error { return l.writer.drain(ctx) }

// keepDurable syncs the store periodically, so that even an idle node can trim its log.
func (l *Ledger) keepDurable(ctx context.Context) error {
	for range wait.Ticks(ctx, l.opts.SyncInterval) {
		if err := l.sync(ctx); err != nil {
			return err
		}
	}
	return nil
}

// sync makes everything applied durable. Blocks are executed while it waits for the disk.
func (l *Ledger) sync(ctx context.Context) error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	if l.Durable() == l.Applied() {
		return nil
	}
	applied, err := l.storeApplied(ctx)
	if applied == 0 || err != nil {
		return ignoreEnd(ctx, err)
	}
	if err := l.store.db.SyncKeyValue(); err != nil {
		return fmt.Errorf("ledger: sync: %w: %w", consensus.ErrFailed, err)
	}
	l.durable.Store(uint64(applied))
	return nil
}

// storeApplied writes everything applied to the store, and returns its LSN; 0 after Close.
func (l *Ledger) storeApplied(ctx context.Context) (consensus.LSN, error) {
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return 0, nil
	}
	if err := l.writer.drain(ctx); err != nil {
		return 0, err
	}
	if err := l.putProgress(); err != nil {
		return 0, fmt.Errorf("ledger: sync: %w: %w", consensus.ErrFailed, err)
	}
	return l.Applied(), nil
}

// Close makes everything applied durable, so that the next Open has nothing to repeat. The applier
// must have ended.
func (l *Ledger) Close() error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return nil
	}
	l.exec.closed = true
	if err := errors.Join(l.writer.stop(), l.pool.Close()); err != nil {
		return errors.Join(err, l.store.close())
	}
	err := l.putProgress()
	return errors.Join(err, l.store.close())
}

// LastEntry implements apps.App.
func (l *Ledger) LastEntry() (consensus.LSN, consensus.Digest) {
	last := l.last.Load()
	return last.LSN, last.Digest
}

// StateHash implements apps.App. The hash of the newest executed block covers the state and the whole
// history. While a block is open, the state hash also covers its transactions.
func (l *Ledger) StateHash() (consensus.Digest, error) {
	l.exec.Lock()
	defer l.exec.Unlock()
	return l.exec.span.stateHash(l.exec.head), nil
}

// Applied implements apps.App.
func (l *Ledger) Applied() consensus.LSN { return consensus.LSN(l.applied.Load()) }

// Durable implements apps.App.
func (l *Ledger) Durable() consensus.LSN { return consensus.LSN(l.durable.Load()) }

// ChainConfig returns the rules of the chain, with the chain id of the next block.
func (l *Ledger) ChainConfig() *params.ChainConfig { return l.executor.NextConfig() }

// Executor returns the executor, for calls and estimates.
func (l *Ledger) Executor() *vm.Executor { return l.executor }

// Pool returns the pool of this node.
func (l *Ledger) Pool() *txpool.Pool { return l.pool }
