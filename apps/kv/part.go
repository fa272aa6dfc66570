package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// The store's part of an atomic commit is a Txn without a failure branch. etcd cannot undo a write. So
// the Txn first runs without its writes, through all of etcd's checks: users, leases, alarms, compares.

var (
	errNoTxn   = errors.New("want a transaction with compare and success; a false compare refuses the whole commit, so there is no failure")
	errCompare = apps.Classify(apps.ErrConflict, errors.New("a compare is false: the key has changed"))
)

// MakePart implements apps.PartKind.Make. The request is a TxnRequest in the JSON of etcd's gateway.
func (s *Store) MakePart(ctx context.Context, p apps.Log, request []byte) ([]byte, error) {
	r := &etcdserverpb.InternalRaftRequest{Txn: new(etcdserverpb.TxnRequest)}
	if err := protojson.Unmarshal(request, r.Txn); err != nil {
		return nil, fmt.Errorf("%w: %.200v", consensus.ErrInvalid, err)
	}
	segments := s.opts.Segments()
	limits := LimitsIn(segments, segments[len(segments)-1].Epoch)
	if err := cmp.Or(checkPart(r), limits.Check(r)); err != nil {
		return nil, classify(err)
	}
	// In an open network, only apps.expose shows the values at other ports than the store's own.
	if !segments[len(segments)-1].Spec.Runs(access.App) && returnsValues(r.Txn) {
		if err := access.ClientOf(ctx).Check(App, access.Raw); err != nil {
			return nil, err
		}
	}
	if proto.Size(r) > limits.RequestBytes {
		return nil, classify(rpctypes.ErrGRPCRequestTooLarge)
	}
	if s.admitPart(ctx, r, p.Quota()) != nil { // another node may have granted a right a moment ago
		if _, err := p.Sync(ctx); err != nil {
			return nil, err
		}
		err := s.admitPart(ctx, r, p.Quota())
		if errors.Is(err, apps.ErrQuota) && s.MakeRoom(ctx, p) {
			err = s.admitPart(ctx, r, p.Quota())
		}
		if errors.Is(err, apps.ErrQuota) {
			p.Refused(ctx, apps.QuotaParam)
		}
		if err != nil {
			return nil, classify(err)
		}
	}
	return proto.Marshal(r)
}

func returnsValues(r *etcdserverpb.TxnRequest) bool {
	return r != nil && slices.ContainsFunc(slices.Concat(r.Success, r.Failure), func(op *etcdserverpb.RequestOp) bool {
		return op.GetRequestRange() != nil || op.GetRequestPut().GetPrevKv() || op.GetRequestDeleteRange().GetPrevKv() || returnsValues(op.GetRequestTxn())
	})
}

// admitPart puts the client's user into a part, and checks the user's rights and the quota.
func (s *Store) admitPart(ctx context.Context, r *etcdserverpb.InternalRaftRequest, quota int64) error {
	if r.Header = new(etcdserverpb.RequestHeader); s.users.IsAuthEnabled() {
		user, err := s.UserOf(access.ClientOf(ctx))
		if err != nil {
			return err
		}
		r.Header.Username, r.Header.AuthRevision = user.Username, user.Revision
	}
	return cmp.Or(s.CheckClient(access.ClientOf(ctx), r), s.Admit(access.ClientOf(ctx), r, quota))
}

func checkPart(r *etcdserverpb.InternalRaftRequest) error {
	for field := range r.ProtoReflect().Range {
		if name := field.Name(); name != "header" && name != "txn" {
			return errNoTxn
		}
	}
	if len(r.Txn.GetFailure()) > 0 || len(r.Txn.GetCompare())+len(r.Txn.GetSuccess()) == 0 {
		return errNoTxn
	}
	return nil
}

// DescribePart implements apps.PartKind.Describe. It names the first write.
func DescribePart(command []byte) string {
	var r etcdserverpb.InternalRaftRequest
	if proto.Unmarshal(command, &r) != nil || checkPart(&r) != nil {
		return "invalid command"
	}
	for _, op := range r.Txn.Success {
		var line string
		if put := op.GetRequestPut(); put != nil {
			line = fmt.Sprintf("put %q", put.Key)
		} else if del := op.GetRequestDeleteRange(); del != nil {
			line = "delete " + keys(del.Key, del.RangeEnd)
		} else {
			continue
		}
		if more := len(r.Txn.Compare) + len(r.Txn.Success) - 1; more > 0 {
			line += fmt.Sprintf(", and %d more", more)
		}
		return line
	}
	return Describe(command)
}

// tryPart votes on a part, and returns its request if all applications accept it.
func (s *Store) tryPart(c apps.Command) (*etcdserverpb.InternalRaftRequest, error) {
	r := new(etcdserverpb.InternalRaftRequest)
	_, refusal := s.prepare(c, r)
	if s.db.tx.next.Spent += uint64(c.Meter.Used()); refusal == nil {
		s.trying = true
		tried := s.applier.Apply(&apply.InternalRaftRequestWrapper{InternalRaftRequest: r, SkipRangeExecution: true}, membership.ApplyBoth)
		s.trying = false
		if refusal = tried.Err; refusal == nil && !tried.Resp.(*etcdserverpb.TxnResponse).Succeeded {
			refusal = errCompare
		}
	}
	if err := s.health.err(); err != nil { // a damaged file looks empty
		return nil, err
	}
	if commit, err := c.Vote.Decide(classify(refusal)); !commit {
		return nil, err
	}
	return r, nil
}

// commitPart performs a part that tryPart has returned.
func (s *Store) commitPart(c apps.Command, r *etcdserverpb.InternalRaftRequest) (partResult, error) {
	done := s.execute(c, r)
	response, _ := done.Resp.(*etcdserverpb.TxnResponse)
	return partResult{response}, done.Err
}

type partResult struct{ response *etcdserverpb.TxnResponse }

// MarshalJSON returns what etcd's gateway would.
func (r partResult) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{UseProtoNames: true}.Marshal(r.response)
}

// classify gives a refusal its class in package apps.
func classify(err error) error {
	class := consensus.ErrInvalid
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case is(nil, errCompare, apps.ErrQuota, apps.ErrBudget, apps.ErrPostponed):
		return err
	case is(auth.ErrPermissionDenied, auth.ErrUserEmpty, auth.ErrUserNotFound):
		class = access.ErrDenied
	case is(auth.ErrAuthOldRevision):
		class = apps.ErrConflict
	case is(etcderrors.ErrNoSpace):
		class = apps.ErrQuota
	case is(rpctypes.ErrGRPCRequestTooLarge, rpctypes.ErrGRPCTooManyOps):
		class = consensus.ErrTooLarge
	}
	if status.Code(err) == codes.PermissionDenied {
		class = access.ErrDenied
	}
	return apps.Classify(class, errors.New(status.Convert(err).Message()))
}

type noWrites struct{ mvcc.TxnRead }

func (w noWrites) DeleteRange(_, _ []byte) (n, rev int64) { return 0, w.Rev() }
func (w noWrites) Put(_, _ []byte, _ lease.LeaseID) int64 { return w.Rev() }
func (noWrites) Changes() []*mvccpb.KeyValue              { return nil }
