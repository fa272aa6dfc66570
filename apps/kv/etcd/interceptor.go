package etcd

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/port"
)

// needsLeader reports whether a client wants an error rather than wait for a log without a quorum
// (clientv3.WithRequireLeader).
func needsLeader(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
}

func (s *server) unary(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if needsLeader(ctx) && s.log.Quorum() != nil {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	if size := requestBytes(r.(proto.Message)); size > port.FreeBytes {
		reservation := s.clients.origin(ctx).reservation.Another()
		defer reservation.Close()
		if reservation.Reserve(size) != nil {
			return nil, rpctypes.ErrGRPCRequestTooManyRequests
		}
	}
	return next(ctx, r)
}

func (s *server) streams(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !needsLeader(stream.Context()) {
		return next(service, stream)
	}
	ctx, cancel := s.log.WhileQuorum(stream.Context())
	defer cancel()
	err := ctx.Err()
	if err == nil {
		err = next(service, bounded{stream, ctx})
	}
	if errors.Is(context.Cause(ctx), apps.ErrNoQuorum) {
		return rpctypes.ErrGRPCNoLeader
	}
	return err
}
