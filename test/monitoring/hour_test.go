package monitoring

import (
	"cmp"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/node/config"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestHealthyHour loads all applications of three members with default settings for
// LEDGERD_HEALTHY_TIME. Each client sends up to LEDGERD_HEALTHY_RATE requests a second. No request
// fails, no alert fires, and no node ever exceeds node.memory.
func TestHealthyHour(t *testing.T) {
	testenv.LongOnly(t)
	postgres.Program(t, "postgres")
	lasting, err := time.ParseDuration(cmp.Or(os.Getenv("LEDGERD_HEALTHY_TIME"), "1h"))
	require.NoError(t, err)
	n := process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", 3, allApps...)
	nodes := n.Start(t)
	p := startPrometheus(t, n, read(t, rulesFile), "5s")
	stop := load(t, connect(t, n), testenv.Number(t, "LEDGERD_HEALTHY_RATE", 50))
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
