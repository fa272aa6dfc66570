package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/consensus/store"
	"ledgerd/node/peering"
	"ledgerd/node/retention"
	"ledgerd/node/snapshot"
	"ledgerd/node/statesync"
	"ledgerd/node/supervisor"
	"ledgerd/node/tiering"
)

// This file opens the lower parts of a node that does not run, for package offline.

// A Locked is the locked home of a stopped node. Its methods open single parts, which Close closes.
type Locked struct {
	Options Options // with their defaults
	n       *Node
}

// Lock locks the home of a stopped node. Errors: as of home.Home.Open.
func Lock(opts Options) (*Locked, error) {
	n := newNode(opts)
	err := n.lockHome()
	if err == nil {
		err = n.openFiles()
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	n.newSupervisor()
	return &Locked{n.opts, n}, nil
}

// OpenStore opens the store of the log, without an engine.
func (l *Locked) OpenStore(ctx context.Context) (*store.Store, error) {
	opts := l.Options.StoreOptions()
	opts.Logger, opts.OnFatal = l.Options.Logger.With("part", "log"), l.Options.Fatal
	st, err := store.Open(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	l.n.onClose(st.Close)
	return st, nil
}

// OpenApp opens the state of an application of the genesis, with apps.Env.Offline.
func (l *Locked) OpenApp(name string) (apps.App, error) {
	l.n.stopped = true
	states := l.n.apps.States()
	app, err := states.OpenAside(name, states.FirstDir(name))
	if err == nil {
		l.n.onClose(app.Close)
	}
	return app, err
}

// Connect returns the node's connection to the other nodes, which the first call opens. They cannot
// dial this node. The result is nil if the node has no peers.
func (l *Locked) Connect() (_ *peering.Peers, err error) {
	if l.n.peers == nil {
		err = l.n.openPeers(peering.AnyLoopback)
	}
	return l.n.peers, err
}

// Installer returns an installer for the home. It can ask the other nodes only if Connect came first.
func (l *Locked) Installer() *statesync.Installer { return l.n.installer() }

// Files returns the closed files of the home.
func (l *Locked) Files() *tiering.Files { return l.n.files }

// Close closes the open parts, and releases the home.
func (l *Locked) Close() error { return l.n.Close() }

// A Stopped is a node with an open log and open applications, but without an engine, peers or ports.
type Stopped struct {
	Log  *retention.Archive
	Apps *supervisor.Supervisor
	n    *Node
}

// OpenStopped locks the home of a stopped node, and opens its log and its applications. Errors: as of Open.
func OpenStopped(ctx context.Context, opts Options) (*Stopped, error) {
	n := newNode(opts)
	n.stopped = true
	err := errors.Join(opts.checkWithout(), n.place())
	if err == nil {
		n.newSupervisor()
		err = n.openStorage(ctx, n.sameEngine(openIdle))
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return &Stopped{n.archive.Load(), n.apps, n}, nil
}

// Apply applies the log to its end, and then calls do while the dispatcher still runs. After a crash,
// the applications are at different LSNs, and the log has the entries that they lack.
func (s *Stopped) Apply(ctx context.Context, do func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { defer stop(); return s.Apps.Apply(ctx) })
	err := s.n.catchUp(ctx)
	if err == nil {
		err = do(ctx)
	}
	stop()
	return cmp.Or(g.Wait(), err) // the dispatcher's error is the cause of the other
}

// MakeSnapshot is statesync.Make for this node. Call it within Apply.
func (s *Stopped) MakeSnapshot(ctx context.Context, out string, written func(bytes uint64)) (_ snapshot.Info, path string, _ error) {
	return statesync.Make(ctx, s.n.log, s.Apps, s.n.syncOptions(), out, written)
}

// Close closes the applications and the log, and releases the home.
func (s *Stopped) Close() error { return s.n.Close() }
