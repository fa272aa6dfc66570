package topics

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// maxSeries bounds each metric with the name of a topic or a group. The first names are shown.
const maxSeries = 5000

// A collector reads the metrics from the state at each scrape.
type collector struct {
	store                                 *Store
	bytes, lag, members, groups, openOnes *prometheus.Desc
}

func (s *Store) registerMetrics() error {
	if s.env.Metrics == nil {
		return nil
	}
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("ledgerd_topics_"+name, help, labels, nil)
	}
	c := &collector{
		s, describe("bytes", "Size of the messages of a topic.", "topic"),
		describe("group_lag", "Offsets between a group's committed ones and the ends of a topic's partitions.", "group", "topic"),
		describe("group_members", "Members of a consumer group.", "group"),
		describe("groups", "Consumer groups."), describe("open_transactions", "Transactions that have not ended."),
	}
	return s.env.Metrics.Register(c)
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.bytes, c.lag, c.members, c.groups, c.openOnes} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	bytes, members, lag := make(map[[2]string]int64), make(map[[2]string]int64), make(map[[2]string]int64)
	open := int64(0)
	c.store.mu.RLock()
	for name, t := range c.store.mu.topics {
		for _, p := range t.partitions {
			bytes[[2]string{name}] += p.bytes
		}
	}
	for name, g := range c.store.mu.groups {
		members[[2]string{name}] = int64(g.size())
	}
	for _, t := range c.store.mu.transactions {
		if t.State == ongoing {
			open++
		}
	}
	offsets := c.store.mu.progress()
	c.store.mu.RUnlock()

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, o := range offsets {
		if o.lag < 0 {
			o.lag = c.sourceLag(ctx, o)
		}
		if o.lag >= 0 {
			lag[[2]string{o.group, o.Topic}] += o.lag
		}
	}
	send := func(d *prometheus.Desc, labels int, values map[[2]string]int64) {
		keys := sortedKeys(values, func(a, b [2]string) int { return cmp.Or(cmp.Compare(a[0], b[0]), cmp.Compare(a[1], b[1])) })
		for _, key := range keys[:min(len(keys), maxSeries)] {
			out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(values[key]), key[:labels]...) // names are UTF-8
		}
	}
	send(c.bytes, 1, bytes)
	send(c.members, 1, members)
	send(c.lag, 2, lag)
	send(c.groups, 0, map[[2]string]int64{{}: int64(len(members))})
	send(c.openOnes, 0, map[[2]string]int64{{}: open})
}

// sourceLag returns the consumer lag in a Source, or -1 if unknown at this node.
func (c *collector) sourceLag(ctx context.Context, o progress) int64 {
	if t, found := c.store.sourceTopic(o.Topic); found {
		if start, end, err := t.Source.Bounds(ctx); err == nil {
			return max(end-max(o.next, start), 0)
		}
	}
	return -1
}
