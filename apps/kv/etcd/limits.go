package etcd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// A resource is what a client may hold only so much of.
type resource int

const (
	heldStreams resource = iota // calls in progress, unary or not
	heldWatches
	heldBytes // of requests in progress, and of the keys of watches
	resources
)

// A client is another machine with open connections. Nil is this machine, which has no limits.
type client struct {
	name        string
	connections int // guarded by clients.mu
	left        [resources]atomic.Int64
}

// take reports whether the client may hold n more of a resource. If so, give must follow.
func (c *client) take(r resource, n int) bool {
	if c != nil && c.left[r].Add(-int64(n)) < 0 {
		c.give(r, n)
		return false
	}
	return true
}

func (c *client) give(r resource, n int) {
	if c != nil {
		c.left[r].Add(int64(n))
	}
}

// clientName returns the IPv4 address in host:port, or the network of an IPv6 address, since a
// client usually has a whole network. The name of this machine is "".
func clientName(remote string) string {
	at, err := netip.ParseAddrPort(remote)
	address := at.Addr().Unmap()
	switch {
	case err != nil || address.IsLoopback():
		return ""
	case address.Is4():
		return address.String()
	}
	network, _ := address.WithZone("").Prefix(64)
	return network.String()
}

// clients is a listener that knows the client of each connection.
type clients struct {
	net.Listener
	opts Options

	received, sent atomic.Int64 // bytes of all connections

	mu struct {
		sync.Mutex
		byName map[string]*client
	}
}

func newClients(l net.Listener, o Options) *clients {
	all := &clients{Listener: l, opts: o}
	all.mu.byName = make(map[string]*client)
	return all
}

// Accept implements net.Listener. It closes the connections of a client that has too many.
func (all *clients) Accept() (net.Conn, error) {
	for {
		conn, err := all.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if c, ok := all.join(clientName(conn.RemoteAddr().String())); ok {
			return &clientConn{Conn: conn, all: all, from: origin{conn.RemoteAddr(), c}}, nil
		}
		conn.Close()
	}
}

// join counts a connection, unless its client has too many.
func (all *clients) join(name string) (_ *client, ok bool) {
	if name == "" {
		return nil, true
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	c := all.mu.byName[name]
	if c == nil {
		c = &client{name: name}
		c.give(heldStreams, all.opts.MaxClientStreams)
		c.give(heldWatches, all.opts.MaxClientWatches)
		c.give(heldBytes, all.opts.MaxClientBytes)
		all.mu.byName[name] = c
	}
	if c.connections >= all.opts.MaxClientConnections {
		return nil, false
	}
	c.connections++
	return c, true
}

func (all *clients) leave(c *client) {
	if c == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if c.connections--; c.connections == 0 {
		delete(all.mu.byName, c.name)
	}
}

// named returns a client by its name. A client that has gone may hold nothing.
func (all *clients) named(name string) *client {
	if name == "" {
		return nil
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if c := all.mu.byName[name]; c != nil {
		return c
	}
	return new(client)
}

// clientField is the metadata in which the gateway names its client.
const clientField = "ledgerd-client"

// nameClient returns the metadata that the gateway adds to a call.
func nameClient(_ context.Context, r *http.Request) metadata.MD {
	return metadata.Pairs(clientField, clientName(r.RemoteAddr))
}

// of returns the client of a call. Only calls from the gateway need a lock or memory here.
func (all *clients) of(ctx context.Context) *client {
	if p, ok := peer.FromContext(ctx); ok {
		if from, ok := p.Addr.(*origin); ok {
			return from.client
		}
	}
	names := metadata.ValueFromIncomingContext(ctx, clientField)
	if len(names) == 0 {
		return nil
	}
	return all.named(names[len(names)-1]) // earlier values are from the client's own header
}

// An origin is the remote address of a connection. gRPC hands it to each call.
type origin struct {
	net.Addr
	client *client
}

// A clientConn counts towards its client's connections until it is closed.
type clientConn struct {
	net.Conn
	all     *clients
	from    origin
	closing sync.Once
}

func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.all.received.Add(int64(n))
	return n, err
}

func (c *clientConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.all.sent.Add(int64(n))
	return n, err
}

// RemoteAddr implements net.Conn.
func (c *clientConn) RemoteAddr() net.Addr { return &c.from }

// Close implements net.Conn.
func (c *clientConn) Close() error {
	c.closing.Do(func() { c.all.leave(c.from.client) })
	return c.Conn.Close()
}

// limited registers services whose calls count towards their client's streams. An interceptor would
// miss a unary call whose request is incomplete.
type limited struct {
	server  *grpc.Server
	clients *clients
}

// RegisterService implements grpc.ServiceRegistrar.
func (l limited) RegisterService(original *grpc.ServiceDesc, service any) {
	desc := *original
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = l.unary(m.Handler)
	}
	for i, s := range desc.Streams {
		desc.Streams[i].Handler = l.stream(s.Handler)
	}
	l.server.RegisterService(&desc, service)
}

func (l limited) unary(next grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		c := l.clients.of(ctx)
		if !c.take(heldStreams, 1) {
			return nil, rpctypes.ErrGRPCRequestTooManyRequests
		}
		defer c.give(heldStreams, 1)
		return next(service, ctx, decode, intercept)
	}
}

func (l limited) stream(next grpc.StreamHandler) grpc.StreamHandler {
	return func(service any, stream grpc.ServerStream) error {
		c := l.clients.of(stream.Context())
		if !c.take(heldStreams, 1) {
			return rpctypes.ErrGRPCRequestTooManyRequests
		}
		defer c.give(heldStreams, 1)
		return next(service, stream)
	}
}

// maxBody is the number of bytes of a request in JSON. Base64 adds a third to keys and values.
const maxBody = 2 * maxRequest

// A body is a request to the gateway. Its size counts towards the client's bytes until close.
type body struct {
	client *client
	text   bytes.Buffer
}

// fill reads the whole request. The error is one for the client.
func (b *body) fill(w http.ResponseWriter, r *http.Request) error {
	_, err := io.CopyBuffer(b, http.MaxBytesReader(w, r.Body, maxBody), make([]byte, 2<<10)) // most bodies are short
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return err
}

func (b *body) Write(p []byte) (int, error) {
	if !b.client.take(heldBytes, len(p)) {
		return 0, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return b.text.Write(p)
}

func (b *body) close() { b.client.give(heldBytes, b.text.Len()) }
