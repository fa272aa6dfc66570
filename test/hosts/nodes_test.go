package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus/hosted"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestAnyMemberIsEnough: a network begins on a backing store, and members lose their processes and disks.
func TestAnyMemberIsEnough(t *testing.T) {
	testenv.NotShort(t)
	n := begin(t, 3, Postgres(t, NoStandby))
	n.write(0, 20)
	n.says(0, "writer")
	require.Regexp(t, `(?m)^ok +host`, n.doctor(0))
	n.says(0, "2 more failures")
	n.write(2, 1)
	n.Nodes[0].Kill()
	n.Nodes[1].LoseDisk()
	killed := time.Now()
	n.write(2, 1)
	t.Logf("the third member acknowledges after %v", time.Since(killed))
	require.Contains(t, n.Refused("may-stop", "--home", n.Nodes[2].Home), "may not stop now")
	n.Nodes[1].Start()
	n.verify(1)
	n.Nodes[2].Kill()
	n.write(1, 5)
	n.verify(1)
}

// TestMoveToAHostAndBack also tries the backing stores that a network must refuse.
func TestMoveToAHostAndBack(t *testing.T) {
	testenv.Shard(t, "hosts")
	h, n := ZooKeeper(t, 1), newNetwork(t, 2, "--engine", "raft", "--apps", "kv,zookeeper")
	n.Start()
	said := n.Refused(n.Nodes[0].Reconfiguration("--engine", "zookeeper", "--param", "address=me:hunter2@"+h.Address)...)
	require.Contains(t, said, "credentials belong in config.toml")
	require.NotContains(t, said, "hunter2")
	require.Contains(t, n.Refused(n.Nodes[0].Reconfiguration("--engine", "zookeeper", "--param", "address="+n.Addresses(process.PortZooKeeper)[1])...), "its own backing store")
	require.Contains(t, n.Refused(n.Nodes[0].Reconfiguration(h.Flags()...)...), "config.toml needs a [[host]]")
	n.login(h.Address, h.User, h.Password)
	_, stop := n.load(1)
	n.Reconfigure(h.Flags()...)
	n.write(0, 20)
	n.Reconfigure("--engine", "raft")
	stop()
	n.Nodes[0].AwaitMessage(t, "ended segment released")
	n.verify(0)
}

// TestRecoveryReadsAndFencesTheHost: the survivor lacks entries, and a lost member still writes.
func TestRecoveryReadsAndFencesTheHost(t *testing.T) {
	testenv.NotShort(t)
	h := Postgres(t, NoStandby)
	n := begin(t, 2, h)
	n.write(0, 5)
	n.Nodes[0].Kill()
	n.write(1, 5)
	said, apply := n.propose(0)
	require.Contains(t, said, "has read the backing store of epoch 1 to its end")
	n.write(1, 5)
	n.Nodes[1].Kill()
	dry := apply[:len(apply)-1]
	admin := func(sql string) {
		_, err := h.Servers.(*PostgresServers).Admin().Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	admin("REVOKE INSERT, UPDATE ON ALL TABLES IN SCHEMA public FROM " + user)
	require.NotContains(t, n.Refused(apply...), "fenced", "a backing store that cannot be fenced has the entries too")
	admin("GRANT INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO " + user)
	for _, command := range [][]string{dry, apply, apply} { // the last one finds a fence, as another member would
		require.Contains(t, n.Refused(command...), "make the status and the proposal again")
	}
	require.Contains(t, n.Must(append(slices.Clip(dry), "--lose-entries")...), "nothing done")
	_, apply = n.propose(0)
	admin("REVOKE SELECT ON ALL TABLES IN SCHEMA public FROM " + user)
	require.Contains(t, n.Must(apply[:len(apply)-1]...), "not checked", "a backing store that cannot be read may have later entries")
	admin("GRANT SELECT ON ALL TABLES IN SCHEMA public TO " + user)
	said = n.Must(apply...)
	require.Contains(t, said, "fenced")
	require.NotContains(t, said, "not checked")
	n.Nodes[0].Start()
	n.write(0, 5)
	n.verify(0)

	// The backing store is emptied, and the network continues on Raft.
	admin("DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION " + user)
	n.says(0, "the backing store has lost frames")
	require.Regexp(t, `host .*has lost frames`, n.doctor(0))
	n.Nodes[0].Terminate(t)
	require.Regexp(t, `host .*has lost frames`, n.doctor(0))
	said, apply = n.propose(0, "--engine", "raft")
	require.Contains(t, said, "may be lost")
	require.NotContains(t, said, "nothing is lost")
	require.Regexp(t, "not fenced .*only if that data returns. Keep", n.Must(apply...))
	n.Nodes[0].Start()
	n.write(0, 5)
	n.verify(0)
}

// TestRecoveryBehindTheTrim: the backing store has deleted entries that node2 lacks.
func TestRecoveryBehindTheTrim(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, NoStandby)
	n := begin(t, 3, h)
	n.write(2, 3)
	n.Nodes[2].Kill()
	_, early := n.propose(2)
	trimAll(n, h)
	n.Nodes[1].Kill()
	_, late := n.Propose(n.Nodes[1].RecoveryStatus()...) // its end lies after the trim
	n.write(0, 1)
	n.Nodes[0].Kill()
	const refusal = "with the status of a member that lags less"
	require.Contains(t, n.Refused(early...), refusal)
	require.Contains(t, n.Refused(late(n.Nodes[2], "--vouch", "--yes")...), refusal)
	_, complete := n.Propose(n.Nodes[0].RecoveryStatus()...)
	require.Contains(t, n.Must(complete(n.Nodes[2])...), "not checked", "the backing store may have lost its newest frames")

	_, err := h.Servers.(*PostgresServers).Admin().Exec(t.Context(), `UPDATE ledgerd_frames SET frame = frame || 'x'
		WHERE (name, position + 2) IN (SELECT name, next FROM ledgerd_sequences)`) // the last one before the fence
	require.NoError(t, err)
	require.Contains(t, n.Refused(early...), refusal, "a damaged frame does not hide the earlier ones")

	// An ended segment keeps only its last frame, which is the fence.
	host := await(t, h, firstSequence(t, h))
	b, err := host.Bounds(t.Context(), 0)
	require.NoError(t, err)
	require.NoError(t, host.Trim(t.Context(), hosted.Cursor{Position: b.Next - 1}))
	said, stale := n.propose(2)
	require.Contains(t, said, "may be lost")
	require.Contains(t, n.Must(stale...), "not checked")
}

// TestRecoveryBeforeASeal: a Seal is no lost entry, also for node2, which lags behind the trim.
func TestRecoveryBeforeASeal(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, NoStandby)
	n := begin(t, 3, h)
	n.write(2, 3)
	n.Nodes[2].Kill()
	trimAll(n, h)
	n.Nodes[1].Kill()
	_, short := n.Propose(n.Nodes[1].RecoveryStatus()...)
	n.write(0, 1)
	n.Reconfigure("--engine", "raft", "--members", "node0")
	n.Nodes[0].Kill()
	said, complete := n.Propose(n.Nodes[1].RecoveryStatus()...)
	require.Contains(t, said, "the backing store has the segment's Seal")
	require.Regexp(t, "not checked .*the members of epoch 2 may have begun", n.Must(complete(n.Nodes[1])...))
	require.Regexp(t, "not checked .*trimmed", n.Must(complete(n.Nodes[2])...))
	require.Contains(t, n.Refused(short(n.Nodes[2])...), "with the status of a member that lags less")
	require.Regexp(t, "not checked .*the members of epoch 2 may have begun", n.Must(complete(n.Nodes[0])...), "node0 has applied the Seal")
}

// TestRecoveryWithADamagedFirst: a node without a log must not believe that it has read all frames.
func TestRecoveryWithADamagedFirst(t *testing.T) {
	testenv.Shard(t, "hosts")
	for _, h := range []*Host{ZooKeeper(t, 1), Postgres(t, NoStandby), Bucket(t)} {
		n := begin(t, 1, h)
		n.write(0, 5)
		n.Nodes[0].LoseDisk()
		require.NoError(t, mark(t, h, firstSequence(t, h), 64))
		said, apply := n.propose(0)
		require.Contains(t, said, "may be lost", h.Driver.Name)
		said = n.Must(apply...)
		require.Regexp(t, "not checked .*frame 64 is missing", said, h.Driver.Name)
		_, bucket := h.Servers.(*BucketServers) // its driver finds no end to put the fence at
		require.Equal(t, bucket, strings.Contains(said, "not fenced"), said)
	}
}

// TestReleaseWithoutAFence: a backing store without its last frame takes no fence. If that frame returns, it is
// fenced and deleted.
func TestReleaseWithoutAFence(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, NoStandby)
	n := begin(t, 2, h)
	n.write(0, 3)
	n.Agree()
	n.Nodes[1].Terminate(t)
	n.Nodes[0].Terminate(t)
	name := firstSequence(t, h)
	host, admin := await(t, h, name), h.Servers.(*PostgresServers).Admin()
	b, err := host.Bounds(t.Context(), 0)
	require.NoError(t, err)
	postgres.Exec(t, admin, fmt.Sprintf("CREATE TABLE saved AS SELECT * FROM ledgerd_frames WHERE name = '%s' AND position = %d", name, b.Next-1))
	require.NoError(t, remove(t, h, name, b.Next-1))
	_, apply := n.Propose(append(n.Nodes[0].RecoveryStatus(), n.Nodes[1].RecoveryStatus()...)...)
	for _, node := range n.Nodes {
		require.Contains(t, n.Must(apply(node, "--vouch", "--yes")...), "not fenced")
	}
	n.Start()
	n.Reconfigure("--engine", "raft")
	for _, node := range n.Nodes {
		testenv.Eventually(t, "epoch 1 is released", func() bool {
			return regexp.MustCompile(`ended segment released.* segment=1\b`).MatchString(node.Stderr())
		})
	}
	postgres.Exec(t, admin, "INSERT INTO ledgerd_frames SELECT * FROM saved")
	testenv.Eventually(t, "only the fence is left", func() bool {
		now, err := host.Bounds(t.Context(), 0)
		return err == nil && now.First.Position == b.Next
	})
}

// TestRecoveryAfterLostFrames: the fence does not count as one of the frames that the node has applied.
func TestRecoveryAfterLostFrames(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, NoStandby)
	n := begin(t, 1, h)
	n.write(0, 5)
	n.Nodes[0].Terminate(t)
	postgres.Exec(t, h.Servers.(*PostgresServers).Admin(), "UPDATE ledgerd_sequences SET next = next - 2 WHERE name = '"+firstSequence(t, h)+"'",
		"DELETE FROM ledgerd_frames f USING ledgerd_sequences s WHERE f.name = s.name AND position >= next")
	_, apply := n.propose(0)
	require.Regexp(t, "(?s)fenced .*not checked .*this node has applied more", n.Must(apply...))
}

func TestLoneMemberLosesItsDisk(t *testing.T) {
	testenv.Shard(t, "hosts")
	n := begin(t, 1, Postgres(t, NoStandby))
	for range 20 {
		_, stop := n.load(0)
		n.write(0, 30)
		n.Nodes[0].LoseDisk()
		stop()
		begun := time.Now()
		n.Nodes[0].Start()
		t.Logf("the node is ready after %v", time.Since(begun).Round(time.Millisecond))
	}
	n.verify(0)
}

// TestJoinBySnapshot: a member without data orders again, while only one other member is up.
// The backing store has trimmed its first frames.
func TestJoinBySnapshot(t *testing.T) {
	testenv.Shard(t, "hosts")
	t.Setenv("LEDGERD_SNAPSHOT_EVERY", "20")
	h := Postgres(t, NoStandby)
	n := begin(t, 3, h)
	n.write(0, 50)
	trimAll(n, h)
	n.Nodes[1].Kill()
	n.Nodes[2].LoseDisk()
	require.NoError(t, os.RemoveAll(filepath.Join(n.Nodes[2].Home, "snapshots")))
	t.Setenv("LEDGERD_NODE_JOIN", "snapshot")
	n.Nodes[2].Start()
	n.Nodes[2].AwaitMessage(t, "joined by a snapshot")
	n.verify(2)
	n.Nodes[0].Kill()
	n.write(2, 5)
}

// TestRejoinBySnapshot: a member returns with its data after the backing store and the other members
// have trimmed.
func TestRejoinBySnapshot(t *testing.T) {
	testenv.Shard(t, "hosts")
	t.Setenv("LEDGERD_SNAPSHOT_EVERY", "20")
	t.Setenv("LEDGERD_LOG_RETAIN", "5")
	h := Postgres(t, NoStandby)
	manifest := filepath.Join(t.TempDir(), "manifest.toml")
	require.NoError(t, os.WriteFile(manifest, []byte("dedup_window = 1024\n"), 0o600)) // the log keeps that many entries
	n := begin(t, 3, h, "--manifest", manifest)
	n.write(2, 3)
	n.Nodes[2].Terminate(t)
	n.write(0, 1200)
	trimAll(n, h)
	trimmed := func(node int) bool { // at least 100 entries
		return regexp.MustCompile(`(?m)^trimmed +\d{3}`).MatchString(n.Must("log", "status", "--rpc", n.Nodes[node].HTTP))
	}
	testenv.Eventually(t, "the other members trim", func() bool {
		n.write(0, 5)
		return trimmed(0) && trimmed(1)
	})
	n.Nodes[2].Start()
	n.Nodes[2].AwaitMessage(t, "continued from a snapshot")
	n.verify(2)
	n.Nodes[0].Kill()
	n.Nodes[1].Kill()
	n.write(2, 5)
}

func TestHostIsAway(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, Synchronous)
	n := begin(t, 1, h)
	_, stop := n.load(0)
	n.write(0, 20)
	h.KillLeader()
	n.write(0, 20)
	stop()
	n.verify(0)

	n.Nodes[0].Terminate(t)
	h.KillLeader()
	n.Nodes[0].Start()
	n.says(0, "postgres at "+h.Address)
	n.verify(0, clientv3.WithSerializable())

	// The recovery cannot fence the backing store, so the member does that later.
	n.Nodes[0].Terminate(t)
	_, apply := n.propose(0, "--engine", "raft")
	require.Contains(t, n.Must(apply...), "not fenced")
	n.Nodes[0].Start()
	h.Restart()
	n.Nodes[0].AwaitMessage(t, "ended segment fenced")
	n.verify(0)
}

func TestAsynchronousStandbyLosesFrames(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, Asynchronous)
	n := begin(t, 2, h)
	n.write(0, 20)
	h.Servers.(*PostgresServers).Standby.Kill(t)
	n.write(0, 20)
	n.verify(1)
	h.KillLeader()
	for node := range n.Nodes {
		n.says(node, "the backing store has lost frames")
	}
	c := n.dial(0)
	defer c.Close()
	require.Error(t, n.put(c, 100))
	n.Nodes[0].Kill()
	n.Nodes[1].Kill()
	_, apply := n.propose(0, "--engine", "raft")
	n.Must(apply...)
	n.Nodes[0].Start()
	n.write(0, 5)
	n.verify(0)
}
