package contracts_test

import (
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi/bind/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
)

// deployToken deploys a token whose whole supply belongs to owner.
func deployToken(c *chain, owner common.Address, supply int64) common.Address {
	c.t.Helper()
	addr, err := c.create(owner, artifacts.Token.Create("Sample", "SMP", big.NewInt(supply)))
	require.NoError(c.t, err)
	return addr
}

func TestToken(t *testing.T) {
	c := newChain(t, nil)
	erc20 := artifacts.Token
	a, b := account("a"), account("b")
	addr := deployToken(c, a, 1000)

	require.Equal(t, "SMP", erc20.Result("symbol", c.view(addr, erc20.Call("symbol"))))

	_, logs, err := c.transact(a, addr, erc20.Call("transfer", b, big.NewInt(300)))
	require.NoError(t, err)
	require.Len(t, logs, 1)
	require.Equal(t, map[string]any{"from": a, "to": b, "value": big.NewInt(300)}, eventOf(t, erc20, "Transfer", logs[0]))

	for owner, want := range map[common.Address]int64{a: 700, b: 300} {
		require.Equal(t, big.NewInt(want), erc20.Result("balanceOf", c.view(addr, erc20.Call("balanceOf", owner))))
	}

	_, _, err = c.transact(b, addr, erc20.Call("transfer", a, big.NewInt(301)))
	require.Equal(t, "ERC20InsufficientBalance(b, 300, 301)", errorName(t, erc20.ABI, err, show))
}

func TestFactory(t *testing.T) {
	c := newChain(t, nil)
	boxes, fac := artifacts.Box, artifacts.Factory
	addr, err := c.create(account("a"), fac.Create())
	require.NoError(t, err)

	// made checks the event of a creation, and the new box.
	made := func(input []byte, want int64) common.Address {
		t.Helper()
		_, logs, err := c.transact(account("b"), addr, input)
		require.NoError(t, err)
		require.Len(t, logs, 1)
		e := eventOf(t, fac, "BoxCreated", logs[0])
		box := e["box"].(common.Address)
		require.Equal(t, map[string]any{"box": box, "creator": account("b"), "value": big.NewInt(want)}, e)
		require.Equal(t, big.NewInt(want), boxes.Result("value", c.view(box, boxes.Call("value"))))
		return box
	}
	require.NotEqual(t, made(fac.Call("create", big.NewInt(7)), 7), made(fac.Call("create", big.NewInt(7)), 7))

	salt := [32]byte{1}
	want := fac.Result("boxAddress", c.view(addr, fac.Call("boxAddress", salt, big.NewInt(8))))
	require.Equal(t, want, made(fac.Call("create2", salt, big.NewInt(8)), 8))

	_, _, err = c.transact(account("b"), addr, fac.Call("create2", salt, big.NewInt(8)))
	var r *revert
	require.ErrorAs(t, err, &r, "the address is taken")
	require.Empty(t, r.data)
}

func eventOf(t *testing.T, c *artifacts.Contract, name string, l *types.Log) map[string]any {
	t.Helper()
	fields := make(map[string]any)
	require.NoError(t, bind.NewBoundContract(l.Address, c.ABI, nil, nil, nil).UnpackLogIntoMap(fields, name, *l))
	return fields
}
