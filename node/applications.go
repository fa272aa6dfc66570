package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// This file runs the applications. The spec of each segment lists the applications. So every node
// starts a new one at the same LSN, the base of the segment that added it. When a segment omits an
// application, the node deletes its state (but see atomic.go). An application that fails is closed,
// and repair.go starts it again.

// applications has the state of the applications. Each application of the last segment is either
// running or failed, except while it is opened.
type applications struct {
	changing sync.Mutex // held while an application is opened or closed; locked before mu

	mu      sync.Mutex // never held while an application is called
	running map[string]running
	failed  map[string]failure

	resumed bool // see resume; guarded by changing
	ending  bool // see endWaits; guarded by changing

	// pace has the applications that say how far this node is: the essential ones, or all in a
	// network without any. It is nil while they open.
	pace atomic.Pointer[[]running]
}

// A failure is the reason why an application does not run.
type failure struct {
	err     error
	dir     string        // of the state
	from    consensus.LSN // the first LSN of the application
	applied consensus.LSN // 0 if the application was not open
	durable consensus.LSN // as applied
	epochs  int           // as in running
	seen    consensus.LSN // the log's tail at the failure
	closed  bool          // the application was open
	foreign bool          // this program lacks the application, or its rules at that time
}

type running struct {
	kind    apps.Kind
	app     apps.App
	applier *apply.Applier
	from    consensus.LSN // the first LSN of the application
	epochs  int           // of the chain with which it was opened
	dir     string
	handler func() http.Handler // of a apps.Server; made at the first call
	marker  *marker             // nil: none

	// earlier has the directories of former states. They are deleted when the application has applied
	// the log up to caughtUp.
	earlier  []string
	caughtUp consensus.LSN
}

// applied returns the LSN up to which the application has applied the log. It does not block.
func (r running) applied() consensus.LSN {
	if r.applier.Checked() {
		return r.applier.Applied()
	}
	return r.app.Applied()
}

// App returns a running application and its player, or nil. Unless the application is essential,
// the node may close it at any time after the player has stopped.
func (n *Node) App(name string) (apps.App, *apply.Applier) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	return n.apps.running[name].app, n.apps.running[name].applier
}

// Appliers returns the players of the open applications, by ascending name.
func (n *Node) Appliers() []*apply.Applier { return n.dispatcher.Appliers() }

// followSegments starts and ends applications when the last segment of the log changes, until ctx
// ends. It ends the node if this program cannot play the network's newest segment.
func (n *Node) followSegments(ctx context.Context) error {
	for range wait.Ticks(ctx, 100*time.Millisecond) {
		segments := n.matchChain()
		if err := n.supports(segments); err != nil && (!n.mayPass(segments) || n.isNewest(ctx, segments)) {
			n.fail(err)
		}
	}
	return nil
}

// isNewest reports whether the network had no segment after the last of chain when it was called. It
// waits until this node has caught up, or has a later segment. Without a quorum it returns false.
func (n *Node) isNewest(ctx context.Context, segments []consensus.Segment) bool {
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	tail, err := n.log.Tail(asking, consensus.Consistent)
	for ; err == nil; err = wait.Sleep(ctx, 10*time.Millisecond) {
		caughtUp := n.log.Status().Tail >= tail
		if newest := len(n.log.Segments()) == len(segments); caughtUp || !newest {
			return newest
		}
	}
	return false
}

// appsNow returns copies of the running and of the failed applications.
func (n *Node) appsNow() (map[string]running, map[string]failure) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	return maps.Clone(n.apps.running), maps.Clone(n.apps.failed)
}

// setApp records that an application runs, has failed, or with two nils neither.
func (n *Node) setApp(name string, r *running, f *failure) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	delete(n.apps.running, name)
	delete(n.apps.failed, name)
	if r != nil {
		n.apps.running[name] = *r
	}
	if f != nil {
		n.apps.failed[name] = *f
	}
}

// matchChain starts and ends applications to match the last segment's list, and returns the chain.
// The failure of one does not affect the others. If this program cannot play the segment, matchChain
// changes nothing, unless the node mayPass it.
func (n *Node) matchChain() []consensus.Segment {
	n.apps.changing.Lock()
	defer n.apps.changing.Unlock()
	segments := n.log.Segments()
	last := segments[len(segments)-1].Spec
	if n.apps.ending || n.supports(segments) != nil && !n.mayPass(segments) {
		return segments
	}
	defer n.setPace()
	n.resume(segments)
	open, _ := n.appsNow()
	for name, r := range open {
		if r.dir != n.appDir(segments, name) && !n.lingers(segments, r) || r.applier.Err() != nil && !r.kind.Essential {
			n.retire(r)
		} else if len(r.earlier) > 0 && r.applier.Checked() && r.applier.Applied() >= r.caughtUp {
			n.remove(name, r.earlier...)
			r.earlier = nil
			n.setApp(name, &r, nil)
		}
	}
	open, failed := n.appsNow()
	for name, f := range failed {
		if consensus.FirstOf(segments, name) != f.from {
			if f.untried() && n.owesVotes(segments, name, f.epochs) {
				continue
			}
			n.dispatcher.Remove(name)
			n.remove(name, append(n.earlierDirs(segments[:f.epochs], name), f.dir)...)
			n.opts.Logger.Info("application removed", "app", name)
		}
		if _, unplayed := n.catalog.Runs(last, name); f.dir != n.appDir(segments, name) || f.foreign && unplayed == nil { // also after a skip or an upgrade
			n.setApp(name, nil, nil)
			delete(failed, name)
		}
	}
	for name := range last.Apps {
		_, runs := open[name]
		if _, fails := failed[name]; !runs && !fails {
			n.start(segments, name)
		}
	}
	return segments
}

func (n *Node) remove(app string, dirs ...string) {
	for _, dir := range dirs {
		if err := n.at.fs.RemoveAll(dir); err != nil {
			n.opts.Logger.Warn("old files of an application remain", "app", app, "err", err)
		}
	}
}

// auxiliary reports whether an application only serves the others. It has little to do, so it would hide
// a node that lags.
func auxiliary(name string) bool { return name == access.App || name == consensus.AppAtomic }

// setPace updates apps.pace. The caller holds apps.changing.
func (n *Node) setPace() {
	open, _ := n.appsNow()
	maps.DeleteFunc(open, func(name string, _ running) bool { return auxiliary(name) })
	all := slices.Collect(maps.Values(open))
	if slices.ContainsFunc(all, func(r running) bool { return r.kind.Essential }) {
		all = slices.DeleteFunc(all, func(r running) bool { return !r.kind.Essential })
	}
	n.apps.pace.Store(&all)
}

// start opens an application and adds it to the host. If that fails, start records the error. It
// ends the node for an essential application, or for a state of another version. The caller holds
// apps.changing.
func (n *Node) start(segments []consensus.Segment, name string) {
	r := running{epochs: len(segments), from: consensus.FirstOf(segments, name), dir: n.appDir(segments, name), caughtUp: n.log.Status().Tail - 1}
	var unplayed error
	r.kind, unplayed = n.catalog.Runs(segments[len(segments)-1].Spec, name) // followSegments decides whether that ends the node
	err := unplayed
	if slices.Contains(n.opts.Without, name) {
		err = errWithout
	} else if err == nil {
		err = n.open(segments, &r)
	}
	if err == nil {
		n.setApp(name, &r, nil)
		n.opts.Logger.Info("application", "app", name, "lsn", uint64(r.from))
		return
	}
	f := failure{err: fmt.Errorf("application %s cannot be opened: %w", name, err), dir: r.dir, from: r.from, epochs: r.epochs, seen: r.caughtUp + 1, foreign: unplayed != nil}
	if errors.Is(err, errWithout) || errors.Is(err, errRebuild) || errors.Is(err, apps.ErrStopped) {
		f.err = fmt.Errorf("application %s does not run: %w", name, err)
	}
	if n.setApp(name, nil, &f); unplayed == nil && (r.kind.Essential || errors.Is(err, consensus.ErrVersion)) {
		n.fail(f.err)
	} else {
		n.opts.Logger.Error("application does not run", "app", name, "err", err)
	}
}

var errWithout = errors.New("the node was started without it")

// open completes r, which has the kind and the place of an application.
func (n *Node) open(segments []consensus.Segment, r *running) (err error) {
	kind := r.kind
	r.earlier = n.earlierDirs(segments, kind.Name)
	if err := n.adopt(segments, kind.Name); err != nil {
		return err
	}
	if err := n.prepareDir(kind, r.dir); err != nil {
		return err
	}
	local, err := n.localDir(kind)
	if err != nil {
		return err
	}
	opts := apply.OptionsOf(kind)
	opts.Segments = segments
	if !kind.Essential && !n.stopped && n.opts.Home != "" {
		if r.marker, err = openMarker(r.dir, kind.Name, n.opts.Version); err != nil {
			return err
		}
		opts.Applying, opts.Recoveries = r.marker.set, recoveryNote(filepath.Join(r.dir, recoveryFile))
	}
	damaged, report := context.WithCancelCause(context.Background())
	r.app, err = n.openApp(kind, r.dir, local, n.metricsOf(kind.Name), report)
	r.marker.opened()
	if err != nil {
		return errors.Join(err, r.marker.close())
	}
	server, serves := r.app.(apps.Server)
	if _, listens := r.app.(apps.Listener); serves != (kind.Path != "") || listens != (kind.Port != nil) {
		err = errors.New("set AppKind.Path exactly for a view.Server, and AppKind.Port exactly for a view.Listener")
	} else if r.app.Applied() < r.from-1 {
		err = r.app.Advance(context.Background(), r.from-1)
	}
	if err == nil {
		r.applier, err = n.dispatcher.Add(kind.Name, r.app, opts)
	}
	if err != nil {
		return errors.Join(err, r.app.Close(), r.marker.close())
	}
	applier := r.applier
	context.AfterFunc(damaged, func() { applier.Fail(context.Cause(damaged)) })
	r.handler = sync.OnceValue(func() http.Handler { return server.Handler(applier) })
	return nil
}

// openApp opens the state of an application in a prepared directory. local is its
// apps.Env.LocalDir. damaged gets the damage that a non-essential application finds later.
func (n *Node) openApp(kind apps.Kind, dir, local string, metrics prometheus.Registerer, damaged func(error)) (_ apps.App, err error) {
	defer contain(kind, &err)
	env := n.appEnv(kind, dir, metrics, damaged)
	env.LocalDir = local
	return kind.Open(env)
}

func (n *Node) appEnv(kind apps.Kind, dir string, metrics prometheus.Registerer, damaged func(error)) apps.Env {
	fatal := func(err error) {
		if errors.Is(err, consensus.ErrCorrupt) && !kind.Essential {
			damaged(err)
		} else {
			n.opts.Fatal(err)
		}
	}
	env := apps.Env{
		FS: n.at.fs, Dir: filepath.Join(dir, "state"), Genesis: n.opts.Genesis.Text,
		Settings: n.opts.Config.Settings(kind.Name), Offline: n.stopped, Copy: n.isCopy, Name: n.opts.Config.Node.Name,
		Params:    func(epoch consensus.Epoch) map[string]string { return consensus.Params(n.segments(), kind.Name, epoch) },
		Registry:  n.registryBlock,
		Status:    func() consensus.Status { return n.log.Status() },
		Segments:  n.segments,
		Dial:      n.dialer(kind.Name),
		MayAppend: n.mayAppend,
		Service:   func(name string) any { return n.Service(name) },
		Fatal:     fatal, Metrics: metrics, Logger: n.opts.Logger.With("part", kind.Name),
	}
	if n.peers != nil {
		env.NodeKey = n.peers.PublicKey()
	}
	return env
}

// segments returns the log's chain. A node that restores a snapshot has no log yet, and knows only
// the first segment.
func (n *Node) segments() []consensus.Segment {
	if n.log == nil {
		return n.opts.FirstSegments()
	}
	return n.log.Segments()
}

// openAside opens a state that the node does not serve, with metrics of its own.
func (n *Node) openAside(name, dir string) (apps.App, error) {
	kind, err := n.catalog.App(name)
	if err == nil {
		err = n.prepareDir(kind, dir)
	}
	if err != nil {
		return nil, err
	}
	return n.openApp(kind, dir, "", prometheus.NewRegistry(), func(error) {}) // the caller gets the errors of its reads
}

// essential returns the essential application that is a T.
func essential[T any](n *Node) (app T, r running, ok bool) {
	if pace := n.apps.pace.Load(); pace != nil {
		for _, r := range *pace {
			if app, ok := r.app.(T); ok && r.kind.Essential {
				return app, r, true
			}
		}
	}
	return app, r, false
}

// registryBlock implements apps.Env.Registry. A network without a chain has no such blocks.
func (n *Node) registryBlock(ctx context.Context, from, to consensus.LSN) (b apps.RegistryBlock, found bool, err error) {
	source, r, ok := essential[apply.RegistrySource](n)
	switch {
	case !ok:
		return b, false, nil
	case !n.verifying:
		err = r.applier.WaitApplied(ctx, to)
	case r.applied() < to:
		err = fmt.Errorf("application %s has applied the log only up to lsn %d; start the node once, so that it catches up", r.kind.Name, r.applied())
	}
	if err != nil {
		return b, false, err
	}
	return source.RegistryBlock(ctx, from, to)
}

// closeTimeout is how long the node waits until a failed application is closed. It may hold its
// locks for ever.
const closeTimeout = 5 * time.Second

// retire stops and closes an application, and records why. The caller holds apps.changing.
func (n *Node) retire(r running) {
	name := r.kind.Name
	r.applier.Stop(nil)
	f := failure{r.applier.Err(), r.dir, r.from, r.applier.Applied(), r.applier.Durable(), r.epochs, n.log.Status().Tail, true, false}
	if f.err == nil { // the host has not begun to play
		n.dispatcher.Remove(name)
		f.err = apps.ErrStopped
	}
	n.setApp(name, nil, &f)
	closed := make(chan error, 1)
	go func() { closed <- r.close() }()
	select {
	case err := <-closed:
		if err != nil {
			n.opts.Logger.Warn("cannot close an application", "app", name, "err", err)
		}
	case <-time.After(closeTimeout):
		n.opts.Logger.Warn("an application does not close", "app", name)
	}
}

// close closes an application that the host no longer plays, unless its Apply may still run.
func (r running) close() (err error) {
	if errors.Is(r.applier.Err(), apply.ErrHangs) {
		return nil
	}
	defer contain(r.kind, &err)
	return errors.Join(r.marker.close(), r.app.Close())
}

// closeApps closes the applications after the host has ended.
func (n *Node) closeApps() error {
	n.apps.changing.Lock()
	defer n.apps.changing.Unlock()
	open, _ := n.appsNow()
	var errs []error
	for name, r := range open {
		n.setApp(name, nil, nil)
		errs = append(errs, r.close())
	}
	return errors.Join(errs...)
}

// contain is deferred. It turns a panic of an application into a consensus.ErrCorrupt, because stores
// panic on damaged files. The panic of an essential application goes on, to guard.
func contain(kind apps.Kind, err *error) {
	if kind.Essential {
		return
	}
	if p := recover(); p != nil {
		*err = fmt.Errorf("%w: panic: %v", consensus.ErrCorrupt, p)
	}
}

// watchEssential returns the error with which an essential application stops, or nil when ctx ends.
// After a apply.Rollback, it prepares the application's return, and the caller opens the node again.
func (n *Node) watchEssential(ctx context.Context, r running) error {
	select {
	case <-r.applier.Done():
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil
	}
	back, ok := errors.AsType[*apply.Rollback](r.applier.Err())
	if !ok {
		return r.applier.Err()
	}
	n.opts.Logger.Warn("the application returns to the end of the recovered log", "app", r.kind.Name, "lsn", uint64(back.LSN))
	if n.opts.Home != "" {
		names, err := snapshot.After(n.opts.Home.SnapshotsDir(), back.LSN+1)
		if err = errors.Join(err, snapshot.SetAside(n.opts.Home.SnapshotsDir(), names)); err != nil {
			return err
		}
	}
	return cmp.Or(back.Store(), error(back))
}

// play runs the host until ctx ends or an essential application stops.
func (n *Node) play(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.dispatcher.Run(ctx) })
	for _, r := range *n.apps.pace.Load() {
		if r.kind.Essential {
			g.Go(func() error { return n.watchEssential(ctx, r) })
		}
	}
	return g.Wait()
}
