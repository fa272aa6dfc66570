package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"runtime"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/ledger"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/registry"
)

// Options select what a Server exposes, and its limits. Zero means the default.
type Options struct {
	// Version is the middle part of web3_clientVersion: "ledgerd/<Version>/linux-amd64/go1.26".
	Version string
	// Namespaces are the exposed namespaces of docs/json-rpc.md. Nil: all.
	Namespaces []string
	// KeyStore has the accounts for which the node signs. Nil: none.
	KeyStore KeyStore
	// Cheats is the chain, if it is a development chain whose clients may change it. Nil: they may
	// not.
	Cheats Cheats
	// AllowUnprotected accepts legacy transactions without a chain id (before EIP-155), which
	// anyone can replay from another chain. Keyless deployments need them.
	AllowUnprotected bool
	// JSTracers lets clients of the debug namespace run tracers in JavaScript. Nothing bounds the
	// memory of such a program, so the clients must be trusted.
	JSTracers bool
	// Reverted is told of each eth_call and eth_estimateGas that reverted with output. It must not
	// wait for the node. Nil: nobody is told.
	Reverted func(method string, to *common.Address, input, output []byte)
	// Network describes this node and its connections to others. Nil: the node has no peers.
	Network Network
	// Snapshots makes and keeps snapshots of the node. Nil: none.
	Snapshots Snapshots
	// Registry names contracts. Nil: an empty one in memory.
	Registry *registry.Registry
	// Solc are the compilers that verify sources for clients. Nil: none.
	Solc registry.Solc
	// Ready returns the reason why the node should get no traffic now, which /readyz answers with
	// 503, or nil. Nil: the node is ready unless it is catching up.
	Ready func(context.Context) error

	// Hosts are the names allowed in the Host header, besides any IP address; "*" allows all. The
	// check prevents DNS rebinding, where a web page points its own name at this node. Default:
	// localhost.
	Hosts []string
	// CORS are the origins whose pages may call this node from a browser, by HTTP and websocket;
	// "*" allows all. Default: only pages that this node serves.
	CORS []string
	// JWTSecret is the key of the clients' tokens (HS256, see auth.go). Without a token or a
	// session (session.go) only /healthz, /readyz and the files of Fallback are served. Nil: every
	// client that reaches the listener is served.
	JWTSecret []byte
	// Metrics is served at /metrics. Nil: not served.
	Metrics http.Handler
	// Fallback serves all other paths, also to clients without a token: the files of the explorer.
	// The Host check and the server's write timeout apply. Nil: 404, and a plain 200 for GET /.
	Fallback http.Handler

	// Feed has the limits of the feed. Origins and tokens are as above.
	Feed feed.Options

	MaxConnections         int           // open at a time; see Bound. Default 2000
	MaxClientConns         int           // of a remote client. 0: no limit
	MaxSubscriptions       int           // per websocket. Default 100
	MaxSubscribers         int           // subscriptions of all websockets. Default 10,000
	MaxClientSubscriptions int           // of MaxSubscribers, of a remote client. Default 1000
	MaxFilters             int           // eth_newFilter and similar, in total. Default 4096
	MaxClientFilters       int           // of one client (IPv4 address, IPv6 /64). Default 1024
	MaxBodyBytes           int           // of a request. Default 5 MiB
	MaxMessageBytes        int           // of a websocket message. Default 5 MiB
	MaxBatchItems          int           // default 1000
	MaxBatchBytes          int           // of the answers to a batch together. Default 25 MB
	MaxResponseBytes       int           // of one answer; above MaxTraceBytes. Default 80 MiB
	MaxQueueBytes          int           // unsent, per subscription. Default 4 MiB
	MaxHeavy               int           // concurrent expensive requests. Default 2 per CPU
	MaxHeavyQueue          int           // waiting expensive requests. Default 4096
	MaxClientHeavy         int           // of MaxHeavyQueue, of one client. Default 1024
	ReadTimeout            time.Duration // for a whole request. Default 10 s
	WriteTimeout           time.Duration // until the end of the answer. Default 90 s
	IdleTimeout            time.Duration // between requests of one connection. Default 2 min
	FilterTimeout          time.Duration // after which an unpolled filter is removed. Default 5 min
	CallTimeout            time.Duration // for an execution. Default 5 s
	CallGas                uint64        // for an execution. Default 50M
	TraceTimeout           time.Duration // for all traced executions of a request. Default 1 min
	MaxTraceBytes          int           // of an answer's traces, and of a tracer. Default 64 MiB
	MaxTraces              int           // in one answer of trace_filter. Default 10,000
	SyncTimeout            time.Duration // default for eth_sendRawTransactionSync. Default 20 s
	MaxSyncTimeout         time.Duration // default 1 min
	LogTimeout             time.Duration // for one search of logs. Default 5 s
	MaxLogBlocks           uint64        // range of one eth_getLogs. 0: no limit
	MaxLogs                int           // in one answer. Default 20,000
	MaxLogCriteria         int           // addresses, or topics of one position. Default 1000
	MaxFeeHistory          uint64        // blocks. Default 1024
	MaxLogReadEntries      int           // of log_read. Default 1000
	MaxLogReadBytes        int           // of payload in one log_read. Default 4 MiB
	SyncingAfter           uint64        // entries until eth_syncing is true. Default 64
	SyncingInterval        time.Duration // between notifications of "syncing". Default 1 s
	ShutdownTimeout        time.Duration // for requests in progress when Serve ends. Default 3 s
	SessionTime            time.Duration // after which a browser needs another token. Default 12 h
	Logger                 *slog.Logger  // nil discards
	Registerer             prometheus.Registerer
}

// EnsureDefaults replaces zero values by the defaults.
func (o *Options) EnsureDefaults() {
	o.Version = cmp.Or(o.Version, "dev")
	o.MaxConnections = cmp.Or(o.MaxConnections, 2000)
	o.MaxSubscriptions = cmp.Or(o.MaxSubscriptions, 100)
	o.MaxSubscribers = cmp.Or(o.MaxSubscribers, 10_000)
	o.MaxClientSubscriptions = cmp.Or(o.MaxClientSubscriptions, 1000)
	o.MaxFilters = cmp.Or(o.MaxFilters, 4096)
	o.MaxClientFilters = cmp.Or(o.MaxClientFilters, 1024)
	o.MaxBodyBytes = cmp.Or(o.MaxBodyBytes, 5<<20)
	o.MaxMessageBytes = cmp.Or(o.MaxMessageBytes, 5<<20)
	o.MaxBatchItems = cmp.Or(o.MaxBatchItems, 1000)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 25_000_000)
	o.MaxResponseBytes = cmp.Or(o.MaxResponseBytes, 80<<20)
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 4<<20)
	o.MaxHeavy = cmp.Or(o.MaxHeavy, 2*runtime.GOMAXPROCS(0))
	o.MaxHeavyQueue = cmp.Or(o.MaxHeavyQueue, 4096)
	o.MaxClientHeavy = cmp.Or(o.MaxClientHeavy, 1024)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 10*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 90*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 2*time.Minute)
	o.FilterTimeout = cmp.Or(o.FilterTimeout, 5*time.Minute)
	o.CallTimeout = cmp.Or(o.CallTimeout, 5*time.Second)
	o.CallGas = cmp.Or(o.CallGas, 50_000_000)
	o.TraceTimeout = cmp.Or(o.TraceTimeout, time.Minute)
	o.MaxTraceBytes = cmp.Or(o.MaxTraceBytes, 64<<20)
	o.MaxTraces = cmp.Or(o.MaxTraces, 10_000)
	o.SyncTimeout = cmp.Or(o.SyncTimeout, 20*time.Second)
	o.MaxSyncTimeout = cmp.Or(o.MaxSyncTimeout, time.Minute)
	o.LogTimeout = cmp.Or(o.LogTimeout, 5*time.Second)
	o.MaxLogs = cmp.Or(o.MaxLogs, 20_000)
	o.MaxLogCriteria = cmp.Or(o.MaxLogCriteria, 1000)
	o.MaxFeeHistory = cmp.Or(o.MaxFeeHistory, 1024)
	o.MaxLogReadEntries = cmp.Or(o.MaxLogReadEntries, 1000)
	o.MaxLogReadBytes = cmp.Or(o.MaxLogReadBytes, 4<<20)
	o.SyncingAfter = cmp.Or(o.SyncingAfter, 64)
	o.SyncingInterval = cmp.Or(o.SyncingInterval, time.Second)
	o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, 3*time.Second)
	o.SessionTime = cmp.Or(o.SessionTime, 12*time.Hour)
	if o.Hosts == nil {
		o.Hosts = []string{"localhost"}
	}
	if o.Network == nil {
		o.Network = noNetwork{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Registerer == nil {
		o.Registerer = prometheus.NewRegistry()
	}
}

// validate reports all problems.
func (o *Options) validate() error {
	var errs []error
	for _, n := range o.Namespaces {
		if !slices.Contains(namespaces, n) {
			errs = append(errs, fmt.Errorf("unknown namespace %q", n))
		}
	}
	for _, n := range []int{o.MaxConnections, o.MaxSubscriptions, o.MaxSubscribers, o.MaxClientSubscriptions, o.MaxFilters, o.MaxClientFilters, o.MaxResponseBytes, o.MaxBodyBytes,
		o.MaxMessageBytes, o.MaxBatchItems, o.MaxBatchBytes, o.MaxQueueBytes, o.MaxHeavy, o.MaxHeavyQueue, o.MaxClientHeavy, o.MaxClientConns, o.MaxLogs, o.MaxLogCriteria, o.MaxLogReadEntries,
		o.MaxLogReadBytes, o.MaxTraceBytes, o.MaxTraces} {
		if n < 0 {
			errs = append(errs, errors.New("a limit is negative"))
			break
		}
	}
	if o.JWTSecret != nil && len(o.JWTSecret) < minJWTSecret {
		errs = append(errs, fmt.Errorf("JWTSecret has %d bytes, at least %d are needed", len(o.JWTSecret), minJWTSecret))
	}
	if o.WriteTimeout != 0 && o.WriteTimeout <= o.MaxSyncTimeout {
		errs = append(errs, fmt.Errorf("WriteTimeout %v must be above MaxSyncTimeout %v", o.WriteTimeout, o.MaxSyncTimeout))
	}
	if o.WriteTimeout != 0 && o.WriteTimeout <= o.TraceTimeout {
		errs = append(errs, fmt.Errorf("WriteTimeout %v must be above TraceTimeout %v", o.WriteTimeout, o.TraceTimeout))
	}
	return errors.Join(errs...)
}

var namespaces = []string{"admin", "debug", "erigon", "eth", "ledger", "log", "net", "ots", "trace", "txpool", "web3"}

// node has the shared fields of all receivers. It has no exported methods, because they would
// become RPC methods of every receiver that embeds node.
type node struct {
	backend Backend
	pool    Pool
	log     SharedLog
	opts    Options
	signer  types.Signer
	engines *engineNames
	hub     *hub
	sockets *sockets
	filters *filterTable
	heavy   *heavyPool
	tokens  *tokenTable
	making  snapshotInMaking
	subs    *quota // subscriptions of all websockets
	chains  *quota // of subs, "traceChain"
	metrics *metrics
	started uint64 // head when the server was made, for eth_syncing
}

// acquireFor waits for a slot for an expensive request. The slots keep a flood of executions from
// starving block processing, cheap requests and other clients. The returned context is whileOpen's.
// release returns the slot.
func (n *node) acquireFor(ctx context.Context) (_ context.Context, release func(), err error) {
	return n.acquire(ctx, heavyRequest{client: clientOf(ctx)})
}

// acquireLong is acquireFor for requests that may take up to TraceTimeout. The context then ends
// with the cause errTraceTimeout.
func (n *node) acquireLong(ctx context.Context) (_ context.Context, release func(), err error) {
	ctx, leave, err := n.acquire(ctx, heavyRequest{client: clientOf(ctx), long: true})
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, n.opts.TraceTimeout, errTraceTimeout)
	return ctx, func() { cancel(); leave() }, nil
}

func (n *node) acquire(ctx context.Context, r heavyRequest) (_ context.Context, release func(), err error) {
	ctx, done := n.whileOpen(ctx)
	if err := n.heavy.enter(ctx, r, n.opts.CallTimeout); err != nil {
		done()
		return nil, nil, err
	}
	return ctx, func() { n.heavy.leave(r); done() }, nil
}

// whileOpen returns a context that also ends when the request's websocket closes. Otherwise
// go-ethereum's server would execute the request to its end, and the connection would wait for it.
// Every method that can wait must use whileOpen, and must call done.
func (n *node) whileOpen(ctx context.Context) (_ context.Context, done func()) {
	sock := n.sockets.of(gethrpc.PeerInfoFromContext(ctx))
	ctx, cancel := context.WithCancel(ctx)
	if sock == nil {
		return ctx, cancel
	}
	stop := context.AfterFunc(sock.open, cancel)
	return ctx, func() { stop(); cancel() }
}

// Server is the JSON-RPC server of a node. Serve may be called only once.
type Server struct {
	*node
	rpc        *gethrpc.Server
	feed       *feed.Feed // nil: not served
	sessions   sessionTable
	uploading  chan struct{} // held by the upload to the registry that runs
	verifying  verifyJobs
	handler    http.Handler
	registered []receiver
	methods    map[string]method // by the name that clients use; without subscriptions
	requests   *quota            // HTTP requests in progress
	answers    *quota            // bytes of long answers being sent
}

// New makes a server. log may be nil if the "log" namespace is not exposed.
func New(backend Backend, pool Pool, log SharedLog, opts Options) (*Server, error) {
	opts.EnsureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("rpc options: %w", err)
	}
	m, err := newMetrics(opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("rpc metrics: %w", err)
	}
	if opts.Registry == nil {
		if opts.Registry, err = registry.Open(vfs.NewMem(), "registry", registry.Options{}); err != nil {
			return nil, err
		}
	}
	n := &node{
		backend: backend,
		pool:    pool,
		log:     log,
		opts:    opts,
		signer:  backend.Executor().Signer(),
		heavy:   newHeavyPool(opts.MaxHeavy, opts.MaxHeavyQueue, opts.MaxClientHeavy),
		metrics: m,
		tokens:  newTokenTable(),
		subs:    newQuota(opts.MaxSubscribers, opts.MaxClientSubscriptions),
		chains:  newQuota(maxChainTraces, maxChainTraces/2),
		started: backend.CurrentHeader().Number.Uint64(),
	}
	n.engines = new(engineNames)
	if first := backend.HeaderByNumber(1); first != nil {
		_, ordered := ledger.PositionOf(first)
		n.engines.imported = !ordered
	}
	if log != nil {
		n.engines.segments = log.Segments
	}
	n.hub = newHub(n)
	n.filters = newFilterTable(n)
	s := &Server{node: n, verifying: verifyJobs{turn: make(chan struct{}, 1)}, rpc: gethrpc.NewServer(), methods: make(map[string]method), uploading: make(chan struct{}, 1)}
	requests, answers := max(minRequests, 2*opts.MaxConnections), max(longAnswer, opts.MaxResponseBytes)*longAnswers
	s.requests, s.answers = newQuota(requests, requests/2), newQuota(answers, answers/2)
	s.rpc.SetBatchLimits(opts.MaxBatchItems, opts.MaxBatchBytes)
	s.rpc.SetHTTPBodyLimit(opts.MaxBodyBytes)
	n.sockets = newSockets(s)
	if s.feed, err = s.newFeed(); err != nil {
		return nil, err
	}
	s.handler = s.routes()
	for _, r := range s.receivers() {
		if !slices.Contains([]string{"rpc", "personal", "anvil", "hardhat", "evm"}, r.namespace) && opts.Namespaces != nil && !slices.Contains(opts.Namespaces, r.namespace) {
			continue
		}
		if err := s.register(r.namespace, r.receiver); err != nil {
			return nil, err
		}
	}
	return s, nil
}

type receiver struct {
	namespace string
	receiver  any
}

func (s *Server) receivers() []receiver {
	n := s.node
	all := []receiver{
		{"web3", &web3API{n}},
		{"net", &netAPI{n}},
		{"eth", &chainAPI{n}},
		{"eth", &blockAPI{n}},
		{"eth", &stateAPI{n}},
		{"eth", &callAPI{n}},
		{"eth", &feeAPI{n}},
		{"eth", newSubmitAPI(n)},
		{"eth", &filterAPI{n}},
		{"eth", &subscribeAPI{n}},
		{"txpool", &txpoolAPI{n}},
		{"ledger", &ledgerAPI{n}},
		{"ledger", &registryAPI{n}},
		{"ledger", &catalogAPI{n}},
		{"debug", &debugTraceAPI{n}},
		{"debug", &debugStoreAPI{n}},
		{"trace", &traceAPI{n}},
		{"ots", &otsAPI{n}},
		{"erigon", &erigonAPI{n}},
		{"admin", &adminAPI{n}},
		{"rpc", &discoverAPI{s}},
	}
	if n.log != nil {
		all = append(all, receiver{"log", &logAPI{n}})
	}
	if n.opts.KeyStore != nil {
		all = append(all, receiver{"personal", &personalAPI{newSubmitAPI(n)}})
	}
	if n.opts.Cheats != nil {
		api := newCheatAPI(n)
		all = append(all, receiver{"anvil", api}, receiver{"hardhat", api}, receiver{"evm", &evmAPI{api}}, receiver{"eth", &unsignedAPI{newSubmitAPI(n)}}, receiver{"ledger", &forkAPI{n}})
	}
	return all
}

// register adds the exported methods of a receiver to a namespace. The method Foo becomes
// <namespace>_foo. Register must be called before Serve.
func (s *Server) register(namespace string, r any) error {
	if err := s.rpc.RegisterName(namespace, r); err != nil {
		return fmt.Errorf("register %s: %w", namespace, err)
	}
	s.registered = append(s.registered, receiver{namespace, r})
	maps.Copy(s.methods, methods(namespace, r))
	return nil
}

// Client returns a client within this process, to which no limits apply.
func (s *Server) Client() *gethrpc.Client { return gethrpc.DialInProc(s.rpc) }

// Serve accepts connections from l until ctx ends. Then it gives requests in progress up to
// ShutdownTimeout, closes l and all connections, and returns nil after the last goroutine has
// ended. Any other error is the listener's.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	requests, cancelRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelRequests()
	server := &http.Server{
		Handler:           s.handler,
		ReadHeaderTimeout: s.opts.ReadTimeout,
		ReadTimeout:       s.opts.ReadTimeout,
		WriteTimeout:      s.opts.WriteTimeout,
		IdleTimeout:       s.opts.IdleTimeout,
		MaxHeaderBytes:    64 << 10,
		Protocols:         protocols(),
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		BaseContext:       func(net.Listener) context.Context { return requests },
		ErrorLog:          slog.NewLogLogger(s.opts.Logger.Handler(), slog.LevelDebug),
	}
	bounded := bound(server, l, s.opts.MaxConnections, s.opts.MaxClientConns, s.metrics)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.hub.run(ctx) })
	g.Go(func() error { return s.filters.run(ctx) })
	if s.feed != nil {
		g.Go(func() error { return s.feed.Run(ctx) })
	}
	g.Go(func() error {
		err := server.Serve(bounded)
		if errors.Is(err, http.ErrServerClosed) {
			return nil
		}
		return fmt.Errorf("serve rpc: %w", err)
	})
	g.Go(func() error {
		<-ctx.Done()
		defer s.sessions.endAll()
		told := s.sockets.close()
		grace, cancel := context.WithTimeout(requests, s.opts.ShutdownTimeout)
		defer cancel()
		if server.Shutdown(grace) != nil {
			cancelRequests()
			server.Close()
		}
		select {
		case <-told: // otherwise rpc.Stop would close them without a reason
		case <-grace.Done():
		}
		s.rpc.Stop()
		s.sockets.wait()
		return nil
	})
	return g.Wait()
}

// maxStreams bounds the concurrent requests on one HTTP/2 connection.
const maxStreams = 250

// protocols returns HTTP/1.1 and HTTP/2 without TLS (h2c with prior knowledge), which proxies in
// front of a node use.
func protocols() *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetUnencryptedHTTP2(true)
	return p
}

// Handler returns the server's HTTP handler, without its limits on connections and time.
// Subscriptions, eth_sendRawTransactionSync and filters of pending transactions only work while
// Serve runs.
func (s *Server) Handler() http.Handler { return s.handler }
