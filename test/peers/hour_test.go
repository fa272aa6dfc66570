package peers

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// BenchmarkHour sends 300 transfers a second to four members of Raft for an hour (LEDGERD_HOUR), and
// reports each sixth of the time. By default a ledger keeps its whole log and makes no snapshots. These
// members make one every 150,000 entries of an hour and trim their logs, and have the defaults otherwise.
func BenchmarkHour(b *testing.B) {
	if env("LEDGERD_HOUR", "") == "" {
		testenv.RunsIn(b, "make bench-hour")
	}
	const perSecond, parts = 300, 6
	lasting, err := time.ParseDuration(env("LEDGERD_HOUR", ""))
	require.NoError(b, err)
	every := fmt.Sprint(int(150_000 * lasting.Hours()))
	b.Setenv("LEDGERD_SNAPSHOT_EVERY", every)
	b.Setenv("LEDGERD_LOG_RETAIN", "150000")
	l := newLoad(b, network("ledgerd", "raft", process.Binary(b)).start(b, b.TempDir()), manySenders)
	all := l.transfersFor(perSecond, lasting)

	var r report
	part := func(i int) string {
		return fmt.Sprintf("minutes %.3g to %.3g", lasting.Minutes()*float64(i)/parts, lasting.Minutes()*float64(i+1)/parts)
	}
	var cpu []time.Duration
	var trimmed []float64
	note := func() error {
		status, err := logapi.NewClient(l.s.urls[0], jsonrpc.ClientOptions{}).Status(b.Context())
		cpu, trimmed = append(cpu, l.s.cpu(b)), append(trimmed, float64(status.Trimmed))
		return err
	}
	disk, sampling := fsyncs(b, l.s.dir), sample(b, lasting/parts, note)
	latencies, _ := l.paced(b, all, perSecond)
	sampling()
	require.NoError(b, note())
	r.fsyncs = disk()
	l.check(b)
	for i, some := range slices.Collect(slices.Chunk(latencies, len(latencies)/parts))[:parts] {
		r.kinds = append(r.kinds, part(i))
		r.add(part(i), "CPU", "µs/tx", microseconds(cpu[i+1]-cpu[i])/float64(len(some)))
		r.latencies(part(i), "latency", some)
		r.add(part(i), "latency, longest", "ms", milliseconds(slices.Max(some)))
		r.add(part(i), "trimmed entries at the end", "", trimmed[i+1])
	}
	r.yardstick = part(0)
	r.describe(part(0), l.s.about+"; `snapshot.every = "+every+"`, `log.retain = 150000`")
	publish(b, 1, &r)
}
