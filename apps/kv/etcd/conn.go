package etcd

import (
	"context"
	"crypto/rand"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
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
	outer, ok := conn.(port.Conn)
	if !ok { // the gateway's connection
		return counted, nil, nil
	}
	reservation := a.server.port.Memory().Open(outer.Client(), outer)
	counted.intake, counted.from = newIntake(reservation), &origin{
		Addr: conn.RemoteAddr(), conn: outer, client: a.server.clients.named(outer.Client()), reservation: reservation,
		proof: access.Proof{Remote: conn.RemoteAddr().String(), TLS: outer.TLS(), Connection: outer},
	}
	if state := outer.TLS(); state != nil {
		return counted, credentials.TLSInfo{State: *state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
	}
	return counted, nil, nil
}

// Clone implements credentials.TransportCredentials.
func (a accepted) Clone() credentials.TransportCredentials { return a }

// An origin is where a call comes from: a connection to the port, or a request to the gateway. gRPC
// hands it to each call of a connection as the remote address.
type origin struct {
	net.Addr
	conn        port.Conn // nil for the gateway
	client      *client
	reservation *port.Reservation     // of the connection's incomplete requests, or of the gateway's request
	proof       access.Proof          // without the token of a call
	login       atomic.Pointer[login] // the last one
}

// gone is the origin of a call whose request to the gateway has ended.
var gone = new(origin)

// originField is the metadata with the key in clients.gateway.
const originField = "ledgerd-origin"

// enter lets the calls of a request to the gateway find their origin, until leave is called.
func (all *clients) enter(r *http.Request) (leave func()) {
	key := rand.Text()
	all.gateway.Store(key, &origin{client: all.named(access.Network(r.RemoteAddr)), reservation: port.ReservationOf(r.Context()), proof: access.ProofOf(r)})
	r.Header.Set(runtime.MetadataHeaderPrefix+originField, key)
	return func() { all.gateway.Delete(key) }
}

// origin returns the origin of a call. Only calls from the gateway allocate here.
func (all *clients) origin(ctx context.Context) *origin {
	if p, ok := peer.FromContext(ctx); ok {
		if from, ok := p.Addr.(*origin); ok {
			return from
		}
	}
	for _, key := range metadata.ValueFromIncomingContext(ctx, originField) {
		if from, ok := all.gateway.Load(key); ok {
			return from.(*origin)
		}
	}
	return gone
}

// A countedConn adds its bytes to the server's metrics.
type countedConn struct {
	net.Conn
	server *server
	from   net.Addr
	intake *intake // nil for the gateway's connection
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.server.received.Add(int64(n))
	if c.intake != nil && err == nil {
		if err = c.intake.scan(p[:n]); err != nil {
			return 0, err
		}
	}
	return n, err
}

func (c *countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.server.sent.Add(int64(n))
	return n, err
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	if c.intake != nil {
		c.intake.reservation.Close()
	}
	return c.Conn.Close()
}

// RemoteAddr implements net.Conn.
func (c *countedConn) RemoteAddr() net.Addr { return c.from }
