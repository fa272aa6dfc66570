package monitoring

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/node/config"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestHealthyHour loads all applications of three members with default settings for an hour, or
// for a minute in the shard. Each client sends up to 50 requests a second. No request
// fails, no alert fires, and no node ever exceeds node.memory.
func TestHealthyHour(t *testing.T) {
	testenv.Shard(t, "operations")
	postgres.Program(t, "postgres")
	lasting := testenv.Full(time.Minute, time.Hour)
	n := process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", 3, allApps...)
	n.Start()
	nodes := n.Nodes
	p := startPrometheus(t, n, read(t, rulesFile), "5s")
	stop := load(t, connect(t, n), 50)
	const parts = 6
	for part := range time.Duration(parts) {
		time.Sleep(lasting / parts)
		t.Logf("after %v: %d, %d and %d MiB", (part+1)*lasting/parts, nodes[0].Resident()>>20, nodes[1].Resident()>>20, nodes[2].Resident()>>20)
	}
	done, err := stop()
	require.NoError(t, err)
	t.Log("requests:", done)

	for i, node := range nodes {
		peak := process.PeakResident(node.Cmd.Process.Pid)
		t.Logf("node%d: at most %d MiB", i, peak>>20)
		require.Positive(t, peak)
		require.LessOrEqual(t, peak, config.Default().Node.Memory)
	}
	p.await(t, `count(count by (app) (ledgerd_app_commands_total{app!~"access|atomic"} > 0)) == 6`)
	fired, err := p.query(fmt.Sprintf(`count_over_time(ALERTS{alertstate="firing"}[%ds])`, int((lasting + time.Hour).Seconds())))
	require.NoError(t, err)
	require.Empty(t, fired)
}
