package rpc

import (
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

type metrics struct {
	subscriptions *prometheus.GaugeVec // by kind
	filters       prometheus.Gauge
	slow          prometheus.Counter
	droppedTxs    prometheus.Counter
	reloaded      prometheus.Counter
}

func newMetrics(r prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(r, "rpc")
	return &metrics{
		subscriptions: set.Gauges("subscriptions", "Subscriptions, by kind.", "kind"),
		filters:       set.Gauge("filters", "Installed filters."),
		slow:          set.Counter("slow_consumers_total", "Subscribers that were cut off because their queue was full."),
		droppedTxs:    set.Counter("dropped_transaction_announcements_total", "Pending transactions that were not announced."),
		reloaded:      set.Counter("reloaded_heads_total", "Heads that were read from the store because the intake was full."),
	}, set.Err()
}
