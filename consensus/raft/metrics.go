package raft

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

// metrics are the engine's metrics for all epochs: gauges of the newest loglet, as of its driver's
// last step, and counters over all loglets. There are no gauges while the node does not order by
// Raft.
type metrics struct {
	current atomic.Pointer[loglet]

	elections     prometheus.Counter
	leaderChanges prometheus.Counter
	refused       prometheus.Counter
	sync          prometheus.Histogram
}

var (
	descTerm       = gauge("term", "Raft term.")
	descLeader     = gauge("leader", "1 for the leader, as far as this node knows, and 0 for the others.", "member")
	descIsLeader   = gauge("is_leader", "1 if this node leads.")
	descCommit     = gauge("commit_index", "Raft index up to which the log is committed, as far as this node knows.")
	descApplied    = gauge("applied_index", "Raft index up to which this node has applied the log.")
	descInstalling = gauge("installing", "1 while this node fetches entries that raft's log no longer holds.")
	descQueued     = gauge("queued_appends", "Appends on this node that have had no answer yet.")
	descProposals  = gauge("proposals", "Records that this node has proposed as the leader and not applied yet.")
	descPeerLag    = gauge("peer_lag", "On the leader: how many raft entries a member is not known to hold.", "member")
	descPeerRecent = gauge("peer_recent", "1 if a member was heard of within two election timeouts.", "member")

	descs = []*prometheus.Desc{
		descTerm, descLeader, descIsLeader, descCommit, descApplied, descInstalling, descQueued, descProposals, descPeerLag, descPeerRecent,
	}
)

func gauge(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("ledgerd_raft_"+name, help, labels, nil)
}

// newMetrics registers the metrics. If an earlier loglet has registered them with reg, newMetrics
// returns the registered ones.
func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(reg, "raft")
	return metric.Add(set, &metrics{
		elections:     set.Counter("elections_total", "Elections in which this node was a candidate."),
		leaderChanges: set.Counter("leader_changes_total", "Changes of the leader, as far as this node knows."),
		refused:       set.Counter("refused_frames_total", "Invalid frames from members."),
		sync:          set.Histogram("sync_seconds", "Time for a write of raft's log, with its fsync.", prometheus.ExponentialBuckets(100e-6, 2, 16)), // to 3.3 s
	}), set.Err()
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range descs {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(to chan<- prometheus.Metric) {
	l := m.current.Load()
	if l == nil {
		return
	}
	set := func(d *prometheus.Desc, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	s := l.status.Load()
	leads := s.Role == roleLeader
	set(descTerm, float64(s.Term))
	set(descIsLeader, metric.Bool(leads))
	set(descCommit, float64(s.Committed))
	set(descApplied, float64(s.Applied))
	set(descInstalling, metric.Bool(s.Installing))
	set(descQueued, float64(s.Queued))
	set(descProposals, float64(s.Proposed))
	spec := l.replica.Segment().Spec
	for _, p := range s.Members {
		member := spec.NameOf(p.id)
		set(descLeader, metric.Bool(p.id == s.Leader), member)
		if p.id == l.opts.Self {
			continue
		}
		set(descPeerRecent, metric.Bool(p.recent), member)
		if leads {
			set(descPeerLag, float64(s.Last-min(s.Last, p.match)), member)
		}
	}
}

// begin makes the gauges read l.
func (m *metrics) begin(l *loglet) { m.current.Store(l) }

// end removes the gauges of l, unless a later loglet has replaced it.
func (m *metrics) end(l *loglet) { m.current.CompareAndSwap(l, nil) }

// count adds the events between two states of a driver.
func (m *metrics) count(from, to *DriverStatus) {
	m.elections.Add(float64(to.Elections - from.Elections))
	m.leaderChanges.Add(float64(to.LeaderChanges - from.LeaderChanges))
	m.refused.Add(float64(to.Refused - from.Refused))
}
