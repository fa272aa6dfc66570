package request

import (
	"crypto/ed25519"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
)

func TestObservers(t *testing.T) {
	spec, err := Change{AddObservers: []network.Member{peerAt("bank-f", 6, "f:1")}}.Apply(catalog, segments())
	require.NoError(t, err)
	observer := node(6, 6, "f:1")
	decoded, err := consensus.DecodeSpec(spec.Encode())
	require.NoError(t, err)
	require.Equal(t, []consensus.Member{observer}, decoded.Observers)
	require.Equal(t, "observer joins", Compare(catalog, segments()[1].Spec, spec)[0].About)

	observed := append(segments(), consensus.Segment{Epoch: 3, Spec: spec})
	after := func(c Change) consensus.Spec {
		next, err := c.Apply(catalog, observed)
		require.NoError(t, err)
		return next
	}
	require.Equal(t, spec.Observers, after(Change{Threshold: 1}).Observers)
	require.Nil(t, after(Change{Remove: []string{"bank-f"}}).Observers)
	require.Nil(t, after(Change{Ban: []string{"bank-f"}}).Observers)
	promoted := after(Change{Add: []network.Member{{Name: "bank-f"}}})
	require.Nil(t, promoted.Observers)
	require.Contains(t, promoted.Members, observer)
	require.Len(t, after(Change{Remove: []string{"bank-a"}, AddObservers: []network.Member{{Name: "bank-a"}}}).Observers, 2)

	for reason, m := range map[string]network.Member{
		"while it is a member":       {Name: "bank-a"},
		"not a node of this network": {Name: "bank-x"},
		"have the name bank-a":       peerAt("bank-a", 9, "x:1"),
		"have the same node key":     peerAt("bank-x", 6, "x:1"),
	} {
		_, err := Change{AddObservers: []network.Member{m}}.Apply(catalog, observed)
		require.ErrorContains(t, err, reason)
	}
}

func TestUpdateKeepsTheIDAndBansTheOldKey(t *testing.T) {
	spec, err := Change{Update: []network.Member{peerAt("bank-b", 9, ""), peerAt("bank-e", 5, "e:2")}}.Apply(catalog, segments())
	require.NoError(t, err)
	require.Equal(t, []consensus.Member{node(1, 1, "a:1"), node(2, 9, "b:2"), node(5, 5, "e:2")}, spec.Members)
	require.Equal(t, []ed25519.PublicKey{public(2)}, spec.Banned)
}
