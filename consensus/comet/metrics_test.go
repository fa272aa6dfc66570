package comet

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestMetrics: the gauges belong to the running loglet. A sealed or closed loglet has none.
func TestMetrics(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	m, err := newMetrics(registry)
	require.NoError(t, err)
	gauges := func() map[string]float64 { return testenv.Metrics(t, registry) }
	require.Empty(t, gauges())
	c := startCluster(t, 1, func(_ uint64, o *Options) { o.Metrics = m })
	c.Append(1, 3)
	before := c.Loglet(1).replica.Applied()
	got := gauges()
	require.Len(t, got, len(descs))
	height := uint64(got["ledgerd_comet_height"]) // an empty block may come at any time
	require.LessOrEqual(t, before, height)
	require.LessOrEqual(t, height, c.Loglet(1).replica.Applied())
	require.EqualValues(t, 1, got["ledgerd_comet_connected_members"])
	require.Zero(t, got["ledgerd_comet_evidence"])

	c.Stop(1)
	require.Empty(t, gauges(), "closed")
	c.Start(1)
	require.Len(t, gauges(), len(descs))
	m.end(&loglet{})
	require.Len(t, gauges(), len(descs), "another one has ended")
	_, err = c.Loglet(1).Append(c.Context(), c.town.seal())
	require.NoError(t, err)
	require.Empty(t, gauges(), "sealed")
}
