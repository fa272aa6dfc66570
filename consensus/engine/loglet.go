package engine

import (
	"context"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A Loglet orders a stretch of the log under one fixed configuration, together with the loglets of
// the other members (after Delos, OSDI '20 §3). Each engine implements it; logtest.Run tests this
// contract. All methods may be called concurrently. A blocked call returns the context's error when
// its context ends. After Close, Append and Tail return ErrClosed, and so do blocked calls.
//
// A loglet applies the items that its protocol orders to a Replica, which stores them as entries.
// Readers get the entries from the Store, whichever engine ordered them. Void records (duplicates,
// invalid Seals, records after the Seal) take no offset.
type Loglet interface {
	// Append orders r and returns its offset once r is durable at a quorum, below any valid Seal,
	// and readable on this node. The loglet keeps r.Payload, which must not change any more. For a
	// record that is already in the dedup window, Append returns its offset, or a DuplicateError if
	// it lies in an earlier segment.
	//
	// A Seal is appended like any other record. The first valid Seal in the loglet's order is its
	// last entry. Later records get ErrSealed. A Seal that does not satisfy ValidSeal at its turn
	// is void and gets ErrInvalid.
	//
	// After ErrSealed, ErrInvalid, ErrTooLarge, and ErrClosed or a context error without
	// ErrUnknownFate, r is not in the loglet and never will be. After any other error, usually
	// ErrUnknownFate, r may be in the loglet or may still get in. Appending it again is safe.
	Append(ctx context.Context, r consensus.Record) (consensus.Offset, error)

	// Tail returns the first unwritten offset. It never moves back. With Consistent, this node
	// holds all entries before it.
	Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error)

	// Status describes the loglet for people and dashboards. It never blocks on I/O.
	Status() consensus.LogletStatus

	// Close stops the loglet on this node, and returns after its last goroutine has ended. The
	// Store stays open.
	Close() error
}

// An Engine opens loglets of one kind.
type Engine interface {
	// Open opens the loglet of a segment on this node's store. It is called only for the last
	// stored segment. The context bounds the opening, not the loglet's life.
	// ErrNotMember if this node must not order in the segment.
	Open(ctx context.Context, store *store.Store, seg consensus.Segment) (Loglet, error)
	// Prepare does in advance what would slow down Open, such as connecting to the other members.
	// next has no base yet, and may never begin. Prepare may be called again for the same epoch.
	Prepare(ctx context.Context, store *store.Store, next consensus.Segment) error
	// Reach returns this node's connections to the nodes of an epoch that was prepared or opened:
	// one Link for each of Spec.Nodes, in that order. It does not block.
	Reach(seg consensus.Segment) []Link
}

// A Link is a node's connection to a member of an epoch.
type Link struct {
	Member  consensus.Member
	Address string // at which the epoch's other members dial this member
	// Up: messages of that epoch's engine can pass both ways. A node is always connected to itself.
	Up  bool
	Err string // why Up is false, if known
}

// An Attester is an Engine that can prove its order to nodes that do not trust this member. The
// engine's package verifies the proofs.
type Attester interface {
	// Attest returns a proof of the log up to and including an LSN of a segment, made of this
	// node's stored data. ErrUnwritten if the node did not order at that LSN or has not reached it.
	// ErrTrimmed if the node has dropped the data.
	Attest(store *store.Store, seg consensus.Segment, lsn consensus.LSN) ([]byte, error)
}

// A Pruner is an Engine that stores copies of the entries.
type Pruner interface {
	// Prune removes the copies of a segment's entries that the store has trimmed or shed
	// (Store.Shed), unless a member still needs them. It reports whether it has removed shed
	// entries. The segment's loglet may run, or may have ended. Calls do not overlap.
	Prune(ctx context.Context, store *store.Store, seg consensus.Segment) (shed bool, err error)
}

// A Hosted is an Engine whose segments another system keeps (Quorums.Hosted). These methods also work
// on a stopped node. Their errors name the backing store, and wrap no sentinel of this package but
// ErrNotMember.
type Hosted interface {
	Engine
	// Create is Prepare for a segment that a recovery begins: it tests the backing store, and creates
	// the segment there. The caller knows that the segment has not begun.
	Create(ctx context.Context, seg consensus.Segment) error
	// Check returns an error if the backing store is out of reach, refuses this node, has unsafe
	// settings, or lacks entries of the store, which may be nil. It then reads the segment's frames
	// for at most a minute, and returns how many are sound, of how many.
	Check(ctx context.Context, store *store.Store, seg consensus.Segment) (sound, frames uint64, err error)
	// Unapplied returns the items that the backing store has after the store's entries of a segment, up to a
	// fence. It fails if the backing store lacks entries of the store. A later page may fail too.
	Unapplied(ctx context.Context, store *store.Store, seg consensus.Segment) (Unapplied, error)
	// Fence keeps all members from writing further entries of a segment. placed is false if the
	// segment was fenced already. A backing store that has lost the segment gives an error. ErrNotMember
	// if this node is no member of the segment.
	Fence(ctx context.Context, seg consensus.Segment) (placed bool, err error)
	// Release deletes a segment that has ended from the backing store. The caller knows that enough
	// disks hold it.
	Release(ctx context.Context, seg consensus.Segment) error
}

// A Func is an Engine that consists of Open alone.
type Func func(ctx context.Context, store *store.Store, seg consensus.Segment) (Loglet, error)

// Open is Engine.Open.
func (f Func) Open(ctx context.Context, store *store.Store, seg consensus.Segment) (Loglet, error) {
	return f(ctx, store, seg)
}

// Prepare is Engine.Prepare.
func (Func) Prepare(context.Context, *store.Store, consensus.Segment) error { return nil }

// Reach is Engine.Reach. Every member counts as connected, because the engine needs no connections.
func (Func) Reach(seg consensus.Segment) []Link {
	links := make([]Link, len(seg.Spec.Nodes()))
	for i, m := range seg.Spec.Nodes() {
		links[i] = Link{Member: m, Address: m.PeerAddress, Up: true}
	}
	return links
}

// A Drainer is a Loglet whose peers need it for a while after the Seal.
type Drainer interface {
	// Drained returns a channel that is closed when all members have reported that they applied the
	// Seal.
	Drained() <-chan struct{}
}

// A Stopper is a Loglet that can stop by itself.
type Stopper interface {
	// Stopped returns the reason, or nil if the loglet runs or was closed. The node must stop too,
	// because its process would look alive and order nothing.
	Stopped() error
}
