package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestSkipOfPoison: under load, one command stops the counters on all nodes. The other application
// goes on. A skip of the named entry brings the counters back, without a restart.
func TestSkipOfPoison(t *testing.T) {
	for poison, reason := range map[string]string{"error": "planted", "hang": "hangs for"} {
		t.Run(poison, func(t *testing.T) {
			if poison == "hang" {
				testenv.ShardOnly(t) // the watchdog needs ten seconds; package apply has a quick test
			}
			n := newNetwork(t, planted(t), 3, nil, "--apps", "counter,kv")
			require.NoError(t, n.add(0, "kept"))
			var load sync.WaitGroup
			for i := range 6 {
				load.Go(func() {
					for n.add(i%3, "load") == nil {
						continue
					}
				})
			}
			require.Error(t, n.add(0, poison))
			lsn := n.awaitProblem(1, counter.App, reason)
			load.Wait()
			for i := range 3 {
				require.Equal(t, lsn, n.awaitProblem(i, counter.App, reason))
				n.put(i, "key", "value")
				testenv.Retry(t, "the rest is ready", func() error { return errors.Join(n.ready(i, ""), n.ready(i, "kv")) })
			}
			var made logapi.SnapshotInfo
			n.rpc(0, &made, "log_snapshot")
			require.Equal(t, []string{"kv"}, made.Apps)

			require.Contains(t, n.skip("kv", lsn), "the entry belongs to counter")
			require.Contains(t, n.skip(counter.App, lsn+1000), "the log ends before it")
			require.Empty(t, n.skip(counter.App, lsn))
			for i := range 3 {
				n.awaitCounter(i, "kept", 1)
				testenv.Eventually(t, "the old state is deleted", func() bool { return len(n.folders(i, counter.App)) == 1 })
			}
			require.Contains(t, n.skip(counter.App, lsn), "skipped already")
			require.NoError(t, n.add(2, "kept"))
		})
	}
}

// TestEntryThatEndsTheProcess: after two ends at one entry, the node starts without the application,
// and can skip the entry.
func TestEntryThatEndsTheProcess(t *testing.T) {
	n := newNetwork(t, planted(t), 1, nil, "--apps", "counter,kv")
	require.NoError(t, n.add(0, "kept"))
	require.Error(t, n.add(0, "exit"))
	require.Equal(t, 2, n.Nodes[0].Wait(t, testenv.Timeout))
	require.Equal(t, 2, n.Nodes[0].Launch().Wait(t, testenv.Timeout))
	var lsn uint64
	for range 2 { // the node remembers
		n.Nodes[0].Kill()
		n.Nodes[0].Start()
		lsn = n.awaitProblem(0, counter.App, "ended twice")
		n.put(0, "key", "value")
	}
	n.Nodes[0].Terminate(t)
	n.Nodes[0].Start("--without", "kv")
	n.awaitProblem(0, "kv", "started without")
	require.Empty(t, n.skip(counter.App, lsn))
	n.awaitCounter(0, "kept", 1)
}

// TestSkipOfAppliedRecord: the old payloads are dropped. The node rebuilds the store from its snapshot
// before the record, and refuses a skip that could lose later writes, or for which it has no such
// snapshot.
func TestSkipOfAppliedRecord(t *testing.T) {
	n := newNetwork(t, planted(t), 1, dropping, "--apps", "kv")
	old := n.putAndDrop("old")
	n.put(0, "unwanted", "value")
	unwanted := n.tail(0) - 1

	for _, flags := range [][]string{{"--without", "kv"}, nil} {
		n.Nodes[0].Terminate(t)
		n.Nodes[0].Start(flags...)
		require.Contains(t, n.skip("kv", old), "may lose their acknowledged writes")
		require.Contains(t, n.skip("kv", fmt.Sprint(old, apps.ForceSuffix)), "neither an earlier snapshot nor all payloads")
		require.Contains(t, n.skip("kv", unwanted), "has not failed at that entry")
	}
	require.Empty(t, n.skip("kv", fmt.Sprint(unwanted, apps.ForceSuffix)))
	n.awaitKey(0, "unwanted", "", "value")
	n.awaitKey(0, "old", "value")
}

// TestSkipWithAbsentMember: the application has failed on a quorum, and has acknowledged a later write at a member that is down.
func TestSkipWithAbsentMember(t *testing.T) {
	n := newNetwork(t, planted(t), 3, nil, "--apps", "counter,kv")
	for _, frail := range n.Nodes[:2] {
		frail.Env = append(frail.Env, "FRAIL=1")
		n.Stop(frail)
		n.Start(frail)
	}
	testenv.Retry(t, "the counters are ready", func() error { return n.ready(2, counter.App) })
	require.NoError(t, n.add(2, "frail"))
	require.NoError(t, n.add(2, "frail"))
	lsn := n.awaitProblem(0, counter.App, "planted")
	require.Equal(t, lsn, n.awaitProblem(1, counter.App, "planted"))
	n.Stop(n.Nodes[2])
	require.Contains(t, n.skip(counter.App, lsn), "node2 must answer, because counter may have acknowledged later writes there")
	n.Start(n.Nodes[2])
	require.Contains(t, n.skip(counter.App, lsn), "may lose their acknowledged writes")
	n.awaitCounter(2, "frail", 2)
}

// TestConsentToSkipBinds: a member agrees to skip an entry, and cannot know that the others refuse. So neither
// the end of a hanging call nor their snapshot lets its application go on. A restart does.
func TestConsentToSkipBinds(t *testing.T) {
	for poison, reason := range map[string]string{"frail": "planted", "slow": "hangs for"} {
		t.Run(poison, func(t *testing.T) {
			if poison == "slow" {
				testenv.ShardOnly(t) // the watchdog needs ten seconds; package apply has a quick test
			}
			n := newNetwork(t, planted(t), 3, nil, "--apps", "counter,kv")
			first, slow := n.Nodes[0], filepath.Join(t.TempDir(), "slow")
			require.NoError(t, os.WriteFile(slow, nil, 0o600))
			first.Terminate(t)
			first.Start("FRAIL=1", "SLOW="+slow)
			testenv.Retry(t, "the counters are ready", func() error { return errors.Join(n.ready(0, counter.App), n.ready(2, counter.App)) })
			require.NoError(t, n.add(2, poison))
			lsn := n.awaitProblem(0, counter.App, reason)
			testenv.Eventually(t, "the first member agrees before another one refuses", func() bool {
				require.Contains(t, n.skip(counter.App, lsn), "has not failed at that entry")
				return strings.Contains(first.Stderr(), "agreed to skip an entry")
			})
			require.NoError(t, os.Remove(slow))
			n.rpc(2, nil, "log_snapshot")
			if poison == "frail" {
				testenv.Eventually(t, "the repair waits", func() bool { return strings.Contains(first.Stderr(), "and waits for that until") })
			} else {
				n.awaitProblem(0, counter.App, "if that request has failed, restart the node")
			}
			require.Error(t, n.add(0, "later"))

			first.Terminate(t)
			first.Start()
			n.awaitCounter(0, poison, 1)
		})
	}
}

// TestSkipWithoutTheApplication: a member that leaves the application out refuses a skip, because its state may have
// lost acknowledged writes in a crash.
func TestSkipWithoutTheApplication(t *testing.T) {
	n := newNetwork(t, planted(t), 3, nil, "--apps", "counter,kv")
	n.put(0, "first", "value")
	first := n.tail(0) - 1
	n.put(0, "second", "value")
	n.Kill(n.Nodes...)
	for _, node := range n.Nodes {
		node.Start("--without", "kv")
	}
	testenv.Retry(t, "the log orders", func() error { return n.ready(0, "") })
	require.Regexp(t, "has not failed at that entry|later entries", n.skip("kv", first))
}

// TestSkipBeyondAFailure: a member that has stopped at an earlier entry does not block the skip.
func TestSkipBeyondAFailure(t *testing.T) {
	n := newNetwork(t, planted(t), 3, nil, "--apps", "counter,kv")
	n.Nodes[2].Terminate(t)
	n.Nodes[2].Start("FRAIL=1")
	require.NoError(t, n.add(0, "frail"))
	earlier := n.awaitProblem(2, counter.App, "planted")
	require.Error(t, n.add(0, "error"))
	lsn := n.awaitProblem(0, counter.App, "planted")
	require.Equal(t, lsn, n.awaitProblem(1, counter.App, "planted"))
	require.Contains(t, n.skip(counter.App, earlier), fmt.Sprint("has not failed at that entry, but at lsn ", lsn))
	require.Contains(t, n.reconfigure("--remove", "node1", "--app-param", fmt.Sprint("counter.skip=", lsn)), "make two requests")
	require.Empty(t, n.skip(counter.App, lsn))
	n.awaitCounter(0, "frail", 1)
}

// TestSkipWithDamagedSnapshot: the only snapshot before the record is damaged, so the skip would leave
// the node without a state.
func TestSkipWithDamagedSnapshot(t *testing.T) {
	n := newNetwork(t, planted(t), 1, dropping, "--apps", "kv")
	n.putAndDrop("old")
	n.put(0, "unwanted", "value")
	files, err := filepath.Glob(filepath.Join(n.Nodes[0].Home, "snapshots", "*"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		content[len(content)/2] ^= 1
		require.NoError(t, os.WriteFile(file, content, 0o600))
	}
	require.Contains(t, n.skip("kv", fmt.Sprint(n.tail(0)-1, apps.ForceSuffix)), "neither an earlier snapshot nor all payloads")
	n.awaitKey(0, "old", "value")
}

// TestDivergedApplication: one replica of the counters goes wrong. Its node notices that, and plays
// the log again.
func TestDivergedApplication(t *testing.T) {
	n := newNetwork(t, planted(t), 3, nil, "--apps", "counter")
	n.Nodes[2].Terminate(t)
	n.Nodes[2].Start("DRIFT=1")
	require.NoError(t, n.add(2, "drift"))
	n.awaitCounter(2, "drift", 1, `{"error":"no such counter; the first add creates it"}`)
	require.Contains(t, n.Nodes[2].Stderr(), "2 of 3 members have the state hash")
	require.NotContains(t, n.Nodes[0].Stderr(), "application stopped")
}
