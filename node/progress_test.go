package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// TestByzantineMemberReportsOnlyOnItself: one of four members cannot make the others seem behind, or add applications.
func TestByzantineMemberReportsOnlyOnItself(t *testing.T) {
	spec := consensus.Spec{Members: make([]consensus.Member, 4), Apps: map[string][]byte{"kv": nil}}
	members := []logapi.MemberProgress{{Tail: 1_000_000}, {Tail: 10}, {Tail: 12}, {}}
	require.EqualValues(t, 1_000_000, credibleTail(spec, members))
	spec.Faults = consensus.ByzantineFaults
	require.EqualValues(t, 12, credibleTail(spec, members))
	require.Equal(t, []consensus.AppHealth{{Name: "kv", Bytes: 1}}, appsOf(spec, []consensus.AppHealth{{Name: "made-up"}, {Name: "kv", Bytes: 1}, {Name: "kv", Bytes: 2}}))
}
