package apps

import (
	"context"
	"errors"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// A Log is the shared log as one application uses it on one node. The application's network interface
// writes with Propose, and calls Sync before it reads the state. All methods may be called concurrently.
//
// A node always passes an *apply.Applier. The few applications that need more of the runtime, such as
// the ledger, rely on that.
type Log interface {
	// Propose appends a command to the log, and returns its outcome after this node has applied it. The
	// command has at most MaxCommandBytes, and the caller must not change it afterwards.
	//
	// After a consensus.ErrUnknownFate, the command may be in the log or may still get in. After any
	// other error it is not in the log, and never will be. These are ErrStopped, ErrBusy, ErrNotWriter,
	// the context's error, and the errors of virtual.Log.Append.
	Propose(ctx context.Context, command []byte) (Outcome, error)
	// Sync waits until the application has applied every entry that was acknowledged on any node before
	// the call, and returns the applied LSN. So a read after Sync is linearizable. A stopped application
	// returns ErrStopped, even if it has applied everything.
	Sync(ctx context.Context) (consensus.LSN, error)
	// WaitApplied returns once the application has applied the log up to lsn. It asks no other node. It
	// returns early with the context's error, or with ErrStopped.
	WaitApplied(ctx context.Context, lsn consensus.LSN) error

	// Admit returns nil if the client in ctx has a level of rights to the application. With
	// Kind.Resources, a right to any resource is enough, because the application checks the rest.
	Admit(ctx context.Context, level access.Level) error
	// Quota returns the quota for new commands in bytes, so that a node can refuse a command before it
	// proposes it.
	Quota() int64
	// Refused reports that the network interface has refused a request of the client in ctx because of a limit.
	// setting is the constant name of the parameter or setting that raises the limit, such as "quota". The node
	// counts the refusal in a metric, and logs it at most every ten seconds.
	Refused(ctx context.Context, setting string)
	// Now returns the time that the application's Clock would show after an entry at this moment. It
	// differs from node to node, so Apply must not use it.
	Now() time.Duration

	// Quorum returns nil while this node reaches a quorum, and otherwise the reason. It reports a
	// partition within five seconds, but no election and no change of the engine. It does not block.
	// Everything that a port tells its clients about the node's health should come from here.
	Quorum() error
	// WhileQuorum returns a context that also ends when Quorum reports an error, with the cause
	// ErrNoQuorum. It is for streams and sessions whose clients should move to another node.
	WhileQuorum(ctx context.Context) (context.Context, context.CancelFunc)

	// Done returns a channel that is closed when the application has stopped on this node.
	Done() <-chan struct{}
	// Err returns nil until then, and afterwards the reason, which is an ErrStopped.
	Err() error
}

// Errors of a Log.
var (
	// ErrStopped is wrapped by every error that a Log returns after its application has stopped.
	ErrStopped = errors.New("application stopped")
	// ErrBusy means that too many commands wait for the log, or for the application's rate. The command
	// of this call is not in the log.
	ErrBusy = errors.New("too many commands wait for the log")
	// ErrNoQuorum is the cause of a context of Log.WhileQuorum that has ended with the quorum.
	ErrNoQuorum = errors.New("this node reaches no quorum")
)

// A LogReader reads this node's copy of the shared log. The methods are as in virtual.Log.
type LogReader interface {
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error)
	DigestAt(ctx context.Context, lsn consensus.LSN) (consensus.Digest, error)
	Trimmed() consensus.LSN
	// Segments returns the segments by epoch from 1, with the segment of every readable entry.
	Segments() []consensus.Segment
}

// MaxCommandBytes is the length of the largest command that Propose takes.
const MaxCommandBytes = consensus.MaxRecordBytes - 1024
