package consensus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func organised() fixture.Network {
	c := fixture.New()
	c.Spec.Organisations = []consensus.Organisation{
		{Name: "a", Nodes: []string{"bank-a"}, Admins: []string{"bank-a"}, Accounts: []string{"0x1"}, Clients: map[string]string{"x": "y"}},
		{Name: "c", Admins: []string{"bank-c"}},
	}
	return c
}

// Only the formats with organisations have a new version, so that 1.0 refuses them by name, and reads all others.
func TestOrganisationsRaiseTheVersion(t *testing.T) {
	c := organised()
	segment, old := c.Segment().Encode(), fixture.New().Segment().Encode()
	require.Equal(t, [2]byte{8, 7}, [2]byte{segment[0], old[0]})
	decoded, err := consensus.DecodeSegment(segment)
	require.NoError(t, err)
	require.Equal(t, c.Spec.Organisations, decoded.Spec.Organisations)
	segment[0], old[0] = old[0], segment[0]
	for _, swapped := range [][]byte{segment, old} {
		_, err = consensus.DecodeSegment(swapped)
		require.ErrorIs(t, err, consensus.ErrInvalid)
	}
	q, err := consensus.DecodeRequest(c.Request(2).Encode())
	require.NoError(t, err)
	require.Equal(t, c.Request(2).Hash(), q.Hash())
	_, err = consensus.DecodeRecovery(consensus.Recovery{Spec: c.Spec}.Encode())
	require.NoError(t, err)
	require.True(t, c.Spec.Upgrades(fixture.New().Spec))
	require.False(t, c.Spec.Upgrades(c.Spec))
}

func TestEverythingHasOneOwner(t *testing.T) {
	for want, spoil := range map[string]func(a, c *consensus.Organisation){
		"belongs to no organisation":   func(a, _ *consensus.Organisation) { a.Nodes = nil },
		`node "bank-a" twice`:          func(a, c *consensus.Organisation) { c.Nodes = a.Nodes },
		`administrator "bank-a" twice`: func(a, c *consensus.Organisation) { c.Admins = a.Admins },
		`account "0x1" twice`:          func(a, c *consensus.Organisation) { c.Accounts = a.Accounts },
		`client "x" twice`:             func(a, c *consensus.Organisation) { c.Clients = a.Clients },
		`organisation "c" twice`:       func(a, _ *consensus.Organisation) { a.Inherits = []string{"c"} },
		`node "z", which is unknown`:   func(_, c *consensus.Organisation) { c.Nodes = []string{"z"} },
		`administrator "", which`:      func(_, c *consensus.Organisation) { c.Admins = []string{""} },
		"outside [a-z0-9-]":            func(_, c *consensus.Organisation) { c.Name = "\x1b" },
	} {
		s := organised().Spec
		spoil(&s.Organisations[0], &s.Organisations[1])
		require.ErrorContains(t, s.Validate(), want)
	}
}

func TestOrganisationLeavesWithAnHeir(t *testing.T) {
	last, q := organised().Segment(), organised().Request(2)
	q.Spec.Organisations = q.Spec.Organisations[:1]
	require.ErrorContains(t, q.Follows(last), "c would leave without an heir")
	require.ErrorContains(t, consensus.Recovery{NetworkID: q.NetworkID, Epoch: 2, Count: 1, Base: 1, Spec: q.Spec}.Follows(last), "without an heir")
	q.Spec.Organisations[0].Inherits = []string{"c", "z"}
	require.ErrorContains(t, q.Follows(last), "z, which is no organisation")
	q.Spec.Organisations[0].Inherits = []string{"c"}
	require.NoError(t, q.Follows(last))
}
