package rpc

import (
	"context"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/filter"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
)

// A Service is the ledger's part of a JSON-RPC server: the standard namespaces and the feed.
type Service struct {
	*node
	sender *submitAPI
	feed   *feed.Feed // nil: not served
}

// node has the shared fields of all receivers. It has no exported methods, because they would
// become RPC methods of every receiver that embeds node.
type node struct {
	rpc     *jsonrpc.Server
	backend Backend
	pool    Pool
	log     SharedLog // nil: none
	opts    Options
	mode    Mode
	chain   *query.Chain
	hub     *hub
	filters *filter.Table
	rewards *lru.Cache[rewardKey, []*hexutil.Big]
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
	n := &node{rpc: server, backend: backend, pool: pool, log: log, opts: opts, mode: opts.Mode, metrics: m, started: backend.CurrentHeader().Number.Uint64()}
	n.rewards = lru.NewCache[rewardKey, []*hexutil.Big](cachedRewards)
	if n.mode == nil {
		n.mode = production{n}
	}
	var segments func() []consensus.Segment
	if log != nil {
		segments = log.Segments
	}
	n.chain = &query.Chain{
		Ledger: backend, Mode: n.mode, Limits: opts.limits(), Forms: ethjson.NewForms(backend, segments), Signer: backend.Executor().Signer(),
		Server: server, Logger: opts.Logger,
	}
	n.hub = newHub(n)
	if n.filters, err = n.openFilters(); err != nil {
		return nil, fmt.Errorf("rpc filters: %w", err)
	}
	s := &Service{node: n, sender: newSubmitAPI(n)}
	if err := s.addFeed(); err != nil {
		return nil, err
	}
	requireRights(server)
	n.register(s.sender)
	n.registerFrequent(s.sender)
	catchUp := newCatchUp(n)
	if opts.CaughtUp != nil {
		server.SetPrecondition(catchUp.awaitStart)
	}
	if pool.Networked() {
		server.SetHook(catchUp.hook)
	}
	server.ExtendTimeout(max(opts.TraceTimeout, opts.SyncTimeout+opts.MaxSyncTimeout))
	return s, nil
}

// Run delivers new blocks and transactions to subscriptions, filters, the feed and
// eth_sendRawTransactionSync until ctx ends. Run it beside the server's Serve, with the same
// context. It may be called only once.
func (s *Service) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.hub.run(ctx) })
	g.Go(func() error { return s.filters.Run(ctx) })
	if s.feed != nil {
		g.Go(func() error { return s.feed.Run(ctx) })
	}
	return g.Wait()
}

// Query returns the chain as this service reads it, for the packages that add methods.
func (s *Service) Query() *query.Chain { return s.chain }

// Filters returns the filters of this node, which other nodes ask for.
func (s *Service) Filters() *filter.Table { return s.filters }

// BlockJSON returns a block as eth_getBlockByNumber does, with the hashes of its transactions.
func (s *Service) BlockJSON(b *types.Block) []byte {
	return ethjson.Encode(s.chain.Forms.Block(b, false))
}

// TransactionJSON returns a transaction of a block as eth_getTransactionByHash does, with the
// outcome from its receipt: status, gasUsed, contractAddress and revertReason. It also returns the
// sender.
func (s *Service) TransactionJSON(tx *types.Transaction, block *types.Header, r *types.Receipt) ([]byte, common.Address) {
	outcome := s.chain.Forms.Receipt(r, tx)
	return ethjson.Encode(struct {
		*ethjson.Transaction
		Status          *hexutil.Uint64 `json:"status,omitempty"`
		GasUsed         hexutil.Uint64  `json:"gasUsed"`
		ContractAddress *common.Address `json:"contractAddress"`
		RevertReason    hexutil.Bytes   `json:"revertReason,omitempty"`
	}{
		s.chain.Forms.Transaction(tx, block, r.BlockHash, uint64(r.TransactionIndex)),
		outcome.Status, outcome.GasUsed, outcome.ContractAddress, outcome.RevertReason,
	}), outcome.From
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
	add("ledger", &ledgerAPI{n})
	add("debug", &debugStoreAPI{n})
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
		"eth_getTransactionByHash":   jsonrpc.Func1(block.GetTransactionByHash),
		"eth_getTransactionReceipt":  jsonrpc.Func1(block.GetTransactionReceipt),
		"eth_getBlockByHash":         jsonrpc.Func2(block.GetBlockByHash),
		"eth_getBlockByNumber":       jsonrpc.Func2(block.GetBlockByNumber),
	} {
		n.rpc.RegisterFunc(name, f)
	}
	n.rpc.SetEncoder(ethjson.EncodeFrequent)
}
