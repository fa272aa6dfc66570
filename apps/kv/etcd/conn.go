package etcd

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"ledgerd/consensus/view"
)

// accepted implements credentials.TransportCredentials for connections whose TLS handshake the port
// has done.
type accepted struct {
	credentials.TransportCredentials
	server *server
}

// ServerHandshake implements credentials.TransportCredentials.
func (a accepted) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	counted := &countedConn{Conn: conn, server: a.server, from: conn.RemoteAddr()}
	outer, ok := conn.(view.Conn)
	if !ok { // the gateway's connection
		return counted, nil, nil
	}
	counted.from = &origin{conn.RemoteAddr(), outer, a.server.clients.named(outer.Client())}
	if state := outer.TLS(); state != nil {
		return counted, credentials.TLSInfo{State: *state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
	}
	return counted, nil, nil
}

// Clone implements credentials.TransportCredentials.
func (a accepted) Clone() credentials.TransportCredentials { return a }

// An origin is the remote address of a connection to the port. gRPC hands it to each call.
type origin struct {
	net.Addr
	conn   view.Conn
	client *client
}

// originOf returns the origin of a call, or nil for a call from the gateway.
func originOf(ctx context.Context) (from *origin) {
	if p, ok := peer.FromContext(ctx); ok {
		from, _ = p.Addr.(*origin)
	}
	return from
}

// A countedConn adds its bytes to the server's metrics.
type countedConn struct {
	net.Conn
	server *server
	from   net.Addr
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.server.received.Add(int64(n))
	return n, err
}

func (c *countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.server.sent.Add(int64(n))
	return n, err
}

// RemoteAddr implements net.Conn.
func (c *countedConn) RemoteAddr() net.Addr { return c.from }
