package feed

import (
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
	"ledgerd/rpc/feed/protocol"
)

type metrics struct {
	clients  *prometheus.GaugeVec   // by transport
	events   *prometheus.CounterVec // by kind
	refused  *prometheus.CounterVec // by code
	requests *metric.Requests
}

func newMetrics(r prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(r, "feed")
	return &metrics{
		clients:  set.Gauges("clients", "Clients of the feed, by transport.", "transport"),
		events:   set.Counters("events_total", "Events sent, by kind.", "kind"),
		refused:  set.Counters("refused_total", "Subscriptions that were refused, by code.", "code"),
		requests: set.Requests("feed"),
	}, set.Err()
}

// subscribe is the feed's only method.
const subscribe = "subscribe"

// refuse counts a subscription that has not begun.
func (m *metrics) refuse(code protocol.Code) {
	m.refused.WithLabelValues(string(code)).Inc()
	if code == protocol.CodeOverloaded || code == protocol.CodeInternal {
		m.requests.Count(subscribe, metric.Failed)
	} else {
		m.requests.Count(subscribe, metric.Refused)
	}
}
