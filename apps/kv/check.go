package kv

import (
	"bytes"
	"slices"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/adt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maxDepth bounds the transactions around an operation, because the checks copy its key for each.
const maxDepth = defaultTxnOps

// maxToken bounds the secret of a token. A node sends its SHA-256 in hexadecimal.
const maxToken = 128

// errInvalid refuses a command that no client can send.
var errInvalid = status.Error(codes.InvalidArgument, "ledgerd: invalid command")

// errLongName refuses a name that bbolt cannot store as a key. etcd's server ends on such a name.
var errLongName = status.Errorf(codes.InvalidArgument, "ledgerd: a name has at most %d bytes", bbolt.MaxKeySize)

// Check returns the error of etcd's server for an invalid request, or nil. etcd's storage relies on
// these checks and panics without them. So the network interface calls Check before it proposes a
// command, and each replica calls it again.
func (l Limits) Check(r *etcdserverpb.InternalRaftRequest) error {
	// etcd's applier performs the first request that it finds. Up to Txn, the order is the
	// applier's. After Txn, all cases that refuse come before those that accept.
	switch {
	case r.ClusterVersionSet != nil, r.ClusterMemberAttrSet != nil, r.DowngradeInfoSet != nil, r.DowngradeVersionTest != nil:
		return errInvalid
	case r.Range != nil:
		return errInvalid // a node reads without the log
	case r.Put != nil:
		return checkPut(r.Put)
	case r.DeleteRange != nil:
		return checkDelete(r.DeleteRange)
	case r.Txn != nil:
		return l.CheckTxn(r.Txn)
	case len(r.AuthUserAdd.GetName()) > bbolt.MaxKeySize, len(r.AuthRoleAdd.GetName()) > bbolt.MaxKeySize:
		return errLongName
	case len(r.Authenticate.GetSimpleToken()) > maxToken:
		return errInvalid
	case r.AuthUserAdd.GetPassword() != "", r.AuthUserChangePassword.GetPassword() != "":
		return errInvalid // each replica would hash the password with another salt
	case r.LeaseCheckpoint != nil && len(r.LeaseCheckpoint.Checkpoints) != 1:
		return errInvalid // a commit between two renewals would store half of the command
	case r.AuthRoleGrantPermission != nil && r.AuthRoleGrantPermission.Perm == nil:
		return rpctypes.ErrGRPCPermissionNotGiven
	case r.Alarm != nil:
		if _, known := etcdserverpb.AlarmRequest_AlarmAction_name[int32(r.Alarm.Action)]; !known {
			return errInvalid
		}
		if _, known := etcdserverpb.AlarmType_name[int32(r.Alarm.Alarm)]; !known {
			return errInvalid
		}
		return nil
	case r.Compaction != nil, r.LeaseGrant != nil, r.LeaseRevoke != nil, r.LeaseCheckpoint != nil,
		r.Authenticate != nil, r.AuthEnable != nil, r.AuthDisable != nil, r.AuthStatus != nil,
		r.AuthUserAdd != nil, r.AuthUserDelete != nil, r.AuthUserChangePassword != nil, r.AuthUserGrantRole != nil,
		r.AuthUserGet != nil, r.AuthUserRevokeRole != nil, r.AuthUserList != nil,
		r.AuthRoleAdd != nil, r.AuthRoleGrantPermission != nil, r.AuthRoleGet != nil, r.AuthRoleRevokePermission != nil,
		r.AuthRoleDelete != nil, r.AuthRoleList != nil:
		return nil
	}
	return errInvalid
}

// CheckRange returns the error of etcd's server for an invalid read, or nil.
func CheckRange(r *etcdserverpb.RangeRequest) error {
	_, order := etcdserverpb.RangeRequest_SortOrder_name[int32(r.SortOrder)]
	_, target := etcdserverpb.RangeRequest_SortTarget_name[int32(r.SortTarget)]
	switch {
	case len(r.Key) == 0:
		return rpctypes.ErrGRPCEmptyKey
	case !order || !target:
		return rpctypes.ErrGRPCInvalidSortOption
	}
	return nil
}

func checkPut(r *etcdserverpb.PutRequest) error {
	switch {
	case len(r.Key) == 0:
		return rpctypes.ErrGRPCEmptyKey
	case r.IgnoreValue && len(r.Value) != 0:
		return rpctypes.ErrGRPCValueProvided
	case r.IgnoreLease && r.Lease != 0:
		return rpctypes.ErrGRPCLeaseProvided
	}
	return nil
}

func checkDelete(r *etcdserverpb.DeleteRangeRequest) error {
	if len(r.Key) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	return nil
}

// CheckTxn is Check for a transaction.
func (l Limits) CheckTxn(r *etcdserverpb.TxnRequest) error {
	if err := checkOps(r, l.TxnOps, 0); err != nil {
		return err
	}
	for _, branch := range [][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		if _, _, err := changes(branch); err != nil {
			return err
		}
	}
	_, err := checkKept(r, nil)
	return err
}

// checkKept refuses a put that keeps the value or the lease of a key which an earlier operation may
// have deleted. etcd panics on such a put. The function changes misses some: like etcd, it finds no
// key in a range without an end. earlier has the ranges that the enclosing transactions have
// deleted. checkKept returns the ranges that r may delete.
func checkKept(r *etcdserverpb.TxnRequest, earlier []adt.IntervalTree) (deleted []adt.Interval, err error) {
	for _, branch := range [][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		here := adt.NewIntervalTree()
		gone := append(slices.Clip(earlier), here)
		for _, op := range branch {
			var ranges []adt.Interval
			switch put := op.GetRequestPut(); {
			case put.GetIgnoreValue(), put.GetIgnoreLease():
				key := adt.NewStringAffinePoint(string(put.Key))
				if slices.ContainsFunc(gone, func(t adt.IntervalTree) bool { return t.Intersects(key) }) {
					return nil, rpctypes.ErrGRPCDuplicateKey
				}
			case op.GetRequestDeleteRange() != nil:
				ranges = deletedBy(op.GetRequestDeleteRange())
			case op.GetRequestTxn() != nil:
				if ranges, err = checkKept(op.GetRequestTxn(), gone); err != nil {
					return nil, err
				}
			}
			for _, one := range ranges {
				here.Insert(one, struct{}{})
			}
			deleted = append(deleted, ranges...)
		}
	}
	return deleted, nil
}

// deletedBy returns the range of a deletion, or none if the range is empty.
func deletedBy(r *etcdserverpb.DeleteRangeRequest) []adt.Interval {
	switch {
	case bytes.Equal(r.RangeEnd, []byte{0}): // no end
		return []adt.Interval{adt.NewStringAffineInterval(string(r.Key), "")}
	case len(r.RangeEnd) > 0 && bytes.Compare(r.RangeEnd, r.Key) <= 0:
		return nil
	}
	return []adt.Interval{interval(r.Key, r.RangeEnd)}
}

// checkOps checks the operations of a transaction, which may contain transactions, one by one.
func checkOps(r *etcdserverpb.TxnRequest, most, depth int) error {
	n := max(len(r.Compare), len(r.Success), len(r.Failure))
	if n > most || depth > maxDepth {
		return rpctypes.ErrGRPCTooManyOps
	}
	for _, c := range r.Compare {
		if len(c.Key) == 0 {
			return rpctypes.ErrGRPCEmptyKey
		}
	}
	for _, branch := range [][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			if err := checkOp(op, most-n, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOp(op *etcdserverpb.RequestOp, most, depth int) error {
	switch one := op.Request.(type) {
	case *etcdserverpb.RequestOp_RequestRange:
		return CheckRange(one.RequestRange)
	case *etcdserverpb.RequestOp_RequestPut:
		return checkPut(one.RequestPut)
	case *etcdserverpb.RequestOp_RequestDeleteRange:
		return checkDelete(one.RequestDeleteRange)
	case *etcdserverpb.RequestOp_RequestTxn:
		return checkOps(one.RequestTxn, most, depth)
	}
	return rpctypes.ErrGRPCKeyNotFound // etcd's answer to an empty operation
}

// changes returns the keys that a branch may put, and the ranges that it may delete. Inside of one
// transaction, a key can be changed only once.
func changes(branch []*etcdserverpb.RequestOp) (puts map[string]struct{}, deletes adt.IntervalTree, err error) {
	puts, deletes = make(map[string]struct{}), adt.NewIntervalTree()
	for _, op := range branch {
		if one := op.GetRequestDeleteRange(); one != nil {
			deletes.Insert(interval(one.Key, one.RangeEnd), struct{}{})
		}
	}
	add := func(key string) error {
		if _, twice := puts[key]; twice || deletes.Intersects(adt.NewStringAffinePoint(key)) {
			return rpctypes.ErrGRPCDuplicateKey
		}
		return nil
	}
	for _, op := range branch {
		inner := op.GetRequestTxn()
		if inner == nil {
			continue
		}
		// Only one branch of the inner transaction runs, so both may change the same key.
		either := make(map[string]struct{})
		var removed []adt.IntervalTree
		for _, b := range [][]*etcdserverpb.RequestOp{inner.Success, inner.Failure} {
			put, deleted, err := changes(b)
			if err != nil {
				return nil, nil, err
			}
			for key := range put {
				if err := add(key); err != nil {
					return nil, nil, err
				}
				either[key] = struct{}{}
			}
			removed = append(removed, deleted)
		}
		for key := range either {
			puts[key] = struct{}{}
		}
		for _, deleted := range removed {
			deletes.Union(deleted, adt.NewStringAffineInterval("\x00", ""))
		}
	}
	for _, op := range branch {
		if one := op.GetRequestPut(); one != nil {
			if err := add(string(one.Key)); err != nil {
				return nil, nil, err
			}
			puts[string(one.Key)] = struct{}{}
		}
	}
	return puts, deletes, nil
}

func interval(key, end []byte) adt.Interval {
	if len(end) == 0 {
		return adt.NewStringAffinePoint(string(key))
	}
	return adt.NewStringAffineInterval(string(key), string(end))
}
