package etcd

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kv"
)

// public is the level of a method that needs no login.
const public access.Level = 0

// levelOf returns the level that a method needs. A method that is not listed needs Admin. The handlers
// of Txn and Alarm demand more for a request that changes something.
func levelOf(method string) access.Level {
	switch method {
	case "Auth/Authenticate", "Health/Check":
		return public
	case "KV/Range", "KV/RangeStream", "KV/Txn", "Watch/Watch", "Lease/LeaseTimeToLive", "Lease/LeaseLeases", "Auth/AuthStatus",
		"Cluster/MemberList", "Maintenance/Status", "Maintenance/Alarm", "Election/Leader", "Election/Observe", "Health/List", "Health/Watch":
		return access.Read
	case "KV/Put", "KV/DeleteRange", "KV/Compact", "Lease/LeaseGrant", "Lease/LeaseRevoke", "Lease/LeaseKeepAlive",
		"Lock/Lock", "Lock/Unlock", "Election/Campaign", "Election/Proclaim", "Election/Resign":
		return access.Write
	}
	return access.Admin
}

// A method is what the port knows about a call before it reads the request.
type method struct {
	name  string // SERVICE/METHOD, without the package
	level access.Level
	waits bool // the call has no bound in time, so it must end with its client
}

func newMethod(service, name string, stream bool) method {
	name = service[strings.LastIndexByte(service, '.')+1:] + "/" + name
	return method{name, levelOf(name), stream || name == "Lock/Lock" || name == "Election/Campaign"}
}

// auditing returns a decoder of a unary request that also logs an administrative call.
func (m method) auditing(ctx context.Context, decode func(any) error) func(any) error {
	if m.level != access.Admin {
		return decode
	}
	return func(request any) error {
		defer m.audit(ctx, request)
		return decode(request)
	}
}

// audit logs an administrative call, with the user and the role that its request names.
func (m method) audit(ctx context.Context, request any) {
	var about []any
	if r, ok := request.(interface{ GetName() string }); ok {
		about = append(about, "name", r.GetName())
	}
	if r, ok := request.(interface{ GetUser() string }); ok {
		about = append(about, "user", r.GetUser())
	}
	if r, ok := request.(interface{ GetRole() string }); ok {
		about = append(about, "role", r.GetRole())
	}
	access.ClientOf(ctx).Audit("kv: "+m.name, about...)
}

// A login is the client that a token has proved on a connection.
type login struct {
	token  string // "": none
	client *access.Client
	ends   time.Time // of a ticket; otherwise zero
}

// authorize returns the client of a call if it has a level. The error is one for the client. In an
// open network, tokens belong to the store's own users.
func (from *origin) authorize(ctx context.Context, gate *access.Gate, level access.Level) (*access.Client, error) {
	var token string
	if gate.Enforced() {
		token, _ = tokenOf(ctx)
	}
	last := from.login.Load()
	if last != nil && last.token == token && (last.ends.IsZero() || time.Now().Before(last.ends)) && last.client.CheckPart(kv.App, level) == nil {
		return last.client, nil
	}
	next, proof := &login{token: token}, from.proof
	var err error
	if strings.HasPrefix(token, ticketPrefix) {
		next.ends, err = readTicket(token, &proof)
	} else if proof.Secret == "" {
		proof.Secret = token
	}
	if err == nil {
		next.client, err = gate.Login(ctx, proof)
	}
	if err != nil {
		return nil, loginError(err, rpctypes.ErrGRPCInvalidAuthToken)
	}
	from.login.Store(next)
	return next.client, check(next.client, level)
}

// A throttledError is etcd's error for too many requests, after wrong passwords. The node has not failed.
type throttledError struct{}

func (throttledError) Error() string { return rpctypes.ErrGRPCRequestTooManyRequests.Error() }

// GRPCStatus is the status that the client gets.
func (throttledError) GRPCStatus() *status.Status {
	return status.Convert(rpctypes.ErrGRPCRequestTooManyRequests)
}

// loginError returns etcd's error for an error of Gate.Login. wrong is that for a wrong proof.
func loginError(err, wrong error) error {
	switch {
	case errors.Is(err, access.ErrUnavailable):
		return status.Error(codes.Unavailable, "ledgerd: "+err.Error())
	case errors.Is(err, access.ErrElsewhere):
		return status.Error(codes.Unauthenticated, "ledgerd: "+err.Error())
	case errors.Is(err, access.ErrThrottled):
		return throttledError{}
	}
	return wrong
}

// check returns etcd's error unless a client has a level.
func check(c *access.Client, level access.Level) error {
	switch err := c.CheckPart(kv.App, level); {
	case err == nil:
		return nil
	case errors.Is(err, access.ErrDenied):
		return rpctypes.ErrGRPCPermissionDenied
	case c.Anonymous():
		return rpctypes.ErrGRPCUserEmpty
	}
	return rpctypes.ErrGRPCInvalidAuthToken
}

// errChanged ends a call whose client has lost another right. etcd's clients resume their streams.
var errChanged = status.Error(codes.Unavailable, "ledgerd: the rights of the client have changed")

// whileAuthorized calls serve with a context that ends with the client in ctx.
func (from *origin) whileAuthorized(ctx context.Context, gate *access.Gate, level access.Level, serve func(context.Context) error) error {
	client := access.ClientOf(ctx)
	bound, cancel := context.WithCancel(ctx)
	defer cancel()
	defer client.Watch(cancel)()
	if err := serve(bound); err == nil || client.Err() == nil {
		return err
	}
	// The refusal must not wait for the log.
	cancel()
	if _, err := from.authorize(bound, gate, level); err != nil {
		return err
	}
	return errChanged
}

// A bounded stream has a context that ends earlier, and sends nothing afterwards.
type bounded struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (b bounded) Context() context.Context { return b.ctx }

// SendMsg implements grpc.ServerStream.
func (b bounded) SendMsg(m any) error {
	if err := b.ctx.Err(); err != nil {
		return err
	}
	return b.ServerStream.SendMsg(m)
}
