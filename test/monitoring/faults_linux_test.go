package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/node/home"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// impatient returns the rules with seconds in place of minutes and hours. TestRules checks the real
// times.
func impatient(t *testing.T) string {
	rules := regexp.MustCompile(`(?m)^( +for:) \w+$`).ReplaceAllString(read(t, rulesFile), "$1 2s")
	return strings.NewReplacer("[5m]", "[6s]", "[10m]", "[12s]", "[30m]", "[6s]", "15 * 60", "20").Replace(rules)
}

// otherVersion links a ledgerd that has another version.
func otherVersion(t *testing.T) string {
	binary := filepath.Join(postgres.TempDir(t), "ledgerd")
	out, err := exec.Command("go", "build", "-o", binary, "-buildvcs=false", "-ldflags=-s -X ledgerd/cmd/ledgerd/cli.revision=0ff1ce00", "ledgerd/cmd/ledgerd").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}

// TestFaults: Prometheus answers the dashboard's queries about three members. Each of eight faults
// fires its alert, and the repaired network fires none.
func TestFaults(t *testing.T) {
	testenv.Shard(t, "operations")
	postgres.Program(t, "postgres")
	strace, binary, disk, backup := testenv.Need(t, "strace"), process.Binary(t), postgres.TempDir(t), t.TempDir()+"/backup"
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=16g,mode=755"); err != nil {
		testenv.Missing(t, "the right to mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	n := process.Init(t, binary, disk+"/net", 3, allApps...)
	authority := testenv.NewAuthority(t)
	renew := func(lifetime time.Duration) (cert, key string) {
		authority.Lifetime = lifetime
		return authority.Issue("node1")
	}
	require.NoError(t, os.Mkdir(backup, 0o700))
	cert, key := renew(90 * 24 * time.Hour)
	n.Start()
	nodes := n.Nodes
	nodes[1].Terminate(t)
	nodes[1].Env = []string{"LEDGERD_APPS_CERT=" + cert, "LEDGERD_APPS_KEY=" + key, "LEDGERD_BACKUP_URL=" + backup}
	nodes[1].Start()
	p, clients := startPrometheus(t, n, impatient(t), "1s"), connect(t, n)
	stop := load(t, clients, 5)

	healthy := func() {
		t.Helper()
		// Unlike the real rule, the impatient one sees how the first minutes fill a disk.
		p.awaitNone(t, `ALERTS{alertname!="LedgerdDiskFilling"}`)
	}
	fires := func(alert, labels string) {
		t.Helper()
		p.await(t, fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q, %s}`, alert, labels))
		t.Log(alert, "fires")
	}
	on := func(i int) string { return fmt.Sprintf("instance=%q", n.Addresses(testnet.PortMetrics)[i]) }

	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	require.NoError(t, json.Unmarshal([]byte(read(t, "../../deploy/grafana/ledgerd.json")), &dashboard))
	variables, queries := strings.NewReplacer("$job", "ledgerd", "$instance", ".*", "$__rate_interval", "1m"), 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if strings.Contains(target.Expr, "ledgerd_parent_") || strings.Contains(target.Expr, "ledgerd_children_") {
				p.awaitNone(t, variables.Replace(target.Expr)) // the network is neither a child nor a parent
				continue
			}
			p.await(t, variables.Replace(target.Expr))
			queries++
		}
	}
	require.Greater(t, queries, 20)
	t.Log(queries, "queries of the dashboard have data")
	_, err := stop()
	require.NoError(t, err)
	healthy()
	load(t, map[string]client{"http": clients["http"]}, 5) // its requests may fail from here on

	renew(24 * time.Hour)
	fires("LedgerdCertificateExpiring", on(1)+`, port="apps"`)
	renew(90 * 24 * time.Hour)
	healthy()

	require.NoError(t, os.Rename(backup, backup+".away"))
	require.NoError(t, os.WriteFile(backup, nil, 0o600))
	fires("LedgerdBackupOld", on(1))
	fires("LedgerdBackupFails", on(1))
	require.Regexp(t, `(?m)^node1 .* ago, failing `, n.Must("log", "status", "--rpc", nodes[0].HTTP))
	require.NoError(t, os.Remove(backup))
	require.NoError(t, os.Rename(backup+".away", backup))
	healthy()

	const syncs = "fsync,fdatasync"
	slow := process.Launch(t, nil, exec.Command(strace, "-f", "-o", os.DevNull, "-e", "trace="+syncs, "-e", "inject="+syncs+":delay_enter=300000", "-p", fmt.Sprint(nodes[2].Cmd.Process.Pid)))
	fires("LedgerdSlowDisk", on(2))
	require.NoError(t, slow.Cmd.Process.Signal(syscall.SIGTERM))
	healthy()

	resize := func(size string) {
		require.NoError(t, syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, "size="+size))
	}
	resize("1g") // less than log.reserve
	fires("LedgerdDiskFull", on(0))
	fires("LedgerdMemberNotCounted", `member="node0"`)
	fires("LedgerdRequestsFail", on(0)+`, protocol="http"`)
	resize("16g")
	healthy()

	nodes[2].Kill()
	fires("LedgerdMemberDown", `member="node2"`)
	fires("LedgerdNodeDown", on(2))
	fires("LedgerdNoSpare", "")
	p.awaitNone(t, `ALERTS{alertname="LedgerdNoQuorum"}`)
	nodes[1].Kill()
	fires("LedgerdNoQuorum", on(0))
	nodes[1].Start()

	// node2 returns with another version. Its key-value store lies on a volume without room for a file,
	// so the node cannot rebuild the store.
	store := filepath.Join(home.Home(n.Nodes[2].Home).AppsDir(), "kv-1")
	require.NoError(t, syscall.Mount("tmpfs", store, "tmpfs", 0, "nr_inodes=1"))
	nodes[2].Binary = otherVersion(t)
	nodes[2].Start()
	fires("LedgerdApplicationStopped", on(2)+`, app="kv"`)
	fires("LedgerdApplicationNotReady", `app="kv"`)
	fires("LedgerdMixedVersions", "")
	status := n.Must("log", "status", "--rpc", nodes[0].HTTP)
	t.Log(status)
	require.Regexp(t, `(?m)^stopped +kv on node2: application kv `, status)
	require.Regexp(t, `(?m)^versions +mixed: .*-0ff1ce00`, status)
	require.Regexp(t, `(?m)^kv +\S+ +\S+iB +2 of 3 `, status)
	nodes[2].Terminate(t)
	require.NoError(t, syscall.Unmount(store, 0))
	nodes[2].Binary = binary
	nodes[2].Start()
	healthy()

	for epoch, engine := range []string{"paxos", "comet"} {
		n.Reconfigure("--engine", engine)
		p.await(t, fmt.Sprintf(`count(min_over_time(ledgerd_log_epoch[13s]) == %d and ledgerd_quorum == 1 and rate(ledgerd_log_sync_seconds_count[12s]) > 0) == 3`, epoch+2))
		p.await(t, "sum(ledgerd_member_up) == 9")
		healthy()
	}
}
