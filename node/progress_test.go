package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// TestByzantineMemberReportsOnlyOnItself: one of four members cannot add applications.
func TestByzantineMemberReportsOnlyOnItself(t *testing.T) {
	spec := consensus.Spec{Members: make([]consensus.Member, 4), Apps: map[string][]byte{"kv": nil}}
	require.Equal(t, []consensus.AppHealth{{Name: "kv", Bytes: 1}}, appsOf(spec, []consensus.AppHealth{{Name: "made-up"}, {Name: "kv", Bytes: 1}, {Name: "kv", Bytes: 2}}))
}

// TestAtMostOneMemberLeads: the claim of a member does not make it the leader.
func TestAtMostOneMemberLeads(t *testing.T) {
	claims := logapi.MemberProgress{Member: consensus.Member{ID: 1}, Reachable: true, Leads: true}
	require.True(t, leads(claims, consensus.LogletStatus{Leader: 1}))
	require.False(t, leads(claims, consensus.LogletStatus{Leader: 2}))
	require.False(t, leads(claims, consensus.LogletStatus{}))
	require.True(t, leads(logapi.MemberProgress{Self: true}, consensus.LogletStatus{Leads: true}), "a node that orders alone")
}
