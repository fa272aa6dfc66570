package share

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access/accesstest"
)

// TestShares lets senders take all that they can of a limit of 800, one after the other.
func TestShares(t *testing.T) {
	at := func(organisation, client string) Sender {
		return SenderOf(accesstest.Policy(t, "kv", organisation, "kv:write:key/{org}*", "a", "b", "c", "d"), client)
	}
	for name, c := range map[string]struct {
		old     int64 // without a holder
		senders []Sender
		want    []int64
	}{
		"without names":        {0, []Sender{{}, {}}, []int64{800, 0}},
		"clients":              {0, []Sender{SenderOf(nil, "x"), SenderOf(nil, "y"), SenderOf(nil, "x")}, []int64{700, 88, 0}},
		"an own limit":         {0, []Sender{{Holder: "x", Limit: 10}}, []int64{10}},
		"a liar's many names":  {0, []Sender{at("a", "x"), at("a", "b/x"), at("a", ""), at("b", "x"), at("c", ""), at("d", "")}, []int64{438, 55, 7, 88, 100, 100}},
		"a full limit":         {900, []Sender{at("a", ""), at("", ""), {}}, []int64{100, 0, 0}},
		"an unconfined sender": {0, []Sender{SenderOf(accesstest.Policy(t, "kv", "a", "kv:write", "a", "b"), "")}, []int64{800}},
	} {
		var table Table
		got, total := make([]int64, len(c.senders)), c.old
		for i, s := range c.senders {
			for ; got[i] < 2000 && table.Allows(s, 1, total, 800); total++ {
				table.Add(s.Holder, 1)
				got[i]++
			}
		}
		require.Equal(t, c.want, got, name)
		for i, s := range c.senders {
			table.Add(s.Holder, -got[i])
		}
		require.Empty(t, table.holders, name)
		require.Empty(t, table.organisations, name)
	}
}
