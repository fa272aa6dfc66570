package engine

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A Kind is an engine as a program knows it: what the engine tolerates and needs, and how it
// is opened on a node. Each engine's package declares its own, and a program has a list of them.
type Kind struct {
	Name       string               // by which a Spec calls the engine
	Faults     consensus.FaultModel // that the engine tolerates
	SingleNode bool                 // one node orders alone: a segment has one member, or none
	Votes      bool                 // members need a ConsensusKey
	Params     []string             // that a Spec may set for the engine; their values are for Validate to check

	// New returns the engine on a node. If it is an io.Closer, it is closed after the log.
	New func(Env) (Engine, error)
	// Validate returns everything that keeps the engine from ordering a segment with that spec,
	// joined, each an ErrInvalid. nil: the fields above say all that the engine needs.
	Validate func(consensus.Spec) error
	// Quorums returns the Quorums that a spec's parameters and nodes call for, or an ErrInvalid.
	// nil: always the zero Quorums.
	Quorums func(consensus.Spec) (consensus.Quorums, error)
	// Describe says what a segment with a valid spec needs and survives. nil: Spec.Guarantees.
	Describe func(consensus.Spec) consensus.Guarantees
	// Verify returns an ErrInvalid unless the proof (Attester) shows that a quorum of the segment's
	// members ordered a log with that digest at that LSN. nil: the engine has no proofs.
	Verify func(seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest, proof []byte) error

	// Addresses is how many addresses of its own a member's engine needs beside PeerAddress. They
	// are the engine's data of the member (Member.EngineData).
	Addresses int
	// EncodeAddresses returns the data that hold these addresses. nil if Addresses is 0.
	EncodeAddresses func(addresses []string) string
	// DecodeAddresses returns the addresses in a member's data, or what is wrong with the data. nil
	// if Addresses is 0.
	DecodeAddresses func(data string) ([]string, error)

	// Unapplied returns what the engine of a stopped member has promised and not applied. nil: the
	// engine promises nothing before it applies it.
	Unapplied func(*store.Store, consensus.Segment) (Unapplied, error)
	// MissingBefore returns the end of the gap in a stopped member's log. The member must fetch the
	// entries below it before it can rejoin the segment. ok is false if there is no gap. nil: a
	// member that has missed entries cannot rejoin from a snapshot.
	MissingBefore func(*store.Store, consensus.Segment) (before consensus.LSN, ok bool, err error)

	// Serve starts a log server's part in a segment, whose base need not be known. The data lie in
	// store.EngineArea(area). The caller uses one area for one segment, with this disk for ever. Of
	// env, Serve uses NodeKey, Now, Transport and Registerer. nil: the engine has no log servers.
	Serve func(env Env, store *store.Store, area consensus.Epoch, seg consensus.Segment) (LogServer, error)
	// Export writes what a log server or a stopped member has accepted after the engine's position
	// after (Position.Applied). nil: a single member's Unapplied is all that a recovery needs.
	Export func(area *store.EngineArea, seg consensus.Segment, after uint64, to io.Writer) error
	// Import merges the output of Export into the area of a stopped member, whose Unapplied then
	// includes it. ErrInvalid if the data is damaged, or belongs to another segment.
	Import func(store *store.Store, seg consensus.Segment, from io.Reader) error
}

// A LogServer is a log server's part in one segment. Its methods may be called concurrently.
type LogServer interface {
	Stopper
	// Status describes the server. It never blocks on I/O.
	Status() ServerStatus
	// Close stops the server, and keeps its data.
	Close() error
	// Remove stops the server, and deletes its data. It must never serve the segment again.
	Remove() error
}

// ServerStatus is the state of a log server in one segment.
type ServerStatus struct {
	Leader uint64 // id of the member that leads; 0: none is heard
	Slots  uint64 // number of slots that the server stores, because too few members hold them
	Bytes  uint64 // of the values in these slots
}

// An Env is what a node offers an engine that is opened on it.
type Env struct {
	NodeKey      ed25519.PrivateKey   // nil for an engine that orders alone
	ConsensusKey ed25519.PrivateKey   // nil unless the engine votes
	Dir          string               // directory for files of the engine's own, which makes it
	Listen       []string             // addresses to listen on; nil: those in the members' data
	Now          func() time.Time     // the node's wall clock
	Applied      func() consensus.LSN // up to where the applications have applied the log
	Transport    Transport            // nil for an engine that orders alone
	Fetcher      Fetcher              // nil for an engine that orders alone
	Logger       *slog.Logger
	Registerer   prometheus.Registerer

	// Interval returns the time that an application wants between two of its groups now (apply.BatchInterval);
	// 0: none. An engine may ignore it. It does not block, and may be nil.
	Interval func(app string) time.Duration
	// Login returns the node's credentials for another system at an address, or the zero Login. They are
	// bound to the address, so that no request can send them elsewhere. ErrNoLogin if the node has
	// credentials only for other addresses. nil: the node has none.
	Login func(address string) (Login, error)
	// CatchUp waits until the node's store has every entry that was acknowledged before. It may be nil.
	CatchUp func(context.Context) error
	// BackedUp returns the LSN up to which the node's backup can restore the log, or 0. The backup counts
	// as a further copy of these entries. It does not block, and may be nil.
	BackedUp func() consensus.LSN
	// TightClock reports whether an application of a segment needs the log's time within two seconds
	// of the honest members' clocks. nil: none does.
	TightClock func(consensus.Spec) bool
}

// A Login is how a node proves itself to another system.
type Login struct {
	User, Password string      // "": none; for a bucket, the access key and the secret key
	TLS            *tls.Config // nil: none, unless the address asks for it
	// Credentials replaces User and Password for a bucket. It names a source of keys that may be
	// temporary: "environment", "profile" or "role" (docs/hosts.md).
	Credentials string
}

// Unapplied is what a stopped member's engine has promised but not applied. It may be committed.
// Term and Index identify the last promise. They tell which of two members has the longer log
// (Raft thesis §3.6.1).
type Unapplied struct {
	Items   []store.Item // as they would be applied
	Indexes []uint64     // Batch.Applied of each item
	Term    uint64
	Index   uint64
	// Rest returns the items after these; nil if there are none. It may be called after Items were
	// applied.
	Rest func() (Unapplied, error)
	// Unplaced: the engine holds items, but cannot tell which of them follow the node's log.
	Unplaced bool
	// End comes with an error of Hosted.Unapplied, if the backing store has deleted the items that follow the node's
	// log. The backing store has had at least the entries before this LSN, and none of them is a Seal.
	End consensus.LSN
}

// Batch returns the batch that applies the items up to one of them, and the rest of its group.
func (u Unapplied) Batch(item int) store.Batch {
	end := item + 1
	for u.Items[end-1].More {
		end++
	}
	return store.Batch{Applied: u.Indexes[item], Items: u.Items[:end], Sync: true, Observed: true}
}

// Guarantees returns the engine's words for a valid spec.
func (k Kind) Guarantees(s consensus.Spec) consensus.Guarantees {
	if k.Describe != nil {
		return k.Describe(s)
	}
	return s.Guarantees()
}
