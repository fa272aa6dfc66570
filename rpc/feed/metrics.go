package feed

import (
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

type metrics struct {
	clients *prometheus.GaugeVec   // by transport
	events  *prometheus.CounterVec // by kind
	refused *prometheus.CounterVec // by code
}

func newMetrics(r prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(r, "feed")
	return &metrics{
		clients: set.Gauges("clients", "Clients of the feed, by transport.", "transport"),
		events:  set.Counters("events_total", "Events sent, by kind.", "kind"),
		refused: set.Counters("refused_total", "Subscriptions that were refused, by code.", "code"),
	}, set.Err()
}
