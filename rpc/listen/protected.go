package listen

import (
	"context"
	"errors"
	"net"
	"net/http"

	"ledgerd/consensus/access"
	"ledgerd/consensus/view"
)

// Protected returns the port for a server that does not log its clients in. Only clients with a
// right in the scope reach the server; see view.PortKind.Authenticates.
func (p *Port) Protected(scope string) view.Port { return protected{p, scope} }

type protected struct {
	*Port
	scope string
}

func (p protected) Serve(ctx context.Context, handle func(view.Conn)) {
	p.Port.Serve(ctx, p.admitting(ctx, handle))
}

// ServePlain admits only the anonymous client, because a certificate would come too late.
func (p protected) ServePlain(ctx context.Context, handle func(view.Conn)) {
	p.Port.ServePlain(ctx, p.admitting(ctx, handle))
}

func (p protected) ServeWeb(ctx context.Context, server *http.Server, grpc func(net.Listener) error) error {
	if grpc != nil {
		return errors.New("a server of gRPC must log its clients in; see view.PortKind.Authenticates")
	}
	server.Handler = p.gate.Protect(p.scope, server.Handler)
	return p.Port.ServeWeb(ctx, server, nil)
}

// admitting calls handle for a client that may write, because the port cannot tell reads from writes.
func (p protected) admitting(ctx context.Context, handle func(view.Conn)) func(view.Conn) {
	return func(c view.Conn) {
		client, err := p.gate.Login(ctx, access.Proof{Remote: c.RemoteAddr().String(), TLS: c.TLS()})
		if err != nil || client.Check(p.scope, access.Write) != nil {
			p.refuse("rights")
			return
		}
		defer client.Watch(func() { c.Close() })()
		handle(c)
	}
}
