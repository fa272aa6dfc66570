package kv

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"

	"ledgerd/apps"
)

func TestAudit(t *testing.T) {
	actions := func(command []byte, result any) (all []apps.Action) {
		Audit(command, result, func(a apps.Action) { all = append(all, a) })
		return all
	}
	put := func(key string) []byte { return encode(t, &request{Put: &pb.PutRequest{Key: []byte(key)}}) }
	merged, want := slices.Concat(put("decoy"), put("real"), put("")), []apps.Action{{Kind: "put", Resource: "real"}}
	require.Equal(t, want, actions(merged, nil))
	require.Equal(t, want, actions(merged, &apply.Result{Resp: new(pb.PutResponse)}), "the short way reads the same key")

	wide := encode(t, &request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}})
	require.Equal(t, []apps.Action{{Kind: "delete", Resource: "a", End: "m"}}, actions(wide, &apply.Result{Err: Unfinished{"m"}}))

	unpaid := slices.Concat([]byte{0x7b, 0x7c}, put("k")) // Apply stops at the group, and Unmarshal would not
	require.Equal(t, []apps.Action{{Kind: "write", Outcome: apps.Refused}}, actions(unpaid, &apply.Result{Err: errInvalid}))

	user := encode(t, &request{AuthUserAdd: &pb.AuthUserAddRequest{Name: "eve", HashedPassword: "secret"}})
	require.Equal(t, []apps.Action{{Kind: "auth-user-add", Resource: "eve"}}, actions(user, nil))
}
