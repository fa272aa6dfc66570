package node

import (
	"context"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/node/home"
)

// This file has the loglets of nodes that do not order: a stopped node, and a copy.

// sameEngine returns one engine under all names of the program's engines.
func (n *Node) sameEngine(eng engine.Func) map[string]engine.Engine {
	engines := make(map[string]engine.Engine)
	for _, name := range n.catalog.EngineNames() {
		engines[name] = eng
	}
	return engines
}

// idle is the loglet of a stopped node. It reads the store, and neither calls other members nor
// starts an election.
type idle struct {
	*store.Replica
	engine string
}

// openIdle is an engine.Engine.
func openIdle(_ context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	r, err := store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	return idle{r, seg.Spec.Engine}, nil
}

// Append implements engine.Loglet. A stopped node cannot append.
func (l idle) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	return 0, consensus.ErrClosed
}

// Tail implements engine.Loglet. It returns the tail of the store.
func (l idle) Tail(context.Context, consensus.Consistency) (consensus.Tail, error) {
	return l.Replica.Tail()
}

// Status implements engine.Loglet.
func (l idle) Status() consensus.LogletStatus {
	s := consensus.LogletStatus{Engine: l.engine, Epoch: l.Segment().Epoch, State: "offline"}
	if tail, err := l.Replica.Tail(); err == nil {
		s.Tail, s.Sealed = tail.Offset, tail.Sealed
	}
	return s
}

// Close implements engine.Loglet.
func (l idle) Close() error {
	l.Replica.Close()
	return nil
}

// frozen is the loglet of a copy, which is a node whose data are a restored log to look at. A copy has no
// listener for peers, no engine and no backup, so it cannot reach its network. Its log ends for good, and
// its applications stay at that entry. The loglet counts as ordering, so that the ports serve reads.
type frozen struct{ idle }

// openFrozen is an engine.Engine.
func openFrozen(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	l, err := openIdle(ctx, store, seg)
	if err != nil {
		return nil, err
	}
	return frozen{l.(idle)}, nil
}

// Append implements engine.Loglet.
func (frozen) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	return 0, fmt.Errorf("%w: %s", consensus.ErrRefused, home.CopyNotice)
}

// Status implements engine.Loglet.
func (f frozen) Status() consensus.LogletStatus {
	s := f.idle.Status()
	s.State, s.Warning = consensus.StateOrdering, home.CopyNotice
	return s
}
