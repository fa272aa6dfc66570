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

// errImported makes a client open its watches again, under the imported users and roles.
var errImported = status.Error(codes.Unavailable, "ledgerd: an import was installed during the call")

// sound returns the error that replaces an answer. imports is kv.Store.Imports before the call.
func (s *server) sound(imports int64) error {
	switch {
	case s.Failed():
		return errFailed
	case s.Imports() != imports:
		return errImported
	}
	return nil
}

func (s *server) soundUnary(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	imports := s.Imports()
	resp, err := next(ctx, r)
	if err := s.sound(imports); err != nil {
		return nil, err
	}
	return resp, err
}

func (s *server) soundStreams(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	imports := s.Imports()
	err := next(service, soundStream{stream, s, imports})
	if err := s.sound(imports); err != nil {
		return err
	}
	return err
}

// A soundStream sends nothing once the store has failed, or has installed an import.
type soundStream struct {
	grpc.ServerStream
	server  *server
	imports int64
}

// SendMsg implements grpc.ServerStream.
func (s soundStream) SendMsg(m any) error {
	if err := s.server.sound(s.imports); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}
