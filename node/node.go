package node

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/pending"
	"ledgerd/node/retention"
	"ledgerd/node/safety"
	"ledgerd/node/scrub"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/statesync"
	"ledgerd/node/supervisor"
	"ledgerd/node/tiering"
	"ledgerd/node/traffic"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/logapi"
)

// errStopTimeout is returned by Run if a clean stop takes longer than node.stop_timeout.
var errStopTimeout = errors.New("clean stop took too long; the next start will replay the end of the log")

// Options of Open. Program, Config and Genesis are required.
type Options struct {
	Program Program
	Config  *config.Config // made by Program.Config
	Genesis *network.Genesis
	// Home is the node's home directory. If it is empty, all files are in a temporary directory, which
	// Close deletes. They are not synced, and the node makes no snapshots.
	Home home.Home
	// Prepare runs after the node has caught up with the log, before Run reports that it has
	// started. Finish runs after the last request. Nil: nothing is to be done.
	Prepare, Finish func(context.Context, *Node) error
	// Without names applications that the node leaves out. It still orders the log and takes part in
	// reconfigurations. An essential application cannot be left out.
	Without []string
	// OnePort serves the operator's endpoints on the RPC port instead of their own listener.
	OnePort bool
	// Version is the version of the program, for its status and the metric ledgerd_build_info.
	Version string
	// Rejoin is the error of the previous Run, if it was a statesync.Rejoin. The node then continues
	// from that snapshot. nil: the node continues with its data.
	Rejoin *statesync.Rejoin
	// Fatal is called after a storage failure of the log (invariant 4) or of an application. It
	// should end the process and must not wait for the node. If it is nil, the node panics.
	Fatal func(error)
	// Logger receives the node's messages; nil discards them.
	Logger *slog.Logger

	damage *store.Damage // of the log; Serve keeps it from one Open to the next
	reset  bool          // Open replaces the damaged log
}

func (o Options) checkWithout() error {
	for _, name := range o.Without {
		if kind, err := o.Program.Catalog().App(name); err != nil {
			return &config.Error{Key: "--without", Reason: err.Error()}
		} else if kind.Essential {
			return &config.Error{Key: "--without", Reason: "a node cannot run without " + name}
		}
	}
	return nil
}

// Node is an open node. Open returns it. Run serves it, and closes it at the end.
type Node struct {
	opts     Options
	catalog  specs.Catalog
	registry *prometheus.Registry
	clock    *engine.Clock
	at       places
	stopped  bool               // the node only reads its data (stopped.go)
	key      ed25519.PrivateKey // nil if stopped
	isCopy   bool               // the data are a copy to look at (see frozen)
	failed   chan error         // has the error that ends Run
	caughtUp chan struct{}
	closers  []func() error

	// The parts, in the order in which they open.
	files   *tiering.Files
	peers   *peering.Peers // nil if the genesis has no members
	apps    *supervisor.Supervisor
	log     *virtual.Log
	archive atomic.Pointer[retention.Archive]
	syncer  *statesync.Syncer // nil if there is no home
	keeper  *retention.Keeper // nil if there is no home
	scrub   *scrub.Scrubber   // nil if there is no home
	access  *accessFollower
	budget  *port.Memory            // of the ports' requests
	ports   map[string]*listen.Port // the open ports for clients, by section
	rpc     *jsonrpc.Server
	logAPI  *logapi.Service
	traffic *traffic.History
	runners map[string]Runner // the open services, by name

	requests *pending.List // that wait for signatures

	// The results of install.
	checkpoint   consensus.Checkpoint // the log must contain it; zero: none
	learnt       []consensus.Segment  // a node without data must follow them; nil: any
	rejoinFailed bool                 // the last snapshot could not replace the data

	vitals  atomic.Pointer[vitals] // nil before Run
	logTime safety.LogTime

	// rotation serialises the moves of the key files.
	rotation struct {
		sync.Mutex
		ended error // why the node must not go on with its key; nil: it may
	}
}

// Serve opens and runs a node until ctx ends, and opens it again after a Rejoin, an apply.Rollback, a
// rotation of its keys, or damage to its log that it can repair. It calls opened once before the node serves, and started once when the node
// has caught up. Both may be nil. Errors: as of Open and Run.
func Serve(ctx context.Context, opts Options, opened func(), started func(*Node)) error {
	opts.damage = new(store.Damage)
	var cures cures
	for {
		n, err := Open(ctx, opts)
		opts.reset = false
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil
		} else if errors.Is(err, errNewKeys) || cures.help(&opts, err) {
			opts.Rejoin = nil
			continue
		} else if err != nil {
			return err
		}
		n.logOpen()
		if opened != nil {
			opened()
			opened = nil
		}
		err = n.Run(ctx, func() {
			if started != nil {
				started(n)
				started = nil
			}
		})
		if err == nil {
			n.opts.Logger.Info("stopped")
		}
		opts.Rejoin = nil
		if _, back := errors.AsType[*apply.Rollback](err); !back && !errors.Is(err, errNewKeys) && !errors.As(err, &opts.Rejoin) && !cures.help(&opts, err) {
			return err
		}
		if ctx.Err() != nil {
			return nil // the next start continues from here
		}
	}
}

func (n *Node) logOpen() {
	attributes := []any{"version", n.opts.Version, "engine", specs.Last(n.log).Engine, "lsn", uint64(min(n.apps.Applied(), n.log.Status().Tail-1)), "home", string(n.opts.Home)}
	if chain := n.apps.Blockchain(); chain != nil {
		head := chain.Head()
		attributes = append(attributes, "block", head.Block, "hash", "0x"+head.Hash.String())
	}
	n.opts.Logger.Info("node open", attributes...)
	for key, reason := range n.opts.Ineffective(specs.Last(n.log)) {
		n.opts.Logger.Warn("a setting does not have its full effect", "setting", key, "reason", reason)
	}
	if url := n.URL("metrics"); url != "" {
		n.opts.Logger.Info("metrics", "url", url+"/metrics")
	}
}

// Open opens the home, the log, the applications, the ports and the services. The node serves
// clients only after Run.
//
// Errors: home.ErrInUse, home.ErrNotHome, home.ErrRestoring, consensus.ErrNotMember, consensus.ErrWrongNetwork
// (the data belong to another genesis), consensus.ErrVersion, consensus.ErrCheckpoint,
// consensus.ErrCorrupt, consensus.ErrLocked, listen.ErrListen, specs.ErrUnknown, and the errors of an
// essential application.
func Open(ctx context.Context, opts Options) (*Node, error) {
	if err := errors.Join(opts.Program.Validate(), opts.checkWithout()); err != nil {
		return nil, err
	}
	n := newNode(opts)
	if err := n.open(ctx); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens the parts from the bottom up (invariant 1).
func (n *Node) open(ctx context.Context) error {
	if err := n.place(); err != nil {
		return err
	}
	if err := n.openPeers(n.opts.Config.Peer.Listen); err != nil {
		return err
	}
	var err error
	if n.key, err = nodeKey(n.opts.Home); err != nil {
		return err
	}
	n.newSupervisor()
	if err := n.install(ctx); err != nil {
		return err
	}
	engines, err := n.engines()
	if err != nil {
		return err
	}
	if err := n.openStorage(ctx, engines); err != nil {
		return err
	}
	if n.peers != nil {
		if err := n.peers.Unreachable(); err != nil {
			return err
		}
	}
	for _, step := range []func(context.Context) error{n.openSnapshots, n.openScrub, n.openGuard, n.openPorts, n.openServer, n.openServices} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func newNode(opts Options) *Node {
	opts.Logger, opts.Version = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler)), cmp.Or(opts.Version, "dev")
	opts.damage = cmp.Or(opts.damage, new(store.Damage))
	if opts.Fatal == nil {
		opts.Fatal = func(err error) { panic(err) }
	}
	return &Node{
		opts: opts, catalog: opts.Program.Catalog(), registry: NewRegistry(opts), clock: engine.NewClock(nil, opts.Logger),
		failed: make(chan error, 1), caughtUp: make(chan struct{}),
	}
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
	fs        vfs.FS
	log, apps string
}

// place opens the home and its closed files, unless a restore has yet to fill the home.
func (n *Node) place() error {
	if err := n.lockHome(); err != nil {
		return err
	}
	if err := n.opts.Home.CheckRestored(); err != nil {
		return err
	}
	return n.openFiles()
}

// lockHome locks the home, or makes a temporary directory.
func (n *Node) lockHome() error {
	if h := n.opts.Home; h != "" {
		lock, err := h.Open()
		if err != nil {
			return err
		}
		n.onClose(lock.Close)
		if err := errors.Join(snapshot.CleanUp(h.DataDir()), store.FinishReset(n.opts.StoreOptions())); err != nil {
			return err
		}
		if err := h.Protect(); err != nil {
			n.opts.Logger.Warn("cannot close a directory of the home to other users", "err", err)
		}
		_, err = os.Stat(filepath.Join(h.DataDir(), home.CopyMarker))
		n.at, n.isCopy = places{vfs.Default, h.LogDir(), h.AppsDir()}, err == nil
		return h.MakeDataDir()
	}
	dir, err := os.MkdirTemp("", "ledgerd-dev-")
	if err != nil {
		return fmt.Errorf("%w a temporary directory: %w", home.ErrCannotCreate, err)
	}
	n.onClose(func() error { return os.RemoveAll(dir) })
	n.at = places{scratchFS{vfs.Default}, filepath.Join(dir, "log"), filepath.Join(dir, "apps")}
	return nil
}

// openStorage opens the log with these engines, then the backup and the applications.
func (n *Node) openStorage(ctx context.Context, engines map[string]engine.Engine) (err error) {
	defer disk.Guard(&err)
	if err := n.apps.CheckAhead(); err != nil {
		return err
	}
	g, logger := n.opts.Genesis, n.opts.Logger
	opts := virtual.Options{
		FS:           n.at.fs,
		Dir:          n.at.log,
		NetworkID:    g.ID,
		Genesis:      g.Spec(),
		Window:       int(g.DedupWindow),
		Engines:      engines,
		Guarantees:   n.catalog.Guarantees,
		Checkpoint:   n.checkpoint,
		Version:      n.opts.Version,
		Segments:     n.learnt,
		Logger:       logger.With("part", "log"),
		Registerer:   n.registry,
		MaxWrite:     n.opts.Config.Log.MaxWrite,
		Reserve:      n.opts.Config.Log.Reserve,
		Essential:    n.essentialNames(),
		Damage:       n.opts.damage,
		Urgency:      n.urgency,
		MaxWork:      n.maxWork,
		Large:        n.large,
		Control:      []string{access.App},
		Attempt:      virtual.AttemptOptions{AwaitAll: n.apps.AwaitAll},
		OnFatal:      n.opts.Fatal,
		OnHalt:       func(err error) { n.fail(advise(err)) },
		RecoveryHint: "If too many of them are lost for good, use `ledgerd log recover`",
		Application: virtual.Application{
			Applied: n.apps.Applied, StateHash: n.apps.StateHash, LastEntry: n.apps.LastEntry, CanRun: n.apps.CanRun, Fit: n.apps.Fit,
			ValidSpec: func(s consensus.Spec) error { return n.catalog.ValidateNext(g.Spec(), s) },
		},
	}
	n.logPeers(&opts)
	n.log, err = virtual.Open(ctx, opts)
	if err != nil {
		return fmt.Errorf("open the log: %w", advise(err))
	}
	n.onClose(n.log.Close)
	if r, waits := n.log.Pending(); waits && n.peers != nil {
		n.peers.Await(r.Recovery)
	}
	watching, stop := context.WithCancel(context.Background())
	var watch sync.WaitGroup
	watch.Go(func() { n.clock.Watch(watching) })
	n.onClose(func() error { stop(); watch.Wait(); return nil })
	archive, err := retention.OpenArchive(n.log, retention.ArchiveOptions{
		Genesis: g, Config: n.opts.Config, Home: n.opts.Home, Files: n.files, Copy: n.isCopy, Logger: logger, Registerer: n.registry,
	})
	if err != nil {
		return err
	}
	n.onClose(archive.CloseBackup)
	n.archive.Store(archive)
	n.apps.Attach(n.log, archive.FromGenesis)
	if n.peers != nil { // from here on, the other nodes read the log, append to it, and propose segments
		n.peers.Node.Serve(archive.ForPeers(n.status))
		n.onClose(func() error { n.peers.Node.Serve(nil); return nil })
	}
	return n.openApps(ctx)
}

// advise adds the command that helps a node with entries outside of the recovered log.
func advise(err error) error {
	if errors.Is(err, consensus.ErrCutOff) {
		return fmt.Errorf("%w; `ledgerd log recover apply` moves them to a file for good; to bring them back instead, repeat the recovery (`ledgerd log recover status --epoch`)", err)
	}
	return err
}

// Run serves clients until ctx ends or a part fails, and closes the node. It returns nil after a
// clean stop, or the cause of the failure (invariant 3). After a Rejoin or an apply.Rollback, the
// caller must open the node again. If started is not nil, Run calls it once, when the node has
// applied the entries that the log had at the start.
func (n *Node) Run(ctx context.Context, started func()) error {
	stopped := make(chan error, 1)
	go func() {
		err := n.serve(ctx, started)
		if !disk.Failed(err) { // after a storage failure, Close could wait for the disk for ever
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

// serve runs the applications, the ports and the services. The applications have their own context,
// so that they stop after the last request.
func (n *Node) serve(ctx context.Context, started func()) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	below, stopBelow := context.WithCancel(context.WithoutCancel(ctx))
	defer stopBelow()

	var parts errgroup.Group
	parts.Go(func() error { defer stop(); return n.apps.Apply(below) })
	parts.Go(func() error { n.apps.Run(below); return nil })
	parts.Go(func() error { <-ctx.Done(); n.apps.EndWaits(below); return nil })
	parts.Go(func() error { return n.access.follow(below) })
	parts.Go(func() error { n.access.digests.Run(ctx); return nil })
	parts.Go(func() error { return n.watchRotation(below) })
	parts.Go(func() error { n.requests.Run(ctx); return nil })
	parts.Go(func() error { return n.watchVitals(below) })
	parts.Go(func() error { n.traffic.Run(below); return nil })
	parts.Go(func() error { n.logTime.Watch(below, n.log); return nil })
	if n.opts.Home != "" {
		parts.Go(func() error { return n.keeper.Run(below) })
		parts.Go(func() error { n.files.Run(below, n.syncer.Snapshots()); return nil })
		parts.Go(func() error { n.watchDamage(below); return nil })
		parts.Go(func() error { return n.keeper.TidyHosted(below) })
		parts.Go(func() error {
			n.syncer.Run(below, n.rejoinFailed, n.fail)
			return nil
		})
	}
	err := n.serveRequests(ctx, started)
	if n.opts.Finish != nil && err == nil {
		err = n.opts.Finish(below, n)
	}
	if err == nil {
		n.apps.Finish(below)
	}
	stopBelow()
	return errors.Join(parts.Wait(), err)
}

// serveRequests runs the ports and the services.
func (n *Node) serveRequests(ctx context.Context, started func()) error {
	g, ctx := errgroup.WithContext(ctx)
	// A node without members keeps its first clients waiting until it has applied its log again. Else
	// they would miss acknowledged writes, and no other node could tell. A long replay is served.
	openPorts := sync.OnceFunc(func() { n.servePorts(ctx, g) })
	if n.peers != nil {
		openPorts()
	}
	replaying, replayed := context.WithCancel(ctx)
	g.Go(func() error {
		if wait.Sleep(replaying, leaderWait) == nil {
			openPorts()
		}
		return nil
	})
	for _, r := range n.runners {
		g.Go(func() error { return r.Run(ctx) })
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
		defer openPorts()
		err := n.catchUp(ctx)
		replayed()
		if err == nil {
			close(n.caughtUp)
		} else if ctx.Err() != nil {
			return nil // the node was stopped before it had caught up
		}
		if err == nil && n.opts.Prepare != nil {
			err = n.opts.Prepare(ctx, n)
		}
		if err == nil && started != nil {
			openPorts()
			started()
		}
		return err
	})
	return g.Wait()
}

// leaderWait is the time for which a starting node waits for a quorum to return the tail of the
// log. After it, the node serves the entries that it has, and /readyz reports the missing quorum.
const leaderWait = 5 * time.Second

// catchUp waits until the node has applied all entries up to the current tail. If a quorum
// answers, these are all entries that were acknowledged before the call.
func (n *Node) catchUp(ctx context.Context) error {
	begin := time.Now()
	from := n.apps.Applied()
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	tail, err := n.log.Tail(asking, consensus.Consistent)
	for err == nil && n.apps.Dispatcher().Quorum() != nil && asking.Err() == nil { // the engine's status follows its answer
		_ = wait.Sleep(asking, 10*time.Millisecond)
	}
	cancel()
	checked := n.apps.Checked
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		checked = func() bool { return true } // without a quorum, an application may never be compared with the log
		absent := "no quorum"
		if specs.Last(n.log).Quorums.Hosted {
			absent = "no answer from the log's host"
		}
		n.opts.Logger.Warn(absent+"; serving the entries that this node has", "engine", n.log.Status().Loglet.State)
		tail, err = n.log.Tail(ctx, consensus.Fast)
	}
	if err != nil {
		return fmt.Errorf("catch up: %w", err)
	}
	for !checked() || n.apps.Lags(tail) {
		if err := wait.Sleep(ctx, 2*time.Millisecond); err != nil {
			return err
		}
	}
	if chain := n.apps.Blockchain(); chain != nil {
		if err := chain.Drain(ctx); err != nil { // applied is not yet published
			return fmt.Errorf("catch up: %w", err)
		}
	}
	if n.access != nil { // a stopped node has no ports
		n.access.await(ctx)
	}
	if tail > from+1 {
		n.opts.Logger.Info("caught up with the log", "from", from+1, "tail", tail, "took", time.Since(begin).Round(time.Millisecond))
	}
	return nil
}

// ready returns the reason why this node should get no requests for an application, or nil. The name
// "" stands for the node as a whole (supervisor.Supervisor.Ready). Everybody may ask, so a
// network with clients hides why an application has failed.
func (n *Node) ready(ctx context.Context, app string) error {
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return fmt.Errorf("the log does not answer: %w", err)
	}
	space := n.log.Space()
	if app != "" {
		space = n.log.SpaceFor(app)
	}
	if err := errors.Join(n.apps.Ready(app, tail, n.Guard().Enforced()), space, n.access.ready(), n.removed(), n.damaged(n.apps.Applied())); err != nil {
		return err
	}
	if err := n.apps.Dispatcher().Quorum(); err != nil {
		return err
	} else if !n.apps.Checked() {
		return errors.New("the node is starting, and has not yet compared its state with the log")
	} else if n.syncer == nil {
		return nil
	}
	return n.syncer.History(ctx)
}

// onClose adds a function that Close calls, in reverse order.
func (n *Node) onClose(f func() error) { n.closers = append(n.closers, f) }

// Close closes the parts in the reverse order of Open. Run closes the node, so callers must close
// only a node that has not run.
func (n *Node) Close() error {
	var errs []error
	for _, f := range slices.Backward(n.closers) {
		errs = append(errs, disk.Guarded(f))
	}
	n.closers = nil
	return errors.Join(errs...)
}

// gather returns the node's own metrics and the metrics of its applications.
func (n *Node) gather() ([]*dto.MetricFamily, error) {
	all := prometheus.Gatherers{n.registry}
	for _, r := range n.apps.Running() {
		if r.Kind.Metrics != nil {
			all = append(all, r.Kind.Metrics)
		}
	}
	return all.Gather()
}
