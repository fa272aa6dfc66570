package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestByzantineMemberReportsOnlyOnItself: one of four members cannot add applications.
func TestByzantineMemberReportsOnlyOnItself(t *testing.T) {
	spec := consensus.Spec{Members: make([]consensus.Member, 4), Apps: map[string][]byte{"kv": nil}}
	require.Equal(t, []consensus.AppHealth{{Name: "kv", Bytes: 1}}, appsOf(spec, []consensus.AppHealth{{Name: "made-up"}, {Name: "kv", Bytes: 1}, {Name: "kv", Bytes: 2}}))
}
