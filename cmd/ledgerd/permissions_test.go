package main

import (
	"encoding/json"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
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
