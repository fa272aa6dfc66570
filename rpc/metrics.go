package rpc

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	subscriptions *prometheus.GaugeVec // by kind
	filters       prometheus.Gauge
	slow          prometheus.Counter
	droppedTxs    prometheus.Counter
	reloaded      prometheus.Counter
}

func newMetrics(r prometheus.Registerer) (*metrics, error) {
	gauge := func(name, help string) prometheus.GaugeOpts {
		return prometheus.GaugeOpts{Namespace: "ledgerd", Subsystem: "rpc", Name: name, Help: help}
	}
	counter := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts(gauge(name, help))
	}
	m := &metrics{
		subscriptions: prometheus.NewGaugeVec(gauge("subscriptions", "Subscriptions, by kind."), []string{"kind"}),
		filters:       prometheus.NewGauge(gauge("filters", "Installed filters.")),
		slow:          prometheus.NewCounter(counter("slow_consumers_total", "Subscribers that were cut off because their queue was full.")),
		droppedTxs:    prometheus.NewCounter(counter("dropped_transaction_announcements_total", "Pending transactions that were not announced.")),
		reloaded:      prometheus.NewCounter(counter("reloaded_heads_total", "Heads that were read from the store because the intake was full.")),
	}
	var errs []error
	for _, c := range []prometheus.Collector{m.subscriptions, m.filters, m.slow, m.droppedTxs, m.reloaded} {
		errs = append(errs, r.Register(c))
	}
	return m, errors.Join(errs...)
}
