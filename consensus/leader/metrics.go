package leader

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

// metrics are an engine's metrics for all epochs: gauges of the newest Runner, as of its driver's
// last step, and counters over all Runners. There are no gauges while the engine does not run.
type metrics struct {
	current atomic.Pointer[Runner]
	descs   map[string]*prometheus.Desc // of the gauges, by the ends of their names

	elections     prometheus.Counter
	leaderChanges prometheus.Counter
	refused       prometheus.Counter
	sync          prometheus.Histogram
}

// newMetrics registers the metrics of an engine. If an earlier Runner has registered them with reg,
// newMetrics returns the registered ones.
func newMetrics(reg prometheus.Registerer, engine string) (*metrics, error) {
	set := metric.NewSet(reg, engine)
	m := &metrics{
		descs:         map[string]*prometheus.Desc{},
		elections:     set.Counter("elections_total", "Elections in which this node was a candidate."),
		leaderChanges: set.Counter("leader_changes_total", "Changes of the leader, as far as this node knows."),
		refused:       set.Counter("refused_frames_total", "Invalid frames from other nodes."),
		sync:          set.Histogram("sync_seconds", "Time for a write of the engine's log, with its fsync.", prometheus.ExponentialBuckets(100e-6, 2, 16)), // to 3.3 s
	}
	gauge := func(name, help string, labels ...string) {
		m.descs[name] = prometheus.NewDesc("ledgerd_"+engine+"_"+name, help, labels, nil)
	}
	gauge("term", "Raft's term, or the round of Paxos' ballot.")
	gauge("leader", "1 for the leader, as far as this node knows, and 0 for the others.", "member")
	gauge("is_leader", "1 if this node leads.")
	gauge("commit_index", "Index or slot up to which the log is committed, as far as this node knows.")
	gauge("applied_index", "Index or slot up to which this node has applied the log.")
	gauge("installing", "1 while this node fetches entries from the logs of other members.")
	gauge("queued_appends", "Appends on this node that have had no answer yet.")
	gauge("proposals", "Records that this node has proposed as the leader and not applied yet.")
	gauge("peer_lag", "On the leader: how many indexes or slots a member is not known to hold.", "member")
	gauge("peer_recent", "1 if a node was heard of within two election timeouts.", "member")
	return metric.Add(set, m), set.Err()
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range m.descs {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(to chan<- prometheus.Metric) {
	l := m.current.Load()
	if l == nil {
		return
	}
	set := func(name string, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(m.descs[name], prometheus.GaugeValue, v, labels...)
	}
	s := l.status.Load()
	leads := s.Role == RoleLeader
	set("term", float64(s.Term))
	set("is_leader", metric.Bool(leads))
	set("commit_index", float64(s.Committed))
	set("applied_index", float64(s.Applied))
	set("installing", metric.Bool(s.Installing))
	set("queued_appends", float64(s.Queued))
	set("proposals", float64(s.Proposed))
	spec := l.seg.Spec
	for _, p := range s.Nodes {
		member := spec.NameOf(p.ID)
		set("leader", metric.Bool(p.ID == s.Leader), member)
		if p.ID == l.opts.Self {
			continue
		}
		set("peer_recent", metric.Bool(p.recent), member)
		if leads {
			set("peer_lag", float64(p.Behind), member)
		}
	}
}

// begin makes the gauges read l.
func (m *metrics) begin(l *Runner) { m.current.Store(l) }

// end removes the gauges of l, unless a later Runner has replaced it.
func (m *metrics) end(l *Runner) { m.current.CompareAndSwap(l, nil) }

// count adds the events between two states of a driver.
func (m *metrics) count(from, to *Status) {
	m.elections.Add(float64(to.Elections - from.Elections))
	m.leaderChanges.Add(float64(to.LeaderChanges - from.LeaderChanges))
	m.refused.Add(float64(to.Refused - from.Refused))
}
