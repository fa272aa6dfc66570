// Package ethrpc is the service that puts the ledger on a node's JSON-RPC port: Ethereum's methods,
// the feed, the tracers, the explorer's methods and, on a development chain, the methods of Anvil and
// Hardhat. In a network without a chain it does nothing.
package ethrpc

import (
	"context"
	"io"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger"
	devchain "ledgerd/ledger/dev"
	"ledgerd/ledger/txpool"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/ethrpc/transcript"
	"ledgerd/rpc"
	"ledgerd/rpc/dev"
	"ledgerd/rpc/explorer"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/filter"
	"ledgerd/rpc/registry"
	"ledgerd/rpc/trace"
)

// name is the name of the service. It extends the node's section of this name.
const name = "rpc"

// Options are the settings of the service.
type Options struct {
	rpc.Options
	FeedOptions     feed.Options     `section:"feed" doc:"The resumable feed (docs/feed.md), on the port of the JSON-RPC."`
	RegistryOptions registry.Options `section:"registry" doc:"Names, ABIs and sources of contracts, which 'ledgerd registry add' and the explorer take from build directories. Each node has its own."`

	// Dev says how a development chain answers.
	Dev dev.Options
	// Artifacts are build directories for the registry of contracts.
	Artifacts []string
	// Transcript receives a description of each transaction, for people. Nil: nothing is described.
	Transcript        io.Writer
	TranscriptOptions transcript.Options
}

// CheckConfig refuses traces that are larger than an answer.
func (o *Options) CheckConfig(c *config.Config, bad func(key, format string, args ...any)) {
	if most := c.RPC.Server.MaxResponseBytes; o.MaxTraceBytes >= most {
		bad("trace_memory", "%v of traces do not fit into rpc.max_response, %v", consensus.ByteSize(o.MaxTraceBytes), consensus.ByteSize(most))
	}
}

// Settings returns the options of the service in a configuration.
func Settings(c *config.Config) *Options { return c.Settings(name).(*Options) }

// Service declares the service to a program.
func Service() node.Service {
	return node.Service{Name: name, Open: open, Settings: func() any {
		return &Options{Options: rpc.DefaultOptions(), FeedOptions: feed.DefaultOptions(), RegistryOptions: registry.DefaultOptions()}
	}}
}

// A Server is the open service.
type Server struct {
	Ledger    *ledger.Ledger
	Contracts *registry.Registry
	Methods   *rpc.Service

	transcript *transcript.Transcript        // nil: none
	next       atomic.Pointer[chan struct{}] // closed with the next block
}

// Of returns the service of a node, or nil in a network without a chain.
func Of(n *node.Node) *Server {
	s, _ := n.Service(name).(*Server)
	return s
}

func open(n *node.Node, _ port.Port) (_ node.Runner, err error) {
	app, _ := n.App(ledger.App)
	if app == nil {
		return nil, nil
	}
	settings, s := Settings(n.Options().Config), &Server{Ledger: ledger.Of(app)}
	s.next.Store(new(make(chan struct{})))
	if s.Contracts, err = openRegistry(n.Options(), settings); err != nil {
		return nil, err
	}
	server, logAPI := n.RPC()
	opts := settings.Options
	opts.Feed, opts.CaughtUp = settings.FeedOptions, n.CaughtUp()
	opts.Version, opts.Logger, opts.Registerer = n.Options().Version, n.Options().Logger.With("part", "rpc"), n.Metrics()
	if h := n.Options().Home; h != "" {
		opts.FilterDir = filepath.Join(h.LocalDir(ledger.App), "filters")
	}
	if n.Peers() != nil {
		opts.Network = peers{n.Peers(), n.Log(), s.Ledger.Pool()}
	}
	if settings.Transcript != nil {
		s.transcript = transcript.New(settings.Transcript)
		s.transcript.Options = settings.TranscriptOptions
		s.transcript.Client, opts.Reverted = server.Client(), s.transcript.Reverted
		s.transcript.Head = func() (uint64, <-chan struct{}) {
			changed := s.Changed()
			return s.Ledger.CurrentHeader().Number.Uint64(), changed
		}
	}
	pool := spacedPool{s.Ledger.Pool(), n.Log()}
	if chain := devchain.Of(s.Ledger); opts.KeyStore != nil && chain != nil {
		devOpts := settings.Dev
		devOpts.Contracts = s.Contracts
		s.Methods, err = dev.New(server, s.Ledger, pool, n.Log(), opts, chain, devOpts)
	} else {
		s.Methods, err = rpc.New(server, s.Ledger, pool, n.Log(), opts)
	}
	if err != nil {
		return nil, err
	}
	if n.Peers() != nil {
		n.Peers().Handle(filter.Tunnel, s.Methods.Filters().ServePeer)
	}
	trace.Register(s.Methods.Query())
	explorer.Register(s.Methods.Query(), explorer.Sources{Index: s.Ledger, Registry: s.Contracts, Pool: pool, Log: n.Log()})
	logAPI.SetChain(s.Methods.Chain())
	return s, nil
}

// Changed returns a channel that is closed when the chain has a new block.
func (s *Server) Changed() <-chan struct{} { return *s.next.Load() }

// Run implements node.Runner.
func (s *Server) Run(ctx context.Context) error {
	heads := make(chan ledger.HeadEvent, 16)
	subscription := s.Ledger.SubscribeHeads(heads)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.Methods.Run(ctx) })
	if s.transcript != nil {
		g.Go(func() error { return s.transcript.Run(ctx) })
	}
	for {
		select {
		case <-heads:
			close(*s.next.Swap(new(make(chan struct{}))))
		case <-ctx.Done():
			subscription.Unsubscribe()
			if chain := devchain.Of(s.Ledger); chain != nil {
				chain.InterruptFork() // or a request could wait for the upstream
			}
			return g.Wait()
		}
	}
}

// A spacedPool refuses transactions while the disk is almost full, because the log would not accept
// them. Revocations pass.
type spacedPool struct {
	*txpool.Pool
	log *virtual.Log
}

// Submit implements rpc.Pool.
func (p spacedPool) Submit(ctx context.Context, tx *types.Transaction, arrived time.Time) error {
	if err := p.log.Space(); err != nil && !p.Revokes(tx) {
		return err
	}
	return p.Pool.Submit(ctx, tx, arrived)
}
