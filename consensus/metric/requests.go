package metric

import (
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// An Outcome says how a request has ended, and whose fault an error is.
type Outcome uint8

// The outcomes, from the best to the worst.
const (
	OK      Outcome = iota
	Refused         // the request is invalid, lacks a right, or does not fit the state
	Failed          // the node could not serve it: no quorum, no room, a timeout, or a bug
	outcomes
)

func (o Outcome) String() string { return [outcomes]string{"ok", "refused", "failed"}[o] }

// OutcomeOfStatus returns the outcome of an HTTP request.
func OutcomeOfStatus(status int) Outcome {
	switch {
	case status >= http.StatusInternalServerError, status == http.StatusTooManyRequests:
		return Failed
	case status >= http.StatusBadRequest:
		return Refused
	}
	return OK
}

// maxMethods bounds the values of the label method in a protocol. Further methods count as
// otherMethod.
const maxMethods, otherMethod = 512, "other"

// Requests counts and times the requests of one protocol, in ledgerd_requests_total and
// ledgerd_request_seconds. Its methods may be called concurrently, and take no lock after the first
// request of a method. A nil Requests measures nothing.
type Requests struct {
	total   *prometheus.CounterVec
	seconds prometheus.ObserverVec
	adding  sync.Mutex                         // serialises the changes of methods
	methods atomic.Pointer[map[string]*series] // never changed in place
}

// series are the metrics of one method.
type series struct {
	total   [outcomes]prometheus.Counter
	seconds func() prometheus.Observer // a method that is never timed has no histogram
}

// RequestBounds returns the upper bounds of the buckets of ledgerd_request_seconds.
func RequestBounds() []float64 { return []float64{.0003, .001, .003, .01, .03, .1, .3, 1, 3, 10} }

// RequestVectors returns ledgerd_requests_total and ledgerd_request_seconds, which all components share.
func (s *Set) RequestVectors() (*prometheus.CounterVec, *prometheus.HistogramVec) {
	total := Add(s, prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "ledgerd_requests_total",
		Help: "Requests of clients by outcome: ok, refused (the request is at fault), failed (the node could not serve it).",
	}, []string{"protocol", "method", "outcome"}))
	return total, Add(s, prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "ledgerd_request_seconds",
		Help:    "Time from a request to its answer, without streams and requests that wait for an event.",
		Buckets: RequestBounds(),
	}, []string{"protocol", "method"}))
}

// Requests returns the metrics of a protocol, such as "kafka".
func (s *Set) Requests(protocol string) *Requests {
	total, seconds := s.RequestVectors()
	own := prometheus.Labels{"protocol": protocol}
	r := &Requests{total: total.MustCurryWith(own), seconds: seconds.MustCurryWith(own)}
	r.methods.Store(&map[string]*series{})
	return r
}

// Observe counts a request that has ended, and its time. The server must choose the name of the
// method from its own list, and never copy it from the request.
func (r *Requests) Observe(method string, o Outcome, took time.Duration) {
	if r != nil {
		s := r.of(method)
		s.total[o].Inc()
		s.seconds().Observe(took.Seconds())
	}
}

// Count is Observe for a request whose time says nothing about the node, such as a stream or a long
// poll.
func (r *Requests) Count(method string, o Outcome) {
	if r != nil {
		r.of(method).total[o].Inc()
	}
}

func (r *Requests) of(method string) *series {
	if s := (*r.methods.Load())[method]; s != nil {
		return s
	}
	r.adding.Lock()
	defer r.adding.Unlock()
	known := *r.methods.Load()
	if len(known) >= maxMethods {
		method = otherMethod
	}
	if s := known[method]; s != nil {
		return s
	}
	s := &series{seconds: sync.OnceValue(func() prometheus.Observer { return r.seconds.WithLabelValues(method) })}
	for o := range outcomes { // Prometheus sees the first error only if the counter was 0 before
		s.total[o] = r.total.WithLabelValues(method, o.String())
	}
	known = maps.Clone(known)
	known[method] = s
	r.methods.Store(&known)
	return s
}
