package vm

import (
	"fmt"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm/runtime"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
)

// change makes a block that begins with a change.
func (c *testChain) change(change Change, txs ...*types.Transaction) *Result {
	c.tb.Helper()
	c.changes = []Change{change}
	defer func() { c.changes = nil }()
	return c.block(txs...)
}

// The network closes an open chain of 1.0, for the transactions of the same block too.
func TestChangeClosesAChain(t *testing.T) {
	c := newChain(t, types.GenesisAlloc{contracts.PermissionsAddress: contracts.Permissions{Legacy: true}.Account()})
	c.baseFee = uint256.NewInt(7)
	res := c.change(Change{Upgrade: true, MaxCodeSize: 40_000, PermissionsChange: PermissionsChange{
		DismissAll: true, Administrators: []common.Address{alice.addr}, Restrictions: new(contracts.RestrictSend),
	}}, bob.transfer(0, carol.addr), alice.transfer(0, carol.addr))
	require.Len(t, res.Skipped, 1)
	require.Zero(t, res.Skipped[0].Index)
	require.ErrorIs(t, res.Skipped[0].Err, ErrSendNotPermitted)
	require.True(t, IsChange(res.Block.Transactions()[0]))
	require.Len(t, res.Receipts[0].Logs, 4)
	require.EqualValues(t, 21_000, res.GasUsed)
	require.Equal(t, contracts.PermissionsCode(), c.state().GetCode(contracts.PermissionsAddress))
	require.EqualValues(t, 40_000, lowWord(c.state().GetState(contracts.PermissionsAddress, contracts.MaxCodeSizeSlot)))
}

func TestChangeReplacesAllAdministrators(t *testing.T) {
	c := newChain(t, types.GenesisAlloc{contracts.PermissionsAddress: contracts.Permissions{Legacy: true, Admins: []common.Address{alice.addr, bob.addr}}.Account()})
	c.change(Change{Upgrade: true})
	require.True(t, PermissionsOf(c.state(), alice.addr).Administer)

	admins := []common.Address{bob.addr, bob.addr}
	for len(admins) < MaxAdministrators {
		admins = append(admins, common.BigToAddress(big.NewInt(int64(len(admins)))))
	}
	res := c.change(Change{PermissionsChange: PermissionsChange{DismissAll: true, Administrators: admins}},
		administer(alice, 0, "grant(address,uint256)", alice.addr, contracts.FlagAdmin),
		administer(bob, 0, "grant(address,uint256)", alice.addr, contracts.FlagDeploy))
	require.Zero(t, res.Receipts[1].Status)
	require.Equal(t, AccountPermissions{Send: true, Deploy: true}, PermissionsOf(c.state(), alice.addr), "a grant must not revive the old flag")
	require.True(t, PermissionsOf(c.state(), bob.addr).Administer)
	require.EqualValues(t, MaxAdministrators-1, c.slot(contracts.PermissionsAddress, 1).Uint64())

	c.change(Change{PermissionsChange: PermissionsChange{DismissAll: true, Administrators: []common.Address{carol.addr}}})
	require.Equal(t, AccountPermissions{Send: true}, PermissionsOf(c.state(), bob.addr))
}

func TestChangeCannotBeForged(t *testing.T) {
	c := newChain(t, types.GenesisAlloc{contracts.PermissionsAddress: contracts.Permissions{Admins: []common.Address{alice.addr}}.Account()})
	c.changes = []Change{{MaxCodeSize: 40_000}, {MaxCodeSize: 40_000}}
	first, second := c.block().Block.Transactions(), c.try().Block.Transactions()
	require.NotEqual(t, first[0].Hash(), first[1].Hash())
	require.NotEqual(t, first[0].Hash(), second[0].Hash())

	c.changes = nil
	for _, c.limits.Legacy = range []bool{false, true} {
		res := c.try(second[0], alice.call(0, contracts.PermissionsAddress, 1_000_000, second[0].Data()))
		require.ErrorIs(t, res.Skipped[0].Err, core.ErrIntrinsicGas)
		require.Zero(t, res.Receipts[0].Status)
	}
}

// Every list is full, and every name is new and has the greatest length.
func TestLargestChange(t *testing.T) {
	var p contracts.Permissions
	change := PermissionsChange{DismissAll: true}
	for i := range MaxAssignments + 1 {
		name := func(kind byte) string { return fmt.Sprintf("%c%063d", kind, i) }
		account := func(kind byte) common.Address { return common.Address{kind, byte(i), byte(i >> 8)} }
		p.Organisations = append(p.Organisations, contracts.Organisation{Name: name('a'), Accounts: []common.Address{account(1)}})
		change.Dismissed = append(change.Dismissed, account(1))
		change.Handovers = append(change.Handovers, Handover{From: name('b'), To: name('c'), Revokes: true})
		change.Assignments = append(change.Assignments, Assignment{Account: account(2), Flags: contracts.FlagSend, Organisation: name('d')})
		if i < MaxAdministrators {
			change.Administrators = append(change.Administrators, account(3))
		}
	}
	c := permissioned(t, p, nil)
	c.changes = []Change{{PermissionsChange: change}}
	data := c.try().Block.Transactions()[0].Data()
	require.Less(t, len(data), int(MaxTxBytes))
	_, _, err := runtime.Call(contracts.PermissionsAddress, data, &runtime.Config{ChainConfig: c.config, State: c.state(), Origin: params.SystemAddress, GasLimit: changeGas / 2})
	require.NoError(t, err)
}

// Blocks, estimates and the pool's screen refuse a leaver's sender, delegated account and factory.
func TestLeaverCannotAct(t *testing.T) {
	c := permissioned(t, contracts.Permissions{RestrictSend: true, RestrictDeploy: true}, nil)
	c.change(Change{PermissionsChange: PermissionsChange{Assignments: []Assignment{
		{Account: bob.addr, Flags: contracts.FlagSend, Organisation: "b"},
		{Account: contracts.DeterministicProxyAddress, Flags: contracts.FlagFactory, Organisation: "b"},
	}}})
	auth, err := types.SignSetCode(bob.key, types.SetCodeAuthorization{Address: someContract})
	require.NoError(t, err)
	carry := alice.sign(&types.SetCodeTx{ChainID: uint256.NewInt(testChainID), To: carol.addr, Gas: 100_000, AuthList: []types.SetCodeAuthorization{auth}})
	verdicts := func(send, deploy error) {
		c.requireVerdict(send, bob.transfer(0, carol.addr))
		c.requireVerdict(send, carry)
		require.ErrorIs(t, c.x.Screen(c.state(), HeaderOf(c.env()), c.limits, carry), send)
		c.requireVerdict(deploy, alice.call(0, contracts.DeterministicProxyAddress, 200_000, make([]byte, 33)))
	}
	verdicts(nil, nil)
	c.change(Change{PermissionsChange: PermissionsChange{Handovers: []Handover{{From: "b", To: "a", Revokes: true}}}})
	verdicts(ErrSendNotPermitted, ErrDeployNotPermitted)
}
