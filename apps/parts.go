package apps

import (
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// A PartKind says how an application takes part in atomic transactions. The application's Apply must
// vote on each command with a Vote. diskstate.DB.ApplyBatch and package memstate do so by themselves.
type PartKind struct {
	// Make returns the command for a client's request, which is JSON. It checks the rights of the client
	// in ctx as the application's own protocol does.
	// nil: only the application itself makes
	// its parts.
	Make func(ctx context.Context, app App, log Log, request []byte) (command []byte, err error)
	// Explain returns the error for the client of a refused command. It runs at the client's node, outside
	// of Apply, so it may look things up for a Reason. It may be nil.
	Explain func(ctx context.Context, app App, command []byte, refusal error) error
	// Describe replaces Kind.Describe for parts. It may be nil.
	Describe func(command []byte) string
	// Casts means that Apply calls Vote.Cast and not Vote.Decide, so it never waits for a participant.
	Casts bool
	// Last means that the application is a LastAgent. A commit may have only one.
	Last bool
}

// A LastAgent votes by the outcome of a commit in another system, which begins only after all other participants
// have agreed. That is the last agent of two-phase commit (Samaras et al., ICDE '93). Its Apply calls Vote.Decide
// with nil for each part, and must be able to apply every part that Resolve has accepted.
//
// So Apply does no I/O. The node syncs each outcome before anybody acts on it. It does not ask for an outcome
// that it has stored, or that the members have appended to the log.
type LastAgent interface {
	// Resolve makes one attempt of a few seconds to learn the outcome of a part. The node calls it ahead of Apply,
	// for several parts at a time, and again after an error. c has no Meter, and only Index of its Vote may be called.
	//
	// c.Awaited is true in at most one call on one node, and only that call may begin the commit in the other
	// system. The outcome must be the same in all calls on all nodes. result and the text of refusal go to the client.
	Resolve(ctx context.Context, c Command) (result any, refusal, err error)
}

// ErrForgotten is the error of a LastAgent whose other system has lost the outcome. The participants go on waiting
// until the administrators skip the entry. The part is then refused if no member has ever learnt the outcome.
var ErrForgotten = errors.New("the outcome is forgotten")

// A Vote belongs to a command that is a part of an atomic transaction. Apply tries the command, and
// votes once on it before the next command. A vote must be a function of the state and of the command.
// An error of these methods is an error of Apply, which must then store nothing of the command.
type Vote interface {
	// Decide says that the application can apply its part, or with a refusal why it cannot. It waits for
	// the other applications, and reports whether all agree. Otherwise the part must leave no trace. The
	// refusal goes to the client.
	Decide(refusal error) (commit bool, err error)
	// Cast is Decide without the wait, for an application that learns the outcome later
	// (apply.Dispatcher.Outcome).
	Cast(refusal error) error
	// AwaitOthers waits for the other applications, and reports whether they all agree. Only the
	// Essential application may call it before its own vote, because two callers would wait for each
	// other. That call leaves out a LastAgent, which votes even later.
	AwaitOthers() (agree bool, err error)
	// Index returns the place of the transaction in its entry, from 0.
	Index() int
}

// Classes of refusals, beside consensus.ErrInvalid, access.ErrDenied and the errors of a Meter. Clients
// get a code for each, so an application wraps them where they fit (Classify).
var (
	// ErrConflict means that something has changed since the client read it. A repetition may succeed.
	ErrConflict = errors.New("conflict")
	// ErrExists means that a name is taken.
	ErrExists = errors.New("exists already")
)

// A Reason is the refusal of a part, with what a program needs to go on.
type Reason struct {
	Err   error
	Class string         // in camel case, such as "nonceTooHigh"; "": the class of Err
	Hint  string         // the remedy, in sentences for people
	Facts map[string]any // for encoding/json
}

func (r *Reason) Error() string { return r.Err.Error() }

// Unwrap returns Err.
func (r *Reason) Unwrap() error { return r.Err }

// Classify returns an error with the text of err that is also a class, for errors.Is.
func Classify(class, err error) error { return classified{err, class} }

type classified struct {
	error
	class error
}

func (c classified) Unwrap() []error { return []error{c.error, c.class} }

// DescribePart returns a line for people about a part, which any node may have written.
func (k Kind) DescribePart(command []byte) string {
	switch {
	case k.Parts != nil && k.Parts.Describe != nil:
		return k.Parts.Describe(command)
	case k.Describe != nil:
		return k.Describe(command)
	}
	return fmt.Sprintf("%d bytes", len(command))
}

// DecodeRequest decodes the JSON of a request into v, for PartKind.Make. An unknown field is an error,
// because a misspelt condition must not be ignored. So are a field that is given twice, even in another
// case, and text that is not UTF-8. The error is a consensus.ErrInvalid.
func DecodeRequest(request []byte, v any) error {
	err := jsonv2.Unmarshal(request, v, json.DefaultOptionsV1(),
		jsonv2.RejectUnknownMembers(true), jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false))
	if err != nil {
		return fmt.Errorf("%w: %.200v", consensus.ErrInvalid, err)
	}
	return nil
}
