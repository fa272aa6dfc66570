package node

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/metric"
	"ledgerd/rpc/listen"
)

// ServeOperator serves /metrics, /healthz, /readyz, /readyz/APP and /debug/pprof/ until ctx ends.
// gather returns the metrics, and registry counts its errors. ready returns why the process, or an
// application other than "", is not ready.
func ServeOperator(ctx context.Context, port *listen.Port, registry prometheus.Registerer, gather prometheus.GathererFunc, ready func(ctx context.Context, app string) error) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", port.Gate().Protect(access.Metrics, metricsHandler(registry, gather)))
	mux.Handle("GET "+pprofPath, protectPprof(port.Gate()))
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

// NewRegistry returns a registry with the metrics of the Go runtime, of the process, of the
// build and of the disk.
func NewRegistry(opts Options) *prometheus.Registry {
	r := prometheus.NewRegistry()
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "ledgerd_build_info",
		Help:        "1, labelled with the version of the program and the name of the node.",
		ConstLabels: prometheus.Labels{"version": opts.Version, "node": opts.Config.Node.Name},
	})
	info.Set(1)
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
	metric.NewSet(r, "memory").Gauge("budget_bytes", "The setting node.memory.").Set(float64(opts.Config.Node.Memory))
	metric.NewSet(r, "clock").GaugeFunc("timestamp_seconds", "This machine's wall clock, in Unix time.", func() float64 { return float64(time.Now().Unix()) })
	if opts.Home != "" {
		r.MustRegister(diskMetrics{opts.Home.LogDir(), opts.Config.Log.Reserve})
	}
	return r
}

// diskMetrics collects the space on the disk of the log. There are none if the system cannot tell.
type diskMetrics struct {
	dir     string
	reserve int64
}

var (
	descDiskFree    = prometheus.NewDesc("ledgerd_disk_free_bytes", "Free space on the disk of the log.", nil, nil)
	descDiskSize    = prometheus.NewDesc("ledgerd_disk_size_bytes", "Size of the disk of the log.", nil, nil)
	descDiskReserve = prometheus.NewDesc("ledgerd_disk_reserve_bytes", "The setting log.reserve. Below twice as much free space, the node begins to refuse records.", nil, nil)
)

// Describe implements prometheus.Collector.
func (diskMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- descDiskFree
	to <- descDiskSize
	to <- descDiskReserve
}

// Collect implements prometheus.Collector.
func (d diskMetrics) Collect(to chan<- prometheus.Metric) {
	if usage, err := vfs.Default.GetDiskUsage(d.dir); err == nil {
		to <- prometheus.MustNewConstMetric(descDiskFree, prometheus.GaugeValue, float64(usage.AvailBytes))
		to <- prometheus.MustNewConstMetric(descDiskSize, prometheus.GaugeValue, float64(usage.TotalBytes))
		to <- prometheus.MustNewConstMetric(descDiskReserve, prometheus.GaugeValue, float64(d.reserve))
	}
}
