package etcd

import (
	"context"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/kv"
)

// settings is the section of config.toml.
type settings struct {
	CommitInterval          time.Duration `setting:"commit_interval" range:"1ms..1m" doc:"Time between two commits of the database. The shared log keeps what is not committed."`
	ProgressInterval        time.Duration `setting:"progress_interval" range:"100ms..1h" doc:"Time without events after which a watch that asks for it gets the current revision. Kubernetes wants 5s."`
	AutoCompactionMode      string        `setting:"auto_compaction_mode" range:"periodic|revision" doc:"What auto_compaction_retention counts, as in etcd: \"periodic\" for time, \"revision\" for revisions."`
	AutoCompactionRetention string        `setting:"auto_compaction_retention" doc:"History that this node keeps when it compacts the store of all nodes: a duration such as \"30m\" or a number of hours, or a number of revisions. With \"0\", only the parameters kv.max_history and kv.min_history cause compactions."`
	AutoDefragment          bool          `setting:"auto_defragment" doc:"Rewrite the database after a compaction, if it is small or three quarters of it are free. Requests wait meanwhile."`
	MaxClientStreams        int           `setting:"max_client_streams" range:"1..1000000" doc:"Streams and other calls in progress of one client (IP address), except from this machine."`
	MaxClientWatches        int           `setting:"max_client_watches" range:"1..1000000" doc:"Watches of one client, except from this machine."`
	MaxOverlappingWatches   int           `setting:"max_overlapping_watches" range:"1..1000000" doc:"Watches of ranges that cover one key, of all clients together. Each gets a copy of every change of that key."`
}

// defaultSettings returns the defaults. ProgressInterval is etcd's.
func defaultSettings() settings {
	return settings{
		CommitInterval: kv.DefaultCommitInterval, ProgressInterval: 10 * time.Minute,
		AutoCompactionMode: "periodic", AutoCompactionRetention: "0", AutoDefragment: true,
		MaxClientStreams: 50_000, MaxClientWatches: 50_000, MaxOverlappingWatches: 100_000,
	}
}

// Kind declares the key-value store with this interface to a program.
func Kind() apps.Kind {
	return apps.Kind{
		Name: kv.App, Rules: kv.Rules, Format: kv.Format, ValidateParams: kv.ValidateParams, Describe: kv.Describe, Metrics: etcdMetrics,
		Import: kv.Import(), Outcome: kv.Outcome, Urgency: kv.Urgency, WriteResources: []string{kv.KeyResource}, DefaultPolicy: kv.DefaultPolicy,
		OldestRules: kv.OldestRules, ValidateSpec: kv.ValidateSpec, Large: kv.Large, Audit: kv.Audit, Shares: true,
		Parts: &apps.PartKind{Make: func(ctx context.Context, a apps.App, p apps.Log, request []byte) ([]byte, error) {
			return a.(app).MakePart(ctx, p, request)
		}, Describe: kv.DescribePart},
		Doc:      "The key-value store, for clients of etcd (docs/kv.md): gRPC and JSON on one port.",
		Settings: func() any { return new(defaultSettings()) },
		Port:     &apps.PortKind{Address: "127.0.0.1:2379", HTTP: true, Authenticates: true, MaxConnections: 10_000, MaxClientConnections: 2_500},
		Open: func(site apps.Env) (apps.App, error) {
			o := *site.Settings.(*settings)
			store, err := kv.Open(site.Dir, kv.Options{
				CommitInterval: o.CommitInterval, Fatal: site.Fatal, Logger: site.Logger, Segments: site.Segments, Registry: site.Registry,
			})
			if err != nil {
				return nil, err
			}
			return app{store, o, site}, nil
		},
	}
}

// An app is the store with its network interface.
type app struct {
	*kv.Store
	opts settings
	site apps.Env
}

// Serve implements apps.Listener.
func (a app) Serve(ctx context.Context, port port.Port, p apps.Log) error {
	return newServer(a, p, port).serve(ctx)
}
