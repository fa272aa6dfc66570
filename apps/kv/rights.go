package kv

import (
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
)

// Admit returns the error with which Apply would now refuse a checked command because of its user or
// the quota. A node calls it before it proposes, so that such commands take no space in the log. It also
// enforces the client's own quota.
func (s *Store) Admit(c *access.Client, r *etcdserverpb.InternalRaftRequest, quota int64) error {
	if s.users.IsAuthEnabled() {
		if err := s.permitted(r); err != nil {
			return err
		}
		if err := s.leasesPermitted(nil, r, 0); err != nil {
			return err
		}
	}
	growth := 0
	eachPut(r, func(put *etcdserverpb.PutRequest) { growth += len(put.Key) + len(put.Value) + versionOverhead })
	if r.LeaseGrant != nil {
		growth = leaseOverhead
	}
	if growth > 0 && !s.shares.Load().Allows(share.AtPort(c, App), int64(growth), s.Size(), quota) {
		return apps.ErrQuota
	}
	return nil
}

func userOf(r *etcdserverpb.InternalRaftRequest) *auth.AuthInfo {
	return &auth.AuthInfo{Username: r.Header.GetUsername(), Revision: r.Header.GetAuthRevision()}
}

// permitted repeats the checks of etcd's applier, and demands a user for all commands but a login.
func (s *Store) permitted(r *etcdserverpb.InternalRaftRequest) error {
	user, txn := userOf(r), r.Txn
	switch {
	case r.Put != nil:
		txn = &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: r.Put}}}}
	case r.DeleteRange != nil:
		txn = &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: r.DeleteRange}}}}
	case r.Txn != nil:
	case r.Authenticate != nil:
		return nil
	case user.Username == "":
		return auth.ErrUserEmpty
	case r.LeaseGrant != nil, r.LeaseRevoke != nil, r.LeaseCheckpoint != nil,
		r.Alarm != nil && r.Alarm.Action == etcdserverpb.AlarmRequest_GET,
		r.AuthUserGet != nil && r.AuthUserGet.Name == user.Username,
		r.AuthRoleGet != nil && s.hasRole(user.Username, r.AuthRoleGet.Role):
		return nil
	default:
		return s.users.IsAdminPermitted(user)
	}
	if err := apply.CheckTxnAuth(s.users, user, s.leases, txn); err != nil || user.Username != "" || !s.users.IsAuthEnabled() {
		return err
	}
	return auth.ErrUserEmpty // of a transaction without keys
}

// hasRole is auth.AuthStore.HasRole, which only Apply may call.
func (s *Store) hasRole(name, role string) bool {
	tx := schema.NewAuthBackend(s.log, s.db).ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	return slices.Contains(tx.UnsafeGetUser(name).GetRoles(), role)
}

func eachPut(r *etcdserverpb.InternalRaftRequest, visit func(*etcdserverpb.PutRequest)) {
	if r.Put != nil {
		visit(r.Put)
	} else if r.Txn != nil {
		eachTxnPut(r.Txn, visit)
	}
}

func eachTxnPut(r *etcdserverpb.TxnRequest, visit func(*etcdserverpb.PutRequest)) {
	for _, branch := range [][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			if put := op.GetRequestPut(); put != nil {
				visit(put)
			} else if inner := op.GetRequestTxn(); inner != nil {
				eachTxnPut(inner, visit)
			}
		}
	}
}

// leasesPermitted checks that the user may write all keys of the leases that a command revokes or
// attaches keys to. etcd's applier would do so without a bound, so the lessor shows it no keys. check
// is the cost for one key.
func (s *Store) leasesPermitted(m *apps.Meter, r *etcdserverpb.InternalRaftRequest, check int) error {
	if m.Err() != nil || !s.users.IsAuthEnabled() {
		return m.Err()
	}
	ids := []int64{r.LeaseRevoke.GetID()}
	eachPut(r, func(put *etcdserverpb.PutRequest) { ids = append(ids, put.Lease) })
	slices.Sort(ids)
	user := userOf(r)
	for _, id := range slices.Compact(ids) {
		if s.leases.Lookup(lease.LeaseID(id)) == nil || s.users.IsAdminPermitted(user) == nil {
			continue
		}
		keys, all := s.leases.keysOf(lease.LeaseID(id), func(key string) bool { return m.Charge(0, check+len(key)) == nil })
		if !all {
			return m.Err()
		}
		for _, key := range keys {
			if err := s.users.IsPutPermitted(user, []byte(key)); err != nil {
				return err
			}
		}
	}
	return nil
}

// maxUsersCost bounds userCosts.all in an import and under OldestRules.
// The rest of the budget is for a command that deletes a user.
const maxUsersCost = apps.Budget * 5 / 8

var errTooManyUsers = status.Error(codes.ResourceExhausted, "ledgerd: too many users, roles and permissions")

// userCosts has the costs that depend on the users and roles, in bytes.
type userCosts struct {
	all     int            // of a change, after which etcd merges the roles of each user anew
	check   map[string]int // of a check of a permission, by user
	grant   map[string]int // part of all for each holder, by role
	holders map[string]int // by role
}

// Parts of userCosts.all, beside the bytes of the records.
const (
	userCost       = 8 * apps.StepBytes
	roleCost       = 4 * apps.StepBytes
	permissionCost = 2 * apps.StepBytes
)

// costOfUsers returns the userCosts, which it computes after each change.
func (s *Store) costOfUsers() *userCosts {
	if s.userCosts != nil {
		return s.userCosts
	}
	tx := schema.NewAuthBackend(s.log, s.db).BatchTx()
	s.db.tx.LockOutsideApply() // tx.Lock would move the position
	defer s.db.tx.Unlock()
	s.userCosts = costsOf(tx.UnsafeGetAllRoles(), tx.UnsafeGetAllUsers())
	return s.userCosts
}

func costsOf(roles []*authpb.Role, users []*authpb.User) *userCosts {
	c := &userCosts{check: make(map[string]int), grant: make(map[string]int), holders: make(map[string]int)}
	for _, role := range roles {
		c.grant[string(role.Name)] = roleCost + 2*proto.Size(role) + permissionCost*len(role.KeyPermission)
		c.all += c.grant[string(role.Name)]
	}
	for _, user := range users {
		merged := 0
		for _, role := range user.Roles {
			merged += c.grant[role]
			c.holders[role]++
		}
		c.all += userCost + 2*proto.Size(user) + merged
		c.check[string(user.Name)] = proto.Size(user) + merged/32
	}
	return c
}

// checkCost returns the cost of one check of a user's permissions.
func (s *Store) checkCost(user string) int {
	if !s.users.IsAuthEnabled() {
		return 0
	}
	return 4*apps.StepBytes + s.costOfUsers().check[user]
}

// chargeUsers pays for a command about users or roles. These commands cost more with each user and
// role. It refuses a command that would make later ones too expensive for their budget, by a limit for userCosts.all.
func (s *Store) chargeUsers(m *apps.Meter, r *etcdserverpb.InternalRaftRequest, limit int) error {
	c, size, growth := s.costOfUsers(), 2*proto.Size(r), 0
	if r.AuthUserAdd != nil || r.AuthRoleAdd != nil || r.AuthUserChangePassword != nil {
		growth += userCost + size
	}
	if r.AuthUserGrantRole != nil {
		growth += size + c.grant[r.AuthUserGrantRole.Role]
	}
	if r.AuthRoleGrantPermission != nil {
		growth += (permissionCost + size) * (1 + c.holders[r.AuthRoleGrantPermission.Name])
	}
	if err := m.Charge(commitSteps, c.all); err != nil {
		return err
	}
	if r.AuthUserChangePassword != nil { // a full store can still replace a password
		limit += apps.Budget / 16
	}
	if growth > 0 && c.all+growth > limit {
		m.Refuse(WriteKeysParam)
		return errTooManyUsers
	}
	return m.Charge(0, growth/2)
}
