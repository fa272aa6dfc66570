package engine

import (
	"context"

	"ledgerd/consensus"
)

// A Transport carries frames between the members of segments. The package that owns the connections
// implements it. It checks who the peer is before it delivers a frame, and need not look into the
// frame.
type Transport interface {
	// Join makes the node reachable as a member of the segment. From then on, the transport calls
	// deliver with the frames for this member. deliver never blocks, may be called concurrently,
	// and keeps the frame. An error means that nothing will be delivered.
	Join(seg consensus.Segment, self uint64, deliver func(frame []byte)) (Channel, error)
	// Mesh connects the node to the members of an epoch that it may join soon.
	Mesh(next consensus.Segment) error
	// Reach returns the connections to the members of an epoch that was joined or meshed, as
	// Engine.Reach does.
	Reach(seg consensus.Segment) []Link
}

// A Channel carries frames between this node and the other members of one epoch.
type Channel interface {
	// Send hands over a frame for a member. It never blocks, and keeps the frame; the caller must
	// not change it. Frames may be lost, doubled, delayed and reordered.
	Send(to uint64, frame []byte)
	// Close leaves the epoch. deliver is not called after Close has returned.
	Close() error
}

// A Fetcher brings entries of the log from the peers' log services.
type Fetcher interface {
	// Fetch returns entries of the log from an LSN on: at least one whole group, and all below end.
	// hint is a member that should have them; any other will do. The caller verifies the entries.
	Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error)
}
