package etcd

import (
	"slices"
	"strings"

	grpcprometheus "github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"ledgerd/consensus/metric"
)

// etcdMetrics gathers the metrics of etcd's packages. They register them with Prometheus' default
// registry, which other libraries use too.
var etcdMetrics = prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
	all, err := prometheus.DefaultGatherer.Gather()
	var own []*dto.MetricFamily
	for _, family := range all {
		if strings.HasPrefix(family.GetName(), "etcd_") && !slices.Contains(replaced, family.GetName()) {
			own = append(own, family)
		}
	}
	return own, err
})

// These metrics come from the server. etcd's packages do not know the quota, and their gauges describe the
// store that was opened last, which may belong to a dry run.
const (
	quotaMetric     = "etcd_server_quota_backend_bytes"
	sizeMetric      = "etcd_mvcc_db_total_size_in_bytes"
	inUseMetric     = "etcd_mvcc_db_total_size_in_use_in_bytes"
	readsMetric     = "etcd_mvcc_db_open_read_transactions"
	keysMetric      = "etcd_debugging_mvcc_keys_total"
	revisionMetric  = "etcd_debugging_mvcc_current_revision"
	watchesMetric   = "etcd_debugging_mvcc_watcher_total"
	streamsMetric   = "etcd_debugging_mvcc_watch_stream_total"
	eventsMetric    = "etcd_debugging_mvcc_events_total"
	compactedMetric = "etcd_debugging_mvcc_compact_revision"
)

var replaced = []string{
	quotaMetric, sizeMetric, inUseMetric, readsMetric, keysMetric, revisionMetric, compactedMetric, watchesMetric, streamsMetric, eventsMetric,
	"etcd_debugging_mvcc_slow_watcher_total", "etcd_debugging_mvcc_pending_events_total", // the feed has no such queues
}

// metrics are the metrics of etcd's server that dashboards show, under the same names.
type metrics struct {
	calls *grpcprometheus.ServerMetrics
	all   []prometheus.Collector
}

func (s *server) newMetrics() metrics {
	gauge := func(name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	counter := func(name, help string, value func() int64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(value()) })
	}
	calls := grpcprometheus.NewServerMetrics()
	return metrics{calls, []prometheus.Collector{
		calls,
		gauge("etcd_server_has_leader", "1 while this node reaches a quorum.", func() float64 { return metric.Bool(s.log.Quorum() == nil) }),
		gauge("etcd_server_is_leader", "1 if this node orders the log.", func() float64 {
			now := s.info.Load()
			return metric.Bool(now.leader == now.member)
		}),
		gauge(quotaMetric, "The parameter kv.quota.", func() float64 { return float64(s.log.Quota()) }),
		gauge(sizeMetric, "Size of the database file.", func() float64 { return float64(s.Backend().Size()) }),
		gauge(inUseMetric, "Part of the database file that is in use.", func() float64 { return float64(s.Backend().SizeInUse()) }),
		gauge(readsMetric, "Open read transactions.", func() float64 { return float64(s.Backend().OpenReadTxN()) }),
		gauge(keysMetric, "Keys with a value.", func() float64 { return float64(s.KeyCount()) }),
		gauge(revisionMetric, "The newest revision.", func() float64 { _, last := s.Revisions(); return float64(last) }),
		gauge(compactedMetric, "The revision of the last compaction.", func() float64 { first, _ := s.Revisions(); return float64(first) }),
		gauge(watchesMetric, "Watches.", s.feed.watches),
		gauge(streamsMetric, "Streams of watches.", func() float64 { return float64(s.watchStreams.Load()) }),
		counter(eventsMetric, "Events that watches have got.", s.events.Load),
		gauge("etcd_server_proposals_committed_total", "Last LSN of the log.", func() float64 { return float64(s.site.Status().Tail - 1) }),
		gauge("etcd_server_proposals_applied_total", "Last LSN that the key-value store has applied.", func() float64 { return float64(s.Applied()) }),
		gauge("etcd_server_proposals_pending", "Commands of clients that wait for the log.", func() float64 { return float64(s.pending.Load()) }),
		counter("etcd_server_proposals_failed_total", "Commands of clients that the log has refused, or not answered in time.", s.failed.Load),
		counter("etcd_server_leader_changes_seen_total", "Leaders that this node has seen, except under Byzantine engines.", s.leaderChanges.Load),
		counter("etcd_network_client_grpc_received_bytes_total", "Bytes from clients, JSON included.", s.received.Load),
		counter("etcd_network_client_grpc_sent_bytes_total", "Bytes to clients, JSON included.", s.sent.Load),
	}}
}

// register adds the metrics to the node's registry, until the application stops.
func (m metrics) register(to prometheus.Registerer) (unregister func(), err error) {
	unregister = func() {
		for _, c := range m.all {
			to.Unregister(c)
		}
	}
	for _, c := range m.all {
		if err := to.Register(c); err != nil {
			unregister()
			return nil, err
		}
	}
	return unregister, nil
}
