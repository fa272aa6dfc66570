package disks

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/disk/disktest"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// TestOneDamagedPlace: the power of all machines fails under load, and one of them has a damaged place.
// Half the time, another machine has been down before. The smallest quorum with these two has all keys, so
// the damaged machine still votes. The soak has 1,000 trials.
func TestOneDamagedPlace(t *testing.T) {
	testenv.GateAndShard(t, "disks")
	seed := testenv.Number(t, "LEDGERD_SEED", rand.Uint64())
	forEngines(t, func(n *network) {
		rng := rand.New(rand.NewPCG(seed, 0))
		for trial := range testenv.Size(3, 3, testenv.Full(15, 250)) {
			order := slices.Clone(n.machines)
			rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
			if rng.IntN(2) == 0 {
				n.powerCut(order[1])
			}
			if n.write(1+rng.IntN(6), 1+rng.IntN(3000)); rng.IntN(10) == 0 {
				n.write(1, store.FilePayloadBytes)
			}
			n.underLoad(func() { n.powerCut(n.machines...) })

			paths := n.files(order[0], []string{".log", ".log", ".sst", "MANIFEST", "", ""}[rng.IntN(6)])
			path, fault := paths[rng.IntN(len(paths))], disktest.Fault(rng.IntN(int(disktest.Faults)))
			n.edit(path, func(b []byte) {
				n.t.Logf("seed %d, trial %d: %v at byte %d of %s", seed, trial, fault, fault.Inflict(b, rng), path)
			})
			n.start(order[:len(order)-1]...)
			if !strings.Contains(path, "/payloads/") && !strings.Contains(path, "/comet/") { // these need the other machine
				n.whole()
			}
			n.start(order...)
			n.whole()
		}
	})
}

// underLoad calls f while a client writes.
func (n *network) underLoad(f func()) {
	var load sync.WaitGroup
	defer load.Wait()
	ctx, stop := context.WithCancel(n.t.Context())
	defer stop()
	at, writes := n.up()[0], make(chan struct{})
	load.Go(func() {
		begun := sync.OnceFunc(func() { close(writes) })
		_ = n.call(at, func(_ context.Context, c *clientv3.Client) (err error) {
			for ; err == nil; begun() {
				_, err = c.Put(ctx, "load", strings.Repeat("x", 5000))
			}
			return nil
		})
	})
	testenv.Receive(n.t, writes)
	f()
}

// flip changes a bit of a value in each file of a machine whose path contains a text.
func (n *network) flip(m *machine, text string, value []byte) {
	found := false
	for _, path := range n.files(m, text) {
		n.edit(path, func(b []byte) {
			if at := max(bytes.Index(b, value[:16]), bytes.Index(b, value[50:66])); at >= 0 { // a block may end in one
				b[at], found = b[at]^1, true
			}
		})
	}
	require.True(n.t, found)
}

// TestLostStoreNeverWins: a machine loses acknowledged writes in both copies of its write-ahead log. With
// a lagging member, it must not forget them. When all are back, it votes again.
func TestLostStoreNeverWins(t *testing.T) {
	testenv.GateAndShard(t, "disks")
	forEngines(t, func(n *network) {
		witness, lagging, victim := n.machines[0], n.machines[1], n.machines[2]
		n.write(3, 100)
		n.powerCut(lagging)
		values := n.write(20, 100)
		n.powerCut(n.machines...)
		n.flip(victim, ".log", values[0])

		n.start(n.machines[1:]...)
		victim.process.AwaitMessage(n.t, "damaged beyond repair")
		lagging.process.AwaitMessage(n.t, "ready ")
		if err := n.read(lagging); len(n.machines) == 3 { // a fourth member has the writes too
			require.Error(n.t, err)
		}
		n.start(witness)
		n.votesAgain(victim, witness)
	})
}

// votesAgain checks that a machine whose store was reset can stand in for another one.
func (n *network) votesAgain(m, other *machine) {
	n.write(3, 100)
	m.process.AwaitMessage(n.t, "votes again")
	n.whole()
	testenv.Eventually(n.t, "the damaged log is deleted", func() bool {
		_, err := os.Stat(filepath.Join(m.home, "data", "log"+store.DamagedSuffix))
		return err != nil
	})
	n.powerCut(other)
	n.write(3, 100)
	n.whole()
}

// TestLostStoreOnTrimmedLog: the others have trimmed an earlier segment, so the member continues from a
// snapshot.
func TestLostStoreOnTrimmedLog(t *testing.T) {
	testenv.Shard(t, "disks")
	for _, engine := range []string{"raft", "paxos"} {
		t.Run(engine, func(t *testing.T) {
			n := newNetwork(t, "comet", "LEDGERD_LOG_RETAIN=5", "LEDGERD_SNAPSHOT_EVERY=100")
			n.write(3, 100)
			n.Nodes[0].Reconfigure("--engine", engine)
			for _, r := range n.Nodes {
				testenv.Eventually(t, "a trim", func() bool { n.write(50, 100); return r.Status().Trimmed > 0 })
			}
			victim := n.machines[2]
			n.stop(victim)
			for _, path := range n.files(victim, ".sst") {
				n.edit(path, func(b []byte) { clear(b) })
			}
			n.start(victim)
			victim.process.AwaitMessage(t, "continued from a snapshot")
			n.votesAgain(victim, n.machines[0])
		})
	}
}

// TestDamageEverywhere: members with damage in different entries repair each other while they run. If one
// entry is damaged on all of them, they name it, and an application that needs it stops there.
func TestDamageEverywhere(t *testing.T) {
	testenv.Shard(t, "disks")
	forEngines(t, func(n *network) {
		values, members := n.write(5, store.FilePayloadBytes), n.up()
		n.whole()
		for i, m := range members {
			n.flip(m, "/payloads/", values[i])
		}
		for _, m := range members {
			m.process.AwaitMessage(n.t, "repaired damage to the log")
		}
		n.stop(members...)
		for _, m := range members {
			n.Must("verify", "--home", m.home)
			n.flip(m, "/payloads/", values[4])
		}
		require.NoError(n.t, os.RemoveAll(filepath.Join(members[0].home, "data", "apps", "kv-1")))
		n.start(members...)
		for _, m := range members {
			m.process.AwaitMessage(n.t, "no other node and no backup has sent a sound copy of lsn")
			require.Equal(n.t, 1.0, m.member.Metric("ledgerd_log_damaged"))
		}
		require.Error(n.t, n.read(members[0]))
		require.Regexp(n.t, `lsn \d+: corrupt`, members[0].member.Page("/readyz"))
		require.Regexp(n.t, `lsn \d+: corrupt`, n.Must("log", "status", "--rpc", members[1].member.HTTP))
	})
}

// TestRepairFromBackup: a node without peers gets a damaged entry from its backup.
func TestRepairFromBackup(t *testing.T) {
	testenv.Shard(t, "disks")
	n := newNetwork(t, "local", "LEDGERD_BACKUP_URL="+t.TempDir())
	m, values := n.machines[0], n.write(2, store.FilePayloadBytes)
	testenv.Eventually(t, "the backup", func() bool { return m.member.Metric("ledgerd_backup_lsn") >= float64(m.member.Last()) })
	n.stop(m)
	n.flip(m, "/payloads/", values[0])
	require.NoError(t, os.RemoveAll(filepath.Join(m.home, "data", "apps", "kv-1")))
	n.start(m)
	m.process.AwaitMessage(t, "repaired damage to the log")
	n.whole()
}

// TestStateAheadOfQuorum: a member's log has lost its end without a trace, and the member forms a quorum with
// a lagging one. Only its application knows better. The node ends, and keeps that state.
func TestStateAheadOfQuorum(t *testing.T) {
	testenv.Shard(t, "disks")
	n := newNetwork(t, "raft")
	witness, victim := n.machines[0], n.machines[1]
	log := filepath.Join(victim.home, "data", "log")
	n.stop(n.machines[1:]...)
	require.NoError(t, exec.Command("cp", "-a", log, log+"-copy").Run())
	n.start(victim)
	n.write(20, 100)
	n.whole()
	n.stop(witness, victim)
	require.NoError(t, os.RemoveAll(log))
	require.NoError(t, os.Rename(log+"-copy", log))

	n.start(n.machines[2])
	for range 2 { // the second time without a quorum
		n.start(victim)
		require.Equal(t, int(cli.ExitData), victim.process.Wait(t, testenv.Timeout))
		victim.process.AwaitMessage(t, "the quorum has lost acknowledged entries")
		victim.process = nil
		n.powerCut(n.machines...)
	}
}

// TestOtherHistoryIsNeverReady: an old copy of a disk forks the log. The member with the other history is
// never ready, and stops.
func TestOtherHistoryIsNeverReady(t *testing.T) {
	testenv.Shard(t, "disks")
	for _, engine := range []string{"raft", "paxos"} {
		t.Run(engine, func(t *testing.T) {
			n := newNetwork(t, engine)
			alone := n.fork(5, 10)
			n.start(alone)
			alone.process.AwaitMessage(t, "node open")
			testenv.Eventually(t, "the member knows", func() bool {
				page := alone.member.Page("/readyz")
				require.NotEqual(t, "ready", strings.TrimSpace(page))
				return strings.Contains(page, "2 of 3 members have another log")
			})
			require.Equal(t, int(cli.ExitDivergence), alone.process.Wait(t, testenv.Timeout))
		})
	}
}

// fork gives the first member some writes that the others lack, and gives the others their own. It returns the
// first member, which is down.
func (n *network) fork(lost, later int) *machine {
	alone, restored := n.machines[0], n.machines[1]
	data := filepath.Join(restored.home, "data")
	n.stop(n.machines[1:]...)
	require.NoError(n.t, exec.Command("cp", "-a", data, data+"-copy").Run())
	n.start(restored)
	n.write(lost, 100)
	n.stop(alone, restored)
	require.NoError(n.t, os.RemoveAll(data))
	require.NoError(n.t, os.Rename(data+"-copy", data))
	n.start(n.machines[1:]...)
	n.write(later, 100)
	return alone
}

// TestShortForkAfterRecovery: the log is recovered from the member with the lost writes. The others agree with
// each other, and their logs are too short for the recovery's digest. They stop all the same.
func TestShortForkAfterRecovery(t *testing.T) {
	testenv.Shard(t, "disks")
	n := newNetwork(t, "raft")
	alone := n.fork(30, 3)
	n.Agree(n.Nodes[1:]...)
	n.stop(n.machines[1:]...)
	_, apply := n.Propose(alone.member.RecoveryStatus()...)
	for _, m := range n.machines {
		n.Must(apply(m.member, "--yes")...)
	}
	n.start(n.machines...)
	for _, m := range n.machines[1:] {
		require.Equal(t, int(cli.ExitDivergence), m.process.Wait(t, testenv.Timeout))
	}
	n.write(1, 100)
}
