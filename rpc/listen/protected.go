package listen

import (
	"context"
	"net"
	"net/http"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
)

// Protected returns the port for a server that does not log its clients in. Only clients with a
// right in the scope reach the server; see apps.PortKind.Authenticates.
func (p *Port) Protected(scope string) port.Port { return protected{p, scope} }

type protected struct {
	*Port
	scope string
}

func (p protected) Serve(ctx context.Context, handle func(port.Conn)) {
	p.Port.Serve(ctx, p.admitting(ctx, handle))
}

// ServePlain admits only the anonymous client, because a certificate would come too late.
func (p protected) ServePlain(ctx context.Context, handle func(port.Conn)) {
	p.Port.ServePlain(ctx, p.admitting(ctx, handle))
}

func (p protected) ServeWeb(ctx context.Context, server *http.Server, grpc func(net.Listener) error) error {
	server.Handler = p.Measure(p.scope, p.gate.Protect(p.scope, server.Handler))
	return p.serveWeb(ctx, server, grpc, func(c port.Conn) (func(), error) { return p.login(ctx, c) })
}

func (p protected) admitting(ctx context.Context, handle func(port.Conn)) func(port.Conn) {
	return func(c port.Conn) {
		if logout, err := p.login(ctx, c); err == nil {
			defer logout()
			handle(c)
		}
	}
}

// login admits a client that may write, because the port cannot tell reads from writes. Until logout,
// the connection closes when the client ends.
func (p protected) login(ctx context.Context, c port.Conn) (logout func(), err error) {
	client, err := p.gate.Login(ctx, access.Proof{Remote: c.RemoteAddr().String(), TLS: c.TLS(), Connection: c})
	if err == nil {
		err = client.Check(p.scope, access.Write)
	}
	if err != nil {
		p.refuse("rights")
		return nil, err
	}
	return client.Watch(func() { c.Close() }), nil
}
