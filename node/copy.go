package node

import (
	"context"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// A copy is a node whose data are a restored log to look at. It has no listener for peers, no engine and
// no backup, so it cannot reach its network. Its log ends for good, and its applications stay at that entry.

// copyMarker is the file in the directory of the data that makes the node a copy.
const copyMarker = "COPY"

// frozen is the loglet of a copy. It counts as ordering, so that the ports serve reads.
type frozen struct{ offline }

// openFrozen is a engine.Engine.
func openFrozen(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	l, err := openOffline(ctx, store, seg)
	if err != nil {
		return nil, err
	}
	return frozen{l.(offline)}, nil
}

const copyNotice = "this node is a copy from a backup, and accepts no writes"

// Append implements engine.Loglet.
func (frozen) Append(context.Context, consensus.Record) (consensus.Offset, error) {
	return 0, fmt.Errorf("%w: %s", consensus.ErrRefused, copyNotice)
}

// Status implements engine.Loglet.
func (f frozen) Status() consensus.LogletStatus {
	s := f.offline.Status()
	s.State, s.Warning = consensus.StateOrdering, copyNotice
	return s
}
