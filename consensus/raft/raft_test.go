package raft_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// These tests have many variables named leader, which hide the package.
type (
	Options = leader.Options
	Loglet  = leader.Loglet
)

const stateInstalling = leader.StateInstalling

func newEngine(opts Options) engine.Engine {
	return leader.Engine{NewDriver: raft.NewDriver, Options: opts}
}

func open(store *store.Store, seg consensus.Segment, opts Options) (*Loglet, error) {
	l, err := newEngine(opts).Open(context.Background(), store, seg)
	own, _ := l.(*Loglet)
	return own, err
}

// quick are options for tests. A tick must not be too short: on a busy machine, a follower would
// give up its leader.
func quick() Options {
	return Options{Tick: 5 * time.Millisecond, HeartbeatTicks: 2, ElectionTicks: 20}
}

func spec(members int) consensus.Spec {
	s := consensus.Spec{Engine: raft.Name}
	for i := range members {
		s.Members = append(s.Members, consensus.Member{ID: uint64(i) + 1, Name: fmt.Sprintf("node%d", i+1)})
	}
	return s
}

// initialised is the engine of a member that was initialised.
func initialised(opts Options) engine.Engine {
	return engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
		if err := store.AllowVoting(1); err != nil {
			return nil, err
		}
		if len(seg.Spec.Members) == 0 { // the suite seals with a spec without members
			seg.Spec.Members = spec(1).Members
		}
		return newEngine(opts).Open(ctx, store, seg)
	})
}

func harness(members int, opts Options, f logtest.Faults) logtest.Harness {
	return logtest.Harness{Members: members, Switch: true, New: func(tb logtest.TB, env logtest.Env) logtest.Cluster {
		n := logtest.NewNetwork(1)
		n.Set(f)
		tb.Cleanup(n.Close)
		return logtest.Cluster{
			Spec:   spec(members),
			Freeze: n.Freeze,
			Engine: func(member int) engine.Engine {
				opts := opts
				opts.Self, opts.Now, opts.Transport = uint64(member)+1, env.Now, n
				return initialised(opts)
			},
		}
	}}
}

func TestLoglet(t *testing.T) {
	for _, members := range testenv.Size([]int{3}, []int{1, 3}, []int{1, 3, 5}) {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) {
			h := harness(members, quick(), logtest.Faults{})
			logtest.Run(t, h)
		})
	}
}

// TestLogletSmall runs the suite with at most two records in a proposal, write and message, queues
// that are nearly always full, and no unnecessary data in memory.
func TestLogletSmall(t *testing.T) {
	testenv.Shard(t, "raft")
	opts := quick()
	opts.MaxBatchBytes, opts.MaxMessageBytes, opts.MaxInflight, opts.CacheBytes = 100, 150, 1, 1
	opts.MaxQueueBytes, opts.MaxForwardedBytes = consensus.MaxRecordBytes, consensus.MaxRecordBytes
	h := harness(3, opts, logtest.Faults{})
	logtest.Run(t, h)
}

// TestLogletLossy runs the suite's tests of order and duplicates over a network that loses, doubles
// and reorders frames.
func TestLogletLossy(t *testing.T) {
	testenv.NotShort(t)
	h := harness(3, quick(), logtest.Faults{Drop: 0.05, Double: 0.05, Max: 3 * time.Millisecond})
	for _, c := range logtest.Checks(h) {
		switch c.Name {
		case "AppendAndRead", "ConcurrentAppends", "SealUnderLoad", "Duplicates", "DuplicatesAtOnce", "Cancel", "Close", "Switch", "SwitchUnderLoad":
			t.Run(c.Name, func(t *testing.T) { c.Run(t, h) })
		}
	}
}
