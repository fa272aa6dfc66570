package contracts_test

import (
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/contracts/bindings/permissions"
)

func (l *permissioned) organisationOf(letter string) string {
	name, err := perms.UnpackOrganisationOf(l.view(contracts.PermissionsAddress, perms.PackOrganisationOf(account(letter))))
	require.NoError(l.t, err)
	return name
}

func (l *permissioned) apply(c permissions.PermissionsChange) {
	_, _, err := l.transact(params.SystemAddress, contracts.PermissionsAddress, perms.PackApplyChange(c))
	require.NoError(l.t, err)
}

// A genesis block has the storage that the contract itself would write, for names of each length.
func TestOrganisationsInGenesis(t *testing.T) {
	var p contracts.Permissions
	l := newPermissioned(t, p)
	for i, length := range []int{1, 31, 32, 33, 64} {
		letter := string(rune('a' + i))
		o := contracts.Organisation{Name: strings.Repeat(letter, length), Accounts: accounts([]string{letter})}
		p.Organisations = append(p.Organisations, o)
		l.apply(permissions.PermissionsChange{Assignments: []permissions.PermissionsAssignment{
			{Account: o.Accounts[0], Flags: contracts.FlagSend | contracts.FlagDeploy | contracts.FlagAdminOwn, Organisation: o.Name},
		}})
		require.Equal(t, o.Name, newPermissioned(t, p).organisationOf(letter))
	}
	for slot, want := range p.Account().Storage {
		require.Equal(t, want, l.state.GetState(contracts.PermissionsAddress, slot))
	}
}

// Random changes by the network alternate with random calls. No change fails, Go and the contract agree on all
// flags, invariant 2 holds, and an organisation gives only SEND and DEPLOY, and never touches another's account.
func TestOrganisationsStayApart(t *testing.T) {
	letters, owners := strings.Fields("a b c d e f"), []string{"", "x", "y", "z"}
	actors, rng, own := accounts(letters), rand.New(rand.NewPCG(1, 0)), 0
	l := newPermissioned(t, contracts.Permissions{})
	for range 600 {
		who, owner, heir := actors[rng.IntN(len(actors)):][:1], owners[rng.IntN(4)], owners[1+rng.IntN(3)]
		var c permissions.PermissionsChange
		switch kind := rng.IntN(6); {
		case kind == 0:
			c.DismissesAll, c.Administrators = true, who[:rng.IntN(2)]
		case kind == 1 && owner != heir:
			c.Handovers = []permissions.PermissionsHandover{{From: owner, To: heir, Revokes: owner != ""}}
		case kind == 2:
			c.Dismissed, c.Handovers = who, []permissions.PermissionsHandover{{Revokes: true}}
		case kind == 3:
			c.Assignments = []permissions.PermissionsAssignment{{Account: who[0], Flags: rng.Uint64N(4), Organisation: owner}}
		default:
			c.Assignments = []permissions.PermissionsAssignment{{Account: who[0], Flags: contracts.FlagSend | contracts.FlagAdminOwn, Organisation: heir}}
		}
		l.apply(c)
		for _, from := range letters {
			to := letters[rng.IntN(len(letters))]
			caller, before, was := l.flags(account(from)), l.flags(account(to)), l.organisationOf(to)
			_, _, err := l.transact(account(from), contracts.PermissionsAddress, perms.PackSetPermissions(account(to), big.NewInt(rng.Int64N(16))))
			if after := l.flags(account(to)); err == nil && after != before && caller&contracts.FlagAdmin == 0 {
				own++
				require.NotZero(t, caller&contracts.FlagAdminOwn)
				require.True(t, was == l.organisationOf(from) || was == "" && before == 0)
				require.Equal(t, l.organisationOf(from), l.organisationOf(to))
				require.Zero(t, after&^before&^(contracts.FlagSend|contracts.FlagDeploy))
				require.Zero(t, before&(contracts.FlagAdmin|contracts.FlagAdminOwn))
			}
		}
		var admins uint64
		for _, a := range actors {
			l.requireViewsAgree(a)
			admins += l.flags(a) & contracts.FlagAdmin / contracts.FlagAdmin
		}
		require.Equal(t, admins, l.slot(contracts.PermissionsAddress, contracts.AdminCountSlot))
	}
	require.Greater(t, own, 20)
}

func TestOrganisationCannotGovernTheChain(t *testing.T) {
	l := newPermissioned(t, contracts.Permissions{Organisations: []contracts.Organisation{{Name: "x", Accounts: accounts([]string{"a", "b"})}}})
	for _, line := range []string{"restrict send", "grant c send admin", "grant c 8", "grant a admin", "revoke b admin", "revoke b send", "batch c=send b=send"} {
		require.Equal(t, []string{"error: PermissionsNeedsNetwork()"}, l.call(account("a"), parseCall(line)), line)
	}
}
