package jsonrpc

import (
	"context"
	"net/netip"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
)

// A Caller is the origin of a request. The zero Caller is this process.
type Caller struct {
	Addr  string // host:port
	Agent string // the header User-Agent
	// ForeignPage: a web page of another origin, or a browser's extension, has made the request.
	ForeignPage bool

	socket *socket // nil: not a websocket
	suffix string  // of its keys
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

// QuotaKey returns the caller's key in limits that exempt this machine: its access.Network, and after a
// space the name of a named client. So the clients behind one address do not use up each other's limits.
func (c Caller) QuotaKey() string { return access.Network(c.Addr) + c.suffix }

// Client is QuotaKey for limits that also apply to this machine. It is "" only for this process.
func (c Caller) Client() string {
	if access.Network(c.Addr) != "" {
		return c.QuotaKey()
	}
	if at, err := netip.ParseAddrPort(c.Addr); err == nil {
		return at.Addr().Unmap().String() + c.suffix
	}
	return c.Addr
}

// as returns the caller after a client's login.
func (c Caller) as(client *access.Client) Caller {
	if !client.Anonymous() {
		c.suffix = " " + client.Name()
	}
	return c
}

// splitKey returns the parts of a QuotaKey or a Client. Each may be empty.
func splitKey(key string) (address string, name share.Holder) {
	address, after, _ := strings.Cut(key, " ")
	return address, share.Holder(after)
}
