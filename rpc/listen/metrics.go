package listen

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

// Requests implements port.Port.
func (p *Port) Requests(protocol string) *metric.Requests {
	return metric.NewSet(p.front.registerer, "").Requests(protocol)
}

// Measure returns a handler that counts and times the requests to an application, as the protocol
// "http" and methods such as "GET counter". It must run within ServeWeb, and get the port's
// http.ResponseWriter.
func (p *Port) Measure(app string, h http.Handler) http.Handler {
	requests, methods := p.Requests("http"), make(map[string]string)
	for _, verb := range []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		methods[verb] = verb + " " + app
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x, begin, outcome := w.(*exchange), time.Now(), metric.Failed // after a panic
		method, known := methods[r.Method]
		if !known {
			method = "other " + app
		}
		defer func() {
			if x.streams {
				requests.Count(method, outcome)
			} else {
				requests.Observe(method, outcome, time.Since(begin))
			}
		}()
		h.ServeHTTP(w, r)
		outcome = metric.OutcomeOfStatus(x.status)
	})
}

// expiries collects the ends of the ports' certificates.
type expiries struct{ front *Front }

var descExpiry = prometheus.NewDesc("ledgerd_port_certificate_expiry_timestamp_seconds",
	"Time at which the first certificate in the port's file cert expires.", []string{"port"}, nil)

// Describe implements prometheus.Collector.
func (expiries) Describe(to chan<- *prometheus.Desc) { to <- descExpiry }

// Collect implements prometheus.Collector.
func (e expiries) Collect(to chan<- prometheus.Metric) {
	secure := make(map[string]*certificates)
	e.front.mu.Lock()
	for p := range e.front.mu.ports {
		if p.tls != nil {
			secure[p.name] = p.tls
		}
	}
	e.front.mu.Unlock()
	for name, c := range secure {
		to <- prometheus.MustNewConstMetric(descExpiry, prometheus.GaugeValue, float64(c.expiry().Unix()), name)
	}
}
