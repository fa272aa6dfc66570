package kv

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestLongNames: the name of a user or role is a key of bbolt, which limits the length of keys.
func TestLongNames(t *testing.T) {
	s := open(t, t.TempDir())
	for length, want := range map[int]codes.Code{bbolt.MaxKeySize: codes.OK, bbolt.MaxKeySize + 1: codes.InvalidArgument} {
		name := strings.Repeat("n", length)
		role, user := &etcdserverpb.AuthRoleAddRequest{Name: name}, &etcdserverpb.AuthUserAddRequest{Name: name}
		for _, result := range perform(t, s, &request{AuthRoleAdd: role}, &request{AuthUserAdd: user}) {
			require.Equal(t, want, status.Code(result.Err))
		}
	}
	require.NoError(t, s.Close())
}

type ops = []*etcdserverpb.RequestOp

func opPut(r *etcdserverpb.PutRequest) *etcdserverpb.RequestOp {
	return &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: r}}
}

func opDelete(r *etcdserverpb.DeleteRangeRequest) *etcdserverpb.RequestOp {
	return &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func opTxn(r *etcdserverpb.TxnRequest) *etcdserverpb.RequestOp {
	return &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestTxn{RequestTxn: r}}
}

// TestPutAfterDelete: a put cannot keep the value or lease of a key that the transaction has
// deleted. The other transactions get etcd's answer.
func TestPutAfterDelete(t *testing.T) {
	key := []byte("b")
	from := func(first string) *etcdserverpb.RequestOp {
		return opDelete(&etcdserverpb.DeleteRangeRequest{Key: []byte(first), RangeEnd: []byte{0}})
	}
	either := func(success, failure ops) *etcdserverpb.RequestOp {
		return opTxn(&etcdserverpb.TxnRequest{Success: success, Failure: failure})
	}
	plain := &etcdserverpb.PutRequest{Key: key}
	keepValue := opPut(&etcdserverpb.PutRequest{Key: key, IgnoreValue: true})
	keepLease := opPut(&etcdserverpb.PutRequest{Key: key, IgnoreLease: true})
	s := open(t, t.TempDir())
	for name, c := range map[string]struct {
		ops  ops
		want error
	}{
		"value":          {ops{from("b"), keepValue}, rpctypes.ErrGRPCDuplicateKey},
		"lease":          {ops{from("a"), keepLease}, rpctypes.ErrGRPCDuplicateKey},
		"inner put":      {ops{from("a"), either(ops{keepValue}, nil)}, rpctypes.ErrGRPCDuplicateKey},
		"inner delete":   {ops{either(ops{from("a")}, nil), keepValue}, rpctypes.ErrGRPCDuplicateKey},
		"plain put":      {ops{from("a"), opPut(plain)}, nil},
		"put first":      {ops{keepValue, from("a")}, nil},
		"other keys":     {ops{from("c"), keepValue}, nil},
		"other branches": {ops{either(ops{from("a")}, ops{keepValue})}, nil},
	} {
		results := perform(t, s, &request{Put: plain}, &request{Txn: &etcdserverpb.TxnRequest{Success: c.ops}})
		require.Equal(t, c.want, results[1].Err, name)
	}
	require.NoError(t, s.Close())
}

// TestCommandsOfByzantineMember: commands that no honest member proposes are refused, also behind another
// request in the same command.
func TestCommandsOfByzantineMember(t *testing.T) {
	two := []*etcdserverpb.LeaseCheckpoint{{ID: 1}, {ID: 2}}
	for name, r := range map[string]*request{
		"new password":     {AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: "u", Password: "p"}},
		"changed password": {AuthUserChangePassword: &etcdserverpb.AuthUserChangePasswordRequest{Name: "u", Password: "p"}},
		"two renewals":     {LeaseCheckpoint: &etcdserverpb.LeaseCheckpointRequest{Checkpoints: two}},
		"read":             {Range: &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}},
	} {
		assert.Equal(t, errInvalid, LimitsIn(nil, 0).Check(r), name)
		r.Alarm = new(etcdserverpb.AlarmRequest)
		assert.Equal(t, errInvalid, LimitsIn(nil, 0).Check(r), name)
	}
}

// TestSameToken: two logins of one record get different tokens, whatever their member has chosen.
func TestSameToken(t *testing.T) {
	s := open(t, t.TempDir())
	login := &request{Authenticate: &etcdserverpb.InternalAuthenticateRequest{Name: "root", SimpleToken: "same"}}
	results := perform(t, s,
		&request{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: "root"}},
		&request{AuthUserGrantRole: &etcdserverpb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		&request{AuthEnable: new(etcdserverpb.AuthEnableRequest)},
		login, login)
	token := func(i int) string { return results[i].Resp.(*etcdserverpb.AuthenticateResponse).Token }
	require.NotEqual(t, token(3), token(4))
	require.NoError(t, s.Close())
}
