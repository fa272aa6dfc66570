package etcd

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestLogins: etcdctl logs in as a named client, at another node than its member's. SQL follows
// the roles that it sets.
func TestLogins(t *testing.T) {
	network := process.NewCluster(t, 2, "--engine", "raft", "--apps", "kv,access")
	program, sql := etcd.Program(t, "etcdctl"), "LEDGERD_SQL_LISTEN=127.0.0.1:0"
	network.Env = []string{sql}
	network.Start()
	node := network.Nodes[1].Node
	add := func(name, right string) string {
		stdout := network.Must("clients", "add", name, right, "--home", network.Nodes[0].Home)
		return name + ":" + regexp.MustCompile(`ldg_\w+`).FindString(stdout)
	}
	etcdctl := func(user string, args ...string) string {
		args = append(args, "--user="+user, "--endpoints="+network.Addresses(process.PortKV)[1], "--dial-timeout=1m", "--command-timeout=1m")
		out, _ := exec.CommandContext(testenv.Context(t), program, args...).CombinedOutput()
		return string(out)
	}
	anna, boss, file := add("anna", "kv:write,ledger:read"), add("boss", "kv:admin"), filepath.Join(t.TempDir(), "snapshot")
	require.Contains(t, etcdctl(anna, "put", "k", "v"), "OK")
	require.Contains(t, etcdctl(anna, "endpoint", "health"), "is healthy")
	require.Contains(t, etcdctl(anna, "snapshot", "save", file), "etcdserver: permission denied")
	require.Contains(t, etcdctl("", "get", "k"), "etcdserver: user name is empty")
	require.Contains(t, etcdctl("anna:wrong", "get", "k"), "etcdserver: authentication failed")
	require.Contains(t, etcdctl(boss, "snapshot", "save", file), "Snapshot saved")
	require.Contains(t, etcdctl(boss, "role", "add", "r"), "Role r created")
	audited := regexp.MustCompile(`(?s)client=boss call="kv: Maintenance/Snapshot".*client=boss call="kv: Auth/RoleAdd" name=r`)
	testenv.Eventually(t, "the node has logged the calls", func() bool { return audited.MatchString(node.Stderr()) })

	for _, command := range []string{
		"put secret s", "role grant-permission r read k", "user add anna --no-password", "user grant-role anna r",
		"user add root --no-password", "user grant-role root root", "auth enable",
	} {
		require.NotContains(t, etcdctl(boss, strings.Fields(command)...), "Error:")
	}
	keys := func(user string) (all string, err error) {
		conn, err := pgx.Connect(t.Context(), strings.Replace(node.SQL, "//", "//"+user+"@", 1))
		require.NoError(t, err)
		defer conn.Close(t.Context())
		err = conn.QueryRow(t.Context(), "SELECT string_agg(key, ',') FROM kv.current").Scan(&all)
		return all, err
	}
	all, err := keys(anna)
	require.NoError(t, err)
	require.Equal(t, "k", all)
	_, err = keys(add("root", "kv:write,ledger:read"))
	require.ErrorContains(t, err, "SQLSTATE 42501")
}
