package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"ledgerd/consensus/access"
	"ledgerd/rpc/listen"
)

// ServeOperator serves /metrics, /healthz, /readyz and /readyz/APP until ctx ends. gather returns
// the metrics, and registry counts its errors. ready returns why the process, or an application
// other than "", is not ready.
func ServeOperator(ctx context.Context, port *listen.Port, registry prometheus.Registerer, gather prometheus.GathererFunc, ready func(ctx context.Context, app string) error) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", port.Gate().Protect(access.Metrics, metricsHandler(registry, gather)))
	// A process that answers is healthy, because it ends after a divergence or a disk failure.
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	readyz := func(w http.ResponseWriter, r *http.Request) {
		if err := ready(r.Context(), r.PathValue("app")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	}
	mux.HandleFunc("GET /readyz", readyz)
	mux.HandleFunc("GET /readyz/{app}", readyz)
	return serveHTTP(ctx, port, mux)
}

func metricsHandler(registry prometheus.Registerer, gather prometheus.GathererFunc) http.Handler {
	return promhttp.HandlerFor(gather, promhttp.HandlerOpts{Registry: registry, EnableOpenMetrics: true})
}

// NewRegistry returns a registry with the metrics of the Go runtime, of the process and of the
// build.
func NewRegistry(opts Options) *prometheus.Registry {
	r := prometheus.NewRegistry()
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "ledgerd_build_info",
		Help:        "1, labelled with the version of the program and the name of the node.",
		ConstLabels: prometheus.Labels{"version": opts.Version, "node": opts.Config.Node.Name},
	})
	info.Set(1)
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
	return r
}
