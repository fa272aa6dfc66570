package etcd

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/auth"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/apps"
	"ledgerd/apps/kv"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

// answers maps the errors of etcd's packages to those that etcd's clients know.
var answers = map[error]error{
	mvcc.ErrCompacted: rpctypes.ErrGRPCCompacted,
	mvcc.ErrFutureRev: rpctypes.ErrGRPCFutureRev,

	etcderrors.ErrKeyNotFound: rpctypes.ErrGRPCKeyNotFound,
	etcderrors.ErrNoSpace:     rpctypes.ErrGRPCNoSpace,
	etcderrors.ErrCorrupt:     rpctypes.ErrGRPCCorrupt,

	apps.ErrQuota: rpctypes.ErrGRPCNoSpace,
	apps.ErrBudget: status.Error(codes.ResourceExhausted,
		"ledgerd: the request reads or deletes too much for one command; use smaller ranges, or raise the parameter kv.max_write_keys"),

	lease.ErrLeaseNotFound:    rpctypes.ErrGRPCLeaseNotFound,
	lease.ErrLeaseExists:      rpctypes.ErrGRPCLeaseExist,
	lease.ErrLeaseTTLTooLarge: rpctypes.ErrGRPCLeaseTTLTooLarge,

	auth.ErrRootUserNotExist:     rpctypes.ErrGRPCRootUserNotExist,
	auth.ErrRootRoleNotExist:     rpctypes.ErrGRPCRootRoleNotExist,
	auth.ErrUserAlreadyExist:     rpctypes.ErrGRPCUserAlreadyExist,
	auth.ErrUserEmpty:            rpctypes.ErrGRPCUserEmpty,
	auth.ErrUserNotFound:         rpctypes.ErrGRPCUserNotFound,
	auth.ErrRoleAlreadyExist:     rpctypes.ErrGRPCRoleAlreadyExist,
	auth.ErrRoleNotFound:         rpctypes.ErrGRPCRoleNotFound,
	auth.ErrRoleEmpty:            rpctypes.ErrGRPCRoleEmpty,
	auth.ErrAuthFailed:           rpctypes.ErrGRPCAuthFailed,
	auth.ErrPermissionNotGiven:   rpctypes.ErrGRPCPermissionNotGiven,
	auth.ErrPermissionDenied:     rpctypes.ErrGRPCPermissionDenied,
	auth.ErrRoleNotGranted:       rpctypes.ErrGRPCRoleNotGranted,
	auth.ErrPermissionNotGranted: rpctypes.ErrGRPCPermissionNotGranted,
	auth.ErrAuthNotEnabled:       rpctypes.ErrGRPCAuthNotEnabled,
	auth.ErrInvalidAuthToken:     rpctypes.ErrGRPCInvalidAuthToken,
	auth.ErrInvalidAuthMgmt:      rpctypes.ErrGRPCInvalidAuthMgmt,
	auth.ErrAuthOldRevision:      rpctypes.ErrGRPCAuthOldRevision,
}

// answer returns the error for a client.
func answer(err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err // gRPC has codes of its own for these
	}
	if known, ok := answers[err]; ok {
		return known
	}
	if _, ok := status.FromError(err); ok || errors.As(err, new(kv.Unfinished)) { // the handler continues
		return err
	}
	return status.Error(codes.Unknown, err.Error())
}

// unavailable returns the error for a client whose request the log did not answer. ctx is the
// client's. ErrGRPCTimeout does not say whether a write was applied; clients do not repeat it.
func unavailable(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, consensus.ErrUnknownFate):
		return rpctypes.ErrGRPCTimeout
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, context.DeadlineExceeded):
		return rpctypes.ErrGRPCTimeout
	case errors.Is(err, apps.ErrNotWriter):
		return observerError{err}
	case errors.Is(err, apps.ErrBusy):
		return rpctypes.ErrGRPCRequestTooManyRequests
	case errors.Is(err, consensus.ErrTooLarge):
		return rpctypes.ErrGRPCRequestTooLarge
	case errors.Is(err, consensus.ErrNoSpace):
		return rpctypes.ErrGRPCNoSpace
	case errors.Is(err, apps.ErrStopped), errors.Is(err, consensus.ErrClosed):
		return rpctypes.ErrGRPCStopped
	}
	return status.Error(codes.Unavailable, err.Error())
}

// outcomeOf returns the outcome of a call for the metrics. A cancelled call is no error of the node.
func outcomeOf(err error) metric.Outcome {
	if err == nil || errors.Is(err, context.Canceled) {
		return metric.OK
	} else if errors.Is(err, throttledError{}) {
		return metric.Refused
	}
	switch status.Code(err) {
	case codes.Canceled:
		return metric.OK
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal, codes.DataLoss, codes.Unknown:
		return metric.Failed
	}
	return metric.Refused
}

// An observerError is an apps.ErrNotWriter for a client. It has the code that etcd's learners return.
type observerError struct{ error }

func (e observerError) Unwrap() error { return e.error }

// GRPCStatus is called by gRPC. Only after this exact text do all versions of etcd's client repeat a write,
// at their next endpoint (isSafeRetryMutableRPC).
func (e observerError) GRPCStatus() *status.Status {
	if errors.Is(e, apps.ErrFormerWriter) {
		return status.New(codes.Unavailable, "there is no connection available")
	}
	return status.New(codes.FailedPrecondition, "ledgerd: "+e.Error())
}

// instead returns the error for a call that a command of ledgerd replaces. Only administrators
// learn the command.
func (s *server) instead(ctx context.Context, command string) error {
	if err := s.administers(ctx); err != nil {
		return err
	}
	return status.Error(codes.Unimplemented, "the members order the shared log of all applications; use `ledgerd "+command+"`")
}
