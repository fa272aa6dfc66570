package children

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/consensus"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// withBackup makes a network that has not started write a backup. restore stops it, and starts it again at an LSN.
func withBackup(t *testing.T, c *process.Cluster) (restore func(until consensus.LSN)) {
	place := t.TempDir()
	c.Env = append(c.Env, "LEDGERD_BACKUP_URL="+place, "LEDGERD_BACKUP_INTERVAL=50ms")
	return func(until consensus.LSN) {
		c.Stop()
		flags := []string{"--until", fmt.Sprint(until), "--key", "admin.key"}
		for _, r := range c.Nodes {
			r.LoseDisk()
			for _, name := range []string{"local", "snapshots"} {
				require.NoError(t, os.RemoveAll(filepath.Join(r.Home, name)))
			}
			var restored struct{ Recovery string }
			require.NoError(t, json.Unmarshal([]byte(c.Must(append([]string{"restore", "--json", "--home", r.Home, "--from", place}, flags...)...)), &restored))
			flags = []string{"--recovery", restored.Recovery}
		}
		c.Start()
	}
}

func (c *child) mustCommit(parts object) consensus.LSN {
	done, err := commit(c.t.Context(), c.Nodes[0], parts)
	require.NoError(c.t, err)
	return consensus.LSN(done.LSN)
}

func (c *child) awaitForgotten(at *process.Replica) (open parent.OpenCommit) {
	testenv.Eventually(c.t, at.Name+" hears that the outcome is forgotten", func() bool {
		all := c.status(at).Open
		i := slices.IndexFunc(all, func(o parent.OpenCommit) bool { return o.Forgotten })
		if i >= 0 {
			open = all[i]
		}
		return i >= 0
	})
	return open
}

func lsnsOf(commits []outcome.Commit) (all []consensus.LSN) {
	for _, c := range commits {
		all = append(all, c.LSN)
	}
	return all
}

// TestParentIsRestored: one member has applied a commit, whose votes are not in the child's log, and which the parent
// then loses. Not even a skip makes the others refuse it.
func TestParentIsRestored(t *testing.T) {
	testenv.Shard(t, "children")
	p := newParent(t, 1)
	restore := withBackup(t, p)
	c := newChild(t, started(p), 3, "kv").start()
	c.mustCommit(pair("kept"))
	until := p.Nodes[0].Last()

	witness, others := c.Nodes[2], c.Nodes[:2] // the last member is not the first to record votes
	for _, l := range c.lines[:2] {
		l.cut.Store(true)
	}
	done, err := commit(t.Context(), witness, pair("lost"))
	c.Kill(witness)
	require.NoError(t, err)
	restore(until)
	for _, l := range c.lines {
		l.cut.Store(false)
	}
	if len(c.status(others[0]).Open) > 0 { // unless a slow machine has let the witness record its vote
		require.EqualValues(t, done.LSN, c.awaitForgotten(others[0]).LSN)
		require.Contains(t, c.Must("log", "status", "--rpc", others[0].HTTP), fmt.Sprint("parent.skip=", uint64(done.LSN)))
		c.Reconfigure("--app-param", fmt.Sprint("parent.skip=", uint64(done.LSN)))
		for _, node := range others {
			node.AwaitMessage(t, "giving up the outcome")
		}
	}
	c.Start(witness)
	for _, node := range c.Nodes {
		require.Equal(t, []string{"kept", "lost"}, keys(t, node))
	}
	compared := c.compare()
	require.Equal(t, []consensus.LSN{consensus.LSN(done.LSN)}, lsnsOf(compared.OnlyInChild))
	require.Equal(t, []int{1, 0}, []int{compared.Matched, len(compared.OnlyInParent)})
	c.awaitParent()
	c.mustCommit(pair("new"))
	require.Equal(t, []string{"kept", "new"}, keys(t, p.Nodes[0]))
	c.Verify()
}

// TestNobodyKnows: the administrators give up a forgotten commit. A later one, which the parent still has, stays.
func TestNobodyKnows(t *testing.T) {
	testenv.Shard(t, "children")
	p := newParent(t, 1)
	restore := withBackup(t, p)
	c := newChild(t, started(p), 1, "postgres").start()
	c.Reconfigure("--app-param", "parent.deadline=1m")
	conn, line := connect(t, c.Cluster, "postgres"), c.lines[0]
	postgres.Exec(t, conn, "CREATE TABLE deals (name text)")
	var clients sync.WaitGroup
	defer clients.Wait()
	deal := func(name string) {
		conn := connect(t, c.Cluster, "postgres")
		clients.Go(func() { // the outcome is in doubt
			_, _ = conn.Exec(t.Context(), fmt.Sprintf("BEGIN; INSERT INTO deals VALUES ('%s'); SELECT parent.put('%[1]s', ''); COMMIT", name))
		})
	}
	line.deaf.Store(true)
	line.dropCommit.Store(true)
	deal("lost")
	testenv.Eventually(t, "the first commit is lost", func() bool { return !line.dropCommit.Load() })
	deal("later")
	testenv.Eventually(t, "the parent has the second commit", func() bool { return len(keys(t, p.Nodes[0])) == 1 })
	restore(p.Nodes[0].Last())
	line.deaf.Store(false)
	open := c.awaitForgotten(c.Nodes[0])
	require.EqualValues(t, 1, c.Nodes[0].Metric("ledgerd_parent_forgotten_commits"))
	c.Reconfigure("--app-param", fmt.Sprint("parent.skip=", uint64(open.LSN)))
	testenv.Eventually(t, "each commit has ended", func() bool { return postgres.Value[int](t, conn, "SELECT count(*) FROM pg_prepared_xacts") == 0 })
	require.Equal(t, []string{"later"}, postgres.Value[[]string](t, conn, "SELECT ARRAY(TABLE deals)"))
	compared := c.compare()
	require.Equal(t, []int{1, 0, 0}, []int{compared.Matched, len(compared.OnlyInChild), len(compared.OnlyInParent)})
	c.awaitParent()
	postgres.Exec(t, conn, "BEGIN; INSERT INTO deals VALUES ('new'); SELECT parent.put('new', ''); COMMIT")
	c.Verify()
}

// TestParentIsGone: only a forced skip ends the wait for a parent that does not answer.
func TestParentIsGone(t *testing.T) {
	testenv.Shard(t, "children")
	c := newChild(t, startParent(t, 1), 1, "kv").start()
	node := c.Nodes[0]
	c.lines[0].loseAnswer.Store(true)
	c.begin(node, pair("half"))
	skip := fmt.Sprint("parent.skip=", uint64(c.status(node).Open[0].LSN))
	c.Reconfigure("--app-param", skip)
	c.Kill()
	c.Start()
	testenv.Eventually(t, "the commit stays open after an attempt", func() bool { open := c.status(node).Open; return len(open) == 1 && open[0].Reason != "" })
	c.Reconfigure("--app-param", skip+",force")
	require.Empty(t, keys(t, node))
	c.lines[0].cut.Store(false)
	require.Len(t, c.compare().OnlyInParent, 1)
}

// TestChildIsRestored: the restored log ends with a commit that lacks its votes, and lacks the next one.
func TestChildIsRestored(t *testing.T) {
	testenv.Shard(t, "children")
	p := startParent(t, 1)
	c := newChild(t, p, 1, "kv")
	restore := withBackup(t, c.Cluster)
	until := c.start().mustCommit(pair("kept"))
	c.mustCommit(pair("lost"))
	last := p.Nodes[0].Last()
	restore(until)
	require.Equal(t, []string{"kept"}, keys(t, c.Nodes[0]))
	compared := c.compare()
	require.Equal(t, []int{1, 0, 1}, []int{compared.Matched, len(compared.OnlyInChild), len(compared.OnlyInParent)})
	require.LessOrEqual(t, compared.OnlyInParent[0].LSN, last)
	c.mustCommit(pair("new"))
}
