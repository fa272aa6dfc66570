package ledger_test

import (
	"bytes"
	"fmt"
	"math/big"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/contracts/bindings/permissions"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/vm"
)

// organisations parses "a=01 b=2<c": a lists the accounts 0 and 1; b lists account 2, and inherits from c.
func organisations(text string) (all []consensus.Organisation) {
	for word := range strings.FieldsSeq(text) {
		word, leaver, _ := strings.Cut(word, "<")
		name, digits, _ := strings.Cut(word, "=")
		o := consensus.Organisation{Name: name, Inherits: strings.Fields(leaver)}
		for _, d := range digits {
			o.Accounts = append(o.Accounts, address(int(d-'0')).Hex())
		}
		all = append(all, o)
	}
	return all
}

// A consortium is a script of a closed chain.
type consortium struct {
	*script
	dir    string
	nonces [accounts]uint64
}

func newConsortium(t *testing.T, first string, admins ...common.Address) *consortium {
	return &consortium{dir: filepath.Join(t.TempDir(), "ledger"), script: newScript(t, func(g *genesis.Genesis) {
		if g.Network.Organisations = organisations(first); first == "" {
			g.Network.Rules = map[string]uint32{ledger.App: genesis.OldestRules}
		}
		g.Ledger.Permissions = &genesis.Permissions{RestrictSend: true, Administrators: admins}
		g.Complete()
	})}
}

func (c *consortium) become(next, params string) {
	spec := &c.begin(params).Spec
	spec.Organisations, spec.Rules = organisations(next), nil
}

func (c *consortium) set(from, account int, flags uint64) {
	data := permissions.NewPermissions().PackSetPermissions(address(account), new(big.Int).SetUint64(flags))
	c.send(1, sign(from, &types.LegacyTx{Nonce: c.nonces[from], Gas: 200_000, GasPrice: big.NewInt(10), To: &contracts.PermissionsAddress, Data: data}))
	c.nonces[from]++
}

// require restarts the ledger, and compares the flags of the first accounts: send, deploy, Administer the
// chain, factory, administer the own organisation. The pool must agree.
func (c *consortium) require(want, why string) {
	c.t.Helper()
	c.send(1000)
	l := c.play(c.open(c.dir))
	var have []string
	for i := range strings.Fields(want) {
		var flags uint64
		require.NoError(c.t, l.WithState(c.t.Context(), l.CurrentHeader(), func(st *state.StateDB) error {
			flags = contracts.FlagsOf(st, address(i))
			return nil
		}))
		word := fmt.Sprint(i)
		for bit, letter := range "sdAfo" {
			if flags>>bit&1 != 0 {
				word += string(letter)
			}
		}
		have = append(have, word)
		tx, err := vm.DecodeTransaction(count(i, c.nonces[i]))
		require.NoError(c.t, err)
		if flags&contracts.FlagSend == 0 {
			require.ErrorIs(c.t, l.Pool().Add(tx), vm.ErrSendNotPermitted)
		}
	}
	require.Equal(c.t, want, strings.Join(have, " "), why)
	require.NoError(c.t, l.Close())
}

// Cases A2 and A3.
func TestOrganisationLeavesTheChain(t *testing.T) {
	c := newConsortium(t, "a=0 b=1 c=2")
	c.set(0, 3, contracts.FlagSend)
	c.set(0, 4, contracts.FlagSend)
	c.set(1, 5, contracts.FlagSend)
	c.set(0, 1, 0)
	c.set(0, 5, 0)
	c.require("0sdo 1sdo 2sdo 3s 4s 5s", "a cannot revoke the accounts of b")
	c.become("a=0 b=1 c=2", fmt.Sprintf(`{"chainAdmins": "%v"}`, address(3)))
	c.require("0sdo 1sdo 2sdo 3sA", "the threshold names an administrator")

	c.become("b=1<a c=2", "")
	c.add(1, "another", nil)
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, c.play(c.fresh()), &snapshot)
	c.become("b=1 c=2 a=6", "")
	c.set(6, 3, contracts.FlagSend)
	c.set(2, 3, contracts.FlagSend)
	c.set(1, 4, contracts.FlagDeploy)
	c.require("0 1sdo 2sdo 3 4d 5s 6sdo", "only the heir permits the accounts again, and a namesake revives nothing")

	c.become("c=2<b a=5", "")
	c.set(2, 3, contracts.FlagSend)
	c.require("0 1 2sdo 3s 4 5sdo 6sd", "the heir's heir inherits, and a listed account is replaced")

	restored := c.fresh()
	require.NoError(t, restored.Restore(t.Context(), &snapshot))
	require.Equal(t, headers(c.open(c.dir)), headers(c.play(restored)))
}

func TestOneOrganisationBecomesTwoAndOne(t *testing.T) {
	c := newConsortium(t, "a=0", address(0))
	c.set(0, 2, contracts.FlagSend|contracts.FlagAdmin)
	c.set(2, 3, contracts.FlagSend)
	c.set(0, 4, contracts.FlagSend)
	c.set(0, 4, 0)
	c.require("0sA 1 2sA 3s 4", "one owner")
	c.become("a=0 b=1", "")
	c.set(0, 3, contracts.FlagDeploy)
	c.set(1, 2, 0)
	c.set(1, 4, contracts.FlagSend)
	c.require("0sdo 1sdo 2s 3d 4", "a keeps its earlier accounts, also the revoked ones")
	c.become("a=0<b", "")
	c.set(0, 5, contracts.FlagSend|contracts.FlagAdmin)
	c.require("0sdA 1 2s 3d 4 5sA", "one owner again")
	c.become("a=0 b=1", fmt.Sprintf(`{"chainAdmins": "%v"}`, address(1)))
	c.require("0sdo 1sdAo 2s 3d 4 5s", "the parameter outlasts the dismissal")
	c.become("a=0 b=1", `{"chainAdmins": "none"}`)
	c.require("0sdo 1sdo", "the way back")
	c.become("b=1<a", "")
	c.require("0 1sdA 2 3 4 5", "all that a has ever permitted")
}

func TestAccountsFromBeforeOrganisations(t *testing.T) {
	c := newConsortium(t, "", address(0), address(1), address(2))
	c.set(0, 3, contracts.FlagSend)
	c.become("a b", "")
	c.require("0sA 1sA 2sA 3s", "organisations without accounts change nothing")
	c.become("a=0 b=1", "")
	c.set(0, 3, 0)
	c.set(0, 4, contracts.FlagSend)
	c.set(1, 4, contracts.FlagDeploy)
	c.require("0sdo 1sdo 2s 3s 4s", "no organisation can take an old account, and the first grant owns a new one")
	c.become("a=0 b=1", fmt.Sprintf(`{"chainRights": "%v=send,factory@b unowned=none %v=none"}`, address(4), address(5)))
	c.set(0, 4, 0)
	c.set(0, 5, contracts.FlagSend)
	c.set(1, 3, contracts.FlagDeploy)
	c.require("0sdo 1sdo 2 3d 4sf 5", "the threshold assigns, frees and blocks accounts")
}

func TestLeavingEndsTheOpenBlock(t *testing.T) {
	c := newConsortium(t, "a=0 b=1")
	c.become("a=0 b=1", `{"blockPeriod": "0x1"}`)
	c.set(0, 2, contracts.FlagSend)
	c.set(0, 3, contracts.FlagSend)
	c.become("b=1<a", "")
	c.set(0, 4, contracts.FlagSend)
	require.Contains(t, must(c.play(c.fresh()).Outcome(t.Context(), c.entries[2])).Skipped[0].Reason, "the permissions change with the next block")
	c.send(1000)
	c.require("0 1sdA 2 3 4", "after the next block")
}

func TestInvalidAccountsOfOrganisations(t *testing.T) {
	var many []string
	for i := range 256 {
		many = append(many, fmt.Sprintf("0x%040x", i+1))
	}
	validate := ledger.Kind().ValidateSpec
	for want, listed := range map[string][]string{
		"40 hexadecimal digits": {"0x12"}, "zero address": {common.Address{}.Hex()}, "twice": {strings.ToLower(address(1).Hex())}, "at most 256": many,
	} {
		c := newConsortium(t, "a=0 b=1")
		c.become("b=1<a c", "")
		c.segments[1].Spec.Organisations[1].Accounts = listed
		require.ErrorContains(t, validate(c.segments[1].Spec, nil), want)
		c.require("0 1sdo", "if such a spec is sealed all the same, the rest applies")
	}
	spec := consensus.Spec{Organisations: organisations("a=0 b=1")}
	for want, entry := range map[string]string{"--accounts": address(0).Hex() + "=none", "not an organisation": address(2).Hex() + "=send@c"} {
		params := map[string]string{"chainRights": entry}
		spec.Apps = map[string][]byte{ledger.App: consensus.EncodeParams(params)}
		require.ErrorContains(t, validate(spec, params), want)
	}
	spec.Apps, spec.Rules = nil, map[string]uint32{ledger.App: genesis.OldestRules}
	require.ErrorContains(t, validate(spec, nil), "add --upgrade")
}

// TestReservesOfGas: an organisation that takes all gas first leaves the other its reserves, and no more. A restart
// within the block changes nothing.
func TestReservesOfGas(t *testing.T) {
	c := newConsortium(t, "a=0 b=1")
	c.set(0, 2, contracts.FlagSend)
	c.set(1, 3, contracts.FlagSend)
	c.become("a=0 b=1", `{"blockPeriod": "0x1", "gasPerSecond": "0x3d0900"}`) // 4,000,000
	burn := func(from int, nonce, gas uint64) []byte {
		return sign(from, &types.LegacyTx{Nonce: nonce, Gas: gas, Data: []byte{0xfe}})
	}
	nonces := func() []uint64 {
		l := c.play(c.open(c.dir))
		defer l.Close()
		return []uint64{l.Pool().Nonce(address(2)), l.Pool().Nonce(address(3))}
	}
	c.send(1, burn(3, 0, 16_000_000), burn(3, 1, 16_000_000), burn(2, 0, 400_000))
	require.Equal(t, []uint64{1, 1}, nonces())
	c.send(1, burn(2, 1, 400_000), burn(2, 2, 400_000))
	require.Equal(t, []uint64{2, 1}, nonces(), "a reserve has 1,000,000 gas")
	c.send(1000)
	c.send(1, burn(2, 2, 1_000_000))
	require.Equal(t, []uint64{3, 1}, nonces())
	c.set(0, 2, 0)
	c.require("0sdo 1sdo 2 3s", "the administering accounts have their own reserve")
}
