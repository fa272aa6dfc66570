package jsonrpc

import (
	"context"
	"net/netip"

	"ledgerd/apps/kit/access"
)

// A Caller is the origin of a request. The zero Caller is this process.
type Caller struct {
	Addr  string // host:port
	Agent string // the header User-Agent
	// ForeignPage: a web page of another origin, or a browser's extension, has made the request.
	ForeignPage bool

	socket *socket // nil: not a websocket
}

type callerKey struct{}

// WithCaller returns a context whose calls count as calls of c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of a method, or of a handler that needs authentication.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// QuotaKey returns the caller's name in limits that exempt this machine; see access.Network.
func (c Caller) QuotaKey() string { return access.Network(c.Addr) }

// Client returns the caller's name in limits that also apply to this machine. It is "" only for
// this process.
func (c Caller) Client() string {
	if name := c.QuotaKey(); name != "" {
		return name
	}
	if at, err := netip.ParseAddrPort(c.Addr); err == nil {
		return at.Addr().Unmap().String()
	}
	return c.Addr
}
