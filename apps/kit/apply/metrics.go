package apply

import "github.com/prometheus/client_golang/prometheus"

// collector reports the progress of each application. Plain gauges would not do, because
// applications come and go.
type collector struct{ dispatcher *Dispatcher }

var (
	descSize     = prometheus.NewDesc("ledgerd_app_state_bytes", "Size of the application's state, as its quota counts it.", []string{"app"}, nil)
	descQuota    = prometheus.NewDesc("ledgerd_app_quota_bytes", "Size from which on the application refuses commands that add to its state.", []string{"app"}, nil)
	descApplied  = prometheus.NewDesc("ledgerd_app_applied_lsn", "LSN up to which the application has applied the log.", []string{"app"}, nil)
	descWaits    = prometheus.NewDesc("ledgerd_app_waits", "1 while the application stands at an atomic entry, because the vote of another one is missing.", []string{"app", "for"}, nil)
	descCommands = prometheus.NewDesc("ledgerd_app_commands_total", "Commands that the application has applied since it was opened.", []string{"app"}, nil)
)

// Describe implements prometheus.Collector.
func (collector) Describe(to chan<- *prometheus.Desc) {
	to <- descApplied
	to <- descCommands
	to <- descWaits
	to <- descSize
	to <- descQuota
}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	for _, p := range c.dispatcher.Appliers() {
		to <- prometheus.MustNewConstMetric(descApplied, prometheus.GaugeValue, float64(p.Applied()), p.name)
		to <- prometheus.MustNewConstMetric(descCommands, prometheus.CounterValue, float64(p.Commands()), p.name)
		w, _ := p.Waits()
		for _, participant := range w.For {
			to <- prometheus.MustNewConstMetric(descWaits, prometheus.GaugeValue, 1, p.name, participant)
		}
		if size, sized := p.Size(); sized {
			to <- prometheus.MustNewConstMetric(descSize, prometheus.GaugeValue, float64(size), p.name)
			to <- prometheus.MustNewConstMetric(descQuota, prometheus.GaugeValue, float64(p.Quota()), p.name)
		}
	}
}
