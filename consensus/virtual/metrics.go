package virtual

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
)

type metrics struct {
	appends *prometheus.CounterVec
	bytes   prometheus.Counter
	retries prometheus.Counter
	latency prometheus.Histogram
	tail    prometheus.Gauge
	dissent prometheus.Counter
	epoch   prometheus.Gauge
	orders  prometheus.Gauge
	free    prometheus.Gauge
	full    prometheus.Gauge
}

// newMetrics registers the log's collectors. Logs with the same registerer share their collectors.
func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		appends: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ledgerd_log_appends_total", Help: "Appends by their end: ok, unknown (fate unknown), refused.",
		}, []string{"result"}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ledgerd_log_append_bytes_total", Help: "Payload bytes of acknowledged appends.",
		}),
		retries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ledgerd_log_append_retries_total", Help: "Appends that were repeated because the fate of the attempt before was unknown.",
		}),
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "ledgerd_log_append_seconds", Help: "Time from the call of an append to its acknowledgement.",
			Buckets: prometheus.ExponentialBuckets(100e-6, 2, 16), // 100 us to 3.3 s
		}),
		tail: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "ledgerd_log_tail_lsn", Help: "First unwritten LSN on this node.",
		}),
		dissent: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ledgerd_log_dissent_total", Help: "Claims of members that contradict this node's history.",
		}),
	}
	m.epoch = prometheus.NewGauge(prometheus.GaugeOpts{Name: "ledgerd_log_epoch", Help: "Epoch of the last segment that this node knows."})
	m.orders = prometheus.NewGauge(prometheus.GaugeOpts{Name: "ledgerd_log_orders", Help: "1 if this node orders in the last segment, 0 if it observes."})
	m.free = prometheus.NewGauge(prometheus.GaugeOpts{Name: "ledgerd_log_disk_free_bytes", Help: "Free space on the log's disk; not measured without a reserve (log.reserve)."})
	m.full = prometheus.NewGauge(prometheus.GaugeOpts{Name: "ledgerd_log_disk_full", Help: "1 while this node takes no records because less than log.reserve is free."})
	if reg == nil {
		return m, nil
	}
	err := errors.Join(
		consensus.RegisterMetric(reg, &m.appends), consensus.RegisterMetric(reg, &m.bytes), consensus.RegisterMetric(reg, &m.retries), consensus.RegisterMetric(reg, &m.latency), consensus.RegisterMetric(reg, &m.tail),
		consensus.RegisterMetric(reg, &m.dissent), consensus.RegisterMetric(reg, &m.epoch), consensus.RegisterMetric(reg, &m.orders), consensus.RegisterMetric(reg, &m.free), consensus.RegisterMetric(reg, &m.full))
	return m, err
}

func (m *metrics) space(free uint64, full bool) {
	m.free.Set(float64(free))
	m.full.Set(0)
	if full {
		m.full.Set(1)
	}
}

func (m *metrics) appended(r consensus.Record, err error, took time.Duration) {
	result := "ok"
	switch {
	case err == nil:
		m.bytes.Add(float64(len(r.Payload)))
		m.latency.Observe(took.Seconds())
	case errors.Is(err, consensus.ErrUnknownFate):
		result = "unknown"
	default:
		result = "refused"
	}
	m.appends.WithLabelValues(result).Inc()
}
