package kv

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
)

// TestPolicy: each command works for the owner of its keys and leases, and not for a lying member.
func TestPolicy(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	defer func() { s.Close() }()
	as := func(organisation string, r *request) error {
		b := record(t, s, r)
		b.Commands[0].Policy, b.Commands[0].Restricted = accesstest.Policy(t, App, organisation, DefaultPolicy), true
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0].(*apply.Result).Err
	}
	put := func(key string, lease int64) *request {
		return &request{Put: &pb.PutRequest{Key: []byte(key), Lease: lease}}
	}
	grant := func(id int64) *request { return &request{LeaseGrant: &pb.LeaseGrantRequest{ID: id, TTL: 60}} }
	const old, owned = 1, 2
	perform(t, s, grant(old), put("/a/old", old))
	require.NoError(t, as("a", grant(owned)))
	require.NoError(t, as("b", put("/shared/k", 0)))
	require.NoError(t, s.Close())
	s = open(t, dir)

	deletion := &pb.DeleteRangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0")}
	inner := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: deletion}}}}
	for _, r := range []*request{
		put("/a/k", 0), Renewal(owned, 0), Renewal(old, 0), put("/shared/k", owned), put("/shared/k", old),
		{LeaseRevoke: &pb.LeaseRevokeRequest{ID: owned}},
		{LeaseRevoke: &pb.LeaseRevokeRequest{ID: old}},
		{DeleteRange: deletion},
		{DeleteRange: deletion, Put: put("/shared/k", 0).Put},
		{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}},
	} {
		before := s.Keys().Rev()
		require.ErrorContains(t, as("b", r), "permission denied", r)
		require.Equal(t, before, s.Keys().Rev())
		require.NoError(t, as("a", r), r)
	}
}

// TestWritesRange tries all short ranges. None that passes has a key outside the policy.
func TestWritesRange(t *testing.T) {
	p, words := accesstest.Policy(t, App, "", "kv:write:key/ab*,kv:write:key/c"), []string{""}
	for i := 0; len(words[i]) < 3; i++ {
		for _, last := range []string{"\x00", "a", "b", "c", "\xff"} {
			words = append(words, words[i]+last)
		}
	}
	require.True(t, writesRange(p, []byte("ab"), []byte("ac")))
	require.True(t, writesRange(p, []byte("abc"), []byte("ac")))
	require.True(t, writesRange(p, []byte("c"), nil))
	for _, first := range words {
		for _, end := range words {
			if !writesRange(p, []byte(first), []byte(end)) {
				continue
			}
			for _, key := range words {
				if key >= first && inRange([]byte(key), []byte(first), []byte(end)) {
					require.True(t, p.Allows(access.Write, KeyResource, key), "%q in [%q, %q)", key, first, end)
				}
			}
		}
	}
}

func TestCheckClient(t *testing.T) {
	s, clients := open(t, t.TempDir()), accesstest.New(t)
	defer s.Close()
	clients.Token("owner", "kv:read,kv:write:key/a*")
	clients.Token("other", "kv:read,kv:write:key/b*")
	put := &request{Put: &pb.PutRequest{Key: []byte("a"), Lease: 1}}
	perform(t, s, &request{LeaseGrant: &pb.LeaseGrantRequest{ID: 1, TTL: 60}}, put)
	for _, r := range []*request{put, Renewal(1, 0), {LeaseRevoke: &pb.LeaseRevokeRequest{ID: 1}}} {
		require.NoError(t, s.CheckClient(clients.Named("owner"), r), r)
		require.ErrorContains(t, s.CheckClient(clients.Named("other"), r), "permission denied", r)
	}
	require.ErrorIs(t, s.CheckClient(clients.Named("owner"), &request{Compaction: &pb.CompactionRequest{Revision: 2}}), errCompaction)
}
