package kv

import (
	"bytes"
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

const (
	// KeyResource is the kind of resource in a right such as kv:write:key//shop/*.
	KeyResource = "key"
	// DefaultPolicy implements apps.Kind.DefaultPolicy.
	DefaultPolicy = "kv:read,kv:write:key//{org}/*,kv:write:key//shared/*"
)

var (
	errForeignLease = denied("the lease belongs to another organisation, or has keys that the sender may not write")
	errVisitorLease = denied("a client that may write only some keys uses leases only at the nodes of its organisation")
	errCompaction   = denied("a compaction needs the right kv:write, and a node of the client's organisation")
)

func denied(format string, args ...any) error {
	return status.Errorf(codes.PermissionDenied, "ledgerd: permission denied: "+format, args...)
}

// checkPolicy refuses a command that may change a key outside its node's policy, directly or through
// a lease. It looks at all fields, because a lying member can set several.
func (s *Store) checkPolicy(m *apps.Meter, p *access.Policy, r *etcdserverpb.InternalRaftRequest) error {
	if p.Whole() {
		return nil
	}
	if err := checkKeys(p, r); err != nil {
		return err
	}
	for _, id := range leasesOf(r) {
		// A lease from before the policies has no owner, so its keys decide.
		if owner := s.leases.ownerOf(id); !p.Owns(owner) && (owner != "" || !s.writesLease(m, p, id)) {
			return cmp.Or(m.Err(), errForeignLease)
		}
	}
	return nil
}

// CheckClient refuses a command beyond the rights of a client that may write only some keys. Apply
// cannot do that, because it knows only the node. The error is a status of gRPC.
func (s *Store) CheckClient(c *access.Client, r *etcdserverpb.InternalRaftRequest) error {
	p := c.Policy(App)
	if p.Whole() {
		return nil
	}
	switch err, leases := checkKeys(p, r), leasesOf(r); {
	case err != nil:
		return err
	case !c.Visitor() && c.Granted().Allows(App, access.Write): // only this node's policy narrows it
	case r.Compaction != nil:
		return errCompaction
	case c.Visitor() && (r.LeaseGrant != nil || len(leases) > 0): // they would be this node's
		return errVisitorLease
	case slices.ContainsFunc(leases, func(id lease.LeaseID) bool { return !s.writesLease(nil, p, id) }):
		return errForeignLease
	}
	return nil
}

// writesLease reports whether a policy has all keys of a lease.
func (s *Store) writesLease(m *apps.Meter, p *access.Policy, id lease.LeaseID) bool {
	_, all := s.leases.keysOf(id, func(key string) bool {
		return m.Charge(1, len(key)) == nil && p.Allows(access.Write, KeyResource, key)
	})
	return all
}

// leasesOf returns the leases that a command revokes, renews or attaches keys to.
func leasesOf(r *etcdserverpb.InternalRaftRequest) (ids []lease.LeaseID) {
	add := func(id int64) {
		if lease.LeaseID(id) != lease.NoLease {
			ids = append(ids, lease.LeaseID(id))
		}
	}
	add(r.LeaseRevoke.GetID())
	for _, renewal := range r.LeaseCheckpoint.GetCheckpoints() {
		add(renewal.GetID())
	}
	eachPut(r, func(put *etcdserverpb.PutRequest) { add(put.Lease) })
	slices.Sort(ids)
	return slices.Compact(ids)
}

func checkKeys(p *access.Policy, r *etcdserverpb.InternalRaftRequest) error {
	return checkWrites(p, r.Put, r.DeleteRange, r.Txn)
}

// checkWrites checks the operations that are not nil, with both branches of a transaction.
func checkWrites(p *access.Policy, put *etcdserverpb.PutRequest, del *etcdserverpb.DeleteRangeRequest, txn *etcdserverpb.TxnRequest) error {
	const outside = "%.300s is outside the client's rights or an organisation's policy (docs/policies.md)"
	if put != nil && !writesRange(p, put.Key, nil) {
		return denied(outside, keys(put.Key, nil))
	}
	if del != nil && !writesRange(p, del.Key, del.RangeEnd) {
		return denied(outside, keys(del.Key, del.RangeEnd))
	}
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		if err := checkWrites(p, op.GetRequestPut(), op.GetRequestDeleteRange(), op.GetRequestTxn()); err != nil {
			return err
		}
	}
	return nil
}

// writesRange reports whether a policy has all keys in the range of a request.
func writesRange(p *access.Policy, key, end []byte) bool {
	if len(end) == 0 {
		return p.Allows(access.Write, KeyResource, string(key))
	}
	common := 0 // all keys in the range begin with so many bytes of key
	if !bytes.Equal(end, []byte{0}) {
		for common < min(len(key), len(end)) && key[common] == end[common] {
			common++
		}
		if common < len(key) && common == len(end)-1 && int(key[common])+1 == int(end[common]) {
			common++
		}
	}
	return p.AllowsPrefix(access.Write, KeyResource, string(key[:common]))
}
