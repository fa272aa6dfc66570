package kv

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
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
