package node

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node/specs"
)

// This file runs the applications beside the ledger. The spec of each segment lists the
// applications. So every node starts a new one at the same LSN, the base of the segment that added
// it. When a segment omits an application, the node deletes its state.

// applications has the state of the applications beside the ledger.
type applications struct {
	mu      sync.Mutex
	running map[string]running
	failed  map[string]failure // applications that could not be opened; the next start of the node tries again
}

// A failure is the reason why an application could not be opened.
type failure struct {
	err error
	at  consensus.LSN // the ledger's at that time
}

type running struct {
	app    view.App
	player *view.Player
	from   consensus.LSN // the first LSN of the application
	dir    string
}

// followChain starts and ends applications when the last segment of the log changes, until ctx
// ends.
func (n *Node) followChain(ctx context.Context) error {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			n.matchChain()
		case <-ctx.Done():
			return nil
		}
	}
}

// matchChain starts and ends applications so that those of the last segment run. The failure of one
// does not affect the node or the others.
func (n *Node) matchChain() {
	chain := n.log.Segments()
	last := chain[len(chain)-1].Spec
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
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
	for name := range n.apps.failed {
		if _, stays := last.Apps[name]; !stays {
			delete(n.apps.failed, name)
		}
	}
	for name := range last.Apps {
		_, runs := n.apps.running[name]
		_, failed := n.apps.failed[name]
		if runs || failed || name == ledger.App {
			continue
		}
		n.start(name, consensus.FirstOf(chain, name))
	}
}

// start opens an application and adds it to the host. If that fails, start records the error. The
// caller holds apps.mu.
func (n *Node) start(name string, from consensus.LSN) {
	if err := n.open(name, from); err != nil {
		n.apps.failed[name] = failure{fmt.Errorf("application %s cannot be opened: %w", name, err), n.ledger.Applied()}
		n.opts.Logger.Error("application cannot be opened", "app", name, "err", err)
		return
	}
	n.opts.Logger.Info("application", "app", name, "lsn", uint64(from))
}

func (n *Node) open(name string, from consensus.LSN) error {
	chain := n.log.Segments()
	dir := n.appDir(chain, name)
	if err := n.adopt(chain, name, dir); err != nil {
		return err
	}
	app, err := n.openApp(name, dir)
	if err != nil {
		return err
	}
	if app.Applied() < from-1 {
		if err := app.Advance(context.Background(), from-1); err != nil {
			return errors.Join(err, app.Close())
		}
	}
	player, err := n.host.Add(name, app, view.AppOptions{})
	if err != nil {
		return errors.Join(err, app.Close())
	}
	n.apps.running[name] = running{app, player, from, dir}
	return nil
}

// openApp opens the state of an application beside the ledger. It makes the directory if there is
// none.
func (n *Node) openApp(name, dir string) (view.App, error) {
	if _, err := specs.App(name); err != nil {
		return nil, err
	}
	if err := n.at.fs.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return nil, err
	}
	site := view.AppEnv{
		FS: n.at.fs, Dir: dir, Name: n.opts.Config.Node.Name,
		Params:   func(epoch consensus.Epoch) map[string]string { return view.Params(n.log.Segments(), name, epoch) },
		Registry: n.registryBlock,
		Status:   func() consensus.Status { return n.log.Status() },
		Segments: func() []consensus.Segment { return n.log.Segments() },
		Fatal:    n.opts.Fatal, Metrics: n.registry, Logger: n.opts.Logger.With("part", name),
	}
	if n.peers != nil {
		site.NodeKey = n.peers.publicKey()
	}
	kinds := n.appKinds()
	return kinds[slices.IndexFunc(kinds, func(k view.AppKind) bool { return k.Name == name })].Open(site)
}

// registryBlock implements view.AppEnv.Registry.
func (n *Node) registryBlock(ctx context.Context, from, to consensus.LSN) (b view.RegistryBlock, found bool, err error) {
	if !n.verifying {
		if err := n.ledger.WaitApplied(ctx, to); err != nil {
			return b, false, err
		}
	} else if applied := n.ledger.Applied(); applied < to {
		return b, false, fmt.Errorf("the ledger has applied the log only up to lsn %d; start the node once, so that it catches up", applied)
	}
	return n.ledger.RegistryBlock(ctx, from, to)
}

// appKinds returns the applications of this program with the settings of this node.
func (n *Node) appKinds() []view.AppKind {
	c := *n.opts.Config
	for _, file := range []*string{&c.KV.Cert, &c.KV.Key, &c.KV.ClientCA, &c.ZooKeeper.Cert, &c.ZooKeeper.Key, &c.ZooKeeper.ClientCA} {
		*file = n.inHome(*file)
	}
	return specs.Apps(&c)
}

// reopen starts an application again, because the administrators have skipped one of its records.
// The caller holds apps.mu.
func (n *Node) reopen(name string, r running) {
	n.host.Remove(name)
	delete(n.apps.running, name)
	if err := r.app.Close(); err != nil {
		n.opts.Logger.Warn("restart this node, so that the application can continue", "app", name, "err", err)
	}
	n.start(name, r.from)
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
	if !errors.Is(err, view.ErrLogBehind) && !errors.Is(err, consensus.ErrDiverged) || n.log.Trimmed() >= r.from {
		return
	}
	n.opts.Logger.Warn("the application has applied another log; rebuilding its state", "app", name, "err", err)
	n.end(name, r)
	n.start(name, r.from)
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

// least returns the minimum of the LSN of and the LSNs of the other applications of the last
// segment. It returns 0 if one of them has not started.
func (n *Node) least(of consensus.LSN, other func(*view.Player) consensus.LSN) consensus.LSN {
	chain := n.log.Segments()
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for name := range chain[len(chain)-1].Spec.Apps {
		if name == ledger.App {
			continue
		}
		r, runs := n.apps.running[name]
		if !runs {
			return 0
		}
		of = min(of, other(r.player))
	}
	return of
}

// durable returns the LSN up to which no application needs the log any more. A stopped application
// still needs the entries that it has not applied.
func (n *Node) durable() consensus.LSN {
	of := n.ledger.Durable()
	chain := n.log.Segments()
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	for name := range chain[len(chain)-1].Spec.Apps {
		r, runs := n.apps.running[name]
		f, failed := n.apps.failed[name]
		switch {
		case name == ledger.App:
		case runs && (r.player.Err() == nil || n.holds(r.player.Durable())):
			of = min(of, r.player.Durable())
		case runs || failed && !n.holds(f.at):
		default: // nobody knows which entries it needs
			return 0
		}
	}
	return of
}

// holds reports whether the log keeps the entries after lsn for a stopped application (log.hold).
func (n *Node) holds(lsn consensus.LSN) bool {
	hold := n.opts.Config.Log.Hold
	return hold == 0 || uint64(n.ledger.Applied()) <= uint64(lsn)+hold
}

// stoppedApp returns the error of a stopped application beside the ledger, or nil.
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

// fingerprint combines the fingerprints of all applications after lsn. If there is only the ledger,
// it is the ledger's. A stopped application has the fingerprint of its last state. So replicas on
// which it has stopped at the same entry still agree, and the log can be reconfigured.
func (n *Node) fingerprint(lsn consensus.LSN) (consensus.Digest, error) {
	all, err := n.ledger.Fingerprint(lsn)
	if err != nil {
		return all, err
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
	if !n.ledger.Attached() {
		return 0, nil, errors.New("the ledger has not been compared with the log yet")
	}
	if err := n.stoppedApp(); err != nil {
		return 0, nil, err
	}
	return n.host.Capture(ctx)
}
