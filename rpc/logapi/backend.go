package logapi

import (
	"context"
	"encoding/json"
	"errors"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
)

// SharedLog is the part of the shared log that the log_ namespace uses. *virtual.Log
// implements the methods for reading. All methods may be called concurrently.
type SharedLog interface {
	Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error)
	Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)
	Segments() []consensus.Segment
	SegmentEnd(ctx context.Context, epoch consensus.Epoch) (consensus.SegmentEnd, bool, error)
	Status() consensus.Status
	// Guarantees says in the words of its engine what a segment with a spec needs and survives.
	Guarantees(consensus.Spec) consensus.Guarantees
	// Applications returns the status of the applications on this node, sorted by name.
	Applications() []AppStatus
	// Describe returns a line for people about each of the first commands in a record of an
	// application, at most most of them, and the number of all commands.
	Describe(app string, payload []byte, most int) (lines []string, commands int)
	// Progress returns the positions of the members. It may wait for their answers.
	Progress() Progress
	Reconfigurer
}

// Atomic makes and explains atomic commits. Its first four methods are *apply.Dispatcher's. All
// may be called concurrently.
type Atomic interface {
	Atomic() error
	MakeParts(ctx context.Context, requests map[string]json.RawMessage) (apply.Transaction, error)
	Commit(ctx context.Context, tx apply.Transaction) (apply.Committed, error)
	Explain(ctx context.Context, tx apply.Transaction, err error) error
	// Verdicts returns a reader for one request.
	Verdicts() Verdicts
	// DescribePart returns a line for people about an application's part of a transaction.
	DescribePart(app string, command []byte) string
}

// Verdicts reads the outcomes of atomic entries, in ascending order. *apply.Verdicts implements it.
type Verdicts interface {
	Of(ctx context.Context, e consensus.Entry, transactions int) ([]apply.Verdict, error)
}

// An AppStatus is the status of an application on this node.
type AppStatus struct {
	Name    string
	Applied consensus.LSN // the last entry that the application has applied
	Durable consensus.LSN // the last entry that the application no longer needs
	Err     error         // why the application has stopped or hangs, or nil
	Waits   *Wait
	Notice  string // what its clients wait for, although it runs

	Confinement *Confinement
}

// A Reconfigurer adds segments to the log. A reconfiguration takes longer than a request
// should, so clients start it and then poll.
type Reconfigurer interface {
	// BeginReconfiguration starts an attempt to carry out a request, which continues after the
	// call, and returns its state. If the request's attempt is running or has succeeded here,
	// BeginReconfiguration returns the state of that attempt. A failed attempt is repeated.
	//
	// Errors: consensus.ErrInvalid for an invalid request; ErrReconfiguring while an attempt at
	// another request runs on this node.
	BeginReconfiguration(ctx context.Context, q consensus.Request, signatures []consensus.Signature) (Reconfiguration, error)
	// CheckRequest returns the error with which BeginReconfiguration would refuse a request,
	// whatever its signatures (consensus.ErrInvalid). Otherwise it returns the obstacles that the
	// request would meet now.
	CheckRequest(ctx context.Context, q consensus.Request) (RequestCheck, error)
	// Reconfiguration returns the newest attempt at an epoch, if this node still remembers one.
	Reconfiguration(epoch consensus.Epoch) (Reconfiguration, bool)
	// Members asks all present and past members and log servers for their status. The last
	// segment's come first.
	Members(ctx context.Context) []MemberStatus
}

// A Reconfiguration is an attempt to carry out a request.
type Reconfiguration struct {
	Request  consensus.Request
	Progress virtual.Progress
	Running  bool
	Err      error // why the attempt ended before completion, or nil
}

// A RequestCheck is the expected outcome of a request if it were signed now.
type RequestCheck struct {
	Log     error        // why the log could not order the request's Seal, or nil
	Members []NextMember // of the next segment, in the order of Spec.Nodes
}

// A NextMember is a member or log server of the requested segment.
type NextMember struct {
	consensus.Member
	Err error // why the member could not get ready now; nil: it answers, or is Unasked
	// Unasked: a node with a new key, which this node dials only for a signed request.
	Unasked bool
}

// MemberStatus is the status of a present or past member or log server.
type MemberStatus struct {
	consensus.Member
	Epoch     consensus.Epoch // the last epoch it knows; 0: it does not answer
	Version   string          // of its program; "": it does not answer
	Server    bool            // it is or was a log server
	InSegment bool            // it belongs to the last segment
	// It has left, and enough members hold all earlier entries.
	MayStop bool
	Banned  bool // it has no rights; id 0 if it never was a member
	// Uncounted says why the last segment cannot count on its vote.
	Uncounted string
}

// ErrReconfiguring means that this node is carrying out another request. It handles one at a time.
var ErrReconfiguring = errors.New("another reconfiguration is under way on this node")
