package atomic

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

var (
	everywhere = []place{inKey, inZnode, inToken, inRow}
	allNodes   = []int{0, 1, 2}
)

// A fault hits the node with an index, and returns what ends the fault.
type fault struct {
	name   string
	inject func(b *bank, i int) (heal func())
}

// The kills come first, because the gate injects three faults, and a pause takes longer to notice.
var faults = []fault{
	{"kill the node", func(b *bank, i int) func() {
		b.kill(i)
		return func() { b.Nodes[i].Start() }
	}},
	{"kill all nodes", func(b *bank, _ int) func() {
		b.kill(allNodes...)
		b.Start()
		return func() {}
	}},
	{"kill the server", func(b *bank, i int) func() {
		postgres.Signal(syscall.SIGKILL, postgres.Processes(b.t, b.Nodes[i].Home)...)
		return func() {}
	}},
	{"pause the node", func(b *bank, i int) func() { return postgres.Pause(b.Nodes[i].Cmd.Process.Pid) }},
	{"pause the server", func(b *bank, i int) func() { return postgres.Pause(postgres.Processes(b.t, b.Nodes[i].Home)...) }},
}

// kill kills nodes. They must not have repaired a state that differed from the other nodes', because
// the audit would not see that.
func (b *bank) kill(nodes ...int) {
	for _, i := range nodes {
		b.Nodes[i].Kill()
	}
	b.requireAgreed(nodes...)
}

func (b *bank) requireAgreed(nodes ...int) {
	for _, i := range nodes {
		for line := range strings.Lines(b.Nodes[i].Stderr()) {
			require.NotContains(b.t, line, consensus.ErrDiverged.Error())
			require.NotContains(b.t, line, "the members differ")
		}
	}
}

// TestBank kills and pauses nodes and servers under the tellers' work, while the log moves from Raft
// to CometBFT and to Paxos. Then nodes lose the directory of one application after the other.
//
// Each kind of fault first hits the writer of PostgreSQL, and
// later ones are drawn from LEDGERD_SEED.
func TestBank(t *testing.T) {
	t.Parallel()
	count := testenv.Size(3, 3, testenv.Full(12, 50))
	seed := testenv.Number(t, "LEDGERD_SEED", rand.Uint64()>>1)
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	b := newBank(t, everywhere...)
	b.work(allNodes...)
	engines, engine := []string{"raft", "comet", "paxos"}, "raft"
	for n := range count {
		if next := engines[n*len(engines)/count]; next != engine {
			engine = next
			b.Reconfigure("--engine", engine)
			b.awaitCommits()
		}
		writer := b.writer(0)
		f, victim := faults[n%len(faults)], writer
		if n >= len(faults) {
			f, victim = faults[random.IntN(len(faults))], (writer+max(0, random.IntN(4)-1))%3
		}
		begun, heal := time.Now(), f.inject(b, victim)
		if engine == "comet" || victim != writer { // three members of CometBFT tolerate no fault
			time.Sleep(time.Duration(random.IntN(testenv.Size(1000, 1000, 8000))) * time.Millisecond)
		} else {
			b.awaitCommits()
		}
		heal()
		b.awaitCommits()
		b.awaitFinished(victim)
		b.awaitApplied(victim)
		b.awaitServers(allNodes...) // a takeover needs a standby
		t.Logf("%s: %s of node %d, the writer was node %d: over after %v", engine, f.name, victim, writer, time.Since(begun).Round(100*time.Millisecond))
	}

	apps := []string{"atomic", "kv", "ledger", "postgres", "topics", "zookeeper"}
	for _, n := range random.Perm(len(apps))[:testenv.Size(1, 1, len(apps))] {
		victim := (b.writer(0) + random.IntN(2) + testenv.Size(1, 1, 0)) % 3 // a takeover takes seconds
		t.Logf("node %d loses the directory of %s", victim, apps[n])
		b.kill(victim)
		folders, _ := filepath.Glob(filepath.Join(b.Nodes[victim].Home, "data", "apps", apps[n]+"-*"))
		require.Len(t, folders, 1)
		testenv.Retry(t, "delete the directory", func() error { return os.RemoveAll(folders[0]) }) // a server may still write
		b.Nodes[victim].Start()
		b.awaitApplied(victim)
		b.awaitCommits()
		b.awaitServers(allNodes...)
	}

	b.awaitOutcomes("SQL 40001", "SQL 23505", "SQL LD101", "SQL "+inDoubt, "log_commit kv conflict", "log_commit zookeeper exists", "log_commit ledger reverted", "log_commit "+inDoubt)
	b.audit(allNodes...)
	b.requireAgreed(allNodes...)
	b.verify(allNodes...)
}

// TestSnapshots: every snapshot under the tellers' work finishes, and has all applications. The three
// nodes make them at the same time. A network with PostgreSQL makes only a twentieth as many,
// because each one copies a server.
func TestSnapshots(t *testing.T) {
	testenv.Shard(t, "atomic")
	count := testenv.Full(200, 1000)
	for _, c := range []struct {
		name   string
		count  int
		places []place
	}{{"without PostgreSQL", count, everywhere[:3]}, {"with PostgreSQL", max(3, count/20), everywhere}} {
		t.Run(c.name, func(t *testing.T) {
			b := newBank(t, c.places...)
			b.work(allNodes...)
			var longest time.Duration
			made := 0
			for ; made < c.count; made += len(allNodes) {
				b.awaitCommits() // a node makes no second snapshot of the same state
				begun := time.Now()
				var nodes errgroup.Group
				for _, i := range allNodes {
					nodes.Go(func() error { _, err := b.snapshot(i); return err })
				}
				require.NoError(t, nodes.Wait())
				longest = max(longest, time.Since(begun))
			}
			t.Logf("%d snapshots; the longest took %v", made, longest)
			b.audit(allNodes...)
			b.requireAgreed(allNodes...)
		})
	}
}

// snapshot makes a snapshot at a node, and returns its path.
func (b *bank) snapshot(i int) (string, error) {
	made, err := b.Nodes[i].Log().Snapshot(b.t.Context())
	want := []string{"atomic", "kv", "ledger", "topics", "zookeeper"}
	if b.hasRows() {
		want = append(want, "postgres")
	}
	if err == nil && !slices.Equal(slices.Sorted(slices.Values(made.Apps)), slices.Sorted(slices.Values(want))) {
		err = fmt.Errorf("the snapshot of node %d has the applications %v", i, made.Apps)
	}
	return filepath.Join(b.Nodes[i].Home, "snapshots", made.File), err
}

// TestRestore restores the whole network from one snapshot that was made under the tellers' work.
func TestRestore(t *testing.T) {
	testenv.Shard(t, "atomic")
	b := newBank(t, everywhere...)
	b.work(allNodes...)
	b.awaitOutcomes("SQL 40001", "SQL LD101")
	source, safe := (b.writer(0)+1)%3, b.acknowledgements()
	b.awaitApplied(source)
	backup := b.Path("backup")
	made, err := b.snapshot(source)
	require.NoError(t, err)
	require.NoError(t, os.Link(made, backup))
	b.awaitCommits()
	b.kill(allNodes...)
	b.stop()
	b.mu.acknowledged = b.mu.acknowledged[:safe]

	for _, node := range b.Nodes {
		testenv.Retry(t, "delete the data", func() error { return os.RemoveAll(filepath.Join(node.Home, "data")) })
		require.NoError(t, os.RemoveAll(filepath.Join(node.Home, "snapshots")))
		b.Must("snapshot", "restore", "--home", node.Home, backup)
	}
	b.recoverLog(allNodes, "--vouch")
	b.Start()
	b.audit(allNodes...)
	b.work(allNodes...)
	b.audit(allNodes...)
	b.requireAgreed(allNodes...)
}

// TestRecover: under the tellers' work, the network loses its writer and a second member for good.
// The third member goes on after `log recover`.
func TestRecover(t *testing.T) {
	testenv.Shard(t, "atomic")
	b := newBank(t, everywhere...)
	b.work(allNodes...)
	b.awaitOutcomes("SQL 40001", "SQL LD101")
	writer, safe := b.writer(0), b.acknowledgements()
	survivor := (writer + 1) % 3
	b.awaitApplied(survivor)
	b.kill(survivor)
	b.awaitCommits() // the survivor lacks these
	b.kill(writer, (writer+2)%3)
	b.stop()
	b.mu.acknowledged = b.mu.acknowledged[:safe]

	b.recoverLog([]int{survivor})
	b.Nodes[survivor].Start()
	b.audit(survivor)
	b.work(survivor)
	b.audit(survivor)
	b.verify(survivor)
}
