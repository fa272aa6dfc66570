package ledger

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

type agreement struct{ apps.Vote }

func (agreement) AwaitOthers() (bool, error) { return true, nil }

// TestBindingToANode: another organisation cannot send a bound transaction, not even as a client of the signer's node.
func TestBindingToANode(t *testing.T) {
	spec := consensus.Spec{
		Members:       []consensus.Member{{ID: 1, Name: "a1"}, {ID: 2, Name: "b1"}},
		Organisations: []consensus.Organisation{{Name: "a", Nodes: []string{"a1", "a2"}}, {Name: "b", Nodes: []string{"b1"}}},
	}
	for name, c := range map[string]apps.Command{
		"a1": {Author: "a1"}, "b1": {Author: "b1"}, "a2": {Author: "a1", Origin: "a2"}, "b@a1": {Author: "a1", ClientOrganisation: "b"},
		"a@b1": {Author: "b1", Origin: "a1"},
	} {
		for _, bound := range []string{"a1", "b1", "a2", "b@a1", "a@b1"} {
			c.Vote = agreement{}
			v := voter{spec: spec, commands: []apps.Command{c}, prepared: &preparation{places: []int{0}}}
			skip, err := v.Admit(0, types.NewTx(&types.DynamicFeeTx{AccessList: types.AccessList{
				{Address: common.HexToAddress("0xa70"), StorageKeys: []common.Hash{crypto.Keccak256Hash([]byte(bound))}},
			}}))
			require.NoError(t, err)
			if bound == name {
				require.NoError(t, skip)
			} else {
				require.ErrorIs(t, skip, access.ErrDenied, "%s sends what is bound to %s", name, bound)
			}
		}
	}
}

// TestBindingWithoutOrganisations: the entries of version 1.0 keep their outcomes.
func TestBindingWithoutOrganisations(t *testing.T) {
	spec := consensus.Spec{Members: []consensus.Member{{ID: 1, Name: "a1"}, {ID: 2, Name: "b1"}}}
	require.Equal(t, "a1", senderOf(&apps.Command{Author: "b1", Origin: "a1"}, spec))
}
