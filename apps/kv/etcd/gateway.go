package etcd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	electiongw "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	lockgw "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
)

const (
	// maxStreams is the number of concurrent calls of one connection. Each watch may be one.
	maxStreams = 1 << 16
	// maxHeader is the number of bytes of a call's header.
	maxHeader = 64 << 10
	// Flow control has fixed windows, in bytes. Otherwise gRPC estimates them with a ping after
	// almost every small request, which doubles the system calls of both sides.
	streamWindow = 256 << 10
	connWindow   = 4 << 20
	// workers is the number of goroutines that serve one call after the other, and so keep their
	// grown stacks. Further calls get new goroutines.
	workers = 128
	// stopGrace is the time that handlers have at a stop to remove their callers from locks.
	stopGrace = time.Second
	// drainTime is the time that calls in progress have at a stop.
	drainTime = 3 * time.Second
)

// serve serves gRPC and HTTP until ctx ends. The caller may close the store afterwards.
func (s *server) serve(ctx context.Context) error {
	inner := bufconn.Listen(streamWindow) // connects the gateway to the gRPC server
	conn, err := grpc.NewClient("passthrough:///",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return inner.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return err
	}
	defer conn.Close()
	observed := s.newMetrics()
	forget, err := observed.register(s.site.Metrics)
	if err != nil {
		return err
	}
	defer forget()
	rpc := s.services(observed)
	handler, err := s.handler(ctx, conn)
	if err != nil {
		return err
	}
	web := &http.Server{Handler: handler, MaxHeaderBytes: maxHeader, IdleTimeout: 5 * time.Minute}
	running, ctx := errgroup.WithContext(ctx)
	s.streaming = ctx
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	running.Go(func() error { return s.port.ServeWeb(connected, web, rpc.Serve) })
	running.Go(func() error { _ = rpc.Serve(inner); return nil }) // only Stop ends it
	running.Go(func() error { s.announce(ctx); return nil })
	running.Go(func() error { s.feed.run(ctx); return nil })
	running.Go(func() error { s.keepLooking(ctx); return nil })
	<-ctx.Done()
	draining, drained := wait.Until(connected, s.log.Done())
	running.Go(func() error { // clients send new calls elsewhere, but would not repeat an interrupted write
		defer drained()
		rpc.GracefulStop()
		_ = web.Shutdown(draining) // disconnect closes the rest
		return nil
	})
	_ = wait.Sleep(draining, drainTime)
	disconnect()
	defer time.AfterFunc(stopGrace, func() { close(s.overdue) }).Stop()
	return s.unlessFailed(func() error {
		rpc.Stop()
		s.helpers.Wait()
		return running.Wait()
	})
}

// unlessFailed runs stop, and waits for it unless the store has failed. Handlers may wait for the
// locks of a failed store for ever. They do no harm, because such a store is never closed.
func (s *server) unlessFailed(stop func() error) error {
	stopped := make(chan error, 1)
	go func() { stopped <- stop() }()
	select {
	case err := <-stopped:
		return err
	case <-s.log.Done():
	}
	if s.Failed() {
		return nil
	}
	return <-stopped
}

// services returns the gRPC server.
func (s *server) services(m metrics) *grpc.Server {
	rpc := grpc.NewServer(
		grpc.Creds(accepted{insecure.NewCredentials(), s}), grpc.WaitForHandlers(true), grpc.MaxHeaderListSize(maxHeader),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(math.MaxInt32), grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow), grpc.NumStreamWorkers(workers),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 2 * time.Hour, Timeout: 20 * time.Second}),
		grpc.ForceServerCodecV2(chargingCodec{encoding.GetCodecV2("proto")}),
		grpc.ChainUnaryInterceptor(m.calls.UnaryServerInterceptor(), s.soundUnary, s.unary),
		grpc.ChainStreamInterceptor(m.calls.StreamServerInterceptor(), s.soundStreams, s.streams),
	)
	to := limited{rpc, s.clients, s.port.Gate(), s.port.Requests("etcd"), s.port.Requests("etcd-json")}
	etcdserverpb.RegisterKVServer(to, keys{server: s})
	etcdserverpb.RegisterWatchServer(to, watch{server: s})
	etcdserverpb.RegisterLeaseServer(to, leases{server: s})
	etcdserverpb.RegisterAuthServer(to, users{server: s})
	etcdserverpb.RegisterClusterServer(to, cluster{server: s})
	etcdserverpb.RegisterMaintenanceServer(to, maintenance{server: s})
	v3lockpb.RegisterLockServer(to, locks{server: s})
	v3electionpb.RegisterElectionServer(to, locks{server: s})
	grpc_health_v1.RegisterHealthServer(to, health.NewServer())
	m.calls.InitializeMetrics(rpc) // dashboards subtract ended streams from started ones, also before the first end
	return rpc
}

// maxBody is the number of bytes of a request in JSON. Base64 adds a third to keys and values.
const maxBody = 2 * maxRequest

// readBody reads a whole request to the gateway. The error is one for the client.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, rpctypes.ErrGRPCRequestTooLarge
	}
	if errors.Is(err, port.ErrNoMemory) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return body, err
}

// checkStream decodes the requests of a call that takes several. The gateway would only log a
// malformed one, and the client would wait for an answer.
func checkStream(codec runtime.Marshaler, path string, body []byte) error {
	var request proto.Message
	switch path {
	case "/v3/watch":
		request = new(etcdserverpb.WatchRequest)
	case "/v3/lease/keepalive":
		request = new(etcdserverpb.LeaseKeepAliveRequest)
	default:
		return nil
	}
	requests := codec.NewDecoder(bytes.NewReader(body))
	for n := 0; ; n++ {
		if err := requests.Decode(request); errors.Is(err, io.EOF) && n > 0 {
			return nil
		} else if err != nil {
			return status.Errorf(codes.InvalidArgument, "ledgerd: request %d of the stream: %v", n+1, err)
		}
	}
}

// handler returns the HTTP interface: the services as JSON below /v3/, and what monitors ask for.
func (s *server) handler(ctx context.Context, conn *grpc.ClientConn) (http.Handler, error) {
	codec := &runtime.HTTPBodyMarshaler{
		Marshaler: &runtime.JSONPb{
			MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		},
	}
	// The default matcher drops the headers Grpc-Metadata-*, one of which carries originField.
	gateway := runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, codec), runtime.WithIncomingHeaderMatcher(runtime.LegacyHeaderMatcher))
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		gw.RegisterKVHandler, gw.RegisterWatchHandler, gw.RegisterLeaseHandler, gw.RegisterClusterHandler,
		gw.RegisterMaintenanceHandler, gw.RegisterAuthHandler, lockgw.RegisterLockHandler, electiongw.RegisterElectionHandler,
	} {
		if err := register(ctx, gateway, conn); err != nil {
			return nil, err
		}
	}
	// The body is read first, because net/http discards the rest of it at a stream's first answer.
	call := func(w http.ResponseWriter, r *http.Request) {
		defer s.clients.enter(r)()
		body, err := readBody(w, r)
		if err == nil {
			err = checkStream(codec, r.URL.Path, body)
		}
		if err != nil {
			runtime.HTTPError(r.Context(), gateway, codec, w, r, err)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		gateway.ServeHTTP(w, r)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/v3/", call)
	mux.HandleFunc("/v3beta/", func(w http.ResponseWriter, r *http.Request) { // of etcd 3.3
		r.URL.Path = "/v3/" + strings.TrimPrefix(r.URL.Path, "/v3beta/")
		call(w, r)
	})
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, version.Versions{Server: version.Version, Cluster: storageVersion, Storage: storageVersion})
	})
	for _, path := range []string{"/health", "/readyz", "/livez"} {
		mux.HandleFunc("GET "+path, s.health)
	}
	return mux, nil
}

// health answers whether this node serves reads: of the whole log, or with ?serializable=true and
// for /livez of its own state. A removed node is only alive, so that balancers send it no clients.
func (s *server) health(w http.ResponseWriter, r *http.Request) {
	type answer struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}
	err := s.log.Err()
	if r.URL.Path != "/livez" && !s.site.Copy && apps.Removed(s.site.Segments(), s.site.NodeKey) {
		err = errors.New("this node was removed from the network")
	}
	if err == nil && r.URL.Path != "/livez" && r.FormValue("serializable") != "true" {
		err = s.sync(r.Context())
	}
	reason := ""
	if err != nil {
		reason = err.Error()
	}
	for _, alarm := range s.Alarms() {
		if name := alarm.Alarm.String(); r.URL.Path == "/health" && r.FormValue("exclude") != name {
			reason = "ALARM " + name
		}
	}
	if reason != "" {
		writeJSON(w, http.StatusServiceUnavailable, answer{"false", reason})
		return
	}
	writeJSON(w, http.StatusOK, answer{"true", ""})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have gone
}
