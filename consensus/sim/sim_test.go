package sim_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/sim"
	"ledgerd/test/testenv"
)

// TestSeeds plays many seeds, or the one of a failure.
//
//	LEDGERD_SCALE=full LEDGERD_SIM_FIRST=1000000 go test ./consensus/sim -run TestSeeds -timeout 1h
//	LEDGERD_SIM_SEED=913 go test ./consensus/sim -run TestSeeds -v      with its whole trace
//	LEDGERD_SIM_ENGINE=paxos go test ./consensus/sim -run TestSeeds     only with this engine
func TestSeeds(t *testing.T) {
	engine := os.Getenv("LEDGERD_SIM_ENGINE")
	require.Contains(t, []string{"", "raft", "paxos", "hosted"}, engine, "LEDGERD_SIM_ENGINE")
	if os.Getenv("LEDGERD_SIM_SEED") != "" {
		opts := sim.Options{Seed: testenv.Number[uint64](t, "LEDGERD_SIM_SEED", 0), Engine: engine, Plant: sim.Fault(testenv.Number[uint64](t, "LEDGERD_SIM_PLANT", 0))}
		if testing.Verbose() {
			opts.Trace = os.Stdout
		}
		got := sim.Run(opts)
		t.Logf("%+v", got.Stats)
		require.NoError(t, got.Err)
		return
	}
	seeds, first := testenv.Size(2, 20, testenv.Full[uint64](300, 5000)), testenv.Number[uint64](t, "LEDGERD_SIM_FIRST", 1)
	var all sim.Stats
	for seed := first; seed < first+seeds; seed++ {
		got := sim.Run(sim.Options{Seed: seed, Engine: engine})
		if all.Add(got.Stats); got.Err != nil {
			t.Error(got.Err)
		}
	}
	t.Logf("%+v", all)
	if seeds >= 200 && engine == "" { // the runs must have had faults
		for what, count := range map[string]int{
			"crashes": all.Crashes, "torn writes": all.Torn, "wipes": all.Wipes, "switches": all.Switches, "forged seals": all.Forged,
			"appends given up": all.Unknown, "entries observed": all.Observed, "fetches": all.Fetches, "reads": all.Reads,
			"clocks that jump": all.Jumps, "disks that hang": all.Hangs, "processes that end because their disk hangs": all.Watchdogs,
			"failed fsyncs": all.FailedSyncs, "full disks": all.FullDisks, "starts on a full disk": all.FullStarts,
			"small dedup windows": all.SmallWindow, "lost quorums": all.Disasters, "recovered nodes": all.Recovered, "salvaged logs": all.Salvaged,
			"reports": all.Reports, "false reports": all.Lies, "diverged applications": all.Strays,
			"damaged places": all.Damaged, "stores that were reset": all.Resets, "lifted fences": all.Lifted,
			"trims": all.Trims, "joins by a snapshot": all.Joins, "rejoins by a snapshot": all.Rejoins,
			"segments of Paxos": all.Paxos, "flexible quorums": all.Flexible, "segments with log servers": all.WithServers, "changes of the engine": all.Changes,
			"votes of log servers": all.ServerVotes, "wiped log servers": all.ServerWipes, "recoveries without loss": all.Lossless,
			"hosted segments": all.Hosted, "outages of the backing store": all.Outages, "lost answers": all.LostAnswers, "frames stored late": all.LatePuts,
			"trims of the backing store": all.HostTrims, "hosts that lose frames": all.HostLosses, "fences": all.Fences, "old backups": all.Backups,
		} {
			require.Positive(t, count, what)
		}
	}
}

// TestRareSeeds plays the seeds beyond the shard's that have found a fault.
func TestRareSeeds(t *testing.T) {
	testenv.NotShort(t)
	for seed, about := range map[uint64]string{
		302:  "a recovery ends within a group of a node that has another log",
		1552: "a recovery ends after the end of a node that has another log",
		2570: "the others trim the entries of the raft snapshot that a reset member installs",
		3959: "a recovery takes over a vote that was not chosen, and a node with the chosen entry returns",
		7083: "a node trims past the tail of a read that is under way",
		9718: "a switch gives the network a live quorum between a disaster and its recovery",
		9934: "a member repeats an observer's expired record just before it leaves",
	} {
		require.NoError(t, sim.Run(sim.Options{Seed: seed}).Err, about)
	}
}

// TestSame plays seeds twice: the trace is the same to the byte, so that a seed is a bug report.
func TestSame(t *testing.T) {
	testenv.NotShort(t)
	for seed := range testenv.Size[uint64](3, 3, 10) {
		first, second := sim.Run(sim.Options{Seed: seed + 1}), sim.Run(sim.Options{Seed: seed + 1})
		require.Equal(t, first, second, "seed %d has two traces", seed+1)
	}
}

// TestPlanted checks the checks: each fault that is planted is found, under each engine.
func TestPlanted(t *testing.T) {
	testenv.Shard(t, "log")
	voting := []sim.Fault{
		sim.SkipSync, sim.AckEarly, sim.AcceptSealed, sim.LoseReappend, sim.ApplyTwice, sim.WrongStart, sim.WipedVotes, sim.StaleTail, sim.StartUnchecked,
		sim.TrustFailedSync, sim.TrimUnsaved, sim.WrongSnapshot, sim.NoReports, sim.RecoverShortest, sim.WrongTime, sim.StayAhead, sim.VoteDespiteDamage,
	}
	// Hosted members do not vote, and they follow the backing store's clock.
	hosted := []sim.Fault{sim.SkipSync, sim.AckEarly, sim.StaleTail, sim.TwoWinners, sim.IgnoreHost, sim.WrongHostTime}
	for engine, faults := range map[string][]sim.Fault{"raft": voting, "paxos": voting, "hosted": hosted} {
		for _, fault := range faults {
			t.Run(fault.String()+"/"+engine, func(t *testing.T) {
				for seed := range uint64(60) {
					if got := sim.Run(sim.Options{Seed: seed + 1, Engine: engine, Plant: fault}); got.Err != nil {
						t.Logf("found by seed %d: %.150s", seed+1, got.Err.(*sim.Failure).What)
						return
					}
				}
				t.Error("60 seeds do not find it")
			})
		}
	}
}

// TestRot makes a node's copy of the log differ. The node notices when it has to order from there
// on, and stops. The others go on.
func TestRot(t *testing.T) {
	testenv.NotShort(t)
	stopped := 0
	for seed := range uint64(10) {
		got := sim.Run(sim.Options{Seed: seed + 1, Plant: sim.Rot})
		require.NoError(t, got.Err)
		stopped += got.Stats.Stopped
	}
	require.Positive(t, stopped)
}
