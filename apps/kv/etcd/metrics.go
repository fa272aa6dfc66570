package etcd

import (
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
		if strings.HasPrefix(family.GetName(), "etcd_") && family.GetName() != quotaMetric {
			own = append(own, family)
		}
	}
	return own, err
})

// quotaMetric comes from the server, because etcd's packages do not know the quota.
const quotaMetric = "etcd_server_quota_backend_bytes"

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
		gauge("etcd_server_has_leader", "1 while this node reaches a quorum.", func() float64 { return metric.Bool(s.player.Quorum() == nil) }),
		gauge("etcd_server_is_leader", "1 if this node orders the log.", func() float64 {
			now := s.info.Load()
			return metric.Bool(now.leader == now.member)
		}),
		gauge(quotaMetric, "The parameter kv.quota.", func() float64 { return float64(s.player.Quota()) }),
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
