package node

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
	"ledgerd/node/safety"
	"ledgerd/rpc/jsonrpc"
)

// This file has what a node reports about itself: to the other nodes, in log_progress, and to
// Prometheus.

// Vitals that need the disk or a history are measured in the background, so that a hung disk blocks no
// report.
const (
	vitalsTick   = time.Second
	ticksPerWalk = 30 // of the applications' directories
	maxReason    = 500
)

// vitals are the results of the last measurement. They are never changed.
type vitals struct {
	disk     vfs.DiskUsage
	commands map[string]uint64 // by application, in the last consensus.RateWindow
	files    map[string]uint64 // bytes, by application without a quota
}

// watchVitals renews Node.vitals until ctx ends.
func (n *Node) watchVitals(ctx context.Context) error {
	const window = int(consensus.RateWindow / vitalsTick)
	var counts [window]map[*apply.Applier]uint64 // of the last ticks
	var files map[string]uint64
	for tick := 0; ctx.Err() == nil; tick++ {
		before, now := counts[tick%window], make(map[*apply.Applier]uint64)
		v := &vitals{commands: make(map[string]uint64), files: make(map[string]uint64)}
		for name, r := range n.apps.Running() {
			now[r.Applier] = r.Applier.Commands()
			v.commands[name] = now[r.Applier] - before[r.Applier]
			if _, sized := r.Applier.Size(); sized {
				continue
			}
			size, known := files[name]
			if !known || tick%ticksPerWalk == 0 {
				size = r.FileBytes()
			}
			v.files[name] = size
		}
		v.disk, _ = vfs.Default.GetDiskUsage(n.at.log) // zero means unknown
		counts[tick%window], files = now, v.files
		n.vitals.Store(v)
		_ = wait.Sleep(ctx, vitalsTick)
	}
	return nil
}

// status returns what this node tells the others: the log's status with its Health, with the reason
// why its vote does not count as the Notice, and with all its warnings.
func (n *Node) status() consensus.Status {
	s := n.log.Status()
	s.Health = n.health()
	s.Notice = cmp.Or(s.Notice, n.untrusted(), safety.Abstains(s))
	warnings := n.warnings(s)
	if err := n.opts.damage.Err(); err != nil {
		warnings = append(warnings, jsonrpc.Shorten("its log is damaged: "+err.Error(), maxReason))
	}
	for _, app := range s.Health.Apps {
		if _, p := n.App(app.Name); p != nil {
			warnings = append(warnings, p.Shortages()...)
		}
	}
	if w := n.logTime.Warning(); w != "" {
		warnings = slices.Insert(warnings, 0, w)
	}
	s.Loglet.Warning = strings.Join(warnings, "; ")
	return s
}

// warnings returns the troubles of this node that cost no vote, and have no metric of their own.
func (n *Node) warnings(s consensus.Status) (all []string) {
	if n.vitals.Load() != nil && n.keeper != nil { // Run has begun
		all = append(n.keeper.Warnings(), n.files.Warnings()...)
	}
	if s.Loglet.Warning != "" {
		all = append(all, s.Loglet.Warning)
	}
	return all
}

// health returns the state of this node. It is zero before Run. It does not block.
func (n *Node) health() (h consensus.Health) {
	v := n.vitals.Load()
	if v == nil {
		return h
	}
	h.DiskFree, h.DiskSize = v.disk.AvailBytes, v.disk.TotalBytes
	var refused []string
	for _, s := range n.apps.Summaries() {
		app := consensus.AppHealth{Name: s.Name, Applied: s.Applied, Commands: v.commands[s.Name], Bytes: v.files[s.Name], Files: n.files.Health(s.Name)}
		if a, p := n.App(s.Name); p != nil {
			if standby, ok := a.(apply.Standby); ok && s.Err == nil {
				s.Err = standby.Unready()
				app.Role, app.Lag = standby.Role()
			}
			if size, sized := p.Size(); sized {
				app.Bytes, app.Quota = uint64(size), uint64(p.Quota())
			}
		}
		if s.Err = cmp.Or(s.Err, n.damaged(s.Applied)); s.Err != nil {
			reason, _, _ := strings.Cut(s.Err.Error(), "\n") // without the stack of a panic
			app.Problem = jsonrpc.Shorten(reason, maxReason)
		}
		if err := n.log.SpaceFor(s.Name); err != nil {
			refused = append(refused, s.Name)
			h.Refuses = safety.Refusal(refused, err)
		}
		h.Apps = append(h.Apps, app)
	}
	h.Backup = n.archive.Load().BackupHealth()
	return h
}

// healthMetrics collects the metrics that are the same under every engine.
type healthMetrics struct {
	node *Node
	log  sharedLog
}

var (
	descQuorum   = prometheus.NewDesc("ledgerd_quorum", "1 while this node reaches enough members, or the backing store of its log, to order records.", nil, nil)
	descRunning  = prometheus.NewDesc("ledgerd_app_running", "1 while the application applies the log; 0 if it has stopped, hangs, waits, cannot be opened or cannot serve.", []string{"app"}, nil)
	descFiles    = prometheus.NewDesc("ledgerd_app_files_bytes", "Size of the files of an application without a quota.", []string{"app"}, nil)
	descMemberUp = prometheus.NewDesc("ledgerd_member_up", "1 if a member or log server of the last segment answers this node.", []string{"member"}, nil)
	descLag      = prometheus.NewDesc("ledgerd_member_lag_entries", "Entries that an answering member has not applied.", []string{"member"}, nil)
	descVersions = prometheus.NewDesc("ledgerd_member_versions", "Number of different versions among the members and log servers that answer.", nil, nil)

	descSpare      = prometheus.NewDesc("ledgerd_spare_failures", "How many more members or log servers may fail now without an outage of the log; -1 during an outage.", nil, nil)
	descPlanned    = prometheus.NewDesc("ledgerd_spare_failures_planned", "The value of ledgerd_spare_failures while all nodes are well.", nil, nil)
	descAppSpare   = prometheus.NewDesc("ledgerd_app_spare_failures", "How many more members or log servers may fail now without an outage of the application; -1 during an outage.", []string{"app"}, nil)
	descAppPlanned = prometheus.NewDesc("ledgerd_app_spare_failures_planned", "The value of ledgerd_app_spare_failures while all nodes are well.", []string{"app"}, nil)
	descUnready    = prometheus.NewDesc("ledgerd_app_unready_members", "Members that count and may write, but could not serve the application by themselves.", []string{"app"}, nil)
	descCounts     = prometheus.NewDesc("ledgerd_member_counts", "1 if the network can count on the vote of a member or log server now.", []string{"member"}, nil)
	descLogTime    = prometheus.NewDesc("ledgerd_log_time_ahead_seconds", "By how much the log's time is at least ahead of this node's clock; negative: at least behind. An idle log is not behind.", nil, nil)
	descWarnings   = prometheus.NewDesc("ledgerd_warnings", "Warnings of this node's engine, and tasks that cannot free disk space or move closed files.", nil, nil)
)

// Describe implements prometheus.Collector.
func (healthMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descQuorum, descRunning, descFiles, descMemberUp, descLag, descVersions,
		descSpare, descPlanned, descAppSpare, descAppPlanned, descUnready, descCounts, descLogTime, descWarnings,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector. It waits up to memberTimeout for the other members.
func (m healthMetrics) Collect(to chan<- prometheus.Metric) {
	set := func(d *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	set(descQuorum, metric.Bool(m.node.apps.Dispatcher().Quorum() == nil))
	for _, s := range m.node.apps.Summaries() {
		set(descRunning, metric.Bool(s.Err == nil), s.Name)
	}
	if v := m.node.vitals.Load(); v != nil {
		for name, size := range v.files {
			set(descFiles, float64(size), name)
		}
	}
	p := m.log.Progress()
	for _, member := range p.Members {
		if member.Reachable {
			set(descLag, float64(p.Lag(member)), member.String())
		}
	}
	for _, node := range slices.Concat(p.Members, p.Servers) {
		set(descMemberUp, metric.Bool(node.Reachable), node.String())
		set(descCounts, metric.Bool(node.Uncounted == ""), node.String())
	}
	set(descSpare, float64(p.Safety.Now))
	set(descPlanned, float64(p.Safety.Planned))
	for _, app := range p.Safety.Apps {
		set(descAppSpare, float64(app.Now), app.Name)
		set(descAppPlanned, float64(app.Planned), app.Name)
		set(descUnready, float64(len(app.Unready)), app.Name)
	}
	set(descLogTime, m.node.logTime.Ahead().Seconds())
	set(descWarnings, float64(len(m.node.warnings(m.node.log.Status()))))
	set(descVersions, float64(len(p.Versions())))
}
