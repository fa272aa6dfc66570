package local_test

import (
	"testing"

	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func harness(opts local.Options) logtest.Harness {
	return logtest.Harness{New: func(_ logtest.TB, env logtest.Env) logtest.Cluster {
		opts := opts
		opts.Now = env.Now
		return logtest.Cluster{
			Spec:   consensus.Spec{Engine: local.Name},
			Engine: func(int) engine.Engine { return local.Engine(opts) },
		}
	}}
}

func TestLoglet(t *testing.T) { logtest.Run(t, harness(local.Options{})) }

// TestLogletOnDisk runs the suite on the operating system's file system; TestLoglet has one in
// memory, which can also crash.
func TestLogletOnDisk(t *testing.T) {
	testenv.NotShort(t)
	h := harness(local.Options{})
	h.RealDisk = true
	logtest.Run(t, h)
}

// TestLogletSmall runs the suite with a commit for every two records, and a queue that is nearly
// always full of the large ones.
func TestLogletSmall(t *testing.T) {
	testenv.Shard(t, "log")
	logtest.Run(t, harness(local.Options{MaxBatchBytes: 120, MaxQueueBytes: consensus.MaxRecordBytes}))
}
