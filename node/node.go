package node

import (
	"cmp"
	"context"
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

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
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
	// Rejoin is the error of the previous Run, if it was a Rejoin. The node then continues from its
	// snapshot. nil: the node continues with its data.
	Rejoin *Rejoin
	// Fatal is called after a storage failure of the log (invariant 4) or of an application. It
	// should end the process and must not wait for the node. If it is nil, the node panics.
	Fatal func(error)
	// Logger receives the node's messages; nil discards them.
	Logger *slog.Logger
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
	opts       Options
	catalog    specs.Catalog
	registry   *prometheus.Registry
	at         places
	peers      *peering.Peers // nil if the genesis has no members
	log        *virtual.Log
	dispatcher *apply.Dispatcher // plays the log for the applications
	votes      *votes.Local
	apps       applications
	vitals     atomic.Pointer[vitals] // nil before Run
	failed     chan error             // has the error that ends Run

	checkpoint consensus.Checkpoint // the log must contain it; zero: none
	segs       []consensus.Segment  // a node without data must follow it; nil: any chain

	rejoinFailed bool // the last snapshot could not replace the data
	stopped      bool // the node only reads its log (openStopped)
	verifying    bool // the applications are not played (Verify)
	isCopy       bool // the data are a copy to look at (copy.go)

	backup    atomic.Pointer[backup.Writer] // nil: the node has no backup
	snapshots *snapshot.Manager             // nil if there is no home
	clock     *engine.Clock

	rehearsals rehearsals

	// rotation serialises the moves of the key files.
	rotation struct {
		sync.Mutex
		ended error // why the node must not go on with its key; nil: it may
	}

	ports   map[string]*listen.Port // the open ports for clients, by section
	budget  *port.Memory            // of their requests
	door    *doorkeeper
	rpc     *jsonrpc.Server
	logAPI  *logapi.Service
	runners map[string]Runner // the open services, by name
	closers []func() error
}

// Serve opens and runs a node until ctx ends, and opens it again after a Rejoin, a apply.Rollback or a
// rotation of its keys. It calls opened once before the node serves, and started once when the node
// has caught up. Both may be nil. Errors: as of Open and Run.
func Serve(ctx context.Context, opts Options, opened func(), started func(*Node)) error {
	for {
		n, err := Open(ctx, opts)
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil
		} else if errors.Is(err, errNewKeys) {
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
		if _, back := errors.AsType[*apply.Rollback](err); !back && !errors.Is(err, errNewKeys) && !errors.As(err, &opts.Rejoin) {
			return err
		}
		if ctx.Err() != nil {
			return nil // the next start continues from here
		}
	}
}

func (n *Node) logOpen() {
	attributes := []any{"version", n.opts.Version, "engine", specs.Last(n.log).Engine, "lsn", uint64(min(n.executed(), n.log.Status().Tail-1)), "home", string(n.opts.Home)}
	if head := n.Head(); head != nil {
		attributes = append(attributes, "block", head.Block, "hash", head.Hash)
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
// Errors: home.ErrInUse, home.ErrNotHome, consensus.ErrNotMember, consensus.ErrWrongNetwork (the
// data belong to another genesis), consensus.ErrVersion, consensus.ErrCheckpoint,
// consensus.ErrCorrupt, consensus.ErrLocked, listen.ErrListen, specs.ErrUnknown, and those of an
// essential application.
func Open(ctx context.Context, opts Options) (*Node, error) {
	if err := errors.Join(opts.Program.Validate(), opts.checkWithout()); err != nil {
		return nil, err
	}
	n := newNode(opts)
	openStorage := func(ctx context.Context) error {
		engines, err := n.engines()
		if err != nil {
			return err
		}
		return n.openStorage(ctx, engines)
	}
	for _, step := range []func(context.Context) error{n.place, n.openPeers, n.learnChain, n.rejoin, n.join, openStorage, n.checkAddress, n.openSnapshots, n.openGuard, n.openPorts, n.openServer, n.openServices} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

func newNode(opts Options) *Node {
	opts.Logger, opts.Version = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler)), cmp.Or(opts.Version, "dev")
	if opts.Fatal == nil {
		opts.Fatal = func(err error) { panic(err) }
	}
	return &Node{
		opts: opts, catalog: opts.Program.Catalog(), registry: NewRegistry(opts), failed: make(chan error, 1), clock: engine.NewClock(nil, opts.Logger),
		rehearsals: rehearsals{waiting: make(chan *rehearsal, 1)},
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

// place locks the home, or makes a temporary directory.
func (n *Node) place(context.Context) error {
	if h := n.opts.Home; h != "" {
		lock, err := h.Open()
		if err != nil {
			return err
		}
		n.onClose(lock.Close)
		if err := snapshot.CleanUp(h.DataDir()); err != nil {
			return err
		}
		n.warnExposed(h.Protect())
		n.at = placeAt(h)
		n.isCopy = n.exists(filepath.Join(h.DataDir(), copyMarker))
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

// warnExposed logs the error, if any, of closing a directory to other users.
func (n *Node) warnExposed(err error) {
	if err != nil {
		n.opts.Logger.Warn("cannot close a directory of the home to other users", "err", err)
	}
}

// placeAt returns the places in a home.
func placeAt(h home.Home) places { return places{vfs.Default, h.LogDir(), h.AppsDir()} }

// openStorage opens the log with these engines, then the applications.
func (n *Node) openStorage(ctx context.Context, engines map[string]engine.Engine) (err error) {
	defer disk.Guard(&err)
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
		Segments:     n.segs,
		Application:  n.application(),
		Logger:       logger.With("part", "log"),
		Registerer:   n.registry,
		MaxWrite:     n.opts.Config.Log.MaxWrite,
		Reserve:      n.opts.Config.Log.Reserve,
		Essential:    n.essentialNames(),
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
	if err := n.openBackup(); err != nil {
		return err
	}
	n.serveLog()
	if err := n.openVotes(); err != nil {
		return err
	}
	n.dispatcher, err = apply.NewDispatcher(n.log, apply.Options{Ordering: n.orders, Votes: n.votes, Kept: n.keptState, Logger: logger.With("part", "host"), Registerer: n.registry})
	if err != nil {
		return err
	}
	n.apps.running, n.apps.failed = make(map[string]running), make(map[string]failure)
	n.onClose(n.closeApps)
	if n.peers != nil {
		n.peers.Node.ServeTunnels(n.serveTunnel)
		n.onClose(func() error { n.peers.Node.ServeTunnels(nil); return nil })
	}
	n.matchChain()
	select {
	case err := <-n.failed: // an essential application cannot be opened
		return err
	default:
		return nil
	}
}

// Run serves clients until ctx ends or a part fails, and closes the node. It returns nil after a
// clean stop, or the cause of the failure (invariant 3). After a Rejoin or a apply.Rollback, the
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

	var applications errgroup.Group
	applications.Go(func() error { defer stop(); return n.play(below) })
	applications.Go(func() error { defer stop(); return n.followSegments(below) })
	applications.Go(func() error { return n.door.follow(below) })
	applications.Go(func() error { return n.boundDisk(below) })
	applications.Go(func() error { return n.runBackup(below) })
	applications.Go(func() error { return n.tidyHosts(below) })
	applications.Go(func() error { return n.repairApps(below) })
	applications.Go(func() error { return n.audit(below) })
	applications.Go(func() error { return n.runRehearsals(below) })
	applications.Go(func() error { return n.watchRotation(below) })
	applications.Go(func() error { return n.watchHangs(below) })
	applications.Go(func() error { return n.watchVitals(below) })
	applications.Go(func() error { return n.watchBehind(below) })
	applications.Go(func() error { <-ctx.Done(); return n.endWaits(below) })
	err := n.serveRequests(ctx, started)
	if n.opts.Finish != nil && err == nil {
		err = n.opts.Finish(below, n)
	}
	if err == nil {
		n.finishApps(below)
	}
	stopBelow()
	return errors.Join(applications.Wait(), err)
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
		if err != nil && ctx.Err() != nil {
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

// catchUp waits until the applications of apps.pace have applied all entries up to the current tail. If a quorum
// answers, these are all entries that were acknowledged before the call.
func (n *Node) catchUp(ctx context.Context) error {
	begin := time.Now()
	from := n.executed()
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	tail, err := n.log.Tail(asking, consensus.Consistent)
	for err == nil && n.dispatcher.Quorum() != nil && asking.Err() == nil { // the engine's status follows its answer
		_ = wait.Sleep(asking, 10*time.Millisecond)
	}
	cancel()
	checked := n.checked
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
	for !checked() || n.slowest()+1 < tail && !n.waits() {
		if err := wait.Sleep(ctx, 2*time.Millisecond); err != nil {
			return err
		}
	}
	if chain, _, ok := essential[apply.Blockchain](n); ok {
		if err := chain.Drain(ctx); err != nil { // applied is not yet published
			return fmt.Errorf("catch up: %w", err)
		}
	}
	if n.door != nil { // a stopped node has no ports
		n.door.await(ctx)
	}
	if tail > from+1 {
		n.opts.Logger.Info("caught up with the log", "from", from+1, "tail", tail, "took", time.Since(begin).Round(time.Millisecond))
	}
	return nil
}

// ready returns the reason why this node should get no requests for an application, or nil. The name
// "" stands for the node as a whole (appReady).
func (n *Node) ready(ctx context.Context, app string) error {
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return fmt.Errorf("the log does not answer: %w", err)
	}
	space := n.log.Space()
	if app != "" {
		space = n.log.SpaceFor(app)
	}
	if err := errors.Join(n.appReady(app, tail), space, n.door.ready()); err != nil {
		return err
	}
	return n.dispatcher.Quorum()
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
func (n *Node) gather() ([]*dto.MetricFamily, error) { return n.gatherers().Gather() }

func (n *Node) gatherers() prometheus.Gatherers {
	all := prometheus.Gatherers{n.registry}
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for _, r := range n.apps.running {
		if r.kind.Metrics != nil {
			all = append(all, r.kind.Metrics)
		}
	}
	return all
}
