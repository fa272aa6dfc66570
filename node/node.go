package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/view"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger"
	"ledgerd/ledger/fork"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/txpool"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/internal/transcript"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/rpc"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/logapi"
	"ledgerd/rpc/registry"
	"ledgerd/web"
)

var (
	// ErrListen wraps the reason why a listener could not be opened.
	ErrListen = listen.ErrListen
	// errStopTimeout is returned by Run if a clean stop takes longer than node.stop_timeout.
	errStopTimeout = errors.New("clean stop took too long; the next start will replay the end of the log")
)

// Options of Open. Config and Genesis are required.
type Options struct {
	Config  *config.Config
	Genesis *genesis.Genesis
	// Home is the node's home directory. If it is empty, the log is in memory and the rest in a
	// temporary folder, which Close deletes.
	Home home.Home
	// Keys has the accounts that the node signs for (eth_sendTransaction). It must be nil except
	// for development.
	Keys rpc.KeyStore
	// Artifacts are build folders for the registry of contracts.
	Artifacts []string
	// Transcript receives a description of each transaction, for people. Nil: nothing is described.
	Transcript io.Writer
	// ForkURL is the upstream of a development chain that continues another one; "": the one that
	// it had before.
	ForkURL string
	// Prepare runs after the node has caught up with the log, before Run reports that it has
	// started. Finish runs after the last request. Nil: nothing is to be done.
	Prepare, Finish func(context.Context, *ledger.Ledger) error
	// OnePort serves the operator's endpoints on the RPC port instead of their own listener.
	OnePort bool
	// AnyPort names the applications that take a free port if their own is taken, as by a second
	// node for development.
	AnyPort []string
	// Version is the version in web3_clientVersion and in the metric ledgerd_build_info.
	Version string
	// Rejoin is the error of the previous Run, if it was a Rejoin. The node then continues from its
	// snapshot. nil: the node continues with its data.
	Rejoin *Rejoin
	// Fatal is called after a storage failure of the log (invariant 4) or of an application. It
	// should end the process and must not wait for the node. If it is nil, the node panics.
	Fatal func(error)
	// Logger receives the node's messages; nil discards them.
	Logger *slog.Logger
}

func (o *Options) ensureDefaults() {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) { panic(err) }
	}
	if o.Version == "" {
		o.Version = "dev"
	}
}

// Node is an open node. Open returns it. Run serves it, and closes it at the end.
type Node struct {
	opts       Options
	registry   *prometheus.Registry
	at         places
	peers      *peers // nil if the genesis has no members
	log        *virtual.Log
	host       *view.Host // plays the log for the applications
	apps       applications
	forks      *fork.Store // nil, except for a development chain
	ledger     *ledger.Ledger
	opened     atomic.Pointer[ledger.Ledger] // ledger; the engine reads it and may run before the ledger is open
	rpc        *jsonrpc.Server
	chainRPC   *rpc.Service
	contracts  *registry.Registry
	transcript *transcript.Transcript // nil: none
	failed     chan error             // has the error that ends Run

	checkpoint consensus.Checkpoint // the log must contain it; zero: none
	chain      []consensus.Segment  // a node without data must follow it; nil: any chain

	rejoinFailed bool // the last snapshot could not replace the data
	stopped      bool // the node only reads its log (openStopped)
	verifying    bool // the ledger is not played (Verify)

	snapshots *snapshot.Manager // nil if there is no home
	clock     *consensus.Clock

	ports   map[string]*listen.Port // the open ports for clients, by section
	closers []func() error
}

// Open opens the home, the log, the ledger and the listeners. The node serves clients only after
// Run.
//
// Errors: home.ErrInUse, home.ErrNotHome, consensus.ErrNotMember, consensus.ErrWrongNetwork (the
// data belong to another genesis), consensus.ErrCheckpoint, consensus.ErrCorrupt,
// consensus.ErrLocked, ledger.ErrDivergence, ErrListen, specs.ErrUnknownEngine.
func Open(ctx context.Context, opts Options) (*Node, error) {
	opts.ensureDefaults()
	n := newNode(opts)
	openStorage := func(ctx context.Context) error {
		engines, err := n.engines()
		if err != nil {
			return err
		}
		return n.openStorage(ctx, engines)
	}
	for _, step := range []func(context.Context) error{n.place, n.openPeers, n.learnChain, n.rejoin, n.join, openStorage, n.openSnapshots, n.openServer, n.openPorts} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

func newNode(opts Options) *Node {
	return &Node{opts: opts, registry: newRegistry(opts), failed: make(chan error, 1), clock: consensus.NewClock(nil, opts.Logger)}
}

// fail makes Run return err.
func (n *Node) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

// places has the locations of the node's data.
type places struct {
	fs                vfs.FS
	log, ledger, apps string
	forks             string // data of other chains
}

// place locks the home, or makes a temporary folder.
func (n *Node) place(context.Context) (err error) {
	if h := n.opts.Home; h != "" {
		lock, err := h.Open()
		if err != nil {
			return err
		}
		n.onClose(lock.Close)
		if err := snapshot.CleanUp(h.DataDir()); err != nil {
			return err
		}
		n.at, err = placeAt(h)
		return err
	}
	dir, err := os.MkdirTemp("", "ledgerd-dev-")
	if err != nil {
		return fmt.Errorf("%w a temporary folder: %w", home.ErrCannotCreate, err)
	}
	n.onClose(func() error { return os.RemoveAll(dir) })
	n.at = places{vfs.NewMem(), "log", filepath.Join(dir, "ledger"), filepath.Join(dir, "apps"), filepath.Join(dir, "forks")}
	return nil
}

// placeAt returns the places in a home that this process has locked.
func placeAt(h home.Home) (places, error) {
	if err := h.MakeDataDir(); err != nil {
		return places{}, err
	}
	return places{vfs.Default, h.LogDir(), h.StateDir(), h.AppsDir(), h.ForksDir()}, nil
}

// guard recovers from a panic of pebble or go-ethereum after a failed write or sync, and returns it
// as consensus.ErrFailed. A panic in another goroutine ends the process with the runtime's exit
// code.
func guard(err *error) {
	switch p := recover().(type) {
	case nil:
	case error:
		if !strings.HasPrefix(p.Error(), "fatal: ") && !storageFailed(p) {
			panic(p)
		}
		*err = errors.Join(*err, fmt.Errorf("%w: %w", consensus.ErrFailed, p))
	default:
		panic(p)
	}
}

// storageFailed reports whether err comes from a failed write or sync.
func storageFailed(err error) bool {
	return errors.Is(err, consensus.ErrFailed) || errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// openStorage opens the log with these engines, then the ledger and the other applications.
func (n *Node) openStorage(ctx context.Context, engines map[string]consensus.Engine) (err error) {
	defer guard(&err)
	g, logger := n.opts.Genesis, n.opts.Logger
	if err := specs.Validate(g.Spec()); err != nil {
		return fmt.Errorf("genesis: %w", err)
	}
	id, err := g.NetworkID()
	if err != nil {
		return err
	}
	opts := virtual.Options{
		FS:           n.at.fs,
		Dir:          n.at.log,
		NetworkID:    id,
		Genesis:      g.Spec(),
		Window:       int(g.Network.DedupWindow),
		Engines:      engines,
		Checkpoint:   n.checkpoint,
		Chain:        n.chain,
		Application:  n.application(),
		Logger:       logger.With("part", "log"),
		Registerer:   n.registry,
		MaxWrite:     n.opts.Config.Log.MaxWrite,
		Reserve:      int64(n.opts.Config.Log.Reserve),
		OnFatal:      n.opts.Fatal,
		OnHalt:       func(err error) { n.fail(advise(err)) },
		RecoveryHint: "If too many of them are lost for good, use `ledgerd log recover`",
	}
	n.logPeers(&opts)
	n.log, err = virtual.Open(ctx, opts)
	if err != nil {
		return fmt.Errorf("open the log: %w", advise(err))
	}
	n.onClose(n.log.Close)
	watching, stop := context.WithCancel(context.Background())
	var watch sync.WaitGroup
	watch.Go(func() { n.clock.Watch(watching) })
	n.onClose(func() error { stop(); watch.Wait(); return nil })
	n.serveLog()
	if g.Ledger.Imported {
		logger.Warn("this chain was imported: the node serves it but includes no transactions")
	}
	if g.Ledger.Cheats {
		n.forks = fork.NewStore(n.at.forks, n.opts.ForkURL, logger.With("part", "fork"))
		n.onClose(n.forks.Close)
	}
	n.ledger, err = ledger.Open(n.at.ledger, g, n.ledgerOptions())
	if err != nil {
		return fmt.Errorf("open the ledger: %w", err)
	}
	n.opened.Store(n.ledger)
	n.onClose(n.ledger.Close)
	n.host, err = view.NewHost(n.log, view.Options{Logger: logger.With("part", "host"), Registerer: n.registry})
	if err != nil {
		return err
	}
	n.apps.running, n.apps.failed = make(map[string]running), make(map[string]failure)
	n.onClose(n.closeApps)
	n.matchChain()
	return nil
}

// ledgerOptions returns the ledger's options from the configuration.
func (n *Node) ledgerOptions() ledger.Options {
	c, logger := n.opts.Config, n.opts.Logger
	return ledger.Options{
		CacheMiB:      int(c.Ledger.Cache >> 20),
		StateHistory:  c.Ledger.StateHistory,
		ArchiveProofs: c.Ledger.ArchiveProofs,
		Catalog:       c.Ledger.Catalog,
		Pool: txpool.Options{
			MaxTransactions:   c.Pool.MaxTransactions,
			MaxBytes:          int(c.Pool.MaxBytes),
			MaxPerSender:      c.Pool.MaxPerSender,
			MaxBytesPerSender: int(c.Pool.MaxBytesPerSender),
			QueueTTL:          c.Pool.QueueTTL,
			PriceBump:         c.Pool.PriceBump,
			MinTip:            new(big.Int).SetUint64(c.Pool.MinTip),
			Logger:            logger.With("part", "pool"),
			Registerer:        n.registry,
		},
		Batcher: txpool.BatcherOptions{
			MaxTransactions: c.Batcher.MaxTransactions,
			MaxBytes:        int(c.Batcher.MaxBytes),
			MaxInFlight:     c.Batcher.MaxInFlight,
		},
		Fatal:      n.opts.Fatal,
		Forks:      n.forks,
		Turn:       n.heartbeatTurn,
		Logger:     logger.With("part", "ledger"),
		Registerer: n.registry,
	}
}

// heartbeatTurn implements ledger.Options.Turn. The members of the last segment take turns in the
// order of its spec, one for each block. Observers and stopped nodes append no heartbeats.
func (n *Node) heartbeatTurn(block uint64) (others int, ok bool) {
	if n.stopped {
		return 0, false
	}
	segments := n.log.Segments()
	members := segments[len(segments)-1].Spec.Members
	if n.peers == nil || len(members) == 0 {
		return 0, true // this node orders alone
	}
	self := slices.IndexFunc(members, func(m consensus.Member) bool { return m.NodeKey.Equal(n.peers.publicKey()) })
	if self < 0 {
		return 0, false
	}
	return (self + len(members) - int(block%uint64(len(members)))) % len(members), true
}

// openServer makes the RPC server. Run starts it.
func (n *Node) openServer(context.Context) (err error) {
	c := n.opts.Config.RPC
	secret, err := n.jwtSecret()
	if err != nil {
		return err
	}
	logger := n.opts.Logger.With("part", "rpc")
	n.rpc, err = jsonrpc.New(jsonrpc.Options{
		Namespaces: c.Namespaces, SessionTime: c.Session, JWTSecret: secret, Ready: n.ready, Logger: logger, Registerer: n.registry,
		MaxConnections: c.MaxConnections, MaxSubscriptions: c.MaxSubscriptions, MaxClientSubscriptions: c.MaxClientSubscriptions,
		MaxBodyBytes: int(c.MaxBody), MaxResponseBytes: int(c.MaxResponse), MaxBatchItems: c.MaxBatchCalls, MaxBatchBytes: int(c.MaxBatchResponse),
		MaxHeavy: c.MaxHeavy, MaxHeavyQueue: c.MaxHeavyQueue, MaxClientHeavy: c.MaxClientHeavy,
	})
	if err != nil {
		return err
	}
	opts := rpc.Options{
		Version: n.opts.Version, KeyStore: n.opts.Keys, Feed: n.feedOptions(), Logger: logger, Registerer: n.registry,
		AllowUnprotected: c.AllowUnprotected, JSTracers: c.JSTracers, MaxFilters: c.MaxFilters, MaxClientFilters: c.MaxClientFilters,
		CallTimeout: c.CallTimeout, CallGas: c.CallGas, LogTimeout: c.LogTimeout, MaxLogBlocks: c.LogRange, MaxLogs: c.LogResults,
		TraceTimeout: c.TraceTimeout, MaxTraceBytes: int(c.TraceMemory), MaxTraces: c.TraceResults,
	}
	if n.opts.Keys != nil && n.ledger.HasCheats() {
		opts.Cheats = n.ledger
	}
	if n.opts.OnePort {
		n.rpc.Handle("/metrics", n.metricsHandler())
	}
	if c.Explorer {
		files, err := web.Explorer()
		if err != nil {
			return err
		}
		n.rpc.Handle("/", files)
	}
	if n.peers != nil {
		opts.Network = n.peers
	}
	var logOpts logapi.Options
	if n.snapshots != nil {
		logOpts.Snapshots = madeSnapshots{n.snapshots}
	}
	if n.contracts, err = n.openRegistry(); err != nil {
		return err
	}
	opts.Registry = n.contracts
	log := sharedLog{n.log, n.openReconfigurations(), n.peers, n.host, &progress{name: n.opts.Config.Node.Name}}
	if n.opts.Transcript != nil {
		n.transcript = transcript.New(n.opts.Transcript)
		opts.Reverted = n.transcript.Reverted
	}
	if n.chainRPC, err = rpc.New(n.rpc, n.ledger, spacedPool{n.ledger.Pool(), n.log}, log, opts); err != nil {
		return err
	}
	logapi.Register(n.rpc, log, logOpts).SetChain(n.chainRPC.Chain())
	return nil
}

func (n *Node) feedOptions() feed.Options {
	c := n.opts.Config.Feed
	return feed.Options{
		MaxClients: c.MaxClients, MaxFilters: c.MaxFilters, MaxCriteria: c.MaxCriteria, MaxRequestBytes: int(c.MaxRequest), Heartbeat: c.Heartbeat,
	}
}

// inHome returns the path of a file in the configuration. "" stays empty.
func (n *Node) inHome(file string) string {
	if file == "" || n.opts.Home == "" || filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(string(n.opts.Home), file)
}

// jwtSecret reads the secret of rpc.jwt_secret, if it is set.
func (n *Node) jwtSecret() ([]byte, error) {
	file := n.opts.Config.RPC.JWTSecret
	if file == "" {
		return nil, nil
	}
	secret, err := home.ReadJWTSecret(n.inHome(file))
	if err != nil {
		return nil, fmt.Errorf("rpc.jwt_secret: %w", err)
	}
	return secret, nil
}

// Ledger returns the ledger, for reading.
func (n *Node) Ledger() *ledger.Ledger { return n.ledger }

// Run serves clients until ctx ends or a part fails, and closes the node. It returns nil after a
// clean stop, or the cause of the failure (invariant 3). After a Rejoin or a ledger.RollBack, the
// caller must open the node again. If started is not nil, Run calls it once, when the ledger has
// applied the entries that the log had at the start.
func (n *Node) Run(ctx context.Context, started func()) error {
	stopped := make(chan error, 1)
	go func() {
		err := n.serve(ctx, started)
		if !storageFailed(err) { // after a storage failure, Close could wait for the disk for ever
			err = errors.Join(err, n.Close())
		}
		stopped <- err
	}()
	select {
	case err := <-stopped:
		return err
	case <-ctx.Done():
	}
	timer := time.NewTimer(n.opts.Config.Node.StopTimeout)
	defer timer.Stop()
	select {
	case err := <-stopped:
		return err
	case <-timer.C:
		return errStopTimeout
	}
}

// serve runs the applications and the listeners. The applications have their own context, so that
// they stop after the last request.
func (n *Node) serve(ctx context.Context, started func()) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if n.forks != nil {
		defer context.AfterFunc(ctx, n.forks.Interrupt)()
	}
	below, stopBelow := context.WithCancel(context.WithoutCancel(ctx))
	defer stopBelow()

	var applications errgroup.Group
	applications.Go(func() error { defer stop(); return n.host.Run(below) })
	applications.Go(func() error { defer stop(); return n.followChain(below) })
	applications.Go(func() (err error) {
		defer stop() // the node cannot serve clients without a ledger
		defer guard(&err)
		return n.rolledBack(n.ledger.Play(below, n.host, n.log))
	})
	applications.Go(func() error { return n.keepSnapshots(below) })
	applications.Go(func() error { return n.restoreApps(below) })
	applications.Go(func() error { return n.watchBehind(below) })
	err := n.serveRequests(ctx, started)
	if n.opts.Finish != nil && err == nil {
		err = n.opts.Finish(below, n.ledger)
	}
	stopBelow()
	return errors.Join(applications.Wait(), err)
}

// serveRequests runs the listeners for clients.
func (n *Node) serveRequests(ctx context.Context, started func()) error {
	g, ctx := errgroup.WithContext(ctx)
	if n.transcript != nil {
		n.transcript.Client = n.rpc.Client()
		defer n.transcript.Client.Close()
		heads := newHeads(n.ledger)
		defer heads.stop()
		n.transcript.Head = func() (uint64, <-chan struct{}) {
			changed := heads.changed()
			return n.ledger.CurrentHeader().Number.Uint64(), changed
		}
		g.Go(func() error { return n.transcript.Run(ctx) })
	}
	g.Go(func() error { return n.chainRPC.Run(ctx) })
	for name, port := range n.ports {
		g.Go(func() error { return n.servePort(ctx, name, port) })
	}
	g.Go(func() error {
		select {
		case err := <-n.failed:
			return err
		case <-ctx.Done():
			return nil
		}
	})
	g.Go(func() error {
		if err := n.catchUp(ctx); err != nil {
			if ctx.Err() != nil {
				return nil // the node was stopped before it had caught up
			}
			return err
		}
		if n.opts.Prepare != nil {
			if err := n.opts.Prepare(ctx, n.ledger); err != nil {
				return err
			}
		}
		if started != nil {
			started()
		}
		return nil
	})
	return g.Wait()
}

// leaderWait is the time for which a starting node waits for a quorum to return the tail of the
// log. After it, the node serves the entries that it has, and /readyz reports the missing quorum.
const leaderWait = 5 * time.Second

// catchUp waits until the ledger has applied all entries up to the current tail. If a quorum
// answers, these are all entries that were acknowledged before the call.
func (n *Node) catchUp(ctx context.Context) error {
	begin := time.Now()
	from := n.ledger.Applied()
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	tail, err := n.log.Tail(asking, consensus.Consistent)
	cancel()
	attached := n.ledger.Attached
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		attached = func() bool { return true } // without a quorum, the ledger may never be compared with the log
		n.opts.Logger.Warn("no quorum; serving the entries that this node has", "engine", n.log.Status().Loglet.State)
		tail, err = n.log.Tail(ctx, consensus.Fast)
	}
	if err != nil {
		return fmt.Errorf("catch up: %w", err)
	}
	ticker := time.NewTicker(2 * time.Millisecond)
	defer ticker.Stop()
	for !attached() || n.ledger.Applied()+1 < tail {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
	if err := n.ledger.Drain(ctx); err != nil { // applied is not yet published
		return fmt.Errorf("catch up: %w", err)
	}
	if tail > from+1 {
		n.opts.Logger.Info("caught up with the log", "from", from+1, "tail", tail, "took", time.Since(begin).Round(time.Millisecond))
	}
	return nil
}

// readyLag is the number of entries that the ledger of a ready node may be behind the log. The
// ledger of a busy node is always a few entries behind.
const readyLag = 64

// ready returns the reason why this node should get no requests, or nil.
func (n *Node) ready(ctx context.Context) error {
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return fmt.Errorf("the log does not answer: %w", err)
	}
	if applied := n.ledger.Applied(); applied+1+readyLag < tail {
		return fmt.Errorf("applied lsn %d, the log ends before lsn %d", applied, tail)
	}
	if err := errors.Join(n.stoppedApp(), n.log.Space()); err != nil {
		return err
	}
	return ordering(n.log)
}

// ordering returns the reason why this node cannot append records, or nil.
func ordering(log interface {
	Status() consensus.Status
	Segments() []consensus.Segment
}) error {
	s := log.Status()
	switch {
	case s.Problem != "":
		return fmt.Errorf("the log does not order: %s", s.Problem)
	case s.Loglet.State == consensus.StateElecting:
		spec := lastSpec(log)
		absent := missing(s.Loglet, spec)
		if len(absent) == 0 {
			return errors.New("the log does not order: no leader is known")
		}
		return fmt.Errorf("the log does not order: %d of the %d members must be up; missing: %s", spec.Quorum(), len(spec.Members), strings.Join(absent, ", "))
	case s.Loglet.State == consensus.StateJoining:
		return fmt.Errorf("this node does not order yet: %s", cmp.Or(s.Loglet.Problem, "the disk is new, and the other members have not confirmed it yet"))
	case s.Loglet.State == consensus.StateTrimmed:
		return errors.New("the other nodes have trimmed the next entries; this node waits for one of them to have a newer snapshot")
	case s.Loglet.State == observer.StateFollowing && s.Loglet.Problem != "":
		return fmt.Errorf("the log cannot be followed: %s", s.Loglet.Problem)
	case s.Loglet.State == observer.StateFollowing:
		return nil
	case s.Loglet.State != consensus.StateOrdering && s.Loglet.State != consensus.StateSealed: // sealed: the next segment is opening
		return fmt.Errorf("the log does not order: its engine is %s", s.Loglet.State)
	}
	return nil
}

// A spacedPool refuses transactions while the disk is almost full, because the log would not accept
// them.
type spacedPool struct {
	*txpool.Pool
	log *virtual.Log
}

// Add implements rpc.Pool.
func (p spacedPool) Add(tx *types.Transaction) error {
	if err := p.log.Space(); err != nil {
		return err
	}
	return p.Pool.Add(tx)
}

// onClose adds a function that Close calls, in reverse order.
func (n *Node) onClose(f func() error) { n.closers = append(n.closers, f) }

// Close closes the parts in the reverse order of Open. Run closes the node, so callers must close
// only a node that has not run.
func (n *Node) Close() error {
	var errs []error
	for _, f := range slices.Backward(n.closers) {
		errs = append(errs, closeGuarded(f))
	}
	n.closers = nil
	return errors.Join(errs...)
}

func closeGuarded(f func() error) (err error) {
	defer guard(&err)
	return f()
}

func (n *Node) operatorHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", n.metricsHandler())
	// A process that answers is healthy, because it ends after a divergence or a disk failure.
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := n.ready(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	return mux
}

func (n *Node) metricsHandler() http.Handler {
	all := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return n.gatherers().Gather() })
	return promhttp.HandlerFor(all, promhttp.HandlerOpts{Registry: n.registry, EnableOpenMetrics: true})
}

// gatherers returns the node's own metrics and those of the applications that it plays.
func (n *Node) gatherers() prometheus.Gatherers {
	all := prometheus.Gatherers{n.registry}
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for _, kind := range specs.Apps(n.opts.Config) {
		if _, runs := n.apps.running[kind.Name]; runs && kind.Metrics != nil {
			all = append(all, kind.Metrics)
		}
	}
	return all
}

// newRegistry returns a registry with the metrics of the Go runtime, of the process and of the
// build.
func newRegistry(opts Options) *prometheus.Registry {
	r := prometheus.NewRegistry()
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "ledgerd_build_info",
		Help:        "1, labelled with the version of the program and the name of the node.",
		ConstLabels: prometheus.Labels{"version": opts.Version, "node": opts.Config.Node.Name},
	})
	info.Set(1)
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
	return r
}
