package etcd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"ledgerd/consensus/view"
)

// A resource is what a client may hold only so much of.
type resource int

const (
	heldStreams resource = iota // calls in progress, unary or not
	heldWatches
	heldBytes // of requests in progress, and of the keys of watches
	resources
)

// clients counts the resources that other machines hold.
type clients struct {
	limits [resources]int

	mu struct {
		sync.Mutex
		held map[string][resources]int // by view.ClientName; no zeros
	}
}

func newClients(o settings) *clients {
	all := &clients{limits: [resources]int{heldStreams: o.MaxClientStreams, heldWatches: o.MaxClientWatches, heldBytes: o.MaxClientBytes}}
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

// clientField is the metadata in which the gateway names its client.
const clientField = "ledgerd-client"

// nameClient returns the metadata that the gateway adds to a call.
func nameClient(_ context.Context, r *http.Request) metadata.MD {
	return metadata.Pairs(clientField, view.ClientName(r.RemoteAddr))
}

// of returns the client of a call. Only calls from the gateway allocate here.
func (all *clients) of(ctx context.Context) *client {
	if from := originOf(ctx); from != nil {
		return from.client
	}
	names := metadata.ValueFromIncomingContext(ctx, clientField)
	if len(names) == 0 {
		return nil
	}
	return all.named(names[len(names)-1]) // earlier values are from the client's own header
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
	return func(service any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (answer any, err error) {
		err = l.call(ctx, func() error {
			answer, err = next(service, ctx, decode, intercept)
			return err
		})
		return answer, err
	}
}

func (l limited) stream(next grpc.StreamHandler) grpc.StreamHandler {
	return func(service any, stream grpc.ServerStream) error {
		return l.call(stream.Context(), func() error { return next(service, stream) })
	}
}

// call counts a call, and protects its connection from eviction, while serve runs.
func (l limited) call(ctx context.Context, serve func() error) error {
	c := l.clients.of(ctx)
	if !c.take(heldStreams, 1) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	defer c.give(heldStreams, 1)
	if from := originOf(ctx); from != nil {
		if err := from.conn.Hold(); err != nil {
			return err
		}
		defer from.conn.Release()
	}
	return serve()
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
