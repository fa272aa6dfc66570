package etcd

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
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

// streams ends a stream that this node cannot serve any more with the code Unavailable, after which
// clients resume their watches and keep-alives at another node.
func (s *server) streams(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.streaming, cancel)()
	if needsLeader(ctx) {
		ctx, cancel = s.log.WhileQuorum(ctx)
		defer cancel()
	}
	err := ctx.Err()
	if err == nil {
		err = next(service, bounded{stream, ctx})
	}
	switch {
	case errors.Is(context.Cause(ctx), apps.ErrNoQuorum):
		return rpctypes.ErrGRPCNoLeader
	case err != nil && s.streaming.Err() != nil:
		return status.Error(codes.Unavailable, "ledgerd: the node is stopping") // KeepAliveOnce gives up after ErrGRPCStopped
	case errors.Is(err, apps.ErrFormerWriter):
		return status.Error(codes.Unavailable, "ledgerd: "+err.Error())
	}
	return err
}
