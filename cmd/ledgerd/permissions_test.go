package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"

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
	p := spawn(t, []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}, "start", "--home", home)

	permissions := func(args ...string) (answer permissionsAnswer) {
		t.Helper()
		stdout, stderr, code := once(t, append(append([]string{"permissions"}, args...), "--rpc", p.URL, "--json")...)
		require.Equal(t, 0, code, stderr)
		require.NoError(t, json.Unmarshal([]byte(stdout), &answer))
		return answer
	}
	require.Equal(t, permissionsAnswer{RestrictSend: true, Administrators: 1, Accounts: []accountRight{}}, permissions("show"))
	changed := []accountRight{{user.Address, []string{"send", "deploy"}}}
	require.Equal(t, changed, permissions("grant", user.Address.Hex(), "send", "deploy", "--key", key).Accounts)
	require.Equal(t, changed, permissions("show").Accounts)
	p.transferFrom(user.Key, 1)
	require.Equal(t, []accountRight{{user.Address, []string{"deploy"}}}, permissions("revoke", user.Address.Hex(), "send", "--key", key).Accounts)
	require.Equal(t, []accountRight{{admin.Address, []string{"send", "administer"}}}, permissions("show", admin.Address.Hex()).Accounts)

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
