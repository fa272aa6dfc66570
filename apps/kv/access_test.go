package kv

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
)

// TestRestrictedMember: a member that may not administer neither manages users nor writes as root.
func TestRestrictedMember(t *testing.T) {
	s := open(t, t.TempDir())
	defer s.Close()
	asRoot := func(r *request, restricted bool) error {
		r.Header = &etcdserverpb.RequestHeader{Username: "root", AuthRevision: s.Users().Revision()}
		b := record(t, s, r)
		b.Commands[0].Restricted = restricted
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0].(*apply.Result).Err
	}
	put, compaction := &etcdserverpb.PutRequest{Key: []byte("k")}, &etcdserverpb.CompactionRequest{Revision: 2}
	require.NoError(t, asRoot(&request{Put: put}, true), "without users")
	for _, r := range []*request{
		{Alarm: &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_DEACTIVATE, Alarm: etcdserverpb.AlarmType_NOSPACE}},
		{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}}},
		{AuthUserGrantRole: &etcdserverpb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{AuthEnable: &etcdserverpb.AuthEnableRequest{}},
		{Put: put},
	} {
		require.ErrorIs(t, asRoot(r, true), auth.ErrPermissionDenied, r)
		require.NoError(t, asRoot(r, false), r)
	}
	require.Error(t, asRoot(&request{Put: put, Compaction: compaction}, true))
	require.NoError(t, asRoot(&request{Compaction: compaction}, true))
}
