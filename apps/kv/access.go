package kv

import (
	"errors"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// UserOf returns the user that a client is while the store has users. An anonymous client is the empty
// user. A user with the role root needs the right to administer, because any member can give its
// client a free name. The error is then a status of gRPC.
func (s *Store) UserOf(c *access.Client) (*auth.AuthInfo, error) {
	if c.Anonymous() {
		return new(auth.AuthInfo), nil
	}
	user := &auth.AuthInfo{Username: c.Name(), Revision: s.users.Revision()}
	if !c.Rights().Allows(App, access.Admin) && s.isRoot(user) {
		return nil, status.Errorf(codes.PermissionDenied, "ledgerd: permission denied: the user %s has the role root, so its client needs %s:admin", c.Name(), App)
	}
	return user, nil
}

func (s *Store) isRoot(user *auth.AuthInfo) bool {
	return s.users.IsAuthEnabled() && s.users.IsAdminPermitted(user) == nil
}

// checkRestricted refuses what an apps.Command.Restricted must not do. It looks at all fields, because
// a lying member can set several. Each node compacts as root.
func (s *Store) checkRestricted(m *apps.Meter, r *etcdserverpb.InternalRaftRequest) error {
	if err := m.Charge(0, s.checkCost(r.Header.GetUsername())); err != nil {
		return err
	}
	root := s.isRoot(userOf(r))
	for field := range r.ProtoReflect().Range {
		if administers(field.Name(), root) {
			return auth.ErrPermissionDenied
		}
	}
	return nil
}

func administers(field protoreflect.Name, root bool) bool {
	switch field {
	case "header", "compaction":
		return false
	case "put", "delete_range", "txn", "lease_grant", "lease_revoke", "lease_checkpoint":
		return root
	}
	return true
}

// readableBy returns a test for the ranges of keys that the roles of a client's user may read, or a
// apps.ErrRestricted. A nil end means one key.
func (s *Store) readableBy(c *access.Client) (func(key, end []byte) bool, error) {
	if !s.users.IsAuthEnabled() {
		return func(_, _ []byte) bool { return true }, nil
	}
	user, err := s.UserOf(c)
	if err != nil {
		return nil, fmt.Errorf("%w: the user %s has the role root, so its client needs %s:admin", apps.ErrRestricted, c.Name(), App)
	}
	if err := s.users.IsAdminPermitted(user); err != nil && !errors.Is(err, auth.ErrPermissionDenied) {
		return nil, fmt.Errorf("%w: the store has users, and %s is not among them", apps.ErrRestricted, c.Name())
	}
	user.Revision = math.MaxUint64 // a change of another user must not hide rows
	return func(key, end []byte) bool { return s.users.IsRangePermitted(user, key, end) == nil }, nil
}
