package testnet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestJoinBySnapshot starts a node without data from a snapshot of the others, under load. The node
// has no earlier history, reaches the same head, has the keys and the SQL tables, and can become a
// member.
func TestJoinBySnapshot(t *testing.T) {
	for _, manifest := range observed {
		t.Run(manifest, func(t *testing.T) {
			if manifest != observed[0] {
				testenv.ShardOnly(t)
			}
			joinBySnapshot(t, manifest)
		})
	}
}

func joinBySnapshot(t *testing.T, manifest string) {
	postgres.Program(t, "postgres")
	c := newCluster(t, manifest, "--apps", "kv,postgres")
	late := c.Nodes[5]
	early := c.only(c.Nodes[:5]...)
	c.Env = append(c.Env, "LEDGERD_SNAPSHOT_EVERY=100")
	early.start(early.Nodes...)
	_, err := c.etcd(t, 0).Put(t.Context(), "made", "before the snapshot")
	require.NoError(t, err)
	_, err = postgres.Connect(t, c.postgresURL(0)).Exec(t.Context(), "CREATE TABLE notes (key text); INSERT INTO notes VALUES ('made'); ALTER ROLE postgres PASSWORD 'secret'")
	require.NoError(t, err)
	b := newBook(early)
	stop := b.load()
	testenv.Retry(t, "every member has made a snapshot", func() error {
		for _, n := range c.Nodes[:4] {
			if files, _ := filepath.Glob(filepath.Join(n.Home, "data", "snapshots", "*")); len(files) == 0 {
				files, _ = filepath.Glob(filepath.Join(n.Home, "snapshots", "*"))
				if len(files) == 0 {
					return fmt.Errorf("node %d has none", n.Index)
				}
			}
		}
		return nil
	})
	require.NoError(t, os.RemoveAll(filepath.Join(late.Home, "data")))
	late.Env = []string{"LEDGERD_NODE_JOIN=snapshot"}
	c.start(late)
	require.NoError(t, stop())
	b.verify()
	b.c = c
	b.verify()
	require.Contains(t, late.Running().Stderr(), "joined by a snapshot")
	require.GreaterOrEqual(t, uint64(late.Status().Trimmed), uint64(100), "the log begins at the snapshot")
	var made string
	standby := postgres.Connect(t, postgres.Standby(c.postgresURL(late.Index))+"&password=secret") // an observer cannot authenticate a client
	require.NoError(t, standby.QueryRow(t.Context(), "SELECT k.value FROM notes n JOIN kv.current k ON k.key = n.key").Scan(&made))
	require.Equal(t, "before the snapshot", made)
	_, err = b.submit(t.Context(), 0, late.Index)
	require.NoError(t, err, "it hands on what it is sent")

	r := c.reconfigure(late, "--members", c.memberList(append(slices.Clone(c.Nodes[:4]), late)...))
	c.inEpoch(r.Epoch, "orders", c.Nodes[:4]...)
	c.inEpoch(r.Epoch, "orders", late)
	c.do("kill", late)()
	c.inEpoch(r.Epoch, "orders", late)
	b.verify()
	c.Stop()
	stdout := c.Must("log", "recover", "status", "--home", late.Home)
	require.True(t, strings.Contains(stdout, "epoch"), stdout)
}

// TestObserverCatchesUp starts an observer when the chain has 100,000 blocks (in the shard 2,000,
// or 500 for CometBFT, which needs more fsyncs for each block). It reports how fast the observer
// reaches the same head. The observer verifies the proofs of CometBFT.
func TestObserverCatchesUp(t *testing.T) {
	testenv.Shard(t, "switch")
	for engine, blocks := range map[string]uint64{"raft": 2000, "paxos": 2000, "comet": 500} {
		t.Run(engine, func(t *testing.T) { catchUp(t, engine, blocks) })
	}
}

func catchUp(t *testing.T, engine string, want uint64) {
	want = testenv.Full(want, 100_000)
	c := newCluster(t, "observer.toml", "--engine", engine)
	c.Timeout = testenv.Timeout + time.Duration(want)*time.Millisecond*5
	c.start(c.Nodes[0])
	c.orderedBy(engine, c.Nodes[0])
	alone := c.only(c.Nodes[:1]...)
	b := newBook(alone)
	stop := b.load()
	client := c.Nodes[0].Running().Client
	for head := uint64(0); head < want; <-time.After(50 * time.Millisecond) {
		var err error
		head, err = client.BlockNumber(t.Context())
		require.NoError(t, err)
	}
	require.NoError(t, stop())
	head, err := client.HeaderByNumber(t.Context(), nil)
	require.NoError(t, err)

	begun := time.Now()
	c.start(c.Nodes[1]) // it is ready when it has caught up
	took := time.Since(begun)
	same, err := c.Nodes[1].Running().Client.HeaderByNumber(t.Context(), nil)
	require.NoError(t, err)
	require.Equal(t, head.Hash(), same.Hash())
	t.Logf("%d blocks in %v: %.0f blocks/s", head.Number, took.Round(time.Millisecond), float64(head.Number.Uint64())/took.Seconds())
	b.c = c
	_, err = b.submit(t.Context(), 0, 1)
	require.NoError(t, err)
	c.Stop()
}

// TestCheckpoint: a new node follows the log only if the log contains the node's checkpoint.
func TestCheckpoint(t *testing.T) {
	c := newCluster(t, "observer.toml", "--engine", "raft")
	c.start(c.Nodes[0])
	stdout := c.Must("log", "status", "--rpc", c.Nodes[0].HTTP)
	found := regexp.MustCompile(`(?m)^checkpoint +(1:[0-9a-f]{64})$`).FindStringSubmatch(stdout)
	require.Len(t, found, 2, stdout)

	late := c.Nodes[1]
	other := "1:" + strings.Repeat("0", 64)
	cmd := exec.Command(process.Binary(t), "start", "--home", late.Home)
	cmd.Env = append(os.Environ(), "LEDGERD_PEER_CHECKPOINT="+other)
	out, err := cmd.CombinedOutput()
	require.Error(t, err)
	require.Equal(t, 78, cmd.ProcessState.ExitCode(), "%s", out)
	require.Contains(t, string(out), "says "+found[1])
	late.Env = []string{"LEDGERD_PEER_CHECKPOINT=" + found[1]}
	c.start(late)
	c.inEpoch(1, "observes", late)
	c.Stop()
}
