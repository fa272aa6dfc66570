package request

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// changed returns segments() with a third segment, in which each member is an organisation, and one for each change.
func changed(t *testing.T, changes ...Organisations) []consensus.Segment {
	all := segments()
	for i, o := range append([]Organisations{{Assign: map[string]string{"bank-a": "bank-a"}}}, changes...) {
		spec, err := Change{Upgrade: i == 0, Organisations: o}.Apply(catalog, all)
		require.NoError(t, err)
		all = append(all, consensus.Segment{Epoch: consensus.Epoch(len(all) + 1), Spec: spec})
	}
	return all
}

func TestRecoveryInWords(t *testing.T) {
	all, at := changed(t), time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	next, err := Change{Names: []string{"bank-a", "bank-b"}, Organisations: Organisations{Remove: []string{"bank-e"}, Heir: "bank-a"}}.Apply(catalog, all)
	require.NoError(t, err)
	r, err := DecodeRecovery(EncodeRecovery(AskedRecovery{Last: all[2].Spec, Loss: "3 entries\n\x1b[2J", Recovery: consensus.Recovery{
		Epoch: 4, Count: 1, Base: 77, UnixMilli: uint64(at.UnixMilli()), Before: all[2].Spec.Hash(), Spec: next,
	}}))
	require.NoError(t, err)
	text := fmt.Sprint(DescribeRecovery(catalog, r, at.Add(90*time.Second)))
	require.Contains(t, text, "every write after lsn 76, which was written at 2030-01-31T12:00:00.000Z, 1m30s ago")
	require.Contains(t, text, `proposer says: (not signed, not checked) "3 entries\n\x1b[2J"`)
	require.Contains(t, text, "leaves: bank-e")
	require.Contains(t, fmt.Sprint(DescribeRecovery(catalog, r, at.Add(-time.Hour))), "is 1h0m0s ahead")

	r.Spec = all[1].Spec
	require.NotContains(t, string(EncodeRecovery(r)), "Loss", "the program of 1.0 would refuse the file")
}

// TestRestoreKeepsDepartures: an organisation stays out after a restore to the time before it left, and so does its heir.
func TestRestoreKeepsDepartures(t *testing.T) {
	all := changed(t, Organisations{Remove: []string{"bank-e"}, Heir: "bank-b"}, Organisations{Remove: []string{"bank-b"}, Heir: "bank-a"})
	for dead, want := range map[consensus.Epoch][]string{2: nil, 3: {"bank-b", "bank-e"}, 4: {"bank-b"}, 5: nil} {
		next, err := Change{}.ApplyAfter(catalog, all, dead)
		require.NoError(t, err)
		require.NoError(t, AskedRecovery{Last: all[dead-1].Spec, Recovery: consensus.Recovery{Epoch: dead + 1, Count: 1, Spec: next}}.Check(catalog))
		heir, organised := next.Organisation("bank-a")
		require.True(t, organised)
		require.Equal(t, want, heir.Inherits)
		require.Equal(t, all[4].Spec.Banned, next.Banned)
	}
}
