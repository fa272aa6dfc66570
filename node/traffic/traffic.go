// Package traffic keeps the recent history of a node's requests by protocol, so that the explorer can draw it
// without Prometheus. It samples the metrics of package metric, and so adds no work to a request. The history
// is in memory, and begins anew with the process.
package traffic

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
)

// The last hour has fine steps, and the last day coarse ones.
const (
	fineStep, fineSpan     = 10 * time.Second, time.Hour
	coarseStep, coarseSpan = 5 * time.Minute, 24 * time.Hour
)

// A sample has the requests from the start of the process up to a time. It is never changed.
type sample struct {
	at        time.Time
	protocols map[string]logapi.RequestCounts
}

// A History has the samples of the last day. Its methods may be called concurrently.
type History struct {
	requests *prometheus.Registry // has only the metrics of requests, because others may be slow to collect

	mu struct {
		sync.Mutex
		fine, coarse []sample // oldest first; never empty
	}
}

// New returns the history of the requests that are counted in a registry.
func New(counted prometheus.Registerer) *History {
	h := &History{requests: prometheus.NewRegistry()}
	h.requests.MustRegister(metric.NewSet(counted, "").RequestVectors())
	first := h.sample()
	h.mu.fine, h.mu.coarse = []sample{first}, []sample{first}
	return h
}

// Run takes samples until ctx ends.
func (h *History) Run(ctx context.Context) {
	for n := 1; wait.Sleep(ctx, fineStep) == nil; n++ {
		h.mu.Lock()
		now := h.sample()
		h.mu.fine = append(within(h.mu.fine, fineSpan), now)
		if n%int(coarseStep/fineStep) == 0 {
			h.mu.coarse = append(within(h.mu.coarse, coarseSpan), now)
		}
		h.mu.Unlock()
	}
}

// within returns the samples of the last span of time, and at least the newest one.
func within(all []sample, span time.Duration) []sample {
	for len(all) > 1 && time.Since(all[0].at) > span {
		all = all[1:]
	}
	return all
}

// Last returns the steps of a span of time. The last step ends now, and has up to two usual lengths, because a
// very short step would have a meaningless rate.
func (h *History) Last(span time.Duration) logapi.Traffic {
	h.mu.Lock()
	kept := h.mu.fine
	if span > fineSpan {
		kept = h.mu.coarse
	}
	kept = within(kept, span)
	h.mu.Unlock()
	samples := append(slices.Clone(kept[:max(1, len(kept)-1)]), h.sample())
	t := logapi.Traffic{Bounds: metric.RequestBounds()}
	for i, now := range samples[1:] {
		before := samples[i]
		step := logapi.TrafficStep{End: now.at.UnixMilli(), Seconds: now.at.Sub(before.at).Seconds(), Protocols: make(map[string]logapi.RequestCounts)}
		for name, c := range now.protocols {
			old := before.protocols[name]
			c.OK, c.Refused, c.Failed, c.Within = c.OK-old.OK, c.Refused-old.Refused, c.Failed-old.Failed, slices.Clone(c.Within)
			for bucket, n := range old.Within {
				c.Within[bucket] -= n
			}
			if c.OK+c.Refused+c.Failed > 0 {
				step.Protocols[name] = c
			}
		}
		t.Steps = append(t.Steps, step)
	}
	return t
}

func (h *History) sample() sample {
	s := sample{time.Now(), make(map[string]logapi.RequestCounts)}
	families, _ := h.requests.Gather() // two vectors with fixed labels cannot be inconsistent
	for _, family := range families {
		for _, m := range family.GetMetric() {
			protocol := label(m, "protocol")
			c := s.protocols[protocol]
			if c.Within == nil {
				c.Within = make([]uint64, len(metric.RequestBounds())+1)
			}
			switch n := uint64(m.GetCounter().GetValue()); label(m, "outcome") {
			case metric.OK.String():
				c.OK += n
			case metric.Refused.String():
				c.Refused += n
			case metric.Failed.String():
				c.Failed += n
			}
			for i, bucket := range m.GetHistogram().GetBucket() {
				c.Within[i] += bucket.GetCumulativeCount()
			}
			c.Within[len(c.Within)-1] += m.GetHistogram().GetSampleCount()
			s.protocols[protocol] = c
		}
	}
	return s
}

func label(m *dto.Metric, name string) string {
	for _, pair := range m.GetLabel() {
		if pair.GetName() == name {
			return pair.GetValue()
		}
	}
	return ""
}
