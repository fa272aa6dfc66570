package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
)

var (
	// ErrNotServing: the node cannot be reached, or does not serve its log now. Another node may,
	// or this node later. A record to append was not sent.
	ErrNotServing = errors.New("peer is not serving")

	// ErrNoSnapshot: no node that answered has the requested snapshot, or any suitable one.
	ErrNoSnapshot = errors.New("no such snapshot")
)

// wire maps the errors that callers must tell apart to their form between nodes. If an error has
// several kinds, the first in this list gives the code.
var wire = []struct {
	kind     peerpb.Failure_Kind
	sentinel error
	code     connect.Code
}{
	{peerpb.Failure_KIND_UNKNOWN_FATE, consensus.ErrUnknownFate, connect.CodeAborted},
	{peerpb.Failure_KIND_SEALED, consensus.ErrSealed, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_TRIMMED, consensus.ErrTrimmed, connect.CodeOutOfRange},
	{peerpb.Failure_KIND_UNWRITTEN, consensus.ErrUnwritten, connect.CodeOutOfRange},
	{peerpb.Failure_KIND_TOO_LARGE, consensus.ErrTooLarge, connect.CodeInvalidArgument},
	{peerpb.Failure_KIND_NO_SPACE, consensus.ErrNoSpace, connect.CodeResourceExhausted},
	{peerpb.Failure_KIND_EXPIRED, consensus.ErrExpired, connect.CodeInvalidArgument},
	{peerpb.Failure_KIND_INVALID, consensus.ErrInvalid, connect.CodeInvalidArgument},
	{peerpb.Failure_KIND_CORRUPT, consensus.ErrCorrupt, connect.CodeDataLoss},
	{peerpb.Failure_KIND_FAILED, consensus.ErrFailed, connect.CodeInternal},
	{peerpb.Failure_KIND_WRONG_NETWORK, consensus.ErrWrongNetwork, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_UNREACHABLE, consensus.ErrUnreachable, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_UNFIT, consensus.ErrUnfit, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_NOT_MEMBER, consensus.ErrNotMember, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_OTHER_DISK, consensus.ErrOtherDisk, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_DIVERGED, consensus.ErrDiverged, connect.CodeFailedPrecondition},
	{peerpb.Failure_KIND_NO_SNAPSHOT, ErrNoSnapshot, connect.CodeNotFound},
	{peerpb.Failure_KIND_REFUSED, consensus.ErrRefused, connect.CodePermissionDenied},
	{peerpb.Failure_KIND_NOT_SERVING, ErrNotServing, connect.CodeUnavailable},
	{peerpb.Failure_KIND_CLOSED, consensus.ErrClosed, connect.CodeUnavailable},
}

// toWire converts an error for another node. It hides the text of errors without a sentinel,
// because they may contain paths.
func toWire(err error) *connect.Error {
	failure, code := failureOf(err)
	switch {
	case code != 0:
	case errors.Is(err, context.Canceled):
		return connect.NewError(connect.CodeCanceled, context.Canceled)
	case errors.Is(err, context.DeadlineExceeded):
		return connect.NewError(connect.CodeDeadlineExceeded, context.DeadlineExceeded)
	default:
		return connect.NewError(connect.CodeInternal, errors.New("internal error"))
	}
	out := connect.NewError(code, errors.New(err.Error()))
	if detail, err := connect.NewErrorDetail(failure); err == nil {
		out.AddDetail(detail)
	}
	return out
}

// failureOf returns the kinds of an error, and the code of the first one; 0 if it has none.
func failureOf(err error) (*peerpb.Failure, connect.Code) {
	failure, code := &peerpb.Failure{}, connect.Code(0)
	for _, w := range wire {
		if errors.Is(err, w.sentinel) {
			failure.Kinds = append(failure.Kinds, w.kind)
			code = cmp.Or(code, w.code)
		}
	}
	if corrupt, ok := errors.AsType[*consensus.CorruptError](err); ok {
		failure.Lsn = uint64(corrupt.LSN)
	}
	return failure, code
}

// A remoteError is an error that another node returned.
type remoteError struct {
	text  string
	kinds []error
}

func (e *remoteError) Error() string   { return e.text }
func (e *remoteError) Unwrap() []error { return e.kinds }

// fromWire converts the error of a call to the error that the same call would return on this node.
// It returns other errors unchanged.
func fromWire(err error) error {
	if err == nil {
		return nil
	}
	var ce *connect.Error
	if !errors.As(err, &ce) || !connect.IsWireError(ce) {
		return err // a local error: of the connection or the context
	}
	remote := &remoteError{text: fmt.Sprintf("%v: %s", ce.Code(), ce.Message())}
	for _, detail := range ce.Details() {
		if detail == nil { // a null in the peer's JSON
			continue
		}
		if value, err := detail.Value(); err == nil {
			if failure, ok := value.(*peerpb.Failure); ok {
				remote.kinds = append(remote.kinds, kindsOf(failure, ce.Message())...)
			}
		}
	}
	switch {
	case len(remote.kinds) > 0:
	case ce.Code() == connect.CodeCanceled:
		remote.kinds = []error{context.Canceled}
	case ce.Code() == connect.CodeDeadlineExceeded:
		remote.kinds = []error{context.DeadlineExceeded}
	}
	return remote
}

func kindsOf(failure *peerpb.Failure, text string) []error {
	var kinds []error
	for _, w := range wire {
		for _, kind := range failure.GetKinds() {
			if kind != w.kind {
				continue
			}
			if kind == peerpb.Failure_KIND_CORRUPT && failure.GetLsn() != 0 {
				kinds = append(kinds, &consensus.CorruptError{LSN: consensus.LSN(failure.GetLsn()), Cause: errors.New(text)})
			} else {
				kinds = append(kinds, w.sentinel)
			}
			break // count a repeated kind once
		}
	}
	return kinds
}
