package backup

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/hosts"
	"ledgerd/test/testenv"
)

func (n *network) trimmed(node int) consensus.LSN {
	return consensus.LSN(n.Nodes[node].Status().Trimmed)
}

// TestTrimsBehindTheBackup: a member keeps its log while the place is away, although an observer with the
// same settings and no backup trims. Afterwards, the backup serves the trimmed entries.
func TestTrimsBehindTheBackup(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 1, "--observers", "2")
	n.backUp(0)
	for node := range 2 {
		n.trim(node)
		n.set(node, "[apps]\nretain = 1")
		n.Nodes[node].Start(exposed)
	}
	n.put(0, "first", 1)
	safe := n.backedUp(0)
	require.NoError(t, os.Rename(n.place, n.place+".away"))
	n.put(0, "unsaved", 1)
	unsaved := n.Nodes[0].Last()
	testenv.Eventually(t, "the observer trims", func() bool { n.put(0, "k", 100); return n.trimmed(1) > unsaved+100 })
	n.Nodes[1].Kill()
	require.LessOrEqual(t, n.trimmed(0), safe)
	read := func(node int) {
		entries, err := n.Nodes[node].Log().Read(testenv.Context(t), safe+1, unsaved+1)
		require.NoError(t, err)
		require.Contains(t, string(*entries[len(entries)-1].Payload), "value of unsaved")
	}
	read(0)
	require.Positive(t, n.Nodes[0].Metric("ledgerd_backup_errors_total"))
	require.Regexp(t, "the backup fails; .* its disk fills.*make or mount the directory", n.Nodes[0].Stderr())
	require.NoDirExists(t, n.place)

	require.NoError(t, os.Rename(n.place+".away", n.place))
	n.backedUp(0)
	testenv.Eventually(t, "the member trims", func() bool { n.put(0, "k", 10); return n.trimmed(0) > unsaved })
	read(0)
	n.Nodes[2].Start(exposed)
	n.Nodes[2].Reach(n.Nodes[0].Last())
	require.Zero(t, n.trimmed(2), "it has begun with a snapshot")
	read(2)
	n.Nodes[0].Terminate(t)
	n.Must("verify", "--home", "node0")
}

// TestBucket: the only member has its log and its backup in SeaweedFS. The backing store's log is trimmed, the
// bucket is away for a while, and a restore needs only the backup.
func TestBucket(t *testing.T) {
	testenv.Shard(t, "operations")
	host := hosts.Bucket(t)
	place := *host
	place.Address += "-backup"
	n := newNetwork(t, 1, host.Flags()...)
	host.Admit(t, n.Nodes[0].Home)
	place.Admit(t, n.Nodes[0].Home)
	n.Must("backup", "key", "node0/backup.key")
	n.set(0, fmt.Sprintf("[backup]\nurl = %q\nkey = 'backup.key'\ninterval = '10ms'", place.Address))
	n.trim(0)
	n.Nodes[0].Start(exposed)
	n.put(0, "first", 1)
	n.backedUp(0)
	frames := func() []string {
		list, err := host.Servers.(*hosts.BucketServers).Request(http.MethodGet, "?list-type=2&prefix=ledgerd/")
		require.NoError(t, err)
		return regexp.MustCompile("<Key>.*?</Key>").FindAllString(string(list), -1)
	}
	n.put(0, "k", 100)
	old := frames()
	testenv.Eventually(t, "the backing store deletes a frame", func() bool {
		n.put(0, "k", 100)
		return !slices.Contains(frames(), old[len(old)-10])
	})
	host.Restart()
	n.put(0, "second", 1)
	until := fmt.Sprint(n.backedUp(0))

	n.loseDisks()
	n.fails(2, "backing store .* may have acknowledged writes", "restore", "--home", "node0", "--key", "admin.key")
	n.restoreAll("--key", "admin.key", "--until", until)
	n.put(0, "third", 1)
	require.Equal(t, []string{"first", "k", "second", "third"}, keysOf(t, n.Nodes[0].Node))
	n.backedUp(0)
	t.Setenv("AWS_ACCESS_KEY_ID", "reader")
	t.Setenv("AWS_SECRET_ACCESS_KEY", host.Password)
	verify := []string{"backup", "verify", "--from", place.Address, "--backup-key", filepath.Join("node0", "backup.key")}
	require.Contains(t, n.Must(verify...), "timeline 1")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	_, stderr, code := n.Run(verify...)
	require.NotZero(t, code)
	require.Regexp(t, "403|SignatureDoesNotMatch", stderr)
}

// TestLogServers: the servers of the only member drop what its backup has. The backup and the servers
// together have each acknowledged write.
func TestLogServers(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1, "--engine", "paxos", "--servers", "2")
	n.backUp(0)
	n.Start()
	testenv.Eventually(t, "the servers drop slots", func() bool {
		n.put(0, "k", 500)
		return n.Servers[0].Metric("ledgerd_logserver_slots")+n.Servers[1].Metric("ledgerd_logserver_slots") < float64(n.Nodes[0].Last()/2)
	})
	n.backedUp(0)
	require.NoError(t, os.Rename(n.place, n.place+".away"))
	n.put(0, "unsaved", 2000)
	n.loseDisks()
	require.NoError(t, os.Rename(n.place+".away", n.place))

	n.restore("--home", "node0", "--follow")
	said, apply := n.Propose(n.Nodes[0].RecoveryStatus()...)
	require.Contains(t, said, "the log servers hold every acknowledged entry")
	n.Must(apply(n.Nodes[0], "--vouch", "--yes")...)
	n.Nodes[0].Start(exposed)
	require.Equal(t, []string{"k", "unsaved"}, keysOf(t, n.Nodes[0].Node))
	n.put(0, "after", 1)
	n.backedUp(0)
	require.Contains(t, n.Must("backup", "verify", "--home", "node0"), "timeline 1")
}
