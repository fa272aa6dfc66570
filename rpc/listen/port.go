package listen

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/disk"
)

// ErrListen wraps the reason why an address could not be opened.
var ErrListen = errors.New("cannot listen")

// A Front opens the ports of a process, which share its file descriptors and its memory.
type Front struct {
	budget           *port.Memory
	guard            *access.Guard
	logger           *slog.Logger
	registerer       prometheus.Registerer
	connections      *prometheus.GaugeVec
	refused, evicted *prometheus.CounterVec
	warnFiles        func()

	mu struct {
		sync.Mutex // also guards the counts and states in all ports, clients and sockets
		quota
		ports map[*Port]struct{}
	}
}

// reservedFiles is the number of file descriptors that the stores and the engine need at most.
const reservedFiles = 512

// New returns a front without ports. All arguments may be nil; without a budget, memory has no limit.
func New(budget *port.Memory, logger *slog.Logger, registerer prometheus.Registerer) *Front {
	metrics := promauto.With(registerer)
	f := &Front{
		budget: budget, registerer: registerer, guard: access.NewGuard(access.Options{}),
		logger: cmp.Or(logger, slog.New(slog.DiscardHandler)),
		connections: metrics.NewGaugeVec(prometheus.GaugeOpts{
			Name: "ledgerd_port_connections", Help: "Open connections. The state stranger means unauthenticated: the connection has neither logged in nor sent a request.",
		}, []string{"port", "state"}),
		refused: metrics.NewCounterVec(prometheus.CounterOpts{
			Name: "ledgerd_port_refused_total", Help: "Connections and HTTP requests that a port has refused.",
		}, []string{"port", "reason"}),
		evicted: metrics.NewCounterVec(prometheus.CounterOpts{
			Name: "ledgerd_port_evicted_total", Help: "Unauthenticated and idle connections that a port has closed to make room.",
		}, []string{"port", "state"}),
	}
	if registerer != nil {
		registerer.MustRegister(expiries{f})
	}
	if budget != nil {
		metrics.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ledgerd_port_memory_bytes", Help: "Memory that the requests on all ports have reserved.",
		}, func() float64 { return float64(budget.Stats().Used) })
		metrics.NewCounterFunc(prometheus.CounterOpts{
			Name: "ledgerd_port_memory_refused_total", Help: "Attempts to reserve memory that have failed.",
		}, func() float64 { return float64(budget.Stats().Refused) })
		metrics.NewCounterFunc(prometheus.CounterOpts{
			Name: "ledgerd_port_memory_evicted_total", Help: "Requests that held memory, and were ended because their client was slow.",
		}, func() float64 { return float64(budget.Stats().Evicted) })
	}
	n := disk.FileLimit()
	files := max(min(n/8*5, n-reservedFiles), n/4)
	f.mu.limit, f.mu.ports = counts{unauthenticated: max(files/5, 1), established: files / 5 * 4}, make(map[*Port]struct{})
	f.warnFiles = sync.OnceFunc(func() {
		f.logger.Warn("too few file descriptors for all clients; raise the limit with `ulimit -n`, or with LimitNOFILE under systemd", "limit", n)
	})
	return f
}

// SetGuard sets the guard of the ports that are opened later. The default is an open network's guard.
func (f *Front) SetGuard(g *access.Guard) { f.guard = g }

// A Port implements port.Port. It stays open between the calls of its Serve methods; new clients
// then wait.
type Port struct {
	front    *Front
	name     string
	opts     Options
	web      HTTPOptions
	tls      *certificates // nil: no TLS
	gate     *access.Gate
	proxies  proxies
	listener net.Listener
	accepted chan net.Conn // closed when accept ends
	closed   chan struct{}
	close    func() error
	unlisten func() error // closes listener, once
	draining atomic.Bool

	// Guarded by front.mu.
	quota
	clients map[string]*client
	sockets map[*socket]struct{}
	named   map[string]int // the sockets, by their CountsFor; no zeros
}

// Open listens on opts.Listen. name is the port's section in config.toml; messages and metrics use
// it. The error wraps ErrListen, unless it concerns the files for TLS.
func (f *Front) Open(ctx context.Context, name string, opts Options, web HTTPOptions) (*Port, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", opts.Listen)
	if opts.AnyPort && errors.Is(err, syscall.EADDRINUSE) {
		host, _, _ := net.SplitHostPort(opts.Listen)
		if l, err = new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0")); err == nil {
			f.logger.Info("the port is taken; using another", "port", name, "wanted", opts.Listen, "listen", l.Addr().String())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w on %s (%s.listen): %w", ErrListen, opts.Listen, name, err)
	}
	return f.Adopt(name, l, opts, web)
}

// Adopt is Open for an existing listener. The port closes l, also after an error.
func (f *Front) Adopt(name string, l net.Listener, opts Options, web HTTPOptions) (*Port, error) {
	p := &Port{
		front: f, name: name, opts: opts, web: web, listener: l, accepted: make(chan net.Conn), closed: make(chan struct{}),
		clients: make(map[string]*client), sockets: make(map[*socket]struct{}), named: make(map[string]int),
		gate: f.guard.Gate(access.GateOptions{Public: opts.Public, App: opts.App}),
	}
	var err error
	if p.proxies, err = parseProxies(opts.Proxies); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if opts.Cert != "" {
		p.tls = &certificates{name: name, opts: opts, logger: f.logger}
		if err := p.tls.reload(); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	limit := cmp.Or(opts.MaxConnections, DefaultOptions().MaxConnections)
	p.limit = counts{unauthenticated: max(limit, minUnauthenticated), established: limit}
	p.unlisten = sync.OnceValue(l.Close)
	p.close = sync.OnceValue(func() error {
		close(p.closed)
		err := p.unlisten()
		for raw := range p.accepted {
			raw.Close()
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.mu.ports, p)
		return err
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.ports[p] = struct{}{}
	go p.accept()
	return p, nil
}

// Addr implements port.Port.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Advertised implements port.Port.
func (p *Port) Advertised(nodeHost string) string {
	bound, number, _ := net.SplitHostPort(p.Addr().String())
	host, _, _ := net.SplitHostPort(p.opts.Listen)
	if host = cmp.Or(host, bound); net.ParseIP(bound).IsUnspecified() {
		host = nodeHost
	}
	if p.tls != nil && !net.ParseIP(bound).IsLoopback() {
		host = certified(p.tls.current().Certificates[0].Leaf, host, nodeHost)
	}
	return net.JoinHostPort(host, number)
}

// certified returns the first host for which a certificate is valid, or else a name in it, or else the first host.
func certified(leaf *x509.Certificate, hosts ...string) string {
	for _, host := range append(hosts, leaf.DNSNames...) {
		if leaf.VerifyHostname(host) == nil && host != "localhost" && !strings.HasPrefix(host, "*") {
			return host
		}
	}
	return hosts[0]
}

// TLS implements port.Port.
func (p *Port) TLS() (offered, required bool) {
	return p.tls != nil, p.opts.RequireTLS || p.opts.ClientCA != ""
}

// MaxClientConnections implements port.Port.
func (p *Port) MaxClientConnections() int { return p.opts.MaxClientConnections }

// Memory implements port.Port.
func (p *Port) Memory() *port.Memory { return p.front.budget }

// Gate implements port.Port.
func (p *Port) Gate() *access.Gate { return p.gate }

// URL returns the address of a port that speaks HTTP, with http:// or https://.
func (p *Port) URL() string {
	if p.tls != nil {
		return "https://" + p.Addr().String()
	}
	return "http://" + p.Addr().String()
}

// Serve implements port.Port.
func (p *Port) Serve(ctx context.Context, handle func(port.Conn)) {
	p.ServePlain(ctx, func(c port.Conn) {
		if p.tls == nil {
			handle(c)
		} else if secure, err := c.StartTLS(); err == nil {
			defer secure.Close()
			handle(secure)
		}
	})
}

// ServePlain implements port.Port.
func (p *Port) ServePlain(ctx context.Context, handle func(port.Conn)) {
	p.serve(ctx, func(s *socket) {
		defer s.Close()
		defer func() { // a client must not end the node
			if r := recover(); r != nil {
				p.front.logger.Error("panic in a connection", "port", p.name, "client", s.RemoteAddr().String(), "err", r, "stack", string(debug.Stack()))
			}
		}()
		handle(conn{s, s})
	})
}

// Refuse closes new connections until ctx ends. It stands in for an application that does not run.
func (p *Port) Refuse(ctx context.Context) {
	p.ServePlain(ctx, func(port.Conn) { p.refuse("not serving") })
}

// drainTime bounds Drain, and drainPoll is the time between its looks at the connections.
const drainTime, drainPoll = 500 * time.Millisecond, 2 * time.Millisecond

// Unlisten makes the system refuse new connections, so that clients and proxies turn to another node.
// The open connections stay.
func (p *Port) Unlisten() {
	p.draining.Store(true)
	_ = p.unlisten() // Close returns the error
}

// Drain prepares the end of ServeWeb. It calls Unlisten, and returns once the accepted connections have
// delivered a request, because net/http would close them without an answer.
func (p *Port) Drain() {
	p.Unlisten()
	for deadline := time.Now().Add(drainTime); time.Now().Before(deadline); {
		if time.Sleep(drainPoll); !p.hasFresh() {
			return
		}
	}
}

// hasFresh reports whether a connection has not brought its first request to a handler.
func (p *Port) hasFresh() bool {
	p.front.mu.Lock()
	defer p.front.mu.Unlock()
	for s := range p.sockets {
		if !s.used.Load() {
			return true
		}
	}
	return false
}

// Close closes the port. A running Serve method closes its connections and returns.
func (p *Port) Close() error { return p.close() }

// serve calls handle for each new socket until ctx ends or the port is closed.
func (p *Port) serve(ctx context.Context, handle func(*socket)) {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	defer p.closeSockets()
	for {
		select {
		case raw, open := <-p.accepted:
			if !open {
				if p.draining.Load() {
					select {
					case <-ctx.Done():
					case <-p.closed:
					}
				}
				return
			}
			s := p.admit(raw)
			handlers.Go(func() {
				if s.readHeader() == nil {
					handle(s)
				} else {
					s.Close()
				}
			})
		case <-ctx.Done():
			return
		}
	}
}

// acceptPause is the time between a failed accept and the next attempt.
const acceptPause = 20 * time.Millisecond

// accept feeds p.accepted until the listener is closed (invariant 4).
func (p *Port) accept() {
	defer close(p.accepted)
	for {
		raw, err := p.listener.Accept()
		switch {
		case err == nil:
			p.accepted <- raw
			continue
		case errors.Is(err, net.ErrClosed):
			return
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			p.front.warnFiles()
			p.front.evictUnauthenticated()
		default:
			p.front.logger.Debug("cannot accept a connection", "port", p.name, "err", err)
		}
		select {
		case <-time.After(acceptPause):
		case <-p.closed:
			return
		}
	}
}

func (p *Port) refuse(reason string) { p.front.refused.WithLabelValues(p.name, reason).Inc() }
