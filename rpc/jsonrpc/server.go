package jsonrpc

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/metric"
)

// maxStreams bounds the concurrent requests on one HTTP/2 connection.
const maxStreams = 250

// A Server answers JSON-RPC requests, and serves the handlers of other packages on the same port.
type Server struct {
	opts Options

	// Constant once Serve runs.
	methods       map[string]Func // by the name that clients use
	subscriptions map[string]Func // by <namespace>_<name>; each returns a Subscription
	registered    []Method
	precondition  Precondition
	hook          Hook                    // nil: none
	encode        func(any) []byte        // see SetEncoder
	handlers      map[string]http.Handler // by pattern
	rights        map[string]access.Right // see Require

	requests    *Quota // HTTP requests in progress
	subscribers *Quota // subscriptions of all websockets
	heavy       *heavyPool
	sessions    sessionTable
	idlers      *Quota // calls in Idle
	tasks       tasks
	upgrader    websocket.Upgrader
	metrics     struct {
		refused          *prometheus.CounterVec
		websockets       prometheus.Gauge
		posted, streamed *metric.Requests // calls by HTTP, and by websocket
	}
}

// New returns a server whose only method is rpc_modules.
func New(opts Options) (*Server, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("rpc options: %w", err)
	}
	requests := max(minRequests, 2*opts.MaxConnections)
	idlers := cmp.Or(opts.MaxConnections, minRequests) / 2
	s := &Server{
		opts:          opts,
		methods:       make(map[string]Func),
		subscriptions: make(map[string]Func),
		encode:        func(any) []byte { return nil },
		handlers: map[string]http.Handler{
			"/":        http.HandlerFunc(serveGreeting),
			"/metrics": http.NotFoundHandler(), // a handler of "/" might answer a scraper with a page
		},
		rights:      map[string]access.Right{"rpc": {}, "/metrics": {Scope: access.Metrics, Level: access.Read}},
		requests:    NewQuota(requests, requests/2),
		idlers:      NewQuota(idlers, idlers/2),
		subscribers: NewQuota(opts.MaxSubscribers, opts.MaxClientSubscriptions),
		heavy:       newHeavyPool(opts.MaxHeavy, opts.MaxHeavyQueue, opts.MaxClientHeavy),
		upgrader: websocket.Upgrader{
			ReadBufferSize:  1 << 10,
			WriteBufferSize: 4 << 10,
			WriteBufferPool: new(sync.Pool),
			CheckOrigin:     func(*http.Request) bool { return true }, // the port has checked it
		},
	}
	s.tasks.stopping, s.tasks.cancel = context.WithCancel(context.Background())
	set := metric.NewSet(opts.Registerer, "rpc")
	s.metrics.refused = set.Counters("refused_total", "Requests that were turned away.", "reason")
	s.metrics.websockets = set.Gauge("websockets", "Open websockets.")
	s.metrics.posted, s.metrics.streamed = set.Requests("jsonrpc"), set.Requests("jsonrpc-websocket")
	if err := set.Err(); err != nil {
		return nil, fmt.Errorf("rpc metrics: %w", err)
	}
	s.Register("rpc", rpcAPI{s})
	return s, nil
}

// MaxResponseBytes returns the size of the largest answer to one call, so that a method can stop
// before its result is too long.
func (s *Server) MaxResponseBytes() int { return s.opts.MaxResponseBytes }

// ExtendTimeout raises Options.WriteTimeout, if necessary, so that a method may run for d and its
// answer can still be sent. It must be called before Serve.
func (s *Server) ExtendTimeout(d time.Duration) {
	s.opts.WriteTimeout = max(s.opts.WriteTimeout, d+min(d/2, 30*time.Second))
}

// Go runs f in the background, for work that outlives its request. f's context ends when the server
// stops, and Serve waits for f. If the server is stopping, Go returns ErrStopping.
func (s *Server) Go(f func(context.Context)) error {
	if !s.tasks.add() {
		return ErrStopping
	}
	go func() {
		defer s.tasks.Done()
		f(s.tasks.stopping)
	}()
	return nil
}

// Serve serves the clients of a port until ctx ends. Then it gives requests in progress up to
// ShutdownTimeout, closes all connections, and waits for websockets and for the functions of Go.
// The port stays open; nil means that there are no clients. Serve may be called only once.
func (s *Server) Serve(ctx context.Context, port port.Port) error {
	serving, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	server := &http.Server{
		Handler:           s,
		ReadHeaderTimeout: s.opts.ReadTimeout,
		ReadTimeout:       s.opts.ReadTimeout,
		WriteTimeout:      s.opts.WriteTimeout,
		IdleTimeout:       s.opts.IdleTimeout,
		MaxHeaderBytes:    64 << 10,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		BaseContext:       func(net.Listener) context.Context { return serving },
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var served errgroup.Group
	if port != nil {
		served.Go(func() error {
			defer stop()
			return port.ServeWeb(serving, server, nil)
		})
	}
	<-ctx.Done()
	defer s.sessions.endAll()
	defer time.AfterFunc(s.opts.ShutdownTimeout, abort).Stop()
	s.tasks.stop()
	_ = server.Shutdown(serving) // after the timeout, the port closes the connections
	s.tasks.Wait()
	abort()
	return served.Wait()
}

func (s *Server) refused(reason string) { s.metrics.refused.WithLabelValues(reason).Inc() }

// tasks counts the goroutines that net/http does not wait for: websockets and the functions of Go.
type tasks struct {
	sync.WaitGroup
	mu       sync.Mutex      // orders add and stop
	stopping context.Context // belongs to the server, not to a request
	cancel   context.CancelFunc
}

// add counts a task until Done. It returns false after stop, because Wait may have returned.
func (t *tasks) add() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopping.Err() != nil {
		return false
	}
	t.Add(1)
	return true
}

func (t *tasks) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancel()
}
