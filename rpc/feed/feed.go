package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"
	"github.com/gorilla/websocket"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/rpc/feed/protocol"
)

// Backend is the part of the ledger that a feed uses; *ledger.Ledger implements it. Its methods may
// be called concurrently. The results are shared and must not be changed.
type Backend interface {
	ChainConfig() *params.ChainConfig
	// OldestBlock returns the block from which on the ledger has all headers.
	OldestBlock() uint64
	// PrunedBefore returns the oldest block whose transactions the node has not dropped, or 0.
	PrunedBefore() uint64
	// CurrentHeader returns the head: the newest block that can be queried completely.
	CurrentHeader() *types.Header
	// The lookups return nil for unknown blocks and for blocks beyond the head.
	HeaderByNumber(number uint64) *types.Header
	BlockByHash(ctx context.Context, hash common.Hash) (*types.Block, error)
	ReceiptsByHash(ctx context.Context, hash common.Hash) (types.Receipts, error)
	// SearchLogs returns the matching logs of the blocks from q.From up to, not including, next. It
	// stops before a block whose logs would exceed q.Limit, unless there are no logs yet, and when
	// ctx ends, with ctx's error.
	SearchLogs(ctx context.Context, q index.LogQuery) (logs []*types.Log, next uint64, err error)
	// AccountBlocks calls f with the numbers of all blocks in [from, to] that may hold a
	// transaction involving an account of each list, ascending, until f returns false. Empty lists
	// match everything.
	AccountBlocks(ctx context.Context, lists [][]common.Address, from, to uint64, f func(number uint64) (bool, error)) error
	// SubscribeHeads announces new heads; see ledger.HeadEvent.
	SubscribeHeads(ch chan<- ledger.HeadEvent) event.Subscription
	// Applied returns the LSN of the newest executed entry. Drain returns once everything executed
	// before the call is published.
	Applied() consensus.LSN
	Drain(ctx context.Context) error
}

// Forms returns the JSON forms of the events' data, which the JSON-RPC methods use too. Logs
// are *types.Log.
type Forms interface {
	Header(h *types.Header) any
	Transaction(tx *types.Transaction, block *types.Header, hash common.Hash, index uint64) any
	// Receipt needs a receipt with its derived fields.
	Receipt(r *types.Receipt, tx *types.Transaction) any
	// Segment must omit the end of the segment, because an event never changes.
	Segment(s consensus.Segment) any
}

// Options are the limits of a feed. Zero means the default. The tagged fields are the settings of
// the section [feed].
type Options struct {
	// Segments returns the log's chain of segments, by epoch from 1. Nil: there are no segment
	// events.
	Segments func() []consensus.Segment
	// Signer recovers the senders of transactions. Default: the signer for the chain's rules.
	Signer types.Signer
	// Rewound returns how often the chain has returned to an earlier block. If that is more than
	// since, lowest is the lowest of these blocks after the first since ones. Nil: it never does.
	Rewound func(since int) (times int, lowest uint64)
	// Peer returns the name under which limits count the client of a request, and whether the
	// client is on this machine. Nil: all clients have one name and are local.
	Peer func(*http.Request) (name string, local bool)

	MaxClients      int `setting:"max_clients" range:"1..100000" doc:"Maximum number of clients of the feed (websockets and streams). One remote address may have half of them."`
	MaxFilters      int `setting:"max_filters" range:"1..1000" doc:"Filters of one subscription."`
	MaxCriteria     int `setting:"max_criteria" range:"1..1000000" doc:"Addresses and topics in all filters of a subscription together."`
	MaxRequestBytes int `setting:"max_request,bytes" range:"1KiB..16MiB" doc:"Largest request."`
	// Heartbeat is also the interval of pings, so its range ends at half of ReadTimeout.
	Heartbeat time.Duration `setting:"heartbeat" range:"100ms..30s" doc:"Interval at which a client without new events gets a cursor."`

	MaxCredit       uint64        // larger credits are cut to this. Default 1<<20
	RequestTimeout  time.Duration // between the upgrade and the request. Default 10 s
	Progress        time.Duration // between cursors during a search of the past. Default 1 s
	ReadTimeout     time.Duration // after which a silent websocket is closed. Default 60 s
	WriteTimeout    time.Duration // for sending one message. Default 60 s
	SegmentInterval time.Duration // between checks for new segments. Default 500 ms
	Logger          *slog.Logger  // nil discards
	Registerer      prometheus.Registerer
}

// DefaultOptions returns the defaults of the settings.
func DefaultOptions() Options {
	return Options{MaxClients: 1000, MaxFilters: 32, MaxCriteria: 2000, MaxRequestBytes: 256 << 10, Heartbeat: 15 * time.Second}
}

// ensureDefaults replaces zero values by the defaults.
func (o *Options) ensureDefaults() {
	d := DefaultOptions()
	o.MaxClients = cmp.Or(o.MaxClients, d.MaxClients)
	o.MaxRequestBytes = cmp.Or(o.MaxRequestBytes, d.MaxRequestBytes)
	o.MaxFilters = cmp.Or(o.MaxFilters, d.MaxFilters)
	o.MaxCriteria = cmp.Or(o.MaxCriteria, d.MaxCriteria)
	o.MaxCredit = cmp.Or(o.MaxCredit, 1<<20)
	o.RequestTimeout = cmp.Or(o.RequestTimeout, 10*time.Second)
	o.Heartbeat = cmp.Or(o.Heartbeat, d.Heartbeat)
	o.Progress = cmp.Or(o.Progress, time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, time.Minute)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, time.Minute)
	o.SegmentInterval = cmp.Or(o.SegmentInterval, 500*time.Millisecond)
	if o.Segments == nil {
		o.Segments = func() []consensus.Segment { return nil }
	}
	if o.Rewound == nil {
		o.Rewound = func(int) (int, uint64) { return 0, 0 }
	}
	if o.Peer == nil {
		o.Peer = func(*http.Request) (string, bool) { return "", true }
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

// validate reports all problems.
func (o *Options) validate() error {
	var errs []error
	for name, n := range map[string]int64{
		"MaxClients": int64(o.MaxClients), "MaxRequestBytes": int64(o.MaxRequestBytes), "MaxFilters": int64(o.MaxFilters), "MaxCriteria": int64(o.MaxCriteria),
		"RequestTimeout": int64(o.RequestTimeout), "Heartbeat": int64(o.Heartbeat), "Progress": int64(o.Progress), "ReadTimeout": int64(o.ReadTimeout),
		"WriteTimeout": int64(o.WriteTimeout), "SegmentInterval": int64(o.SegmentInterval),
	} {
		if n < 0 {
			errs = append(errs, fmt.Errorf("%s is negative", name))
		}
	}
	if o.ReadTimeout != 0 && o.ReadTimeout <= o.Heartbeat {
		errs = append(errs, fmt.Errorf("ReadTimeout %v must be above Heartbeat %v, the interval of pings", o.ReadTimeout, o.Heartbeat))
	}
	return errors.Join(errs...)
}

// Feed serves the feed of a ledger. New creates it, ServeHTTP serves a client, and Run delivers new
// events.
type Feed struct {
	backend  Backend
	forms    Forms
	opts     Options
	chain    string // chain id, in decimal
	metrics  *metrics
	upgrader websocket.Upgrader

	recent    *lru.Cache[common.Hash, *block] // blocks near the head, shared by the subscriptions
	window    window
	searching chan struct{}                 // one token per search of the past
	wake      atomic.Pointer[chan struct{}] // closed when there may be new events
	ready     atomic.Uint64                 // epoch; all blocks of earlier epochs are published

	stopping chan struct{} // closed when Run ends
	clients  struct {
		sync.Mutex
		sync.WaitGroup
		open    int
		peers   map[string]*peer // peers with open clients, by name
		names   share.Table      // of open
		stopped bool
	}
}

// New returns a feed.
func New(backend Backend, forms Forms, opts Options) (*Feed, error) {
	opts.ensureDefaults()
	if opts.Signer == nil {
		opts.Signer = types.LatestSigner(backend.ChainConfig())
	}
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("feed options: %w", err)
	}
	m, err := newMetrics(opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("feed metrics: %w", err)
	}
	f := &Feed{
		backend:   backend,
		forms:     forms,
		opts:      opts,
		chain:     backend.ChainConfig().ChainID.String(),
		metrics:   m,
		recent:    lru.NewCache[common.Hash, *block](2 * near),
		window:    defaultWindow,
		searching: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
		stopping:  make(chan struct{}),
	}
	f.clients.peers = make(map[string]*peer)
	f.upgrader = f.newUpgrader()
	f.wake.Store(new(make(chan struct{})))
	return f, nil
}

// Run wakes the subscriptions for new events until ctx ends. Then it ends them and returns after
// the last one has ended. Without Run, subscriptions only get past events.
func (f *Feed) Run(ctx context.Context) error {
	heads := make(chan ledger.HeadEvent, 16)
	sub := f.backend.SubscribeHeads(heads)
	defer sub.Unsubscribe()
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		ended := sub.Err()
		for {
			select {
			case <-heads:
				f.wakeAll()
			case <-ended: // the ledger was closed; no heads follow
				ended = nil
			case <-gctx.Done():
				return nil
			}
		}
	})
	g.Go(func() error { return f.watchSegments(gctx) })
	err := g.Wait()
	f.clients.Lock()
	f.clients.stopped = true
	f.clients.Unlock()
	close(f.stopping)
	f.clients.Wait()
	return err
}

// wakeAll wakes all subscriptions. It never blocks (invariant 5).
func (f *Feed) wakeAll() { close(*f.wake.Swap(new(make(chan struct{})))) }

// watchSegments checks for new segments of the log, which may not have a block yet.
func (f *Feed) watchSegments(ctx context.Context) error {
	for {
		if err := f.checkSegments(ctx); err != nil && ctx.Err() == nil {
			return fmt.Errorf("feed: %w", err)
		}
		if wait.Sleep(ctx, f.opts.SegmentInterval) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
}

// checkSegments announces a new segment once all blocks of earlier segments are published.
func (f *Feed) checkSegments(ctx context.Context) error {
	segments := f.opts.Segments()
	for i := len(segments) - 1; i >= 0 && uint64(segments[i].Epoch) > f.ready.Load(); i-- {
		if f.backend.Applied()+1 < segments[i].Base {
			continue
		}
		if err := f.backend.Drain(ctx); err != nil {
			return err
		}
		f.ready.Store(uint64(segments[i].Epoch))
		f.wakeAll()
	}
	return nil
}

// segment returns the form of a segment. If the log does not list the segment, the form only has
// the epoch.
func (f *Feed) segment(epoch consensus.Epoch) any {
	for _, s := range f.opts.Segments() {
		if s.Epoch == epoch {
			return f.forms.Segment(s)
		}
	}
	return struct {
		Epoch hexutil.Uint64 `json:"epoch"`
	}{hexutil.Uint64(epoch)}
}

// block returns the events of a block. Blocks near the head are shared.
func (f *Feed) block(number, head uint64) (*block, error) {
	if number+near < head {
		return f.load(number)
	}
	header := f.backend.HeaderByNumber(number)
	if header == nil {
		return nil, filestore.ErrPruned
	}
	hash := header.Hash()
	if b, ok := f.recent.Get(hash); ok {
		return b, nil
	}
	b, err := f.load(number)
	if err == nil {
		b.shared = true
		f.recent.Add(hash, b)
	}
	return b, err
}

// open checks a request against the limits and the chain, and returns a reader for it. The error is
// a *protocol.Error.
func (f *Feed) open(ctx context.Context, q *protocol.Request, p *peer) (*reader, error) {
	begin := time.Now()
	r, err := f.openReader(ctx, q, p)
	if err != nil {
		e := f.explain(err)
		f.metrics.refuse(e.Code)
		return nil, e
	}
	f.metrics.requests.Observe(subscribe, metric.OK, time.Since(begin))
	return r, nil
}

func (f *Feed) openReader(ctx context.Context, q *protocol.Request, p *peer) (*reader, error) {
	if len(q.Filters) > f.opts.MaxFilters {
		return nil, protocol.Errorf(protocol.CodeLimitExceeded, "%d filters, at most %d", len(q.Filters), f.opts.MaxFilters)
	}
	size := 0
	for i := range q.Filters {
		size += q.Filters[i].Size()
	}
	if size > f.opts.MaxCriteria {
		return nil, protocol.Errorf(protocol.CodeLimitExceeded, "%d addresses and topics, at most %d", size, f.opts.MaxCriteria)
	}
	at, err := f.start(ctx, q)
	if err != nil {
		return nil, err
	}
	return newReader(f, p, q.Filters, at), nil
}
