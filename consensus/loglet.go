package consensus

import "context"

// Consistency says which appends a Tail must reflect.
type Consistency int

const (
	// Fast returns what this node holds, without asking others: a lower bound of the tail.
	Fast Consistency = iota
	// Consistent asks the engine's quorum. The tail lies after every append that was acknowledged
	// on any node before the call.
	Consistent
)

// A Tail is the first unwritten offset of a loglet. Once it is Sealed, the offset never changes
// again (invariant 6).
type Tail struct {
	Offset Offset
	Sealed bool
}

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
	// last entry. Later records get ErrSealed. A Seal that does not satisfy validSeal at its turn
	// is void and gets ErrInvalid.
	//
	// After ErrSealed, ErrInvalid, ErrTooLarge, and ErrClosed or a context error without
	// ErrUnknownFate, r is not in the loglet and never will be. After any other error, usually
	// ErrUnknownFate, r may be in the loglet or may still get in. Appending it again is safe.
	Append(ctx context.Context, r Record) (Offset, error)

	// Tail returns the first unwritten offset. It never moves back. With Consistent, this node
	// holds all entries before it.
	Tail(ctx context.Context, c Consistency) (Tail, error)

	// Status describes the loglet for people and dashboards. It never blocks on I/O.
	Status() LogletStatus

	// Close stops the loglet on this node, and returns after its last goroutine has ended. The
	// Store stays open.
	Close() error
}

// LogletStatus is a loglet's state on this node.
type LogletStatus struct {
	Engine string
	Epoch  Epoch
	State  string // a state listed below, or the engine's own
	Tail   Offset
	Sealed bool

	Leads  bool   // this node proposes what is ordered next
	Leader uint64 // id of the member that does, as far as this node knows; 0: unknown, or this node has no members
	// Awaits is the first LSN that this node still receives from the engine, if its State is
	// StateTrimmed: a snapshot to go on from must end before it. 0: any later snapshot will do.
	Awaits LSN
	// Keep is the first entry that this node must keep, with its payload, because too few members
	// have it yet. 0: any entry may go. Other nodes are not told.
	Keep    LSN
	Members []MemberStatus // in the order of Spec.Nodes; empty if this node orders alone, or observes

	// Texts for people.
	Problem string            // why the loglet does not order, or does not follow; "": nothing is known
	Warning string            // what an operator should look into, such as evidence that a member lies
	Detail  map[string]string // whatever else the engine tells, such as its term and the lengths of its queues
}

// MemberStatus is what a node knows of a member or log server of its segment.
type MemberStatus struct {
	ID      uint64
	State   string // MemberPresent, …
	Applied uint64 // the member's position, as the engine counts it
	Detail  string // for people: whatever else the engine knows of the member
}

// States of a member.
const (
	MemberPresent = "present"
	MemberHangs   = "disk hangs" // present, and cannot write
	MemberMissing = "missing"    // not heard of
	MemberUnknown = "unknown"    // this node does not hear of the member; the leader does
)

// States of a loglet that all engines share.
const (
	StateOrdering  = "ordering"
	StateElecting  = "electing"  // no leader or quorum is known; at most 2 s after a partition
	StateFollowing = "following" // this node observes; Leader is 0 unless it reaches a member that orders
	StateJoining   = "joining"   // the new disk waits for the other members to admit it
	StateTrimmed   = "trimmed"   // the others trimmed the next entry: this node needs a snapshot
	StateOutdated  = "outdated"  // others have a later segment; how this one ended is not known yet
	StateSealed    = "sealed"
	StateFailed    = "failed"
	StateClosed    = "closed"
)

// A Role is a node's role in a segment.
type Role int

const (
	// Orders: the node runs the segment's engine.
	Orders Role = iota
	// Observes: the node follows the members' log, and sends them its appends.
	Observes
)

func (r Role) String() string { return [...]string{"orders", "observes"}[r] }

// Status is the log's state on this node.
type Status struct {
	NetworkID NetworkID
	Version   string // of the node's program, for people
	Epoch     Epoch  // of the last segment of the chain
	Base      LSN    // of that segment
	Engine    string
	Tail      LSN // first unwritten LSN on this node
	Applied   LSN // the last LSN that all applications of this node have applied
	Trimmed   LSN
	Loglet    LogletStatus
	// Started: this node knows that the members of the last segment have begun to order.
	Started bool
	// Role of this node in the last segment: "orders" or "observes".
	Role string
	// Prepared are the identities of the requested epochs that this node has prepared for.
	Prepared []Digest
	// Dissent maps the members that claim another history than this node's to the LSN of their last
	// claim.
	Dissent map[uint64]LSN
	// Cuts are the cut links between the nodes of the last segment, as far as this node knows.
	Cuts []CutLink
	// Notice says why this node observes a segment that names it as a member; empty otherwise.
	Notice string
	// Problem says why the last segment's engine is not running, or why its members do not begin to
	// order; empty otherwise.
	Problem string
	// Health is zero, except in the answer of another node.
	Health Health
}

// A CutLink says that one node of a segment gets no answer from another node on their direct
// connection. The fields are ids of members or log servers.
type CutLink struct {
	From, To uint64
	Relay    uint64 // carries the frames instead; 0: no node does, perhaps because To is down
}

// An Engine opens loglets of one kind.
type Engine interface {
	// Open opens the loglet of a segment on this node's store. It is called only for the last
	// segment of the stored chain. The context bounds the opening, not the loglet's life.
	// ErrNotMember if this node must not order in the segment.
	Open(ctx context.Context, store *Store, seg Segment) (Loglet, error)
	// Prepare does in advance what would slow down Open, such as connecting to the other members.
	// next has no base yet, and may never begin. Prepare may be called again for the same epoch.
	Prepare(ctx context.Context, store *Store, next Segment) error
	// Reach returns this node's connections to the nodes of an epoch that was prepared or opened:
	// one Link for each of Spec.Nodes, in that order. It does not block.
	Reach(seg Segment) []Link
}

// A Link is a node's connection to a member of an epoch.
type Link struct {
	Member  Member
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
	Attest(store *Store, seg Segment, lsn LSN) ([]byte, error)
}

// A Pruner is an Engine that stores copies of the entries.
type Pruner interface {
	// Prune removes the copies of a segment's entries that the store has trimmed or shed
	// (Store.Shed), unless a member still needs them. It reports whether it has removed shed
	// entries. The segment's loglet may run, or may have ended. Calls do not overlap.
	Prune(ctx context.Context, store *Store, seg Segment) (shed bool, err error)
}

// A HostedEngine is an Engine whose segments another system keeps (Quorums.Hosted). These methods also
// work on a stopped node. Their errors name the host, and wrap no sentinel of this package but ErrNotMember.
type HostedEngine interface {
	Engine
	// Create is Prepare for a segment that a recovery begins: it tests the host, and creates the segment
	// there. The caller knows that the segment has not begun.
	Create(ctx context.Context, seg Segment) error
	// Check returns an error if the host is out of reach, refuses this node, has unsafe settings, or lacks
	// entries of the store, which may be nil. It then reads the segment's frames for at most a minute,
	// and returns how many are sound, of how many.
	Check(ctx context.Context, store *Store, seg Segment) (sound, frames uint64, err error)
	// Unapplied returns the items that the host has after the store's entries of a segment, up to a
	// fence. It fails if the host lacks entries of the store. A later page may fail too.
	Unapplied(ctx context.Context, store *Store, seg Segment) (Unapplied, error)
	// Fence keeps all members from writing further entries of a segment. placed is false if the segment
	// was fenced already, or the host has lost it. ErrNotMember if this node is no member of the segment.
	Fence(ctx context.Context, seg Segment) (placed bool, err error)
	// Release deletes a segment that has ended from the host. The caller knows that enough disks hold it.
	Release(ctx context.Context, seg Segment) error
}

// An EngineFunc is an Engine that consists of Open alone.
type EngineFunc func(ctx context.Context, store *Store, seg Segment) (Loglet, error)

// Open is Engine.Open.
func (f EngineFunc) Open(ctx context.Context, store *Store, seg Segment) (Loglet, error) {
	return f(ctx, store, seg)
}

// Prepare is Engine.Prepare.
func (EngineFunc) Prepare(context.Context, *Store, Segment) error { return nil }

// Reach is Engine.Reach. Every member counts as connected, because the engine needs no connections.
func (EngineFunc) Reach(seg Segment) []Link {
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
