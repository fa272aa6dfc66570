package apply

import (
	"context"
	"errors"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// A Prefetcher is an App that can prepare for entries before their turn (recover signatures, warm
// caches). Prefetch gets the application's entries of one group. It is called in the order of the log
// by one goroutine, ahead of Apply and concurrently with it. It must not change the state.
type Prefetcher interface {
	Prefetch(entries []consensus.Entry)
}

// A BatchInterval application has a high fixed cost for each group, and wants larger groups under load.
type BatchInterval interface {
	// Interval returns the time that should pass between two groups with records of the application.
	// It is 0 while the application is idle or has one proposer at a time, because a delay would then
	// gather nothing. The leader of several members lets records wait that long, up to consensus.MaxInterval.
	// Interval is advice from this replica alone, and must not block. It is called often, also after Close.
	Interval() time.Duration
}

// An ExternalServer is an App that serves its clients through another program, which may fail while Apply
// goes on. Trouble returns why that program does not run, or nil, and does not block. The node then
// reports the application as stopped, and not ready.
type ExternalServer interface {
	Trouble() error
}

// ErrRebuild is wrapped by a Trouble that only a new state can end. If the node has a snapshot of its own or the
// whole log, it then stops the application and rebuilds its state. Otherwise the application goes on.
var ErrRebuild = errors.New("it must be rebuilt from this node's snapshots and log")

// A Standby is an App that one node serves at a time. Unready returns why this node neither serves it
// nor could take over at once, or nil, and does not block. The node then does not count for the failures
// that the application survives, and /readyz/NAME shows the error to anybody.
type Standby interface {
	Unready() error
	// Role returns the fields Role and Lag of consensus.AppHealth. It does not block.
	Role() (role string, lag uint64)
}

// A SnapshotPreparer is an App whose snapshot needs slow work before Capture, such as a copy of
// another program's files. The dispatcher calls PrepareSnapshot while Apply goes on, then Capture,
// and then release, also if it has not called Capture. It prepares one snapshot at a time.
type SnapshotPreparer interface {
	PrepareSnapshot(ctx context.Context) (release func(), err error)
}

// A Borrower is an App whose state refers to the payloads of applied entries (CommandAt), so that they are
// not stored twice. The node calls Return before it trims the log or drops the application's payloads. After
// success, the state needs no payload up to and including upTo, also after a power failure. The node does
// not ask a failed application, so a missing payload is a consensus.ErrCorrupt.
type Borrower interface {
	Return(ctx context.Context, upTo consensus.LSN) error
}

// A Rollback is the error of an Essential Worker's Attach if a recovery has removed applied entries
// from the log. The node calls Store, and opens the application again.
type Rollback struct {
	error
	LSN   consensus.LSN // the last entry that stays applied
	Store func() error  // makes the next Open return to LSN
}

// NewRollback returns a Rollback with a cause.
func NewRollback(cause error, lsn consensus.LSN, store func() error) *Rollback {
	return &Rollback{cause, lsn, store}
}

// Unwrap returns the cause.
func (r *Rollback) Unwrap() error { return r.error }

// A Blockchain is an App that makes a chain of blocks of its entries, and publishes each block after
// Apply has returned. A node shows the head in its status and in the results of its commands.
type Blockchain interface {
	// Head returns the newest published block.
	Head() Head
	// Drain returns once every applied block is published.
	Drain(ctx context.Context) error
	// Replica checks the stored state against the head, and opens an empty replica in dir.
	Replica(ctx context.Context, dir string) (apps.App, error)
	// FirstDifference returns the first block that a replica has with another hash.
	FirstDifference(replica apps.App) Head
}

// A Recorder is an Essential App whose own data can replace old payloads, as blocks replace their transactions.
type Recorder interface {
	// Recorded returns the LSN up to which durable closed files replace the payloads, or 0. It does not block.
	Recorded() consensus.LSN
}

// A Head describes a block.
type Head struct {
	Block     uint64
	Hash      consensus.Digest
	LSN       consensus.LSN // of the block's last entry; 0 for a block that is not from the log
	UnixMilli uint64        // the time of that entry
}

// A RegistrySource is the App that answers Env.Registry, after it has applied the log up to to.
type RegistrySource interface {
	RegistryBlock(ctx context.Context, from, to consensus.LSN) (b apps.RegistryBlock, found bool, err error)
}

// A BlockSource is the App that answers Env.Blocks, after it has applied the log up to to.
type BlockSource interface {
	BlockHashes(ctx context.Context, to consensus.LSN, from uint64, limit int) (first uint64, hashes []consensus.Digest, err error)
}

// A Notifier is an App that may run well on this node while its clients wait for something else. Notice says for
// what, or returns "", and does not block. The node's status shows the text to every client that may read the log.
type Notifier interface {
	Notice() string
}

// Published is the result or the refusal of a part whose effects can be read only some time after Apply has returned.
type Published interface {
	// AwaitPublished returns after that time, or when ctx ends.
	AwaitPublished(ctx context.Context)
}

// A Scrubber is an App with other files than tables of pebble, which the node checks by itself. The node
// runs the steps in the background, beside Apply and perhaps beside Close. After a consensus.ErrCorrupt,
// it rebuilds the application.
type Scrubber interface {
	Checks() []disk.Check
}

// Imported is an essential App whose state may begin with data that the log lacks.
type Imported interface {
	// MissingImport returns an error if this state lacks these data, so that a replay cannot begin with it.
	MissingImport() error
}
