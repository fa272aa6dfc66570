package release

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// boot starts Debian with systemd in a container without a network, and returns a shell in the directory
// of the release. The container's changes stay in memory.
func boot(t *testing.T) shell {
	s := newShell(t, "systemd-nspawn", "nsenter")
	needRoot(t)
	machine := s.sandbox("systemd-nspawn", "--quiet", "--boot", "--directory", testenv.Need(t, process.Bin(t, "debian")), "--volatile=overlay",
		"--system-call-filter=landlock_create_ruleset landlock_add_rule landlock_restrict_self",
		"--private-network", "--register=no", "--keep-unit", "--console=pipe", "--link-journal=no", "--machine", "ledgerd-test",
		"--bind-ro", filepath.Dir(artifact(t, "SHA256SUMS"))+":/release")
	s.env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive"}
	s.await(fmt.Sprintf("grep -qx systemd /proc/%d/comm", machine.pid))
	s.wrapper = []string{"nsenter", "--all", "--target", fmt.Sprint(machine.pid), "env", "--chdir=/release"}
	s.await("systemctl is-active multi-user.target")
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.try("journalctl --unit ledgerd --output cat --lines 60"))
		}
	})
	return s
}

// TestPackage follows docs/install.md under a real systemd, from the installation to the purge.
func TestPackage(t *testing.T) {
	testenv.Shard(t, "release")
	const home = " --home /var/lib/ledgerd/node"
	s := boot(t)
	property := func(name string) string { return s.run("systemctl show ledgerd --value --property " + name) }
	steps := guide.Blocks(t, "docs/install.md", "The Debian package")
	s.run(steps[0])
	require.Empty(t, s.run("dpkg --verify ledgerd; systemd-analyze verify ledgerd.service 2>&1"))
	t.Log(s.run("systemd-analyze security --threshold 20 ledgerd.service > /tmp/security; tail -1 /tmp/security"))
	require.Equal(t, "inactive", property("ActiveState"))

	// Without a home, the node needs the operator.
	s.run("systemctl start ledgerd || true")
	s.await("systemctl is-failed ledgerd")
	require.Equal(t, []string{"2", "0"}, []string{property("ExecMainStatus"), property("NRestarts")})

	s.run(steps[1])
	s.run(steps[2])
	s.await("sudo -u ledgerd ledgerd clients list" + home)
	s = s.with("PGHOST=127.0.0.1", "PGUSER=postgres", "PGPASSWORD="+s.run("sudo -u ledgerd ledgerd clients add postgres postgres:admin ledger:read"+home))
	s.await("psql -c 'CREATE TABLE IF NOT EXISTS t AS SELECT 42 AS n'")
	// The query needs the JIT compiler, shared memory for a worker, and the node's socket for foreign tables.
	works := func() {
		t.Helper()
		require.Equal(t, "42\n0", s.await("psql -Atq -v ON_ERROR_STOP=1 -c 'SET jit_above_cost = 0' -c 'SET force_parallel_mode = on' -c 'SELECT sum(n) FROM t' -c 'SELECT min(number) FROM chain.blocks'"))
	}
	works()
	s.refuses(`psql -c "`+readKey+`"`, "Permission denied")
	s.refuses(`psql -c "COPY t TO PROGRAM 'cat > /var/lib/postgresql/t'"`, "could not execute command")

	// Neither a reload nor an upgrade of the package restarts the node. A crash does.
	pid := property("MainPID")
	s.run("systemctl reload ledgerd")
	s.await("journalctl --unit ledgerd | grep 'settings reloaded'")
	require.Contains(t, s.run("dpkg --install ledgerd_*_"+runtime.GOARCH+".deb"), "runs the previous binary")
	require.Equal(t, pid, property("MainPID"))
	s.run("kill -QUIT " + pid) // Go ends as after a panic
	s.await("test $(systemctl show ledgerd --value --property NRestarts) = 1")
	works()

	const comet = "ledgerd log reconfigure --engine comet --key /var/lib/ledgerd/node/admin.key" + home
	s.refuses("sudo -u ledgerd "+comet, "must run as another user")
	s.run(guide.Blocks(t, "docs/install.md", "A separate user for PostgreSQL")[0])
	t.Log(s.run("systemd-analyze security --threshold 35 ledgerd.service > /tmp/security; tail -1 /tmp/security"))
	works()
	s.run(comet)
	s.await("psql -c 'INSERT INTO t VALUES (0)'")
	s.refuses(`psql -c "`+readKey+`"`, "Permission denied")
	s.run("systemctl restart ledgerd")
	works()

	s.run("systemctl stop ledgerd")
	require.Equal(t, "success", property("Result"))
	s.run("systemctl start ledgerd; apt purge -y ledgerd; test -f /var/lib/ledgerd/node/node.key; test ! -e /usr/bin/ledgerd")
	require.Empty(t, s.run("grep -lsxE 'ledgerd|postgres' /proc/[0-9]*/comm || true; find /etc/systemd -name ledgerd.service"))
	require.Contains(t, s.run(strings.ReplaceAll(guide.Blocks(t, "docs/install.md", "Another Linux")[0], "amd64", runtime.GOARCH)), "\nledgerd v")
}
