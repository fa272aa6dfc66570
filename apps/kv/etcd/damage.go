package etcd

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errFailed replaces every answer once the store has failed, because a read that finds damage returns
// empty values (kv.Store.Failed). The code lets clients turn to another node.
var errFailed = status.Error(codes.Unavailable, "ledgerd: the store of this node has failed or is damaged")

func (s *server) soundUnary(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	resp, err := next(ctx, r)
	if s.Failed() {
		return nil, errFailed
	}
	return resp, err
}

func (s *server) soundStreams(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	err := next(service, soundStream{stream, s})
	if s.Failed() {
		return errFailed
	}
	return err
}

// A soundStream sends nothing once the store has failed.
type soundStream struct {
	grpc.ServerStream
	server *server
}

// SendMsg implements grpc.ServerStream.
func (s soundStream) SendMsg(m any) error {
	if s.server.Failed() {
		return errFailed
	}
	return s.ServerStream.SendMsg(m)
}
