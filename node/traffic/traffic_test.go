package traffic

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/metric"
	"ledgerd/rpc/logapi"
)

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		etcd := metric.NewSet(registry, "").Requests("etcd")
		h := New(registry)
		kafka := metric.NewSet(registry, "").Requests("kafka") // a port may open later
		go h.Run(t.Context())

		etcd.Observe("Put", metric.OK, 2*time.Millisecond)
		etcd.Observe("Range", metric.Failed, time.Minute)
		time.Sleep(25 * time.Second)
		etcd.Observe("Put", metric.Refused, 0)
		kafka.Count("Fetch", metric.OK)
		steps := h.Last(time.Minute).Steps
		require.Equal(t, []logapi.TrafficStep{
			{End: time.Now().UnixMilli() - 15_000, Seconds: 10, Protocols: map[string]logapi.RequestCounts{
				"etcd": {OK: 1, Failed: 1, Within: []uint64{0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 2}},
			}},
			{End: time.Now().UnixMilli(), Seconds: 15, Protocols: map[string]logapi.RequestCounts{
				"etcd":  {Refused: 1, Within: []uint64{1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1}},
				"kafka": {OK: 1, Within: make([]uint64, 11)},
			}},
		}, steps)

		time.Sleep(2 * time.Hour)
		for _, step := range h.Last(time.Hour).Steps {
			require.Empty(t, step.Protocols)
		}
		require.EqualValues(t, 1, h.Last(coarseSpan).Steps[0].Protocols["etcd"].Failed)

		time.Sleep(2 * coarseSpan)
		require.Len(t, h.Last(time.Hour).Steps, 359)
		require.Len(t, h.Last(1000*time.Hour).Steps, 288, "the history is bounded")
	})
}
