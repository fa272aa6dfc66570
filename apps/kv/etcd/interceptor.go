package etcd

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus/wait"
)

// leaderless is the time without a leader after which the streams of clients that need one end.
const leaderless = 3 * time.Second

// needsLeader reports whether a client wants an error rather than wait for a log without a quorum
// (clientv3.WithRequireLeader).
func needsLeader(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
}

func (s *server) unary(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if needsLeader(ctx) && s.info.Load().leader == 0 {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	if c := s.clients.of(ctx); c != nil {
		size := proto.Size(r.(proto.Message))
		if !c.take(heldBytes, size) {
			return nil, rpctypes.ErrGRPCRequestTooManyRequests
		}
		defer c.give(heldBytes, size)
	}
	return next(ctx, r)
}

func (s *server) streams(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !needsLeader(stream.Context()) {
		return next(service, stream)
	}
	if s.info.Load().leader == 0 {
		return rpctypes.ErrGRPCNoLeader
	}
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	go s.watchLeader(ctx, cancel)
	err := next(service, bounded{stream, ctx})
	if errors.Is(context.Cause(ctx), rpctypes.ErrGRPCNoLeader) {
		return rpctypes.ErrGRPCNoLeader
	}
	return err
}

// watchLeader cancels a stream when the log has had no leader for some time.
func (s *server) watchLeader(ctx context.Context, cancel context.CancelCauseFunc) {
	last := time.Now()
	for range wait.Ticks(ctx, time.Second) {
		if s.info.Load().leader != 0 {
			last = time.Now()
		} else if time.Since(last) >= leaderless {
			cancel(rpctypes.ErrGRPCNoLeader)
			return
		}
	}
}

// A bounded stream has a context that ends earlier.
type bounded struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (b bounded) Context() context.Context { return b.ctx }
