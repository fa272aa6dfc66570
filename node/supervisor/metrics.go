package supervisor

import (
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"
)

// appMetrics registers the metrics of an application. An application that hangs or waits for a vote may
// hold the locks of its collectors. The node's other metrics must still answer, because they report that.
type appMetrics struct {
	prometheus.Registerer
	stuck func() bool
}

func (s *Supervisor) metricsOf(app string) appMetrics {
	return appMetrics{s.opts.Registerer, func() bool {
		_, p := s.App(app)
		if p == nil {
			return true
		}
		_, waits := p.Waits()
		return waits || p.Problem() != nil
	}}
}

// Register implements prometheus.Registerer. Unregister needs no wrapper, because it compares descriptions.
func (m appMetrics) Register(c prometheus.Collector) error {
	err := m.Registerer.Register(guarded{c, m.stuck, make(chan struct{}, 1)})
	if already, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if other, ok := already.ExistingCollector.(guarded); ok {
			return prometheus.AlreadyRegisteredError{ExistingCollector: other.Collector, NewCollector: c}
		}
	}
	return err
}

// MustRegister implements prometheus.Registerer.
func (m appMetrics) MustRegister(all ...prometheus.Collector) {
	for _, c := range all {
		if err := m.Register(c); err != nil {
			panic(err)
		}
	}
}

// A guarded collector gives no metrics if it blocks while its application is stuck.
type guarded struct {
	prometheus.Collector
	stuck func() bool
	busy  chan struct{} // full during a call of the collector, so at most one goroutine blocks
}

// Collect implements prometheus.Collector.
func (g guarded) Collect(to chan<- prometheus.Metric) {
	var collected chan []prometheus.Metric
	for turn, poll := g.busy, time.Tick(100*time.Millisecond); ; {
		select {
		case turn <- struct{}{}:
			turn, collected = nil, make(chan []prometheus.Metric, 1)
			go func() { collected <- collect(g.Collector); <-g.busy }()
		case all := <-collected:
			for _, m := range all {
				to <- m
			}
			return
		case <-poll:
			if g.stuck() {
				return
			}
		}
	}
}

// collect returns metrics with their present values, because a GaugeFunc would call the application later.
func collect(c prometheus.Collector) (all []prometheus.Metric) {
	metrics := make(chan prometheus.Metric)
	go func() {
		defer close(metrics)
		defer func() {
			if cause := recover(); cause != nil { // as a registry does
				err := fmt.Errorf("a collector has panicked: %v", cause)
				metrics <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
			}
		}()
		c.Collect(metrics)
	}()
	for m := range metrics {
		s := &sample{Metric: m}
		s.err, all = m.Write(&s.value), append(all, s)
	}
	return all
}

type sample struct {
	prometheus.Metric
	value dto.Metric
	err   error
}

// Write implements prometheus.Metric.
func (s *sample) Write(to *dto.Metric) error {
	proto.Merge(to, &s.value)
	return s.err
}
