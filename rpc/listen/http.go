package listen

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
)

// ServeWeb implements port.Port.
func (p *Port) ServeWeb(ctx context.Context, server *http.Server, grpc func(net.Listener) error) error {
	return p.serveWeb(ctx, server, grpc, func(port.Conn) (func(), error) { return nil, nil })
}

// A grpcLogin admits a connection of gRPC. logout is called when the connection closes, and may be nil.
type grpcLogin func(port.Conn) (logout func(), err error)

func (p *Port) serveWeb(ctx context.Context, server *http.Server, grpc func(net.Listener) error, login grpcLogin) error {
	server.Handler, server.ReadTimeout = p.guard(server.Handler), cmp.Or(server.ReadTimeout, loginTimeout)
	server.ErrorLog = slog.NewLogLogger(p.front.logger.With("port", p.name).Handler(), slog.LevelDebug)
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true) // for proxies
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if c, ok := c.(*peeked); ok {
			ctx = context.WithValue(ctx, tlsKey{}, c.TLS())
		}
		return context.WithValue(access.WithConnection(ctx, socketOf(c)), socketKey{}, socketOf(c))
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		s := socketOf(c)
		s.update(func() { s.active, s.unread = state == http.StateActive || state == http.StateHijacked, 0 })
	}

	g, ctx := errgroup.WithContext(ctx)
	start := func(serve func(net.Listener) error) *queue {
		q := &queue{address: p.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})}
		g.Go(func() error {
			defer q.Close()
			if err := serve(q); err != nil && ctx.Err() == nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
				return fmt.Errorf("serve %s: %w", p.name, err)
			}
			return nil
		})
		return q
	}
	var calls *queue
	web := start(server.Serve)
	if grpc != nil {
		calls = start(grpc)
	}
	p.serve(ctx, func(s *socket) {
		if err := p.route(conn{s, s}, web, calls, login); err != nil {
			s.Close()
		}
	})
	server.Close()
	if calls != nil {
		calls.Close()
	}
	return g.Wait()
}

// preface begins each HTTP/2 connection (RFC 9113, section 3.4).
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// route runs the TLS handshake, and hands the connection to its server. grpc may be nil.
func (p *Port) route(c conn, web, grpc *queue, login grpcLogin) (err error) {
	if p.tls != nil {
		protocols := []string{"h2", "http/1.1"}
		if grpc != nil {
			slices.Reverse(protocols) // gRPC offers only h2; other clients offer both
		}
		if c, err = c.handshake(protocols); err != nil {
			if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
				_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nthis port needs TLS; use https://\n")
			}
			return err
		}
	}
	if grpc == nil {
		return web.add(c.Conn) // net/http recognises TLS by the type *tls.Conn
	}
	var first []byte
	for buffer := make([]byte, len(preface)); len(first) < len(preface) && strings.HasPrefix(preface, string(first)); {
		n, err := c.Read(buffer[len(first):])
		if err != nil {
			return err
		}
		first = buffer[:len(first)+n]
	}
	if string(first) != preface {
		return web.add(&peeked{c, first, nil})
	}
	if err := c.Hold(); err != nil { // a client of gRPC may connect long before its first call
		return err
	}
	c.Release()
	logout, err := login(c)
	if err != nil {
		return err
	}
	return grpc.add(&peeked{c, first, logout})
}

// A peeked connection returns its first bytes again.
type peeked struct {
	conn
	first  []byte
	logout func() // may be nil
}

func (c *peeked) Close() error {
	if c.logout != nil {
		c.logout()
	}
	return c.conn.Close()
}

func (c *peeked) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		return c.conn.Read(p)
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

type socketKey struct{}

// tlsKey has the handshake of a peeked connection, in which net/http sees no TLS.
type tlsKey struct{}

// socketOf returns the socket below a connection that route has handed to net/http.
func socketOf(c net.Conn) *socket {
	switch c := c.(type) {
	case *peeked:
		return c.socket
	case interface{ NetConn() net.Conn }:
		return socketOf(c.NetConn())
	}
	return c.(*socket)
}

// guard checks Host and Origin, answers preflight requests, and gives the others a reservation. It holds
// the connection while next runs.
func (p *Port) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Context().Value(socketKey{}).(*socket).used.Store(true)
		if !p.web.allowsHost(r.Host) {
			p.refuse("host")
			http.Error(w, "invalid host specified: allow it with the key "+p.name+".hosts", http.StatusForbidden)
			return
		}
		if origin := r.Header.Get("Origin"); origin != "" {
			w.Header().Add("Vary", "Origin")
			if p.web.allowsOrigin(r) {
				w.Header().Set("Access-Control-Allow-Origin", origin)
			} else if !fromExtension(r) {
				p.refuse("origin")
				http.Error(w, "invalid origin: allow it with the key "+p.name+".cors", http.StatusForbidden)
				return
			}
		}
		c := conn{socket: r.Context().Value(socketKey{}).(*socket)}
		remote, err := c.socket.remoteOf(r)
		if err != nil {
			p.refuse("proxy")
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if err := c.Hold(); err != nil {
			w.Header().Set("Connection", "close")
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		defer c.Release()
		x := &exchange{ResponseWriter: w, socket: c.socket, reservation: p.front.budget.Open(access.Network(remote), c.socket)}
		defer x.reservation.Close()
		r = r.WithContext(port.WithReservation(r.Context(), x.reservation)) // a copy: net/http looks at the original's body later
		r.RemoteAddr = remote
		if state, ok := r.Context().Value(tlsKey{}).(*tls.ConnectionState); ok {
			r.TLS = state
		}
		if r.ContentLength != 0 {
			x.body = body{Closer: r.Body, from: x.reservation.Receive(r.Context(), r.Body, r.ContentLength), socket: c.socket, left: r.ContentLength}
			r.Body = &x.body
			c.socket.update(func() { c.socket.unread++ })
			if r.ProtoMajor > 1 { // with HTTP/1, net/http waits for the rest of the body
				defer x.body.arrived()
			}
		}
		if r.Method != http.MethodOptions {
			defer p.answerPanic(w, r)
			next.ServeHTTP(x, r)
			return
		}
		// A preflight request has no token, so next would refuse it.
		w.Header().Set("Access-Control-Allow-Methods", "GET, POST, PUT, DELETE")
		// The origin is allowed, so its pages may send any header. "*" would not cover Authorization.
		w.Header()["Access-Control-Allow-Headers"] = r.Header.Values("Access-Control-Request-Headers")
		w.Header().Add("Vary", "Access-Control-Request-Headers")
		w.Header().Set("Access-Control-Max-Age", "600")
		w.WriteHeader(http.StatusNoContent)
	})
}

// answerPanic reports the panic of a handler. net/http would only close the connection.
func (p *Port) answerPanic(w http.ResponseWriter, r *http.Request) {
	switch cause := recover(); cause {
	case nil:
	case http.ErrAbortHandler:
		panic(cause)
	default:
		p.front.logger.Error("panic in a request", "port", p.name, "path", r.URL.Path, "err", cause, "stack", string(debug.Stack()))
		http.Error(w, "internal error; the node's log has the details", http.StatusInternalServerError)
	}
}

// allowsHost reports whether a Host header names this node. IP addresses are always allowed,
// because DNS rebinding needs a name. A missing header is allowed, because browsers always send
// one.
func (o HTTPOptions) allowsHost(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	return host == "" || net.ParseIP(strings.Trim(host, "[]")) != nil || listed(o.Hosts, strings.TrimSuffix(host, "."))
}

// allowsOrigin reports whether the requesting page is one of this port, or a listed one. Behind a
// proxy that rewrites Host, only the browser's Sec-Fetch-Site identifies a page of this port.
func (o HTTPOptions) allowsOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	_, host, ok := strings.Cut(origin, "://")
	return ok && strings.EqualFold(host, r.Host) || r.Header.Get("Sec-Fetch-Site") == "same-origin" || listed(o.CORS, origin)
}

// fromExtension reports whether a browser extension, such as a wallet, posts JSON. Browsers send
// such a request without a preflight only if the user has given the extension access.
func fromExtension(r *http.Request) bool {
	scheme, _, _ := strings.Cut(r.Header.Get("Origin"), "://")
	return strings.HasSuffix(scheme, "-extension") && strings.HasPrefix(r.Header.Get("Content-Type"), "application/json")
}

func listed(list []string, name string) bool {
	return slices.ContainsFunc(list, func(s string) bool { return s == "*" || strings.EqualFold(s, name) })
}

// A queue is a net.Listener for connections that are accepted already.
type queue struct {
	address net.Addr
	conns   chan net.Conn
	closing sync.Once
	closed  chan struct{}
}

func (q *queue) add(c net.Conn) error {
	select {
	case q.conns <- c:
		return nil
	case <-q.closed:
		return net.ErrClosed
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Close() error {
	q.closing.Do(func() { close(q.closed) })
	return nil
}

func (q *queue) Addr() net.Addr { return q.address }
