package etcd

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/adt"
	"google.golang.org/grpc"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/metric"
)

// A resource is what a client may hold only so much of.
type resource int

const (
	heldStreams resource = iota // calls in progress, unary or not
	heldWatches
	resources
)

// clients counts the resources that other machines hold. Their memory is in the node's port.Memory.
type clients struct {
	limits   [resources]int
	overlaps overlaps
	gateway  sync.Map // the *origin of each request to the gateway, by its key

	mu struct {
		sync.Mutex
		held map[string][resources]int // by access.Network; no zeros
	}
}

func newClients(o settings) *clients {
	all := &clients{limits: [resources]int{heldStreams: o.MaxClientStreams, heldWatches: o.MaxClientWatches}}
	all.overlaps.limit, all.overlaps.ranges = o.MaxOverlappingWatches, adt.NewIntervalTree()
	all.mu.held = make(map[string][resources]int)
	return all
}

// A client is another machine. Nil is this machine, which has no limits.
type client struct {
	all  *clients
	name string
}

func (all *clients) named(name string) *client {
	if name == "" {
		return nil
	}
	return &client{all, name}
}

// take reports whether the client may hold n more of a resource. If so, give must follow.
func (c *client) take(r resource, n int) bool {
	if c == nil {
		return true
	}
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	held := c.all.mu.held[c.name]
	if held[r] += n; held[r] > c.all.limits[r] {
		return false
	}
	if c.all.mu.held[c.name] = held; held == [resources]int{} {
		delete(c.all.mu.held, c.name)
	}
	return true
}

func (c *client) give(r resource, n int) { c.take(r, -n) }

// limited registers services whose calls need a right, and count towards their client's streams. An
// interceptor would miss a unary call whose request is incomplete.
type limited struct {
	server     *grpc.Server
	clients    *clients
	gate       *access.Gate
	grpc, json *metric.Requests
}

// RegisterService implements grpc.ServiceRegistrar.
func (l limited) RegisterService(original *grpc.ServiceDesc, service any) {
	desc := *original
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = l.unary(newMethod(desc.ServiceName, m.MethodName, false), m.Handler)
	}
	for i, s := range desc.Streams {
		desc.Streams[i].Handler = l.stream(newMethod(desc.ServiceName, s.StreamName, true), s.Handler)
	}
	l.server.RegisterService(&desc, service)
}

func (l limited) unary(m method, next grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (answer any, err error) {
		from := l.clients.origin(ctx)
		err = l.call(ctx, from, m, func(ctx context.Context) error {
			if answer, err = next(service, ctx, m.auditing(ctx, decode), intercept); err == nil {
				answer, err = from.chargeAnswer(answer)
			}
			return err
		})
		return answer, err
	}
}

func (l limited) stream(m method, next grpc.StreamHandler) grpc.StreamHandler {
	return func(service any, stream grpc.ServerStream) error {
		from := l.clients.origin(stream.Context())
		return l.call(stream.Context(), from, m, func(ctx context.Context) error {
			if m.level == access.Admin {
				m.audit(ctx, nil)
			}
			return next(service, chargedStream{bounded{stream, ctx}, from.reservation})
		})
	}
}

// call is admit with the metrics of the call.
func (l limited) call(ctx context.Context, from *origin, m method, serve func(context.Context) error) error {
	begin, requests := time.Now(), l.grpc
	if from.conn == nil {
		requests = l.json
	}
	err := l.admit(ctx, from, m, serve)
	switch {
	case !m.waits:
		requests.Observe(m.name, outcomeOf(err), time.Since(begin))
	case ctx.Err() != nil: // so clients end their streams
		requests.Count(m.name, metric.OK)
	default:
		requests.Count(m.name, outcomeOf(err))
	}
	return err
}

// admit counts a call, and protects its connection from eviction, while serve runs. The context of
// serve has the client. A caller without rights gets no protection.
func (l limited) admit(ctx context.Context, from *origin, m method, serve func(context.Context) error) error {
	if from == gone {
		return context.Canceled
	}
	if !from.client.take(heldStreams, 1) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	defer from.client.give(heldStreams, 1)
	if m.level == public && l.gate.Enforced() {
		return serve(ctx)
	}
	client, err := from.authorize(ctx, l.gate, max(m.level, access.Read))
	if err != nil {
		return err
	}
	if from.conn != nil {
		if err := from.conn.Hold(); err != nil {
			return err
		}
		defer from.conn.Release()
	}
	if ctx = access.WithClient(ctx, client); m.waits {
		return from.whileAuthorized(ctx, l.gate, m.level, serve)
	}
	return serve(ctx)
}
