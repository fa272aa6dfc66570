package port

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/metric"
)

// A Port accepts the clients of an application. The node sets its address, TLS and limits.
// Tests get a Port from package rpc/listen.
//
// Only one of the Serve methods may run at a time. When ctx ends, it closes all connections and
// returns. The port stays open.
type Port interface {
	Addr() net.Addr
	// Advertised returns the HOST:PORT to give to clients. The host is the configured one, or the node's own for a
	// port on all addresses, unless the port's certificate is valid only for another one.
	Advertised(nodeHost string) string
	// TLS reports whether the port has a certificate, and whether clients must use TLS.
	TLS() (offered, required bool)
	// MaxClientConnections returns the limit for one client, or 0 if there is none.
	MaxClientConnections() int
	// Memory returns the memory that the requests on all ports share. ServeWeb opens a Reservation for
	// each HTTP request. Other protocols open their own.
	Memory() *Memory
	// Gate returns the gate at which the port's clients log in (PortKind.Authenticates).
	Gate() *access.Gate
	// Requests returns the metrics in which the application counts the requests of a protocol. Call it
	// once for each protocol. Without PortKind.Authenticates, ServeWeb counts HTTP requests by itself.
	Requests(protocol string) *metric.Requests

	// Serve calls handle for each connection in a new goroutine, after the TLS handshake if the
	// port has a certificate. It closes the connection when handle returns or panics, and it waits
	// for all calls.
	Serve(ctx context.Context, handle func(Conn))
	// ServePlain is Serve without the handshake, for a protocol that negotiates TLS. If TLS is
	// required, handle must refuse a client that does not ask for Conn.StartTLS.
	ServePlain(ctx context.Context, handle func(Conn))
	// ServeWeb runs server, and refuses requests with a foreign Dispatcher or Origin. It changes the
	// server's Handler, Protocols, ConnContext, ConnState and ErrorLog. For a graceful stop, call
	// server.Shutdown before ctx ends.
	//
	// If grpc is not nil, it serves the HTTP/2 connections. Its listener returns each as an idle
	// Conn.
	ServeWeb(ctx context.Context, server *http.Server, grpc func(net.Listener) error) error
}

// A Conn is a connection to a Port. It is unauthenticated until the first Hold. The port closes a
// unauthenticated connection after ten seconds, or earlier to make room for other unauthenticated
// connections.
type Conn interface {
	net.Conn
	// Connection is for access.Proof, so that the connection and its memory count for a named client.
	access.Connection
	// Client returns the access.Network of the remote address.
	Client() string
	// TLS returns the result of the handshake, or nil for a connection without TLS.
	TLS() *tls.ConnectionState
	// StartTLS runs the handshake on a port that offers TLS, and returns the encrypted connection.
	StartTLS() (Conn, error)
	// Hold protects the connection from eviction until a matching Release. Call it after a login or
	// a valid request. It returns an error if the connection is closed, or if it is unauthenticated and
	// the port or the client has too many connections.
	Hold() error
	// Release undoes one Hold. A connection without holds is idle: at a limit, the port closes it
	// in favour of a new one.
	Release()
}
