package rpc

import (
	"context"
	"fmt"
	"net/http"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/core/types"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/registry"
)

// A Service is the ledger's part of a JSON-RPC server: its namespaces, the feed and the registry.
type Service struct {
	*node
	feed      *feed.Feed    // nil: not served
	uploading chan struct{} // held by the upload to the registry that runs
	verifying verifyJobs
}

// node has the shared fields of all receivers. It has no exported methods, because they would
// become RPC methods of every receiver that embeds node.
type node struct {
	rpc     *jsonrpc.Server
	backend Backend
	pool    Pool
	log     SharedLog // nil: none
	opts    Options
	signer  types.Signer
	engines *engineNames
	dev     *development // nil, except in a development chain
	hub     *hub
	filters *filterTable
	tokens  *tokenTable
	chains  *jsonrpc.Quota // subscriptions "traceChain"
	metrics *metrics
	started uint64 // head when the service was made, for eth_syncing
}

// New adds the ledger's methods and handlers to a server that does not serve yet. log is nil for a
// ledger without a log.
func New(server *jsonrpc.Server, backend Backend, pool Pool, log SharedLog, opts Options) (*Service, error) {
	opts.ensureDefaults()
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
		rpc:     server,
		backend: backend,
		pool:    pool,
		log:     log,
		opts:    opts,
		signer:  backend.Executor().Signer(),
		engines: &engineNames{imported: backend.Executor().Prefix() != nil, sealed: backend.Sealed},
		metrics: m,
		tokens:  newTokenTable(),
		chains:  jsonrpc.NewQuota(maxChainTraces, maxChainTraces/2),
		started: backend.CurrentHeader().Number.Uint64(),
	}
	if log != nil {
		n.engines.segments = log.Segments
	}
	n.hub = newHub(n)
	n.filters = newFilterTable(n)
	s := &Service{node: n, verifying: verifyJobs{turn: make(chan struct{}, 1)}, uploading: make(chan struct{}, 1)}
	if err := s.addFeed(); err != nil {
		return nil, err
	}
	submit := newSubmitAPI(n)
	requireRights(server)
	n.register(submit)
	n.registerFrequent(submit)
	if opts.Cheats != nil {
		n.develop(submit)
	} else if pool.Networked() {
		server.SetHook(newCatchUp(n).hook)
	}
	server.Handle("/registry", http.HandlerFunc(s.serveRegistry))
	server.Handle(sourcifyPath, http.HandlerFunc(s.serveSourcify))
	server.ExtendTimeout(max(opts.TraceTimeout, opts.MaxSyncTimeout))
	return s, nil
}

// Run delivers new blocks and transactions to subscriptions, filters, the feed and
// eth_sendRawTransactionSync until ctx ends. Run it beside the server's Serve, with the same
// context. It may be called only once.
func (s *Service) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.hub.run(ctx) })
	g.Go(func() error { return s.filters.run(ctx) })
	if s.feed != nil {
		g.Go(func() error { return s.feed.Run(ctx) })
	}
	return g.Wait()
}

// register adds all namespaces to the server.
func (n *node) register(submit *submitAPI) {
	add := func(namespace string, receivers ...any) {
		for _, r := range receivers {
			n.rpc.Register(namespace, r)
		}
	}
	add("web3", &web3API{n})
	add("net", &netAPI{n})
	add("eth", &chainAPI{n}, &blockAPI{n}, &stateAPI{n}, &callAPI{n}, &feeAPI{n}, submit, &filterAPI{n}, &subscribeAPI{n})
	add("txpool", &txpoolAPI{n})
	add("ledger", &ledgerAPI{n}, &registryAPI{n}, &catalogAPI{n})
	add("debug", &debugTraceAPI{n}, &debugStoreAPI{n})
	add("trace", &traceAPI{n})
	add("ots", &otsAPI{n})
	add("erigon", &erigonAPI{n})
	add("admin", &adminAPI{n})
	add("rpc", &discoverAPI{n})
	n.rpc.RegisterFunc("rpc.discover", jsonrpc.Getter0(n.document))
	if n.opts.KeyStore != nil {
		add("personal", &personalAPI{submit})
	}
}

// registerFrequent makes the server call the most frequent methods without reflection.
func (n *node) registerFrequent(submit *submitAPI) {
	state, call, chain, block := &stateAPI{n}, &callAPI{n}, &chainAPI{n}, &blockAPI{n}
	for name, f := range map[string]jsonrpc.Func{
		"eth_sendRawTransaction":     jsonrpc.Func1(submit.SendRawTransaction),
		"eth_sendRawTransactionSync": jsonrpc.Func2(submit.SendRawTransactionSync),
		"eth_getBalance":             jsonrpc.Func2(state.GetBalance),
		"eth_getCode":                jsonrpc.Func2(state.GetCode),
		"eth_getTransactionCount":    jsonrpc.Func2(state.GetTransactionCount),
		"eth_call":                   jsonrpc.Func4(call.Call),
		"eth_estimateGas":            jsonrpc.Func4(call.EstimateGas),
		"eth_getLogs":                jsonrpc.Func1((&filterAPI{n}).GetLogs),
		"eth_blockNumber":            jsonrpc.Getter0(chain.BlockNumber),
		"eth_chainId":                jsonrpc.Getter0(chain.ChainId),
		"eth_gasPrice":               jsonrpc.Getter0((&feeAPI{n}).GasPrice),
		"eth_getTransactionByHash":   jsonrpc.Getter1(block.GetTransactionByHash),
		"eth_getTransactionReceipt":  jsonrpc.Getter1(block.GetTransactionReceipt),
		"eth_getBlockByHash":         jsonrpc.Getter2(block.GetBlockByHash),
		"eth_getBlockByNumber":       jsonrpc.Getter2(block.GetBlockByNumber),
	} {
		n.rpc.RegisterFunc(name, f)
	}
	n.rpc.SetEncoder(encodeFrequent)
}

// acquire waits for a slot for an expensive request. release returns the slot.
func (n *node) acquire(ctx context.Context) (release func(), err error) {
	return n.rpc.AcquireHeavy(ctx, false, n.opts.CallTimeout)
}

// acquireLong is acquire for requests that may take up to TraceTimeout. The returned context then
// ends with the cause errTraceTimeout.
func (n *node) acquireLong(ctx context.Context) (_ context.Context, release func(), err error) {
	leave, err := n.rpc.AcquireHeavy(ctx, true, n.opts.CallTimeout)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, n.opts.TraceTimeout, errTraceTimeout)
	reservation := port.ReservationOf(ctx).Another() // of the work; the server reserves for the result
	return port.WithReservation(ctx, reservation), func() { reservation.Close(); cancel(); leave() }, nil
}
