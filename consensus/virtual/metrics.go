package virtual

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

type metrics struct {
	appends                   *prometheus.CounterVec
	latency                   prometheus.Histogram
	bytes, retries, dissent   prometheus.Counter
	tail, epoch, orders, full prometheus.Gauge
	synced                    func(time.Duration)
}

// newMetrics registers the log's collectors. Logs with the same registerer share their collectors.
func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(reg, "log")
	return &metrics{
		appends: set.Counters("appends_total", "Appends by their end: ok, unknown (fate unknown), refused.", "result"),
		bytes:   set.Counter("append_bytes_total", "Payload bytes of acknowledged appends."),
		retries: set.Counter("append_retries_total", "Appends that were repeated because the fate of the attempt before was unknown."),
		latency: set.Histogram("append_seconds", "Time from the call of an append to its acknowledgement.", prometheus.ExponentialBuckets(100e-6, 2, 16)), // to 3.3 s
		tail:    set.Gauge("tail_lsn", "First unwritten LSN on this node."),
		dissent: set.Counter("dissent_total", "Reports of members that contradict this node's history."),
		epoch:   set.Gauge("epoch", "Epoch of the last segment that this node knows."),
		orders:  set.Gauge("orders", "1 if this node orders in the last segment, 0 if it observes."),
		synced:  SyncTimes(set),
		full:    set.Gauge("disk_full", "1 while this node takes no records because less than log.reserve is free."),
	}, set.Err()
}

// SyncTimes returns the store.Options.OnSync for the metric ledgerd_log_sync_seconds. The
// component of set must be "log".
func SyncTimes(set *metric.Set) func(time.Duration) {
	times := set.Histogram("sync_seconds", "Time of a synced write to the log's store, under every engine.", prometheus.ExponentialBuckets(100e-6, 2, 16)) // to 3.3 s
	return func(took time.Duration) { times.Observe(took.Seconds()) }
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
