package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/audit"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// Options of New. Only Home, Peers, Without and Stopped may be zero.
type Options struct {
	Catalog specs.Catalog
	Config  *config.Config
	Version string // of the program

	FS   vfs.FS
	Dir  string    // has the states of the applications
	Home home.Home // "": the node keeps nothing

	Peers   *peering.Peers // nil: the node has no peers
	Without []string       // applications that the node leaves out
	Stopped bool           // the node only reads its log, for a command

	// Env returns the node's part of an application's environment. The supervisor adds the files,
	// the settings, Registry, Blocks, Replaced, Fatal, the metrics and the logger.
	Env func(app string) apps.Env
	// Ordering is apply.Options.Ordering.
	Ordering func(app string) bool
	// Repairable reports whether the node may get a damaged entry of its log from another copy.
	Repairable func() bool
	// Repaired counts a repair of damaged files.
	Repaired func()
	// Fail stops the node with an error, and must not block. Fatal ends the process after a storage failure.
	Fail, Fatal func(error)

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// A Supervisor runs the applications of a node. The log calls it, and so it exists before the log.
// The node sets it up in this order:
//
//	New           States, CanRun, Applied, StateHash and LastEntry work
//	Attach        the log is open; Fit works
//	Open          the dispatcher exists
//	Reconcile     the applications are open
//	UseSnapshots  if the node has a home
//	Apply, Run    until the node stops; then Close
//
// After that setup, its methods may be called concurrently.
type Supervisor struct {
	opts    Options
	states  *States
	dryRuns *DryRuns
	turn    chan struct{} // see crashMarker

	log        *virtual.Log
	history    func(app string) apply.SharedLog // the log from the genesis on, for replays
	votes      *votes.Local
	dispatcher *apply.Dispatcher
	trail      *audit.Trail
	snapshots  *snapshot.Manager // nil: the node keeps none
	prover     Prover            // set with snapshots
	verifying  bool              // the applications stand still (PrepareReplay)

	// changing is held while an application is opened or closed. It is locked before mu.
	changing struct {
		sync.Mutex
		resumed bool                 // see resume
		ending  bool                 // see EndWaits
		holds   map[string]time.Time // by the directory of a state; see holdAt
	}
	// mu is never held while an application is called.
	mu struct {
		sync.Mutex
		running map[string]Instance
		failed  map[string]failure
	}

	// pace has the applications that say how far this node is: the essential ones, or all in a
	// network without any. It is nil while they open.
	pace atomic.Pointer[[]Instance]
}

// An Instance is an open application. Unless the application is essential, the supervisor may close
// it at any time after its Applier has stopped.
type Instance struct {
	Kind    apps.Kind
	App     apps.App
	Applier *apply.Applier
	From    consensus.LSN       // the first LSN of the application
	Handler func() http.Handler // of an apps.Server; made at the first call

	epochs  int // number of segments when it was opened
	dir     string
	marker  *crashMarker // nil: none
	metrics appMetrics

	// earlier has the directories of former states. They are deleted when the application has applied
	// the log up to caughtUp.
	earlier  []string
	caughtUp consensus.LSN
}

// StateName returns the apply.StateName of the application's state.
func (r Instance) StateName() string { return filepath.Base(r.dir) }

// FileBytes returns the size of the application's files, without those that it cannot see. It reads
// the disk.
func (r Instance) FileBytes() (size uint64) {
	_ = filepath.WalkDir(r.dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if info, err := e.Info(); err == nil {
				size += uint64(info.Size())
			}
		}
		return nil
	})
	return size
}

// applied returns the LSN up to which the application has applied the log. It does not block.
func (r Instance) applied() consensus.LSN {
	if r.Applier.Checked() {
		return r.Applier.Applied()
	}
	return r.App.Applied()
}

// A failure is the reason why an application does not run.
type failure struct {
	err     error
	dir     string        // of the state
	from    consensus.LSN // the first LSN of the application
	applied consensus.LSN // 0 if the application was not open
	durable consensus.LSN // as applied
	epochs  int           // as in Instance
	seen    consensus.LSN // the log's tail at the failure
	closed  bool          // the application was open
	foreign bool          // this program lacks the application, or its rules at that time
}

// New returns a supervisor without applications. It touches no file.
func New(opts Options) *Supervisor {
	s := &Supervisor{opts: opts, turn: make(chan struct{}, 1)}
	s.changing.holds = make(map[string]time.Time)
	s.states = &States{opts: opts, chain: s}
	s.dryRuns = &DryRuns{sup: s, waiting: make(chan *dryRun, 1)}
	s.mu.running, s.mu.failed = make(map[string]Instance), make(map[string]failure)
	return s
}

// Attach gives the supervisor the open log. history is the same log with the entries that only the
// backup still has.
func (s *Supervisor) Attach(log *virtual.Log, history func(app string) apply.SharedLog) {
	s.log, s.history = log, history
}

// Open opens the node's votes on atomic entries and its audit trail, and makes the dispatcher. The caller must
// call Close, also after an error.
func (s *Supervisor) Open() (err error) {
	if err := s.openVotes(); err != nil {
		return err
	}
	trail := audit.Options{Dir: s.opts.Home.AuditDir(), Kinds: s.opts.Catalog.Apps, Log: s.log, Logger: s.opts.Logger.With("part", "audit")}
	trail.Retain = func() (time.Duration, int64) { c := s.opts.Config.Now().Apps; return c.AuditTime, c.AuditBytes }
	if s.opts.Home == "" {
		trail.Dir = s.opts.Dir + ".audit"
	} else if s.opts.Stopped { // the next start notes what a command applies
		trail.Kinds = nil
	}
	if s.trail, err = audit.Open(trail); err != nil {
		return err
	}
	s.dispatcher, err = apply.NewDispatcher(patientLog{s.log, s.opts.Repairable}, apply.Options{
		Ordering: s.opts.Ordering, Votes: s.votes, Kept: s.keptState, Last: s.votesLast, Logger: s.opts.Logger.With("part", "host"), Registerer: s.opts.Registerer,
		Usage: s.log.Usage(), Ineffective: s.log.MarkIneffective,
	})
	return err
}

// UseSnapshots lets repairs, skips and dry runs begin from snapshots.
func (s *Supervisor) UseSnapshots(kept *snapshot.Manager, prover Prover) {
	s.snapshots, s.prover = kept, prover
}

// Apply feeds the log to the applications, until ctx ends or an essential application stops. After
// an apply.Rollback, the caller must open the node again.
func (s *Supervisor) Apply(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.dispatcher.Run(ctx) })
	for _, r := range *s.pace.Load() {
		if r.Kind.Essential {
			g.Go(func() error { return s.watchEssential(ctx, r) })
		}
	}
	return g.Wait()
}

// Run follows new segments, repairs failed applications, carries out dry runs and logs applications
// that hang, until ctx ends. A stopped node needs only Apply.
func (s *Supervisor) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { s.followSegments(ctx) })
	loops.Go(func() { s.dryRuns.run(ctx) })
	loops.Go(func() { s.trail.Run(ctx) })
	loops.Go(func() { s.watchHangs(ctx) })
	for _, kind := range s.opts.Catalog.Apps {
		if !kind.Essential {
			r := &repairer{sup: s, kind: kind, used: make(map[repairSource]time.Time)}
			loops.Go(func() { r.run(ctx) })
		}
	}
	loops.Wait()
}

// Finish calls each apps.Finisher at a clean stop, while Apply still runs. They get half of
// node.stop_timeout.
func (s *Supervisor) Finish(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Config.Node.StopTimeout/2)
	defer cancel()
	var finishing sync.WaitGroup
	for _, p := range s.dispatcher.Appliers() {
		app, _ := s.App(p.Name())
		if f, ok := app.(apps.Finisher); ok && p.Problem() == nil {
			finishing.Go(func() { f.Finish(ctx) })
		}
	}
	finishing.Wait()
}

// Close closes the applications, and then their votes. Apply and Run must have returned.
func (s *Supervisor) Close() error {
	if s.trail != nil && s.opts.Home != "" {
		s.trail.Sync()
	}
	err := disk.Guarded(s.closeApps)
	if s.votes != nil {
		err = errors.Join(err, disk.Guarded(s.votes.Close))
	}
	return err
}

// States returns the directories of the applications' states.
func (s *Supervisor) States() *States { return s.states }

// Trail returns the audit trail.
func (s *Supervisor) Trail() *audit.Trail { return s.trail }

// DryRuns returns the dry runs of upgrades.
func (s *Supervisor) DryRuns() *DryRuns { return s.dryRuns }

// Dispatcher returns the dispatcher of the applications.
func (s *Supervisor) Dispatcher() *apply.Dispatcher { return s.dispatcher }

// App returns the App and the Applier of a running application (see Instance), or nil.
func (s *Supervisor) App(name string) (apps.App, *apply.Applier) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.running[name].App, s.mu.running[name].Applier
}

// Await returns a running application. It waits while the application is being opened.
func (s *Supervisor) Await(ctx context.Context, name string) (r Instance, runs bool) {
	for {
		s.mu.Lock()
		r, runs = s.mu.running[name]
		_, failed := s.mu.failed[name]
		s.mu.Unlock()
		if runs || failed || !specs.Last(s.log).Runs(name) || wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return r, runs
		}
	}
}

// Running returns the running applications by name. The caller owns the map.
func (s *Supervisor) Running() map[string]Instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.running)
}

// Failures returns why each failed application does not run.
func (s *Supervisor) Failures() map[string]error {
	s.mu.Lock()
	defer s.mu.Unlock()
	why := make(map[string]error)
	for name, f := range s.mu.failed {
		why[name] = f.err
	}
	return why
}

// Blockchain returns the essential application with a chain, or nil.
func (s *Supervisor) Blockchain() apply.Blockchain {
	chain, _, _ := essential[apply.Blockchain](s)
	return chain
}

// Import implements logapi.Options.Import.
func (s *Supervisor) Import(ctx context.Context, app string, command []byte) (result importer.Result, err error) {
	r := s.Running()[app]
	if r.Kind.Import == nil {
		return result, fmt.Errorf("%w: this node runs no application %.64q with an import", consensus.ErrInvalid, app)
	}
	out, err := r.Applier.Propose(ctx, command)
	result, imported := out.Result.(importer.Result)
	if err == nil && !imported {
		err = fmt.Errorf("%w: application %s has not given the command to importer.Apply", consensus.ErrInvalid, app)
	}
	return result, err
}

// now returns copies of the running and of the failed applications, as of one moment.
func (s *Supervisor) now() (map[string]Instance, map[string]failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.running), maps.Clone(s.mu.failed)
}

// set records that an application runs, has failed, or with two nils neither.
func (s *Supervisor) set(name string, r *Instance, f *failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.running, name)
	delete(s.mu.failed, name)
	if r != nil {
		s.mu.running[name] = *r
	}
	if f != nil {
		s.mu.failed[name] = *f
	}
}

// essential returns the essential application that is a T.
func essential[T any](s *Supervisor) (app T, r Instance, ok bool) {
	if pace := s.pace.Load(); pace != nil {
		for _, r := range *pace {
			if app, ok := r.App.(T); ok && r.Kind.Essential {
				return app, r, true
			}
		}
	}
	return app, r, false
}

// registryBlock implements apps.Env.Registry. A network without a chain has no such blocks.
func (s *Supervisor) registryBlock(ctx context.Context, from, to consensus.LSN) (b apps.RegistryBlock, found bool, err error) {
	source, r, ok := essential[apply.RegistrySource](s)
	if !ok {
		return b, false, nil
	} else if err := s.awaitChain(ctx, r, to); err != nil {
		return b, false, err
	}
	for { // the caller is an Apply, which would stop at an error
		if b, found, err = source.RegistryBlock(ctx, from, to); !errors.Is(err, filestore.ErrUnavailable) || s.verifying {
			return b, found, err
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return b, false, err
		}
	}
}

// blockHashes implements apps.Env.Blocks.
func (s *Supervisor) blockHashes(ctx context.Context, to consensus.LSN, from uint64, limit int) (uint64, []consensus.Digest, error) {
	source, r, ok := essential[apply.BlockSource](s)
	if !ok {
		return 0, nil, nil
	} else if err := s.awaitChain(ctx, r, to); err != nil {
		return 0, nil, err
	}
	return source.BlockHashes(ctx, to, from, limit)
}

// awaitChain returns when the chain's application has applied the log up to an LSN.
func (s *Supervisor) awaitChain(ctx context.Context, r Instance, to consensus.LSN) error {
	if !s.verifying {
		return r.Applier.WaitApplied(ctx, to)
	} else if r.applied() < to {
		return fmt.Errorf("application %s has applied the log only up to lsn %d; start the node once, so that it catches up", r.Kind.Name, r.applied())
	}
	return nil
}
