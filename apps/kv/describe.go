package kv

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
)

// Outcome implements apps.Kind.Outcome.
func Outcome(result any) string {
	r, ok := result.(*apply.Result)
	if !ok {
		return "done"
	} else if r.Err != nil {
		return r.Err.Error()
	}
	switch answer := r.Resp.(type) {
	case *etcdserverpb.TxnResponse:
		if !answer.Succeeded {
			return "the comparisons fail"
		}
		return "the comparisons hold"
	case *etcdserverpb.DeleteRangeResponse:
		return fmt.Sprint(answer.Deleted, " deleted")
	case *etcdserverpb.LeaseGrantResponse:
		return fmt.Sprint("a lease of ", answer.TTL, " s")
	}
	return "done"
}

// Urgency implements apps.Kind.Urgency. Renewals pass because deletions advance the clock of the leases.
func Urgency(command []byte) consensus.Urgency {
	var r etcdserverpb.InternalRaftRequest
	if importer.IsCommand(command) || proto.Unmarshal(command, &r) != nil {
		return consensus.Ordinary
	}
	puts := false
	eachPut(&r, func(*etcdserverpb.PutRequest) { puts = true })
	switch {
	case puts:
	case r.DeleteRange != nil, r.Txn != nil, r.Compaction != nil, r.LeaseRevoke != nil, r.Authenticate != nil,
		r.AuthUserDelete != nil, r.AuthUserRevokeRole != nil, r.AuthRoleDelete != nil, r.AuthRoleRevokePermission != nil:
		return consensus.Cure
	case r.LeaseCheckpoint != nil, r.Alarm != nil, r.AuthUserChangePassword != nil,
		r.AuthUserList != nil, r.AuthUserGet != nil, r.AuthRoleList != nil, r.AuthRoleGet != nil:
		return consensus.Upkeep
	}
	return consensus.Ordinary
}

// Describe returns a line for people about a command. It shows keys but neither values nor
// passwords.
func Describe(command []byte) string {
	if importer.IsCommand(command) {
		return importer.Describe(command)
	}
	var r etcdserverpb.InternalRaftRequest
	if proto.Unmarshal(command, &r) != nil {
		return "not a request"
	}
	switch {
	case r.Put != nil:
		return fmt.Sprintf("put %q, %d bytes", r.Put.Key, len(r.Put.Value))
	case r.DeleteRange != nil:
		return fmt.Sprintf("delete %s", keys(r.DeleteRange.Key, r.DeleteRange.RangeEnd))
	case r.Txn != nil:
		return fmt.Sprintf("transaction: %d comparisons, then %d or %d operations", len(r.Txn.Compare), len(r.Txn.Success), len(r.Txn.Failure))
	case r.LeaseGrant != nil:
		return fmt.Sprintf("grant lease %x for %d s", r.LeaseGrant.ID, r.LeaseGrant.TTL)
	case r.LeaseRevoke != nil:
		return fmt.Sprintf("revoke lease %x", r.LeaseRevoke.ID)
	case r.Compaction != nil:
		return fmt.Sprintf("compact up to revision %d", r.Compaction.Revision)
	}
	kind := "empty request"
	r.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if field.Message() != nil && field.Name() != "header" {
			kind = string(field.Name())
		}
		return true
	})
	return kind
}

// keys describes a range as etcd's clients give it.
func keys(first, end []byte) string {
	switch {
	case len(end) == 0:
		return fmt.Sprintf("%q", first)
	case len(end) == 1 && end[0] == 0:
		return fmt.Sprintf("%q and all later keys", first)
	}
	return fmt.Sprintf("%q to %q", first, end)
}
