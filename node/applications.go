package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// This file runs the applications. The spec of each segment lists the
// applications. So every node starts a new one at the same LSN, the base of the segment that added
// it. When a segment omits an application, the node deletes its state.

// applications has the state of the applications.
type applications struct {
	mu      sync.Mutex
	running map[string]running
	failed  map[string]failure // applications that could not be opened; the next start of the node tries again

	// pace has the applications that say how far this node is: the essential ones, or all in a
	// network without any. It is nil while they open.
	pace atomic.Pointer[[]running]
}

// A failure is the reason why an application could not be opened.
type failure struct {
	err  error
	from consensus.LSN // the first LSN of the application
	at   consensus.LSN // the log's tail when durable first saw the failure
}

type running struct {
	kind    view.AppKind
	app     view.App
	player  *view.Player
	from    consensus.LSN // the first LSN of the application
	dir     string
	handler func() http.Handler // of a view.Server; made at the first call
}

// applied returns the LSN up to which the application has applied the log. It does not block.
func (r running) applied() consensus.LSN {
	if r.player.Checked() {
		return r.player.Applied()
	}
	return r.app.Applied()
}

// App returns a running application and its player, or nil. Unless the application is essential,
// the node may close it at any time after the player has stopped.
func (n *Node) App(name string) (view.App, *view.Player) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	return n.apps.running[name].app, n.apps.running[name].player
}

// Players returns the players of the open applications, by ascending name.
func (n *Node) Players() []*view.Player { return n.host.Players() }

// followChain starts and ends applications when the last segment of the log changes, until ctx
// ends. It ends the node if this program cannot play the network's newest segment.
func (n *Node) followChain(ctx context.Context) error {
	for range wait.Ticks(ctx, 100*time.Millisecond) {
		chain := n.matchChain()
		if err := n.supports(chain); err != nil && (!n.mayPass(chain) || n.isNewest(ctx, chain)) {
			n.fail(err)
		}
	}
	return nil
}

// isNewest reports whether the network had no segment after the last of chain when it was called. It
// waits until this node has caught up, or has a later segment. Without a quorum it returns false.
func (n *Node) isNewest(ctx context.Context, chain []consensus.Segment) bool {
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	tail, err := n.log.Tail(asking, consensus.Consistent)
	for ; err == nil; err = wait.Sleep(ctx, 10*time.Millisecond) {
		caughtUp := n.log.Status().Tail >= tail
		if newest := len(n.log.Segments()) == len(chain); caughtUp || !newest {
			return newest
		}
	}
	return false
}

// matchChain starts and ends applications to match the last segment's list, and returns the chain.
// The failure of one does not affect the others. If this program cannot play the segment, matchChain
// changes nothing, unless the node mayPass it.
func (n *Node) matchChain() []consensus.Segment {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	chain := n.log.Segments()
	last := chain[len(chain)-1].Spec
	if n.supports(chain) != nil && !n.mayPass(chain) {
		return chain
	}
	defer n.setPace()
	for name, r := range n.apps.running {
		if _, stays := last.Apps[name]; stays && consensus.FirstOf(chain, name) == r.from {
			if r.dir != n.appDir(chain, name) {
				n.reopen(name, r)
			} else {
				n.rebuild(name, r)
			}
			continue
		}
		n.end(name, r)
		n.opts.Logger.Info("application removed", "app", name)
	}
	for name, f := range n.apps.failed {
		if !last.Plays(name) || consensus.FirstOf(chain, name) != f.from {
			delete(n.apps.failed, name)
		}
	}
	for name := range last.Apps {
		_, runs := n.apps.running[name]
		_, failed := n.apps.failed[name]
		if runs || failed {
			continue
		}
		n.start(name)
	}
	return chain
}

// setPace updates apps.pace. The caller holds apps.mu.
func (n *Node) setPace() {
	all := slices.Collect(maps.Values(n.apps.running))
	if slices.ContainsFunc(all, func(r running) bool { return r.kind.Essential }) {
		all = slices.DeleteFunc(all, func(r running) bool { return !r.kind.Essential })
	}
	n.apps.pace.Store(&all)
}

// start opens an application and adds it to the host. If that fails, start records the error. It
// ends the node for an essential application, or for a state of another version. The caller holds
// apps.mu.
func (n *Node) start(name string) {
	chain := n.log.Segments()
	last, from := chain[len(chain)-1].Spec, consensus.FirstOf(chain, name)
	if !last.Plays(name) {
		return // a new segment has just removed it
	}
	kind, unplayed := n.catalog.Plays(last, name) // followChain decides whether that ends the node
	err := unplayed
	if err == nil {
		err = n.open(kind, chain, from)
	}
	if err == nil {
		n.opts.Logger.Info("application", "app", name, "lsn", uint64(from))
		return
	}
	n.apps.failed[name] = failure{err: fmt.Errorf("application %s cannot be opened: %w", name, err), from: from}
	if unplayed == nil && (kind.Essential || errors.Is(err, consensus.ErrVersion)) {
		n.fail(n.apps.failed[name].err)
	} else {
		n.opts.Logger.Error("application cannot be opened", "app", name, "err", err)
	}
}

func (n *Node) open(kind view.AppKind, chain []consensus.Segment, from consensus.LSN) error {
	name, dir := kind.Name, n.appDir(chain, kind.Name)
	if err := n.adopt(chain, name, dir); err != nil {
		return err
	}
	app, err := n.openApp(kind, dir, n.registry)
	if err != nil {
		return err
	}
	server, serves := app.(view.Server)
	if _, listens := app.(view.Listener); serves != (kind.Path != "") || listens != (kind.Port != nil) {
		return errors.Join(errors.New("set AppKind.Path exactly for a view.Server, and AppKind.Port exactly for a view.Listener"), app.Close())
	}
	if app.Applied() < from-1 {
		if err := app.Advance(context.Background(), from-1); err != nil {
			return errors.Join(err, app.Close())
		}
	}
	player, err := n.host.Add(name, app, view.AppOptions{Unbatched: kind.Unbatched})
	if err != nil {
		return errors.Join(err, app.Close())
	}
	n.apps.running[name] = running{kind, app, player, from, dir, sync.OnceValue(func() http.Handler { return server.Handler(player) })}
	return nil
}

// openApp opens the state of an application, and makes it if there is none.
func (n *Node) openApp(kind view.AppKind, dir string, metrics prometheus.Registerer) (view.App, error) {
	if err := n.prepareDir(kind, dir); err != nil {
		return nil, err
	}
	env := view.AppEnv{
		FS: n.at.fs, Dir: filepath.Join(dir, "state"), Genesis: n.opts.Genesis.Text,
		Settings: n.opts.Config.Settings(kind.Name), Offline: n.stopped, Name: n.opts.Config.Node.Name,
		Params:   func(epoch consensus.Epoch) map[string]string { return view.Params(n.log.Segments(), kind.Name, epoch) },
		Registry: n.registryBlock,
		Status:   func() consensus.Status { return n.log.Status() },
		Segments: func() []consensus.Segment { return n.log.Segments() },
		Dial:     n.dialer(kind.Name),
		Service:  func(name string) any { return n.Service(name) },
		Fatal:    n.opts.Fatal, Metrics: metrics, Logger: n.opts.Logger.With("part", kind.Name),
	}
	if n.peers != nil {
		env.NodeKey = n.peers.publicKey()
	}
	return kind.Open(env)
}

// openAside opens a state that the node does not serve, with metrics of its own.
func (n *Node) openAside(name, dir string) (view.App, error) {
	kind, err := n.catalog.App(name)
	if err != nil {
		return nil, err
	}
	return n.openApp(kind, dir, prometheus.NewRegistry())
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

// registryBlock implements view.AppEnv.Registry. A network without a chain has no such blocks.
func (n *Node) registryBlock(ctx context.Context, from, to consensus.LSN) (b view.RegistryBlock, found bool, err error) {
	source, r, ok := essential[view.RegistrySource](n)
	switch {
	case !ok:
		return b, false, nil
	case !n.verifying:
		err = r.player.WaitApplied(ctx, to)
	case r.applied() < to:
		err = fmt.Errorf("application %s has applied the log only up to lsn %d; start the node once, so that it catches up", r.kind.Name, r.applied())
	}
	if err != nil {
		return b, false, err
	}
	return source.RegistryBlock(ctx, from, to)
}

// reopen starts an application again, because the administrators have skipped one of its records.
// The caller holds apps.mu.
func (n *Node) reopen(name string, r running) {
	n.host.Remove(name)
	delete(n.apps.running, name)
	if err := r.app.Close(); err != nil {
		n.opts.Logger.Warn("restart this node, so that the application can continue", "app", name, "err", err)
	}
	n.start(name)
}

// end stops an application and deletes its state. The caller holds apps.mu.
func (n *Node) end(name string, r running) {
	n.host.Remove(name)
	delete(n.apps.running, name)
	if err := errors.Join(r.app.Close(), n.at.fs.RemoveAll(r.dir)); err != nil {
		n.opts.Logger.Warn("files of a removed application remain", "app", name, "err", err)
	}
}

// rebuild deletes and replays the state of an application that has applied entries which a recovery
// has removed from the log. If the log is trimmed, the application stays stopped. The caller holds
// apps.mu.
func (n *Node) rebuild(name string, r running) {
	err := r.player.Err()
	if r.kind.Essential || !errors.Is(err, view.ErrLogBehind) && !errors.Is(err, consensus.ErrDiverged) || n.log.Trimmed() >= r.from {
		return
	}
	n.opts.Logger.Warn("the application has applied another log; rebuilding its state", "app", name, "err", err)
	n.end(name, r)
	n.start(name)
}

// closeApps closes the applications after the host has ended.
func (n *Node) closeApps() error {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	var errs []error
	for _, r := range n.apps.running {
		errs = append(errs, r.app.Close())
	}
	n.apps.running = nil
	return errors.Join(errs...)
}

// executed returns the last LSN that the applications of apps.pace have applied, without stopped
// ones. While they open, it is 0, so that this node does not become the leader. Engines call it
// often, so it must not block.
func (n *Node) executed() consensus.LSN {
	pace := n.apps.pace.Load()
	if pace == nil {
		return 0
	}
	least := consensus.LSN(math.MaxInt64)
	for _, r := range *pace {
		if r.kind.Essential || r.player.Err() == nil {
			least = min(least, r.applied())
		}
	}
	return least
}

// applied returns the last LSN that all applications of the last segment have applied. It is 0 if one
// of them is not open.
func (n *Node) applied() consensus.LSN {
	if n.apps.pace.Load() == nil {
		return 0
	}
	least, last := consensus.LSN(math.MaxInt64), lastSpec(n.log)
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for name := range last.Apps {
		r, runs := n.apps.running[name]
		if !runs {
			return 0
		}
		least = min(least, r.applied())
	}
	return least
}

// checked reports whether the host has compared the essential applications with the log. Before that,
// one of them may have to go back after a recovery.
func (n *Node) checked() bool {
	pace := n.apps.pace.Load()
	return pace != nil && !slices.ContainsFunc(*pace, func(r running) bool { return r.kind.Essential && !r.player.Checked() })
}

// durable returns the LSN up to which no application needs a log that ends before tail. A stopped
// application still needs the entries that it has not applied, up to log.hold of them.
func (n *Node) durable(tail consensus.LSN) consensus.LSN {
	hold := n.opts.Config.Log.Hold
	holds := func(lsn consensus.LSN) bool { return hold == 0 || uint64(tail-1) <= uint64(lsn)+hold }
	least, last := tail-1, lastSpec(n.log)
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for name := range last.Apps {
		r, runs := n.apps.running[name]
		f, failed := n.apps.failed[name]
		if failed && f.at == 0 {
			f.at = tail
			n.apps.failed[name] = f
		}
		switch {
		case runs && (r.player.Err() == nil || r.kind.Essential || holds(r.player.Durable())):
			least = min(least, r.player.Durable())
		case runs || failed && !holds(f.at):
		default: // nobody knows which entries it needs
			return 0
		}
	}
	return least
}

// stoppedApp returns the error of a stopped application, or nil.
func (n *Node) stoppedApp() error {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for _, f := range n.apps.failed {
		return f.err
	}
	for _, r := range n.apps.running {
		if err := r.player.Err(); err != nil {
			return err
		}
	}
	return nil
}

var errUnchecked = errors.New("the applications have not been compared with the log yet")

// fingerprint combines the fingerprints of all applications after lsn. A stopped application has
// the fingerprint of its last state. So replicas on which it has stopped at the same entry still
// agree, and the log can be reconfigured.
func (n *Node) fingerprint(lsn consensus.LSN) (all consensus.Digest, _ error) {
	if !n.checked() {
		return all, fmt.Errorf("%w: %w", errUnchecked, consensus.ErrUnwritten)
	}
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for _, f := range n.apps.failed {
		return consensus.Digest{}, f.err // the state of this application is unknown
	}
	names := make([]string, 0, len(n.apps.running))
	for name, r := range n.apps.running {
		if r.from <= lsn {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		p := n.apps.running[name].player
		at := lsn
		if p.Err() != nil {
			at = min(at, p.Applied())
		}
		digest, err := p.Fingerprint(at)
		if err != nil {
			return consensus.Digest{}, err
		}
		next := append(binary.BigEndian.AppendUint64(all[:], uint64(len(name))), name...)
		all = sha256.Sum256(append(next, digest[:]...))
	}
	return all, nil
}

// capture returns snapshots of all applications at one LSN, as view.Host.Capture does. The host is
// running.
func (n *Node) capture(ctx context.Context) (consensus.LSN, []view.Part, error) {
	if !n.checked() {
		return 0, nil, errUnchecked
	}
	for {
		chain := n.matchChain()
		if err := cmp.Or(n.supports(chain), n.stoppedApp()); err != nil {
			return 0, nil, err
		}
		lsn, parts, err := n.host.Capture(ctx)
		if err != nil || len(n.log.Segments()) == len(chain) {
			return lsn, parts, err
		}
		for _, part := range parts { // the new segment may have other applications
			part.Release()
		}
	}
}

// watchEssential returns the error with which an essential application stops, or nil when ctx ends.
// After a view.Rollback, it prepares the application's return, and the caller opens the node again.
func (n *Node) watchEssential(ctx context.Context, r running) error {
	select {
	case <-r.player.Done():
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil
	}
	back, ok := errors.AsType[*view.Rollback](r.player.Err())
	if !ok {
		return r.player.Err()
	}
	n.opts.Logger.Warn("the application returns to the end of the recovered log", "app", r.kind.Name, "lsn", uint64(back.LSN))
	if n.opts.Home != "" {
		names, err := snapshot.After(n.opts.Home.SnapshotsDir(), back.LSN+1)
		if err = errors.Join(err, n.setAside(names)); err != nil {
			return err
		}
	}
	return cmp.Or(back.Store(), error(back))
}

// play runs the host until ctx ends or an essential application stops.
func (n *Node) play(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.host.Run(ctx) })
	for _, r := range *n.apps.pace.Load() {
		if r.kind.Essential {
			g.Go(func() error { return n.watchEssential(ctx, r) })
		}
	}
	return g.Wait()
}
