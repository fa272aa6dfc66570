package main

import (
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

type permissionsAnswer struct {
	RestrictSend, RestrictDeploy bool
	Administrators               uint64
	Accounts                     []accountRight
}

type accountRight struct {
	Address common.Address
	Rights  []string
}

// TestPermissionsCommands: an administrator lets an account send, and takes the right away again.
func TestPermissionsCommands(t *testing.T) {
	testenv.NotShort(t)
	dir, accounts := t.TempDir(), devkeys.Accounts()
	admin, user := accounts[0], accounts[1]
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Ledger.Permissions = &genesis.Permissions{RestrictSend: true, Administrators: []common.Address{admin.Address}}
	g.Complete()
	written, err := g.File()
	require.NoError(t, err)
	file, home, key := filepath.Join(dir, "genesis.json"), filepath.Join(dir, "node"), filepath.Join(dir, "key")
	require.NoError(t, os.WriteFile(file, written.Text, 0o600))
	require.NoError(t, os.WriteFile(key, []byte(admin.Hex()+"\n"), 0o600))
	_, stderr, code := once(t, "init", "--home", home, "--genesis", file)
	require.Equal(t, 0, code, stderr)
	p := spawn(t, []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_RPC_LOG_RESULTS=1"}, "start", "--home", home)

	permissions := func(args ...string) (answer permissionsAnswer) {
		t.Helper()
		stdout, stderr, code := once(t, append(append([]string{"permissions"}, args...), "--rpc", p.URL, "--json")...)
		require.Equal(t, 0, code, stderr)
		require.NoError(t, json.Unmarshal([]byte(stdout), &answer))
		return answer
	}
	founder := accountRight{admin.Address, []string{"send", "administer"}}
	require.Equal(t, permissionsAnswer{RestrictSend: true, Administrators: 1, Accounts: []accountRight{founder}}, permissions("show"))
	changed := []accountRight{{user.Address, []string{"send", "deploy"}}}
	require.Equal(t, changed, permissions("grant", user.Address.Hex(), "send", "deploy", "--key", key).Accounts)
	require.Equal(t, append(changed, founder), permissions("show").Accounts)
	p.transferFrom(user.Key, 1)
	require.Equal(t, []accountRight{{user.Address, []string{"deploy"}}}, permissions("revoke", user.Address.Hex(), "send", "--key", key).Accounts)
	require.Equal(t, []accountRight{founder}, permissions("show", admin.Address.Hex()).Accounts)
	permissions("grant", accounts[2].Address.Hex(), "send", "--key", key)
	require.Len(t, permissions("show").Accounts, 3, "the changes need three answers")

	for _, test := range []struct {
		args []string
		text string
	}{
		{[]string{"revoke", admin.Address.Hex(), "administer", "--key", key}, "the Permissions contract refuses: PermissionsLastAdministrator[]"},
		{[]string{"grant", user.Address.Hex(), "fly", "--key", key}, `"fly" is not a right`},
		{[]string{"grant", "bob", "send", "--key", key}, `"bob" is not an address`},
		{[]string{"grant", user.Address.Hex(), "send", "--key", file}, "--key " + file},
	} {
		_, stderr, code := once(t, append(append([]string{"permissions"}, test.args...), "--rpc", p.URL)...)
		require.NotEqual(t, 0, code)
		require.Contains(t, stderr, test.text)
	}
}

// TestOverrulePermissions: the network's administrator upgrades and closes an open chain of 1.0, and later
// removes a broken judge. All readers cope with the system transactions.
func TestOverrulePermissions(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	dir, admin, user := t.TempDir(), devkeys.Accounts()[0], devkeys.Accounts()[1]
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Network.Rules = map[string]uint32{genesis.AppLedger: genesis.OldestRules}
	g.Alloc[contracts.PermissionsAddress] = contracts.Permissions{Legacy: true}.Account()
	written, err := g.File()
	require.NoError(t, err)
	file, home, key := filepath.Join(dir, "genesis.json"), filepath.Join(dir, "node"), filepath.Join(dir, "key")
	require.NoError(t, os.WriteFile(file, written.Text, 0o600))
	require.NoError(t, os.WriteFile(key, []byte(admin.Hex()), 0o600))
	must(t, "init", "--home", home, "--genesis", file)
	p := spawn(t, []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_RPC_NAMESPACES=eth,ledger,log,debug,trace,ots"}, "start", "--home", home)
	request := []string{"log", "reconfigure", "--rpc", p.URL, "--key", filepath.Join(home, "admin.key")}
	reconfigure := func(args ...string) (description string) {
		before := p.head().Number
		description = must(t, slices.Concat(request, args, []string{"--dry-run"})...)
		must(t, slices.Concat(request, args)...)
		testenv.Eventually(t, "the block of the change", func() bool { return p.head().Number.Cmp(before) > 0 })
		return description
	}
	permissions := func(args ...string) string {
		return must(t, append(append([]string{"permissions"}, args...), "--rpc", p.URL, "--key", key)...)
	}
	transfer := signTransfer(t, user.Key, big.NewInt(1337), 0, admin.Address)

	_, stderr, _ := once(t, append(request, "--chain-restrict", "send")...)
	require.Contains(t, stderr, "add --upgrade")
	require.Contains(t, reconfigure("--upgrade", "--chain-restrict", "send,deploy", "--chain-admins", admin.Address.Hex()), admin.Address.Hex()+"; all other accounts lose")
	require.Contains(t, p.refusal("eth_sendRawTransaction", transfer), "not permitted to send")

	change, address := p.lastTransaction(), hexutil.Encode(contracts.PermissionsAddress[:])
	for _, tracer := range []string{"callTracer", "flatCallTracer", "prestateTracer"} {
		require.Contains(t, p.ask("debug_traceTransaction", change, map[string]any{"tracer": tracer}), address, tracer)
	}
	require.Contains(t, p.ask("debug_traceTransaction", change), "SSTORE")
	require.Contains(t, p.ask("trace_replayTransaction", change, []string{"trace", "stateDiff"}), hexutil.Encode(contracts.PermissionsCode()))
	require.Contains(t, p.ask("ots_searchTransactionsBefore", address, 0, 10), change.Hex())
	require.Contains(t, p.ask("eth_feeHistory", "0x1", "latest", []int{50}), `"reward":[["0x0"]]`)

	permissions("grant", user.Address.Hex(), "send")
	creation := map[string]any{"from": user.Address, "to": contracts.DeterministicProxyAddress, "data": hexutil.Bytes(make([]byte, 33))}
	require.Contains(t, p.refusal("eth_estimateGas", creation), "not permitted to create contracts")
	permissions("grant", contracts.DeterministicProxyAddress.Hex(), "factory")
	p.ask("eth_estimateGas", creation)

	require.Contains(t, permissions("judge", contracts.RegistryAddress.Hex()), contracts.RegistryAddress.Hex())
	require.Contains(t, p.refusal("eth_sendRawTransaction", transfer), "not permitted by the chain's judge")
	require.Contains(t, reconfigure("--chain-judge", "none", "--chain-admins", user.Address.Hex()), "no contract is asked")
	p.transferFrom(user.Key, 1)
	require.Contains(t, p.ask("ledger_permissions", admin.Address), `"administer":false`)
	_, stderr, _ = once(t, append(request, "--chain-restrict", "send", "--gas-per-second", "1000000")...)
	require.Contains(t, stderr, "warning: only the chain's administrators can list accounts")
	require.Contains(t, stderr, "warning: one transaction of 16777216 gas makes all senders wait for 16 s")

	require.Zero(t, p.signal(os.Interrupt))
	must(t, "verify", "--home", home)
}

// chainFounders makes the homes of org0, org1, … with their cards, and returns the genesis of the cards.
func chainFounders(t *testing.T, n int) (homes, accounts []string, g *genesis.Genesis) {
	file, port := filepath.Join(t.TempDir(), "genesis.json"), testenv.FreePorts(t, 3*n)
	found := []string{"genesis", "--out", file}
	for i := range n {
		homes = append(homes, t.TempDir())
		card := must(t, "card", "--home", homes[i], fmt.Sprint("--name=org", i), "--host=127.0.0.1", fmt.Sprint("--port=", port+3*i))
		accounts = append(accounts, regexp.MustCompile(`account=(0x\w+)`).FindStringSubmatch(card)[1])
		found = append(found, filepath.Join(homes[i], home.MemberCard))
	}
	must(t, found...)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	g, err = genesis.Parse(text)
	require.NoError(t, err)
	return homes, accounts, g
}

// initChain runs init with a genesis and its fingerprint.
func initChain(t *testing.T, dir string, g *genesis.Genesis) (output string, ok bool) {
	written, err := g.File()
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "genesis.json")
	require.NoError(t, os.WriteFile(file, written.Text, 0o600))
	stdout, stderr, code := command(t, "init", "--home", dir, "--genesis", file, "--fingerprint", written.ID.String())
	return stdout + stderr, code == 0
}

// startChain starts a node in each home, and returns the flags that reach the last one.
func startChain(t *testing.T, homes []string, g *genesis.Genesis) []string {
	var starting sync.WaitGroup
	port := testenv.FreePorts(t, len(homes))
	for i, dir := range homes {
		output, ok := initChain(t, dir, g)
		require.True(t, ok, output)
		starting.Go(func() {
			cmd := exec.Command(os.Args[0], "start", "--home", dir)
			cmd.Env = append(os.Environ(), fmt.Sprint("LEDGERD_RPC_LISTEN=127.0.0.1:", port+i), "LEDGERD_METRICS_LISTEN=127.0.0.1:0")
			_, err := process.Spawn(t, nil, cmd, testenv.Timeout)
			assert.NoError(t, err)
		})
	}
	starting.Wait()
	return []string{"--home", homes[len(homes)-1], "--rpc", fmt.Sprint("https://127.0.0.1:", port+len(homes)-1)}
}

// Cases A2 and A3, on a network from cards.
func TestNoAccountTakesTheChain(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	homes, accounts, g := chainFounders(t, 3)
	node, user := startChain(t, homes, g), common.Address{1}.Hex()
	as := func(i int, line string) string {
		stdout, stderr, _ := command(t, slices.Concat(strings.Fields("permissions "+line), node, []string{"--key", filepath.Join(homes[i], home.AccountKey)})...)
		return stdout + stderr
	}
	reconfigure := func(line, want string) {
		must(t, slices.Concat(strings.Fields("log reconfigure "+line), node, []string{"--key", filepath.Join(homes[1], home.AdminKey), "--key", filepath.Join(homes[2], home.AdminKey)})...)
		testenv.Eventually(t, want, func() bool {
			return strings.Contains(must(t, append([]string{"permissions", "show"}, node...)...), want)
		})
	}
	require.Contains(t, must(t, append([]string{"permissions", "show"}, node...)...), accounts[1]+"  send, deploy, administer (only its organisation's accounts); belongs to org1")
	require.Contains(t, as(0, "revoke "+accounts[1]+" send deploy administer"), "belongs to org1, and an organisation changes only its own")
	require.Contains(t, as(0, "judge "+contracts.RegistryAddress.Hex()), "--chain-judge")
	require.Contains(t, as(1, "grant "+user+" send"), "send; belongs to org1")
	reconfigure("--chain-rights "+user+"=send,deploy@org0 --chain-rights unowned=none", user+"  send, deploy; belongs to org0")
	reconfigure("--remove-organisation org0 --heir org2", user+"  none; belongs to org2")
	require.Contains(t, as(0, "grant "+user+" send"), "not permitted to send")
	require.Contains(t, as(2, "grant "+user+" send"), "send; belongs to org2")
}

// The maker of a genesis edits it, and hands out the fingerprint of the result.
func TestGenesisHidesNoAdministrator(t *testing.T) {
	maker := []common.Address{{1}}
	for want, edit := range map[string]func(*genesis.Genesis){
		"must name no accounts": func(g *genesis.Genesis) { g.Ledger.Permissions.Administrators = maker },
		"and no judge":          func(g *genesis.Genesis) { g.Ledger.Permissions.Judge = maker[0] },
		"the contract differs": func(g *genesis.Genesis) {
			g.Ledger.Permissions = nil
			g.Alloc[contracts.PermissionsAddress].Storage[contracts.PermissionsSlot(maker[0])] = common.Hash{31: 7}
		},
		"warning: no account administers for org0, org1": func(g *genesis.Genesis) {
			g.Ledger.Permissions.Administrators, g.Network.Organisations[0].Accounts, g.Network.Organisations[1].Accounts = maker, nil, nil
			g.Complete()
		},
	} {
		homes, _, g := chainFounders(t, 2)
		edit(g)
		output, ok := initChain(t, homes[0], g)
		require.Contains(t, output, want)
		require.Equal(t, strings.HasPrefix(want, "warning"), ok)
	}
}

// The upgrade of a network of 1.0 lists a card's account only if it has all the rights that the list would give it.
func TestUpgradeTakesTheAdministratorsOfTheGenesis(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	homes, accounts, g := chainFounders(t, 2)
	g.Network.Organisations, g.Network.Rules[genesis.AppLedger], g.Network.Rules["access"] = nil, genesis.OldestRules, 3
	both := []common.Address{common.HexToAddress(accounts[0]), common.HexToAddress(accounts[1])}
	g.Ledger = genesis.Ledger{Permissions: &genesis.Permissions{Administrators: both, Deployers: both[:1]}}
	g.Complete()
	node := startChain(t, homes, g)
	require.Contains(t, must(t, append([]string{"permissions", "show"}, node...)...), accounts[1]+"  send, administer")
	text := must(t, append([]string{"log", "reconfigure", "--upgrade", "--organisation", "org0=org0", "--dry-run"}, node...)...)
	require.Contains(t, text, accounts[0])
	require.NotContains(t, text, accounts[1])
	require.Contains(t, text, "no account administers for org1")
}

// Founders may edit their genesis, and pass it to `genesis --from`.
func TestGenesisFromItself(t *testing.T) {
	homes, _, g := chainFounders(t, 2)
	g.GasLimit++
	written, err := g.File()
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "edited.json")
	require.NoError(t, os.WriteFile(file, written.Text, 0o600))
	require.Contains(t, must(t, "genesis", "--from", file, "--out", file+".out", filepath.Join(homes[0], home.MemberCard), filepath.Join(homes[1], home.MemberCard)), written.ID.String())
}
