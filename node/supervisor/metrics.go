package supervisor

import (
	"errors"
	"fmt"
	"sync"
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
	added *sync.Map // its keys are the registered *guarded
}

func (s *Supervisor) metricsOf(app string) appMetrics {
	return appMetrics{Registerer: s.opts.Registerer, added: new(sync.Map), stuck: func() bool {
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
	g, descs := &guarded{Collector: c, stuck: m.stuck, busy: make(chan struct{}, 1)}, make(chan *prometheus.Desc)
	go func() { defer close(descs); c.Describe(descs) }()
	for desc := range descs {
		g.descs = append(g.descs, desc)
	}
	err := m.Registerer.Register(g)
	if err == nil {
		m.added.Store(g, nil)
	} else if already, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		if other, ok := already.ExistingCollector.(*guarded); ok {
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

// unregisterAll removes the metrics of a state that is closed, so that the next state can register them again.
func (m appMetrics) unregisterAll() {
	for g := range m.added.Range {
		m.Unregister(g.(*guarded))
	}
	m.added.Clear()
}

// A guarded collector gives no metrics if it blocks while its application is stuck.
type guarded struct {
	prometheus.Collector
	descs []*prometheus.Desc // kept, because a collector may describe itself by collecting
	stuck func() bool
	busy  chan struct{} // full during a call of the collector, so at most one goroutine blocks
}

// Describe implements prometheus.Collector.
func (g *guarded) Describe(to chan<- *prometheus.Desc) {
	for _, desc := range g.descs {
		to <- desc
	}
}

// Collect implements prometheus.Collector.
func (g *guarded) Collect(to chan<- prometheus.Metric) {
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
