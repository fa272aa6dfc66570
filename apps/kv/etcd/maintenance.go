package etcd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/apps/kit/access"
)

// maintenance is the service Maintenance.
type maintenance struct {
	*server
	etcdserverpb.UnsafeMaintenanceServer
}

// storageVersion is the version of etcd that has the format of the database file.
const storageVersion = "3.7.0"

// Alarm implements etcdserverpb.MaintenanceServer.
func (s maintenance) Alarm(ctx context.Context, r *etcdserverpb.AlarmRequest) (*etcdserverpb.AlarmResponse, error) {
	if r.Action == etcdserverpb.AlarmRequest_GET {
		return s.listAlarms(ctx, r.Alarm)
	}
	client := access.ClientOf(ctx)
	if err := cmp.Or(check(client, access.Admin), s.administers(ctx)); err != nil {
		return nil, err
	}
	client.Audit("kv: Maintenance/Alarm", "action", r.Action, "alarm", r.Alarm)
	resp, err := respond[*etcdserverpb.AlarmResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{Alarm: r})
	if err != nil {
		return nil, err
	}
	resp.Header = s.header(resp.Header)
	return resp, nil
}

// listAlarms takes no record, because `etcdctl endpoint health` asks with the right to read.
func (s maintenance) listAlarms(ctx context.Context, kind etcdserverpb.AlarmType) (*etcdserverpb.AlarmResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	if err := s.sync(ctx); err != nil {
		return nil, err
	}
	other := func(a *etcdserverpb.AlarmMember) bool { return kind != etcdserverpb.AlarmType_NONE && a.Alarm != kind }
	return &etcdserverpb.AlarmResponse{Header: s.header(nil), Alarms: slices.DeleteFunc(s.Alarms(), other)}, nil
}

// Status implements etcdserverpb.MaintenanceServer. The position in the log stands for Raft's
// index, and the epoch for its term.
func (s maintenance) Status(ctx context.Context, _ *etcdserverpb.StatusRequest) (*etcdserverpb.StatusResponse, error) {
	if err := s.known(ctx); err != nil {
		return nil, err
	}
	s.look() // clients wait here for a new leader, and an old one must not be named after its successor has answered
	log := s.site.Status()
	resp := &etcdserverpb.StatusResponse{
		Header: s.header(nil), Version: version.Version, StorageVersion: storageVersion,
		Leader: s.info.Load().leader, RaftIndex: uint64(log.Tail) - 1, RaftAppliedIndex: uint64(s.Applied()), RaftTerm: uint64(log.Epoch),
		DbSize: s.Backend().Size(), DbSizeInUse: s.Backend().SizeInUse(), DbSizeQuota: s.log.Quota(),
		DowngradeInfo: &etcdserverpb.DowngradeInfo{},
	}
	if s.log.Quorum() != nil {
		resp.Errors = append(resp.Errors, "etcdserver: no leader")
	}
	for _, alarm := range s.Alarms() {
		resp.Errors = append(resp.Errors, alarm.String())
	}
	return resp, nil
}

// Defragment implements etcdserverpb.MaintenanceServer.
func (s maintenance) Defragment(ctx context.Context, _ *etcdserverpb.DefragmentRequest) (*etcdserverpb.DefragmentResponse, error) {
	if err := s.administers(ctx); err != nil {
		return nil, err
	}
	if err := s.Backend().Defrag(); err != nil {
		return nil, answer(err)
	}
	return &etcdserverpb.DefragmentResponse{Header: s.header(nil)}, nil
}

// Hash implements etcdserverpb.MaintenanceServer. The hash covers the whole file, which differs
// from node to node.
func (s maintenance) Hash(ctx context.Context, _ *etcdserverpb.HashRequest) (*etcdserverpb.HashResponse, error) {
	if err := s.administers(ctx); err != nil {
		return nil, err
	}
	hash, revision, err := s.Keys().HashStorage().Hash()
	if err != nil {
		return nil, answer(err)
	}
	return &etcdserverpb.HashResponse{Header: s.header(&etcdserverpb.ResponseHeader{Revision: revision}), Hash: hash}, nil
}

// HashKV implements etcdserverpb.MaintenanceServer.
func (s maintenance) HashKV(ctx context.Context, r *etcdserverpb.HashKVRequest) (*etcdserverpb.HashKVResponse, error) {
	if err := s.administers(ctx); err != nil {
		return nil, err
	}
	hash, revision, err := s.Keys().HashStorage().HashByRev(r.Revision)
	if err != nil {
		return nil, answer(err)
	}
	return &etcdserverpb.HashKVResponse{
		Header: s.header(&etcdserverpb.ResponseHeader{Revision: revision}),
		Hash:   hash.Hash, CompactRevision: hash.CompactRevision, HashRevision: hash.Revision,
	}, nil
}

// Snapshot implements etcdserverpb.MaintenanceServer. It sends the database file and its SHA-256,
// as `etcdutl snapshot restore` expects them.
func (s maintenance) Snapshot(_ *etcdserverpb.SnapshotRequest, to etcdserverpb.Maintenance_SnapshotServer) error {
	if err := s.administers(to.Context()); err != nil {
		return err
	}
	sum := sha256.New()
	err := s.Export(to.Context(), func(file io.WriterTo, size int64) error {
		_, err := file.WriteTo(io.MultiWriter(&snapshotWriter{to: to, left: size}, sum))
		return err
	})
	if err != nil {
		return answer(err)
	}
	return to.Send(&etcdserverpb.SnapshotResponse{Blob: sum.Sum(nil), Version: storageVersion})
}

// A snapshotWriter sends a file of known size in messages.
type snapshotWriter struct {
	to   etcdserverpb.Maintenance_SnapshotServer
	left int64
}

func (w *snapshotWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		part := p[n:min(n+64<<10, len(p))]
		w.left -= int64(len(part))
		// Send may return before gRPC has read the message.
		err := w.to.Send(&etcdserverpb.SnapshotResponse{RemainingBytes: uint64(w.left), Blob: append([]byte(nil), part...), Version: storageVersion})
		if err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// MoveLeader implements etcdserverpb.MaintenanceServer.
func (s maintenance) MoveLeader(ctx context.Context, _ *etcdserverpb.MoveLeaderRequest) (*etcdserverpb.MoveLeaderResponse, error) {
	return nil, s.instead(ctx, "log reconfigure")
}

// Downgrade implements etcdserverpb.MaintenanceServer.
func (s maintenance) Downgrade(ctx context.Context, _ *etcdserverpb.DowngradeRequest) (*etcdserverpb.DowngradeResponse, error) {
	if err := s.administers(ctx); err != nil {
		return nil, err
	}
	return nil, status.Error(codes.Unimplemented, "ledgerd cannot downgrade the store alone, because one binary has all applications")
}
