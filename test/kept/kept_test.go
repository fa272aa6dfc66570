package kept

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofrs/flock"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestReplay: this program opens the kept states, and gets the same ones from the kept logs.
func TestReplay(t *testing.T) {
	for _, release := range releases(t) {
		dir := t.TempDir()
		for home, want := range unpack(t, release, dir).Homes {
			t.Run(filepath.Base(release)+"/"+home, func(t *testing.T) {
				require.Equal(t, want, verify(t, filepath.Join(dir, home)), "Apply has changed without new rules; see doc.go")
			})
		}
	}
}

// TestGoOn: each kept home starts and takes writes, and the kept snapshot has its data for real clients.
func TestGoOn(t *testing.T) {
	lockHost(t)
	for _, release := range releases(t) {
		dir := postgres.TempDir(t)
		for home := range unpack(t, release, dir).Homes {
			t.Run(filepath.Base(release)+"/"+home, func(t *testing.T) {
				n := start(t, filepath.Join(dir, home), "--without", "postgres")
				c := connect(t, n)
				c.checkFirstRound()
				c.transfer()
				c.close()
				n.Terminate(t)
			})
		}
		t.Run(filepath.Base(release)+"/"+snapshotName, func(t *testing.T) {
			n, home := startFromSnapshot(t, dir)
			c := connect(t, n)
			c.checkFirstRound()
			require.Equal(t, "paid", postgres.Value[string](t, postgres.Connect(t, postgres.URL(n.ports["sql"], "postgres")), "SELECT state FROM invoices WHERE id = 1"))
			c.close()
			if filepath.Base(release) == "v1.0" {
				upgradeDatabases(t, n, home)
			}
			n.Terminate(t)
		})
	}
}

// upgradeDatabases upgrades a network of 1.0. Its databases keep the node's objects, and new ones are empty.
func upgradeDatabases(t *testing.T, n node, home string) {
	const schemas = "SELECT string_agg(nspname, ' ' ORDER BY nspname) FROM pg_namespace WHERE nspname !~ '^pg_|^information'"
	url := func(database string) string { return postgres.URL(n.ports["sql"], database) }
	postgres.Exec(t, postgres.Connect(t, url("postgres")), "CREATE DATABASE old")
	postgres.Exec(t, postgres.Connect(t, url("old")), "CREATE TABLE log.mine ()")
	require.Contains(t, postgres.Run(t, "psql", "-XAtc", schemas, url("template1")), "atomic chain")

	n.reconfigure(t, home, "--upgrade")
	postgres.Exec(t, postgres.Connect(t, url("postgres")), "CREATE DATABASE new", "SELECT 'chain.blocks'::regclass, 'kv.get'::regproc")
	require.Equal(t, "public", postgres.Value[string](t, postgres.Connect(t, url("new")), schemas))
	require.Contains(t, postgres.Run(t, "pg_dump", url("old")), "ALTER SCHEMA log OWNER TO pg_database_owner")
	old := postgres.Connect(t, url("old"))
	postgres.Exec(t, old, "TABLE chain.blocks", "CALL ledgerd_uninstall()", "TABLE log.mine")
	require.Equal(t, "log public", postgres.Value[string](t, old, schemas))
}

// TestNewestRulesAreKept: a release has a kept log with the rules of a new network, under all engines.
func TestNewestRulesAreKept(t *testing.T) {
	help := run(t, "testnet", "init", "--help")
	list := func(flag string) []string {
		return strings.Split(regexp.MustCompile(flag + ` ((?:\w+, )+\w+)`).FindStringSubmatch(help)[1], ", ")
	}
	dir := filepath.Join(t.TempDir(), "net")
	run(t, "testnet", "init", "--dir", dir, "--nodes", "1", "--apps", strings.Join(list("applications, among"), ","))
	text, err := os.ReadFile(filepath.Join(dir, "node0", "genesis.json"))
	require.NoError(t, err)
	var genesis struct {
		Network struct{ Rules map[string]uint32 }
	}
	require.NoError(t, json.Unmarshal(text, &genesis))
	engines := list("first segment:")
	require.True(t, slices.ContainsFunc(releases(t), func(release string) bool {
		kept := expectedOf(t, release)
		return reflect.DeepEqual(kept.Rules, genesis.Network.Rules) && slices.Equal(kept.Engines, engines)
	}), "no kept log has the rules %v and the engines %v; see doc.go", genesis.Network.Rules, engines)
}

// lockHost keeps other processes from using the member's address until the test ends.
func lockHost(t *testing.T) {
	lock := flock.New(filepath.Join(os.TempDir(), "ledgerd-test-"+host+".lock"))
	require.NoError(t, lock.Lock())
	t.Cleanup(func() { lock.Close() })
}

// startFromSnapshot restores the snapshot in an unpacked release, and starts the member.
func startFromSnapshot(t *testing.T, dir string) (n node, home string) {
	postgres.Program(t, "postgres")
	home = filepath.Join(dir, "local")
	require.NoError(t, os.RemoveAll(filepath.Join(home, "data")))
	run(t, "snapshot", "restore", "--home", home, filepath.Join(dir, snapshotName))
	recoverAlone(t, home, "--vouch")
	n = start(t, home)
	n.reconfigure(t, home, "--apps", "-access") // so that this machine may log in
	// The ports follow a moment later, and then end the logins of the client anonymous, which may not list users.
	c := connect(t, n)
	defer c.close()
	testenv.Retry(t, "the network is open", func() error {
		_, err := c.kv.UserList(c.ctx)
		return err
	})
	return n, home
}

// recoverAlone begins a new segment in the home of the stopped member.
func recoverAlone(t *testing.T, home string, flags ...string) {
	dir := t.TempDir()
	status, recovery, signature := filepath.Join(dir, "status"), filepath.Join(dir, "recovery"), filepath.Join(dir, "signature")
	require.NoError(t, os.WriteFile(status, []byte(run(t, "log", "recover", "status", "--home", home, "--json")), 0o600))
	run(t, "log", "recover", "propose", "--status", status, "--members", "solo", "--out", recovery)
	run(t, "keys", "sign", recovery, "--key", filepath.Join(home, "admin.key"), "--out", signature)
	run(t, append([]string{"log", "recover", "apply", "--home", home, recovery, "--sig", signature, "--alone", "--yes"}, flags...)...)
}
