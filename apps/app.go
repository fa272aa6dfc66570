package apps

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// An App is the state machine of an application on one node. The node's dispatcher calls Apply and
// Advance from one goroutine; the other methods may be called concurrently with them.
type App interface {
	// Apply applies one batch and returns one result per command, for the command's proposer. A
	// refused command is not an error: it has a result, equal on every replica. An error means that
	// this replica cannot go on (its disk failed, its state differs), and the application stops for
	// good. After a crash the state holds the whole batch or none of it, or else a part that LastEntry
	// reports and the next Apply completes. Apply may keep the payloads, and must not change them.
	Apply(ctx context.Context, b Batch) (results []any, err error)

	// Advance says that the log was read up to and including lsn, and that it holds no entries of
	// this application after the last batch. Advance must be cheap: an application notes lsn and
	// stores it with its next write. An error is one of Apply.
	Advance(ctx context.Context, lsn consensus.LSN) error

	// Applied returns the LSN up to which the state holds the log, 0 for an empty state. After
	// Open, the dispatcher resumes after this LSN. It may be lower than in an earlier run, but never
	// below the Durable of that run.
	Applied() consensus.LSN

	// Durable returns the LSN up to which the state survives a power failure. The application no
	// longer needs the log below it.
	Durable() consensus.LSN

	// LastEntry returns the LSN of the last entry that Apply has got, and the log's digest there
	// (Entry.Digest). The dispatcher compares the digest with the log, and after a recovery it checks that
	// the log has no later entry of the application up to Applied. LSN 0 means that Apply has got none.
	// A state that holds a part of a batch returns the last entry of this part, above Applied.
	LastEntry() (consensus.LSN, consensus.Digest)

	// StateHash returns a hash of the state at Applied. Replicas have the same hash if
	// and only if they have the same history. The dispatcher calls StateHash after each batch, so it must
	// not read the whole state. Restore must compute it from the content of the snapshot, because
	// the members' signatures of the hash are the proof of that content.
	StateHash() (consensus.Digest, error)

	// Capture returns a snapshot of the state at Applied. The dispatcher does not call Apply or Advance
	// before Capture returns, so it must be quick. Apply goes on while the snapshot is written.
	Capture(ctx context.Context) (Snapshot, error)

	// Restore replaces the state by a snapshot that Snapshot.Write wrote, completely or not at all.
	// The dispatcher runs the application afterwards.
	Restore(ctx context.Context, r io.Reader) error

	Close() error
}

// A Snapshot is the state of an application at one moment.
type Snapshot interface {
	// Write writes the state with its position, and is called at most once.
	Write(ctx context.Context, w io.Writer) error
	// Release frees the snapshot's resources, whether it was written or not.
	Release()
}

// A HashHistory is an App that stores its past state hashes. For other applications the dispatcher keeps
// the most recent ones in memory.
type HashHistory interface {
	// StateHashAt returns the StateHash that the state had at lsn. Errors: consensus.ErrUnwritten if
	// lsn is not applied yet, consensus.ErrTrimmed if the state hash is no longer stored.
	StateHashAt(lsn consensus.LSN) (consensus.Digest, error)
}

// A Timed application needs the Clock. It stores Batch.Clock with the state of each batch. An
// application with the method Clock alone gets the same clock, but no ticks.
type Timed interface {
	// Clock returns the clock of the last batch that the state holds; the zero Clock for an empty
	// state.
	Clock() Clock
	// Deadline returns the next time on the Clock at which the application has something to do, such
	// as a lease to expire; false if there is none. The dispatcher appends ticks until then, more of them as
	// the deadline comes near. A tick is a batch without commands. The dispatcher calls Deadline after each
	// batch, so it must be quick. Too early a deadline costs only ticks.
	Deadline() (time.Duration, bool)
}

// A Worker is an App with work of its own, such as a pool that proposes batches.
type Worker interface {
	// Attach is called once, before the dispatcher reads the log for the application. It may wait for the
	// log, and may lower Applied. An error stops the application.
	Attach(ctx context.Context, log LogReader) error
	// Work runs after Attach until ctx ends. An error stops the application.
	Work(ctx context.Context, log Log) error
}

// A Finisher is a Worker with work that must end in order, such as a role that another node takes
// over. A node that stops cleanly calls Finish after its last client has left, while it still applies
// the log. Finish returns when ctx ends.
type Finisher interface {
	Finish(ctx context.Context)
}

// A PeerServer is an App whose replicas connect to each other (Env.Dial). ServePeer serves one
// connection until ctx ends, and need not close it. The other node has proved its node key, and may
// read the log. It may be an observer or a former member, and may send anything.
type PeerServer interface {
	ServePeer(ctx context.Context, conn net.Conn, from ed25519.PublicKey)
}

// A Batch is the unit of Apply: one entry, or for an Unbatched application all of its entries that
// were ordered together.
type Batch struct {
	Entries  []consensus.Entry // at least one
	Commands []Command         // in the order of the log; may be none
	Clock    Clock             // after the batch
	Rules    uint32            // the version that Apply must follow (Kind.Rules)
	// Meter pays for work that no command causes, such as expiry. Work that it refuses waits for the
	// next batch.
	Meter *Meter
	// Recovery is RecoveryAt the batch. When it grows, clients may have seen a history that the log has
	// abandoned (see RecoveryGap). A Timed application gets a tick right after each recovery.
	Recovery uint64
	// Costs has an element for each entry, which an Unbatched application fills in, because its commands
	// have no Meter. It is nil if nobody asks.
	Costs []Cost
}

// A Cost is what an entry has caused in an Unbatched application. It is equal on all replicas.
type Cost struct {
	// Work estimates the time of one processor core. The entry's author pays for it (package usage).
	Work time.Duration
	// Ineffective means that the batch would have had the same effect if the entry had no payload, whichever
	// other such entries lack theirs. A node may then drop the payload, although the application is
	// Essential, and a replay gives Apply the entry without it.
	Ineffective bool
}

// LSN returns the LSN of the last entry.
func (b Batch) LSN() consensus.LSN { return b.Entries[len(b.Entries)-1].LSN }

// A Command is one proposal, as the log has ordered it.
type Command struct {
	Entry   *consensus.Entry // holds the command, alone or with others
	Payload []byte           // as proposed
	Rules   uint32           // as in its Batch
	// Author is the name of the member that accepted the command and answers for it. It is empty
	// for an Unbatched application, and in a segment without authors (Spec.HasAuthors).
	Author string
	// Origin is the name of the observer from which Author has received the command; otherwise empty.
	Origin string
	// Client is the name of the client that has sent the command, in at most 80 bytes of printable ASCII. It
	// is only a claim of Author or Origin: a lying node can write any name. It is empty for a node's own
	// commands, outside the atomic commits of an Unbatched application, and unless access.NamesClients. A
	// machine of package memstate does not get it.
	Client string
	// ClientOrganisation is claimed like Client. It is empty unless the client belongs to another
	// organisation than the node that has accepted the command.
	ClientOrganisation string
	// Restricted is true if the administrators do not allow Author or Origin to administer the
	// application (access.NodeRights, or Policy). Apply must then refuse what only an administrator may do.
	Restricted bool
	// Policy says what Author and Origin may change. An application with Kind.DefaultPolicy must refuse
	// the rest. Others can ignore it, because they get no commands of a node without the right to write.
	Policy *access.Policy
	// Awaited is true if a proposer on this node waits for the result. Otherwise nobody reads the
	// result, and Apply may leave out its costly parts. Awaited differs from replica to replica, so
	// neither the state nor a refusal may depend on it.
	Awaited bool
	// Meter pays for the command. It is nil for an Unbatched application, which bounds its own work.
	Meter *Meter
	// Vote is nil unless the command is a part of an atomic transaction. Then Author and Origin are
	// set for an Unbatched application too.
	Vote Vote
}

// Payer returns whose quota the command uses in a segment with a spec: the organisations on its way from the client to
// the member, as in "bank-a at bank-b". A guest must not use its host's quota, which might never get the bytes back. Nor
// may it use its own organisation's, because a lying node can name any client or observer.
func (c Command) Payer(spec *consensus.Spec) string {
	var way []string
	if client, known := spec.Organisation(c.ClientOrganisation); known {
		way = append(way, client.Name)
	}
	if c.Origin != "" {
		way = append(way, cmp.Or(spec.OrganisationOf(c.Origin), "the observer "+c.Origin))
	}
	return strings.Join(slices.Compact(append(way, cmp.Or(spec.OrganisationOf(c.Author), "the members"))), " at ")
}

// Outcome is the position of a command in the log, and its result from Apply.
type Outcome struct {
	LSN    consensus.LSN
	Result any
}

// A Sized application counts the bytes of its state, and has a quota.
type Sized interface {
	// Size returns the bytes of the state at Applied. All replicas count the same.
	Size() int64
	// DefaultQuota returns the quota of a network that has not set QuotaParam. It is a part of the
	// application's rules.
	DefaultQuota() int64
}
