package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestSnapshotAndBackup: one release makes a snapshot and a backup under load. The other one fills new nodes
// from the snapshot, by the file and over the network, and restores the member from the backup. All have every
// acknowledged write. Before the signed step, that also works in the direction of the way back.
func TestSnapshotAndBackup(t *testing.T) {
	testenv.Shard(t, "upgrade")
	t.Run("forward", func(t *testing.T) {
		l := startNetwork(t, "raft", 1, "--observers", "2").startLoad()
		l.restoreWith(l.new)
	})
	t.Run("back", func(t *testing.T) {
		l := startNetwork(t, "raft", 1, "--observers", "2").startLoad()
		l.Stop(l.members...)
		l.backUpTo(t.TempDir())
		l.Binary, l.members[0].Binary = l.new, l.new
		l.Start(l.members...)
		l.restoreWith(l.old)
	})
}

func (l *load) restoreWith(binary string) {
	t, member, restoring, joining := l.t, l.Nodes[0], l.Nodes[1], l.Nodes[2]
	l.awaitWrites()
	l.backedUp(member)
	l.Must("snapshot", "create", "--home", member.Home)
	l.awaitWrites()
	l.stop()
	snapshots := must(filepath.Glob(filepath.Join(member.Home, "snapshots", "*.snapshot")))
	require.NotEmpty(t, snapshots)

	l.Binary = binary
	l.Must("snapshot", "restore", "--home", restoring.Home, snapshots[len(snapshots)-1])
	joining.Env = []string{"LEDGERD_NODE_JOIN=snapshot"}
	l.Start(restoring, joining)
	for _, r := range []*process.Replica{restoring, joining} {
		l.addClient(member, "anonymous@"+r.Name, "log:read", "ledger:read")
		r.Await("has begun with a snapshot", func(s logapi.Status) bool { return s.Trimmed > 0 })
	}
	l.check(l.Nodes...)
	l.Stop(restoring, joining)

	at := l.backedUp(member)
	l.Stop(member)
	require.Equal(t, l.restoreCopy(l.old, at), l.restoreCopy(l.new, at))
	for _, name := range []string{"data", "files", "local", "snapshots"} {
		require.NoError(t, os.RemoveAll(filepath.Join(member.Home, name)))
	}
	l.Must(l.fromBackup("restore", "--home", member.Home, "--key", "admin.key")...)
	member.Binary = binary
	l.Start(member)
	l.check(member)
}

// TestSettings: this program starts a node and a log server whose config.toml has every setting of release 1.0.0.
func TestSettings(t *testing.T) {
	testenv.Shard(t, "upgrade")
	postgres.Program(t, "postgres")
	c := process.Init(t, process.Release(t, process.FirstRelease), filepath.Join(postgres.TempDir(t), "net"), 1,
		"--engine", "paxos", "--servers", "1", "--apps", "atomic,kv,postgres,topics,zookeeper")
	setting, count := regexp.MustCompile(`(?m)^(?:# )?([a-z_]+ = (?:".*"|\[.*\]|\w+)|\[\[host\]\])$`), 0
	for _, home := range []string{c.Nodes[0].Home, c.Servers[0].Home} {
		path := filepath.Join(home, "config.toml")
		text := must(os.ReadFile(path)) // with the defaults in comments
		count += len(setting.FindAll(text, -1))
		require.NoError(t, os.WriteFile(path, setting.ReplaceAll(text, []byte("$1")), 0o600))
	}
	require.Equal(t, 184+9, count, "the rows of that release's docs/reference/settings.md, and the lines of [[host]]")
	c.Binary = process.Binary(t)
	c.Start()
	postgres.Exec(t, postgres.Connect(t, postgres.URL(c.Nodes[0].Address(process.PortSQL), "postgres")), "CREATE TABLE notes ()")
	c.Stop()
}
