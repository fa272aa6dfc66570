package kv

import (
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/apps"
)

// Audit implements apps.Kind.Audit.
func Audit(command []byte, result any, note func(apps.Action)) {
	var answer any
	var err error
	switch r := result.(type) {
	case *apply.Result:
		answer, err = r.Resp, r.Err
	case partResult:
		answer = r.response
	}
	if _, put := answer.(*etcdserverpb.PutResponse); put && err == nil { // without a copy of the value
		const putField, keyField = 4, 1
		note(apps.Action{Kind: "put", Resource: string(lastField(command, nil, putField, keyField))})
		return
	}
	var r etcdserverpb.InternalRaftRequest
	if errors.Is(err, apps.ErrBudget) || answer == nil && !affordable(command, &r) || proto.Unmarshal(command, &r) != nil {
		note(apps.Action{Kind: "write", Outcome: apps.Refused})
		return
	}
	rest, unfinished := errors.AsType[Unfinished](err)
	add := func(a apps.Action) { note(a.RefusedIf(err != nil && !unfinished)) }
	for field, value := range r.ProtoReflect().Range {
		if field.Message() == nil {
			continue
		}
		switch request := value.Message().Interface().(type) {
		case *etcdserverpb.PutRequest:
			add(apps.Action{Kind: "put", Resource: string(request.Key)})
		case *etcdserverpb.DeleteRangeRequest:
			if unfinished {
				request.RangeEnd = []byte(rest.next)
			}
			deleted, _ := answer.(*etcdserverpb.DeleteRangeResponse)
			add(deletion(request, deleted))
		case *etcdserverpb.TxnRequest:
			done, _ := answer.(*etcdserverpb.TxnResponse)
			auditTxn(request, done, add)
		default:
			auditOther(string(field.Name()), value.Message(), add)
		}
	}
}

// affordable reports whether Apply has paid for decoding a command into r.
func affordable(command []byte, r proto.Message) bool {
	b := apps.Batch{Commands: make([]apps.Command, 1)}
	b.SetMeters(apps.NoQuota)
	return chargeDecoding(b.Commands[0].Meter, command, r.ProtoReflect().Descriptor(), 0) == nil
}

// lastField returns the bytes at a path of fields in a valid message, or else found. The last occurrence
// counts, as in proto.Unmarshal.
func lastField(message, found []byte, path ...protowire.Number) []byte {
	if len(path) == 0 {
		return message
	}
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if message = message[n:]; number == path[0] && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message)
			found = lastField(value, found, path[1:]...)
		}
		message = message[protowire.ConsumeFieldValue(number, kind, message):]
	}
	return found
}

func deletion(r *etcdserverpb.DeleteRangeRequest, answer *etcdserverpb.DeleteRangeResponse) apps.Action {
	a := apps.Action{Kind: "delete", Resource: string(r.Key), End: string(r.RangeEnd)}
	if answer != nil && answer.Deleted == 0 {
		a.Outcome = apps.NoEffect
	}
	return a
}

// auditTxn notes the writes of the branch that has run, or of both branches if there is no answer.
func auditTxn(r *etcdserverpb.TxnRequest, answer *etcdserverpb.TxnResponse, note func(apps.Action)) {
	for branch, ops := range [...][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		if answer != nil && answer.Succeeded != (branch == 0) {
			continue
		}
		for i, op := range ops {
			var done *etcdserverpb.ResponseOp
			if i < len(answer.GetResponses()) {
				done = answer.Responses[i]
			}
			if put := op.GetRequestPut(); put != nil {
				note(apps.Action{Kind: "put", Resource: string(put.Key)})
			} else if del := op.GetRequestDeleteRange(); del != nil {
				note(deletion(del, done.GetResponseDeleteRange()))
			} else if nested := op.GetRequestTxn(); nested != nil {
				auditTxn(nested, done.GetResponseTxn(), note)
			}
		}
	}
}

// auditOther notes a request under etcd's name for it, with its lease, user or role. It leaves out the requests
// that only read, log in or renew.
func auditOther(name string, request protoreflect.Message, note func(apps.Action)) {
	switch name {
	case "header", "range", "authenticate", "lease_checkpoint", "cluster_member_attr_set",
		"auth_status", "auth_user_get", "auth_user_list", "auth_role_get", "auth_role_list":
		return
	}
	a := apps.Action{Kind: strings.ReplaceAll(name, "_", "-")}
	switch r := request.Interface().(type) {
	case *etcdserverpb.AlarmRequest:
		if r.Action == etcdserverpb.AlarmRequest_GET {
			return
		}
	case interface{ GetID() int64 }:
		a.Resource = fmt.Sprintf("%016x", r.GetID())
	case interface{ GetName() string }:
		a.Resource = r.GetName()
	case interface{ GetUser() string }:
		a.Resource = r.GetUser()
	case interface{ GetRole() string }:
		a.Resource = r.GetRole()
	}
	note(a)
}
