package cli

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/node/request"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

type standings struct {
	Chain
	of map[string]Standing
}

func (s standings) Standing(_ context.Context, _ *jsonrpc.Client, account string) (Standing, error) {
	return s.of[account], nil
}

// TestTakenAccounts: a second organisation gives the listed accounts their rights, also one that was revoked meanwhile.
func TestTakenAccounts(t *testing.T) {
	c := Console{Extensions: []Extension{{Chain: standings{of: map[string]Standing{
		"sound": {Permitted: true, Founder: true}, "user": {Permitted: true},
	}}}}}
	first := consensus.Organisation{Name: "a", Accounts: []string{"sound", "revoked"}}
	one := consensus.Spec{Organisations: []consensus.Organisation{first}}
	two := consensus.Spec{Organisations: []consensus.Organisation{first, {Name: "b", Accounts: []string{"fresh", "user"}}}}
	warnings := func(last, next consensus.Spec) []request.Line {
		lines, err := c.takenAccounts(t.Context(), logapi.Client{}, request.Asked{Last: last, Request: consensus.Request{Spec: next}})
		require.NoError(t, err)
		return lines
	}
	require.Empty(t, warnings(one, one))
	require.Empty(t, warnings(two, two))
	require.Len(t, warnings(consensus.Spec{}, two), 3, "an account may be revoked while the upgrade waits for its signatures")
	lines := warnings(one, two)
	require.Len(t, lines, 2)
	require.Contains(t, lines[0].Text, "the account revoked lacks rights on the chain now")
	require.Contains(t, lines[1].Text, "the account user belongs to an earlier user")
}
