package backup

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/apps"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// An ack is an acknowledged write.
type ack struct {
	key      string
	revision int64
	at       time.Time
}

// load writes new keys at a node until stop is called.
func (n *network) load(node int) (stop func() []ack) {
	ctx, cancel := context.WithCancel(n.t.Context())
	c := dialKV(n.t, n.Nodes[node].Node)
	var client sync.WaitGroup
	var acks []ack
	client.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			key := fmt.Sprintf("load-%08d", i)
			if r, err := c.Put(ctx, key, "secret value"); err == nil {
				acks = append(acks, ack{key, r.Header.Revision, time.Now()})
			}
			time.Sleep(testenv.Size(10*time.Millisecond, 10*time.Millisecond, 0))
		}
	})
	return func() []ack { cancel(); client.Wait(); return acks }
}

// lock makes an ephemeral node in a new session, as soon as no other session has it, and returns its zxid.
func (n *network) lock(node int) (zxid int64) {
	c, _, err := zk.Connect(n.Addresses(process.PortZooKeeper)[node:node+1], 40*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)))
	require.NoError(n.t, err)
	n.t.Cleanup(c.Close)
	testenv.Retry(n.t, "the lock is free", func() error {
		_, err := c.Create("/lock", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
		return err
	})
	_, stat, err := c.Get("/lock")
	require.NoError(n.t, err)
	return stat.Czxid
}

// TestFourDisksLost loses them under load, with the default interval and encryption.
func TestFourDisksLost(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 4, "--apps", "kv,zookeeper")
	n.Must("backup", "key", "node0/backup.key")
	key, err := os.ReadFile(n.Path("node0/backup.key"))
	require.NoError(t, err)
	for i, node := range n.Nodes {
		require.NoError(t, os.WriteFile(filepath.Join(node.Home, "backup.key"), key, 0o600))
		n.set(i, fmt.Sprintf("[backup]\nurl = %q\nkey = 'backup.key'", n.place))
	}
	n.Start()
	stop, oldZxid := n.load(1), n.lock(2)
	for range testenv.Size(2, 2, 15) {
		n.backedUp(0)
	}
	n.loseDisks()
	acks := stop()

	id := n.restoreAll("--key", "admin.key").Recovery

	// As the watch cache of Kubernetes does. No client has written since the restore.
	last := acks[len(acks)-1]
	for _, revision := range []int64{acks[0].revision, last.revision + 1} {
		watch := dialKV(t, n.Nodes[1].Node).Watch(testenv.Context(t), "absent", clientv3.WithRev(revision))
		answer := testenv.Receive(t, watch)
		require.ErrorIs(t, answer.Err(), rpctypes.ErrCompacted)
	}
	keys := keysOf(t, n.Nodes[3].Node)
	kept := slices.IndexFunc(append(acks, ack{}), func(a ack) bool { return !slices.Contains(keys, a.key) })
	require.Positive(t, kept)
	lost := last.at.Sub(acks[kept-1].at)
	t.Logf("%d of %d writes are lost, those of %v", len(acks)-kept, len(acks), lost)
	if testenv.Full(false, true) { // a busy machine may be slower
		require.Less(t, lost, 5*time.Second)
	}
	require.Greater(t, n.put(0, "after", 1), last.revision+apps.RecoveryGap/2)
	require.Greater(t, n.lock(0), oldZxid+apps.RecoveryGap/2)

	n.backedUp(0)
	require.Regexp(t, `timeline 0 .*\ntimeline 1 `, n.Must("backup", "verify", "--home", "node0"))
	n.Nodes[3].Kill()
	n.wipe(3)
	n.fails(73, "may have voted", "restore", "--home", "node3", "--recovery", id)
	n.fails(1, "still runs", "restore", "--home", "node3", "--key", "admin.key")
	n.Must("backup", "key", "other.key")
	n.fails(2, "wrong key", "restore", "--home", "node3", "--follow", "--backup-key", "other.key")
	n.fails(2, "wrong key", "backup", "verify", "--from", n.place)
	n.Kill()
	for path := range tree(t, n.place) {
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		require.False(t, bytes.Contains(data, []byte("secret value")), path)
	}
}

// TestNewKey: the backup goes on with a file that has a new key above the old one, and keeps its earlier positions.
func TestNewKey(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 1)
	n.backUp(0)
	var file []byte
	var positions []string
	for _, name := range []string{"old.key", "new.key"} {
		n.Must("backup", "key", name)
		key, err := os.ReadFile(n.Path(name))
		require.NoError(t, err)
		file = append(key, file...)
		require.NoError(t, os.WriteFile(n.Path("both.key"), file, 0o600))
		n.Nodes[0].Start("LEDGERD_BACKUP_KEY=" + n.Path("both.key"))
		n.put(0, name, 1)
		positions = append(positions, fmt.Sprint(n.backedUp(0)))
		n.Nodes[0].Terminate(t)
	}
	n.fails(2, "another key", "restore", "--home", "thief", "--copy", "--from", n.place, "--backup-key", "old.key")
	for _, lsn := range positions {
		require.Equal(t, lsn, fmt.Sprint(n.restore("--home", "at"+lsn, "--copy", "--from", n.place, "--backup-key", "both.key", "--until", lsn).LSN))
	}
}

// TestBeforeDropTable restores a copy beside the running network, and then the network.
func TestBeforeDropTable(t *testing.T) {
	testenv.Shard(t, "operations")
	pg := postgres.InitNetwork(t, process.Binary(t), "--apps", "postgres,kv,zookeeper,topics,counter")
	n := &network{Cluster: pg.Cluster, t: t, place: t.TempDir()}
	n.backUp(0, 1, 2)
	n.Env = []string{exposed}
	n.Start()
	n.Env = nil
	c := postgres.Connect(t, postgres.URL(pg.SQL[0], "postgres"))
	n.backedUp(0) // so the first snapshot lacks the table
	postgres.Exec(t, c, "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
	n.put(1, "before", 1)
	n.lock(2)
	n.Must("snapshot", "create", "--rpc", n.Nodes[0].HTTP, "--out", "live.snapshot")
	live, err := snapshot.OpenFile(t.Context(), n.Path("live.snapshot"), func(uint64, uint64) {})
	require.NoError(t, err)
	defer live.Close()
	postgres.Exec(t, c, "DROP TABLE orders")
	n.put(1, "dropped", 1)
	n.backedUp(0)

	check := func(r restored, node *process.Node) {
		require.Equal(t, live.LSN, r.LSN)
		require.Len(t, r.Apps, len(live.State.Segments[0].Spec.Apps))
		for _, app := range r.Apps {
			statement, _ := live.Attestation(app.Name)
			require.Equal(t, statement.StateHash.String(), strings.TrimPrefix(app.Digest, "0x"), app.Name)
		}
		address, _, _ := strings.Cut(strings.TrimPrefix(node.SQL, "postgres://"), "/")
		c = postgres.Connect(t, postgres.URL(address, "postgres"))
		require.Equal(t, 1000, postgres.Value[int](t, c, "SELECT count(*) FROM orders"))
		require.Equal(t, []string{"before"}, keysOf(t, node))
	}
	until := fmt.Sprint(live.LSN)
	r := n.restore("--home", "look", "--copy", "--from", n.place, "--until", until)
	look := n.startCopy("LEDGERD_SQL_TRUST_LOCAL=true")
	check(r, look)
	look.Terminate(t)

	n.loseDisks()
	r = n.restoreAll("--key", "admin.key", "--until", until)
	check(r, n.Nodes[1].Node)
	postgres.Exec(t, c, "INSERT INTO orders VALUES (0)")
}

// TestTimelines: under each engine, two administrators restore across a reconfiguration. Then they return
// to the history that they have abandoned.
func TestTimelines(t *testing.T) {
	testenv.Shard(t, "operations")
	for _, engine := range []string{"comet", "paxos"} {
		t.Run(engine, func(t *testing.T) {
			n := newNetwork(t, 4)
			n.backUp(0, 1, 2, 3)
			n.Start()
			n.put(0, "raft", 1)
			n.backedUp(0)
			first, second := strings.TrimSpace(n.Must("keys", "show", "admin.key")), strings.TrimSpace(n.Must("keys", "new", "second.key"))
			n.Reconfigure("--engine", engine, "--admin", first, "--admin", second, "--threshold", "2")
			n.put(0, "switched", 1)
			until := fmt.Sprint(n.backedUp(0))
			revision := n.put(0, "abandoned", 1)
			n.backedUp(0)

			n.loseDisks()
			n.fails(1, "1 good signatures", "restore", "--home", "node0", "--key", "admin.key")
			n.restoreAll("--until", until, "--key", "admin.key", "--key", "second.key")
			again := n.put(1, "restored", 1)
			require.Greater(t, again, revision)
			require.Equal(t, []string{"raft", "restored", "switched"}, keysOf(t, n.Nodes[2].Node))
			n.backedUp(1)

			n.loseDisks()
			n.restoreAll("--timeline", "0", "--key", "admin.key", "--key", "second.key")
			require.Greater(t, n.put(2, "returned", 1), again+apps.RecoveryGap/2)
			require.Equal(t, []string{"abandoned", "raft", "returned", "switched"}, keysOf(t, n.Nodes[3].Node))
			n.backedUp(2)
			require.Regexp(t, `timeline 0 .*\ntimeline 1 .*\ntimeline 2 `, n.Must("backup", "verify", "--home", "node0"))
		})
	}
}

// TestTrial: a restore beside a network that goes on is refused while the backup grows. If it has succeeded on an
// idle log, the next restore asks which timeline is the real one, and the guide's step undoes the trial.
func TestTrial(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1, "--engine", "local")
	n.backUp(0)
	trial := n.Path("trial")
	require.NoError(t, os.CopyFS(trial, os.DirFS(n.Nodes[0].Home)))
	require.NoError(t, exec.Command("chmod", "-R", "go=", trial).Run())
	n.Nodes[0].Start(exposed)
	n.put(0, "before", 1)
	n.backedUp(0)
	var writing sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	kv := dialKV(t, n.Nodes[0].Node)
	writing.Go(func() {
		for wait.Sleep(ctx, 20*time.Millisecond) == nil {
			_, _ = kv.Put(ctx, "before", "")
		}
	})
	_, stderr, code := n.Run("restore", "--home", trial, "--key", "admin.key")
	stop()
	writing.Wait()
	require.NotZero(t, code)
	require.Contains(t, stderr, "still writes the backup")

	n.Nodes[0].Terminate(t)
	n.restore("--home", trial, "--key", "admin.key")
	tried := process.Start(t, exec.Command(process.Binary(t), "start", "--home", trial))
	n.backedUp(0) // it has the ports of node0
	tried.Terminate(t)
	n.Nodes[0].Start(exposed)
	n.put(0, "after", 1)
	n.backedUp(0)
	n.loseDisks()
	n.fails(2, "choose one with --timeline", "restore", "--home", "node0", "--key", "admin.key")
	folders, err := filepath.Glob(filepath.Join(n.place, "*", "2-*"))
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(folders[0]))
	n.restoreAll("--key", "admin.key")
	require.Equal(t, []string{"after", "before"}, keysOf(t, n.Nodes[0].Node))
}

// TestObserverOfAnAbandonedHistory: the restore returns to a position before a reconfiguration, and the observer keeps
// its data. It is not ready, and serves no consistent read.
func TestObserverOfAnAbandonedHistory(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1, "--observers", "1")
	n.backUp(0)
	n.Start()
	n.put(0, "kept", 1)
	until := fmt.Sprint(n.backedUp(0))
	n.put(0, "abandoned", 1)
	n.Reconfigure("--apps", "+counter")
	n.put(0, "abandoned", 40)
	require.Equal(t, []string{"abandoned", "kept"}, keysOf(t, n.Nodes[1].Node))
	n.Nodes[0].Terminate(t)
	n.wipe(0)
	n.fails(1, "node1 .*still runs", "restore", "--home", "node0", "--key", "admin.key", "--until", until)
	n.Nodes[1].Terminate(t)
	n.restore("--home", "node0", "--key", "admin.key", "--until", until)
	n.Nodes[0].Start(exposed)
	n.put(0, "new", 5)
	n.Nodes[1].Start(exposed)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	_, err := dialKV(t, n.Nodes[1].Node).Get(ctx, "abandoned")
	require.Error(t, err)
	require.NotEmpty(t, n.Nodes[1].Status().NoQuorum)
}
