package node

import (
	"cmp"
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// openStopped opens the log and the applications of a stopped node. It starts no engine and calls
// no other node. The caller must close the node, also after an error.
func openStopped(ctx context.Context, opts Options) (*Node, error) {
	opts.ensureDefaults()
	n := newNode(opts)
	n.stopped = true
	engines := make(map[string]consensus.Engine)
	for _, name := range specs.Engines() {
		engines[name] = consensus.EngineFunc(openOffline)
	}
	if opts.Genesis.Ledger.Imported {
		return n, fmt.Errorf("%s: %w", opts.Home, errImported)
	}
	if err := n.place(ctx); err != nil {
		return n, err
	}
	return n, n.openStorage(ctx, engines)
}

// playStopped plays the log of a stopped node to its end, and then calls do. After a crash, the
// applications are at different LSNs, and the log has the entries that they lack.
func (n *Node) playStopped(ctx context.Context, do func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { defer stop(); return n.host.Run(ctx) })
	g.Go(func() (err error) {
		defer stop()
		defer guard(&err)
		return n.ledger.Play(ctx, n.host, n.log)
	})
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
	*consensus.Replica
	engine string
}

// openOffline is a consensus.Engine.
func openOffline(_ context.Context, store *consensus.Store, seg consensus.Segment) (consensus.Loglet, error) {
	r, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	return offline{r, seg.Spec.Engine}, nil
}

// Append implements consensus.Loglet. A stopped node cannot append.
func (o offline) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	return 0, consensus.ErrClosed
}

// Tail implements consensus.Loglet. It returns the tail of the store.
func (o offline) Tail(context.Context, consensus.Consistency) (consensus.Tail, error) {
	return o.Replica.Tail()
}

// Status implements consensus.Loglet.
func (o offline) Status() consensus.LogletStatus {
	s := consensus.LogletStatus{Engine: o.engine, Epoch: o.Segment().Epoch, State: "offline"}
	if tail, err := o.Replica.Tail(); err == nil {
		s.Tail, s.Sealed = tail.Offset, tail.Sealed
	}
	return s
}

// Close implements consensus.Loglet.
func (o offline) Close() error {
	o.Replica.Close()
	return nil
}
