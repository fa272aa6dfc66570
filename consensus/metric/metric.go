// Package metric registers the Prometheus metrics of a component.
package metric

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// A Set makes and registers the metrics of one component. If a metric is registered already, the Set
// returns the registered one, so that counts continue when the component is opened again.
type Set struct {
	registerer prometheus.Registerer
	prefix     string
	err        error
}

// NewSet returns a Set whose names begin with "ledgerd_", the component and "_". With a nil
// registerer the metrics work, but nothing exports them.
func NewSet(r prometheus.Registerer, component string) *Set {
	return &Set{registerer: r, prefix: "ledgerd_" + component + "_"}
}

// Err returns the errors of all registrations.
func (s *Set) Err() error { return s.err }

// Counter returns a counter.
func (s *Set) Counter(name, help string) prometheus.Counter {
	return Add(s, prometheus.NewCounter(prometheus.CounterOpts{Name: s.prefix + name, Help: help}))
}

// Counters returns a counter for each value of a label.
func (s *Set) Counters(name, help, label string) *prometheus.CounterVec {
	return Add(s, prometheus.NewCounterVec(prometheus.CounterOpts{Name: s.prefix + name, Help: help}, []string{label}))
}

// Gauge returns a gauge.
func (s *Set) Gauge(name, help string) prometheus.Gauge {
	return Add(s, prometheus.NewGauge(prometheus.GaugeOpts{Name: s.prefix + name, Help: help}))
}

// Gauges returns a gauge for each value of a label.
func (s *Set) Gauges(name, help, label string) *prometheus.GaugeVec {
	return Add(s, prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: s.prefix + name, Help: help}, []string{label}))
}

// GaugeFunc adds a gauge that calls value. Its name must be free, because a registered gauge would
// read another instance of the component.
func (s *Set) GaugeFunc(name, help string, value func() float64) {
	if s.registerer != nil {
		s.err = errors.Join(s.err, s.registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: s.prefix + name, Help: help}, value)))
	}
}

// Histogram returns a histogram.
func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	return Add(s, prometheus.NewHistogram(prometheus.HistogramOpts{Name: s.prefix + name, Help: help, Buckets: buckets}))
}

// Add registers c and returns it, or returns the collector that is registered under its names. It is
// an error if that collector has another type, or if only some of the names are taken.
func Add[C prometheus.Collector](s *Set, c C) C {
	if s.registerer == nil {
		return c
	}
	err := s.registerer.Register(c)
	if already, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if other, ok := already.ExistingCollector.(C); ok {
			return other
		}
		err = fmt.Errorf("metric is taken by another collector: %w", err)
	}
	s.err = errors.Join(s.err, err)
	return c
}

// Bool returns the value of a gauge for a condition: 1 or 0.
func Bool(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
