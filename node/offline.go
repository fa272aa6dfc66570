package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/node/home"
)

// openStopped opens the log and the applications of a stopped node. It starts no engine and calls
// no other node. The caller must close the node, also after an error.
func openStopped(ctx context.Context, opts Options) (*Node, error) {
	n := newNode(opts)
	n.stopped = true
	if err := errors.Join(opts.checkWithout(), n.place(ctx)); err != nil {
		return n, err
	}
	return n, n.openStorage(ctx, n.sameEngine(openOffline))
}

// sameEngine returns one engine under all names of the program's engines.
func (n *Node) sameEngine(eng engine.Func) map[string]engine.Engine {
	engines := make(map[string]engine.Engine)
	for _, name := range n.catalog.EngineNames() {
		engines[name] = eng
	}
	return engines
}

// A Stopped node is in the hands of a command, which holds the lock of its home.
type Stopped struct {
	App apps.App
	n   *Node
}

// Unused returns a home.ErrExists if the log has entries.
func (s Stopped) Unused(ctx context.Context) error { return s.n.unusedLog(ctx) }

// SetGenesis makes the home that of another network with the same members, as if Prepare had made
// it. It deletes the log, which must be Unused. After an error or a crash it can be repeated.
func (s Stopped) SetGenesis(ctx context.Context, text []byte) error {
	g, err := network.Parse(text)
	if err != nil {
		return err
	}
	h := s.n.opts.Home
	if err := os.RemoveAll(h.LogDir()); err != nil {
		return err
	}
	if err := Prepare(ctx, s.n.opts.Program, h, g); err != nil && !errors.Is(err, consensus.ErrNotMember) { // an observer
		return err
	}
	return home.WriteFile(h.Genesis(), g.Text, 0o644)
}

// WithApp calls use with the state of an essential application of a stopped node. It does not open
// the log. Errors: as of Open and of use.
func WithApp(ctx context.Context, opts Options, name string, use func(Stopped) error) (err error) {
	defer disk.Guard(&err)
	n := newNode(opts)
	n.stopped = true
	defer func() { err = errors.Join(err, n.Close()) }()
	if !opts.Genesis.Spec().Runs(name) {
		return fmt.Errorf("%w: the genesis does not have application %s", consensus.ErrInvalid, name)
	}
	if _, err := n.catalog.Runs(opts.Genesis.Spec(), name); err != nil {
		return err
	}
	if err := n.place(ctx); err != nil {
		return err
	}
	app, err := n.openAside(name, n.firstDir(name))
	if err != nil {
		return err
	}
	n.onClose(app.Close)
	return use(Stopped{app, n})
}

// playStopped plays the log of a stopped node to its end, and then calls do. After a crash, the
// applications are at different LSNs, and the log has the entries that they lack.
func (n *Node) playStopped(ctx context.Context, do func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { defer stop(); return n.play(ctx) })
	err := n.catchUp(ctx)
	if err == nil {
		err = do(ctx)
	}
	stop()
	return cmp.Or(g.Wait(), err) // the host's error is the cause of the other
}

// offline is the loglet of a stopped node. It reads the store, and neither calls other members nor
// starts an election.
type offline struct {
	*store.Replica
	engine string
}

// openOffline is a engine.Engine.
func openOffline(_ context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	r, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	return offline{r, seg.Spec.Engine}, nil
}

// Append implements engine.Loglet. A stopped node cannot append.
func (o offline) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	return 0, consensus.ErrClosed
}

// Tail implements engine.Loglet. It returns the tail of the store.
func (o offline) Tail(context.Context, consensus.Consistency) (consensus.Tail, error) {
	return o.Replica.Tail()
}

// Status implements engine.Loglet.
func (o offline) Status() consensus.LogletStatus {
	s := consensus.LogletStatus{Engine: o.engine, Epoch: o.Segment().Epoch, State: "offline"}
	if tail, err := o.Replica.Tail(); err == nil {
		s.Tail, s.Sealed = tail.Offset, tail.Sealed
	}
	return s
}

// Close implements engine.Loglet.
func (o offline) Close() error {
	o.Replica.Close()
	return nil
}
