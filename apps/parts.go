package apps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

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
}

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
	// other. The ledger does so, and never has to undo a transaction.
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
// because a misspelt condition must not be ignored. The error is a consensus.ErrInvalid.
func DecodeRequest(request []byte, v any) error {
	decoder := json.NewDecoder(strings.NewReader(string(request)))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return fmt.Errorf("%w: %.200v", consensus.ErrInvalid, err)
	}
	return nil
}
