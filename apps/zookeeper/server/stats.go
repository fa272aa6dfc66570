package server

import (
	"math"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps/zookeeper"
)

// stats has the numbers that ZooKeeper's monitoring shows.
type stats struct {
	received, sent, events atomic.Int64 // packets
	outstanding            atomic.Int64 // requests that wait for the log
	rejected, malformed    atomic.Int64 // connections
	refusedWatches         atomic.Int64
	reads, updates         timing
}

// A timing has the durations of requests.
type timing struct {
	mu sync.Mutex
	times
}

type times struct {
	count            uint64
	sum, least, most time.Duration
}

func (t *timing) add(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count == 0 || d < t.least {
		t.least = d
	}
	t.most = max(t.most, d)
	t.count++
	t.sum += d
}

func (t *timing) get() times {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.times
}

func (t *timing) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.times = times{}
}

func (s *stats) latency(d time.Duration, update bool) {
	if update {
		s.updates.add(d)
	} else {
		s.reads.add(d)
	}
}

// latencies returns the milliseconds of a request.
func (s *stats) latencies() (least int64, average float64, most int64) {
	r, u := s.reads.get(), s.updates.get()
	shortest := r.least
	if r.count == 0 || u.count > 0 && u.least < r.least {
		shortest = u.least
	}
	if n := r.count + u.count; n > 0 {
		average = math.Round(float64((r.sum+u.sum).Milliseconds())/float64(n)*1e4) / 1e4
	}
	return shortest.Milliseconds(), average, max(r.most, u.most).Milliseconds()
}

// A number is one line of `mntr`, and a metric of ZooKeeper's exporter for Prometheus.
type number struct {
	name, help string
	value      float64
	total      bool // it only grows
}

// numbers returns the current numbers.
func (s *server) numbers() []number {
	var sizes zookeeper.Sizes
	s.View(nil, nil, func(v zookeeper.View) { sizes = v.Sizes() })
	watches, paths, watching := s.Watches()
	least, average, most := s.stats.latencies()
	open, limit := descriptors()
	s.mu.Lock()
	conns := len(s.mu.conns)
	s.mu.Unlock()
	all := []number{
		{"avg_latency", "Milliseconds of a request, on average.", average, false},
		{"max_latency", "Milliseconds of the slowest request.", float64(most), false},
		{"min_latency", "Milliseconds of the fastest request.", float64(least), false},
		{"packets_received", "Packets from clients.", float64(s.stats.received.Load()), false},
		{"packets_sent", "Packets to clients.", float64(s.stats.sent.Load() + s.stats.events.Load()), false},
		{"num_alive_connections", "Connections of clients.", float64(conns), false},
		{"outstanding_requests", "Requests that wait for the log.", float64(s.stats.outstanding.Load()), false},
		{"znode_count", "Nodes of the tree.", float64(sizes.Nodes), false},
		{"watch_count", "Watches of this node's clients.", float64(watches), false},
		{"watched_paths", "Paths that clients of this node watch.", float64(paths), false},
		{"watching_connections", "Connections with watches.", float64(watching), false},
		{"ephemerals_count", "Ephemeral nodes.", float64(sizes.Ephemerals), false},
		{"approximate_data_size", "Bytes of all paths and data.", float64(sizes.Bytes), false},
		{"global_sessions", "Sessions of all nodes.", float64(sizes.Sessions), false},
		{"quorum_size", "Members that order the log.", float64(len(s.spec().Members)), false},
		{"open_file_descriptor_count", "Open files of the process.", float64(open), false},
		{"max_file_descriptor_count", "Limit of open files.", float64(limit), false},
		{"uptime", "Milliseconds since this node serves clients.", float64(s.clock().Milliseconds()), false},
		{"connection_rejected", "Connections that this node has refused.", float64(s.stats.rejected.Load()), true},
		{"malformed_requests", "Connections that ended because of a malformed packet.", float64(s.stats.malformed.Load()), true},
		{"refused_watches", "Watches for which there was no memory.", float64(s.stats.refusedWatches.Load()), true},
	}
	if s.mode() == "leader" {
		all = append(all, s.leaderNumbers()...)
	}
	return all
}

func descriptors() (open int, limit uint64) {
	files, _ := os.ReadDir("/proc/self/fd")
	var l syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l)
	return len(files), l.Cur
}

// collector implements prometheus.Collector.
type collector struct{ *server }

// register adds the metrics to the node's registry, until unregister is called.
func (s *server) register() (unregister func(), err error) {
	if s.site.Metrics == nil {
		return func() {}, nil
	}
	c := collector{s}
	if err := s.site.Metrics.Register(c); err != nil {
		return nil, err
	}
	return func() { s.site.Metrics.Unregister(c) }, nil
}

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) {
	prometheus.DescribeByCollect(c, to)
	for _, n := range c.leaderNumbers() {
		to <- prometheus.NewDesc(n.name, n.help, nil, nil)
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	for _, n := range c.numbers() {
		kind := prometheus.GaugeValue
		if n.total {
			kind = prometheus.CounterValue
		}
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc(n.name, n.help, nil, nil), kind, n.value)
	}
	summary := func(name, help string, t times) {
		to <- prometheus.MustNewConstSummary(prometheus.NewDesc(name, help, nil, nil), t.count, float64(t.sum.Milliseconds()), nil)
	}
	summary("readlatency", "Milliseconds of requests that read.", c.stats.reads.get())
	summary("updatelatency", "Milliseconds of requests that change the tree.", c.stats.updates.get())
}
