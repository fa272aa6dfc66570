package server

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/zookeeper"
	"ledgerd/consensus"
)

// settings is the section of config.toml.
type settings struct {
	MinTimeout time.Duration `setting:"min_timeout" range:"4s..1h" doc:"Shortest timeout of a session."`
	MaxTimeout time.Duration `setting:"max_timeout" range:"4s..24h" doc:"Longest timeout of a session."`
	// A request must fit into a record of the log, which has 2 MiB.
	MaxRequest  int `setting:"max_request,bytes" range:"1KiB..1536KiB" doc:"Largest request, and so the largest node (jute.maxbuffer)."`
	MaxSessions int `setting:"max_sessions" range:"1..262144" doc:"Maximum number of sessions in the network. At the limit, this node refuses new sessions. The parameter zookeeper.max_sessions overrides this setting."`
	MaxEvents   int `setting:"max_events" range:"1..100000000" doc:"Events that one change may send to the clients of this node. Beyond that, the watching clients lose their connections. Writes wait while events are sent."`
	MaxRate     int `setting:"max_rate" range:"0..10000000" doc:"Requests of one connection in a second; further ones wait. 0 for no limit."`
}

// defaultSettings returns the defaults. The timeouts and MaxRequest are ZooKeeper's.
func defaultSettings() settings {
	return settings{MinTimeout: 4 * time.Second, MaxTimeout: 40 * time.Second, MaxRequest: 1<<20 - 1, MaxSessions: 100_000, MaxEvents: 1 << 19}
}

// CheckSettings reports timeouts in the wrong order.
func (o settings) CheckSettings(bad func(key, format string, args ...any)) {
	if o.MaxTimeout < o.MinTimeout {
		bad("max_timeout", "%v is less than min_timeout (%v)", o.MaxTimeout, o.MinTimeout)
	}
}

// Kind declares the ZooKeeper tree with this interface to a program.
func Kind() apps.Kind {
	return apps.Kind{
		Name: zookeeper.App, Rules: zookeeper.Rules, OldestRules: zookeeper.OldestRules, Format: zookeeper.Format, Describe: zookeeper.Describe, Path: adminPath,
		ValidateParams: zookeeper.ValidateParams,
		ValidateSpec:   zookeeper.ValidateSpec,
		Large:          zookeeper.IsLarge,
		Import:         zookeeper.Import(),
		Audit:          zookeeper.Audit,
		Outcome:        zookeeper.Outcome,
		Urgency:        zookeeper.Urgency,
		Parts:          &apps.PartKind{Make: makePart, Describe: zookeeper.DescribePart},
		WriteResources: []string{zookeeper.PathResource},
		DefaultPolicy:  zookeeper.DefaultPolicy,
		Shares:         true,
		Doc:            "A tree for clients of ZooKeeper (docs/zookeeper.md).",
		Settings:       func() any { return new(defaultSettings()) },
		Port:           &apps.PortKind{Address: "127.0.0.1:2181", Authenticates: true, MaxConnections: 10_000, MaxClientConnections: 60},
		Open: func(site apps.Env) (apps.App, error) {
			store, err := zookeeper.Open(site)
			if err != nil {
				return nil, err
			}
			return app{store, *site.Settings.(*settings), site, new(atomic.Pointer[server])}, nil
		},
	}
}

// An app is the tree with its network interface.
type app struct {
	*zookeeper.Store
	opts    settings
	site    apps.Env
	serving *atomic.Pointer[server] // nil: this node serves no clients now
}

// makePart implements apps.PartKind.Make. Clients cannot read a node beyond their limit for requests.
func makePart(ctx context.Context, a apps.App, p apps.Log, request []byte) ([]byte, error) {
	command, err := zookeeper.MakePart(ctx, a, p, request)
	if most := a.(app).opts.MaxRequest; len(command) > most {
		return nil, fmt.Errorf("%w: the operations have %d bytes, and zookeeper.max_request is %d", consensus.ErrTooLarge, len(command), most)
	}
	return command, err
}

// Pools implements apps.Pooled.
func (a app) Pools(_ int64, _ uint32, params map[string]string) []apps.Pool {
	sessions := apps.Pool{Param: zookeeper.SessionsParam, Limit: int64(zookeeper.SessionLimit(params, a.opts.MaxSessions))}
	a.View(nil, nil, func(v zookeeper.View) { sessions.Used = int64(v.Sessions()) })
	return []apps.Pool{sessions}
}

// Serve implements apps.Listener.
func (a app) Serve(ctx context.Context, port port.Port, p apps.Log) error {
	s := newServer(a, p, port)
	a.LimitEvents(a.opts.MaxEvents, func() { p.Refused(ctx, "max_events") })
	a.serving.Store(s)
	defer a.serving.Store(nil)
	return s.serve(ctx)
}
