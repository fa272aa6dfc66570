package apply

import "github.com/prometheus/client_golang/prometheus"

// collector reports the progress of each application. Plain gauges would not do, because
// applications come and go.
type collector struct{ dispatcher *Dispatcher }

var (
	descSize      = prometheus.NewDesc("ledgerd_app_state_bytes", "Size of the application's state, as its quota counts it.", []string{"app"}, nil)
	descQuota     = prometheus.NewDesc("ledgerd_app_quota_bytes", "Size from which on the application refuses commands that add to its state.", []string{"app"}, nil)
	descPoolUsed  = prometheus.NewDesc("ledgerd_app_pool_used", "How much of a bounded part of the application's state is in use, in the unit of the parameter that bounds it.", []string{"app", "param"}, nil)
	descPoolLimit = prometheus.NewDesc("ledgerd_app_pool_limit", "Value of ledgerd_app_pool_used from which on the application refuses requests that need more.", []string{"app", "param"}, nil)
	descRefusals  = prometheus.NewDesc("ledgerd_app_limit_refusals_total", "Requests to this node that a limit has refused, by the parameter or setting that raises it.", []string{"app", "setting"}, nil)
	descApplied   = prometheus.NewDesc("ledgerd_app_applied_lsn", "LSN up to which the application has applied the log.", []string{"app"}, nil)
	descWaits     = prometheus.NewDesc("ledgerd_app_waits", "1 while the application stands at an atomic entry, because the vote of another one is missing.", []string{"app", "for"}, nil)
	descCommands  = prometheus.NewDesc("ledgerd_app_commands_total", "Commands that the application has applied since it was opened.", []string{"app"}, nil)
)

// Describe implements prometheus.Collector.
func (collector) Describe(to chan<- *prometheus.Desc) {
	to <- descApplied
	to <- descCommands
	to <- descWaits
	to <- descSize
	to <- descQuota
	to <- descPoolUsed
	to <- descPoolLimit
	to <- descRefusals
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
		for _, pool := range p.lastPools() {
			to <- prometheus.MustNewConstMetric(descPoolUsed, prometheus.GaugeValue, float64(pool.Used), p.name, pool.Param)
			to <- prometheus.MustNewConstMetric(descPoolLimit, prometheus.GaugeValue, float64(pool.Limit), p.name, pool.Param)
		}
		for setting, r := range p.refusals.Range {
			to <- prometheus.MustNewConstMetric(descRefusals, prometheus.CounterValue, float64(r.(*refusals).count.Load()), p.name, setting.(string))
		}
		if size, sized := p.Size(); sized {
			to <- prometheus.MustNewConstMetric(descSize, prometheus.GaugeValue, float64(size), p.name)
			to <- prometheus.MustNewConstMetric(descQuota, prometheus.GaugeValue, float64(p.Quota()), p.name)
		}
	}
}
