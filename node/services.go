package node

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/virtual"
	"ledgerd/node/backup"
	"ledgerd/node/peering"
	"ledgerd/node/specs"
	"ledgerd/node/traffic"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/web"
)

// This file opens the JSON-RPC server and the services, and has what services need of a node.

// openServer makes the JSON-RPC server with the namespace log_. Services add other namespaces.
func (n *Node) openServer(context.Context) (err error) {
	c := &n.opts.Config.RPC
	opts := c.Server
	opts.Ready, opts.MaxConnections, opts.Logger, opts.Registerer = n.ready, c.MaxConnections, n.opts.Logger.With("part", "rpc"), n.registry
	opts.Gate = n.access.guard.Gate(access.GateOptions{Public: c.Public})
	if n.rpc, err = jsonrpc.New(opts); err != nil {
		return err
	}
	if n.opts.OnePort {
		n.rpc.Handle("/metrics", metricsHandler(n.registry, n.gather))
		n.rpc.Handle(pprofPath, pprofHandler())
		n.rpc.Require(pprofRight, pprofPath)
	}
	if c.Explorer {
		files, err := web.Explorer()
		if err != nil {
			return err
		}
		n.rpc.Handle("/", files)
	}
	var logOpts logapi.Options
	if n.syncer != nil {
		logOpts.Snapshots, logOpts.ReadFile = madeSnapshots{n.syncer.Snapshots()}, n.readClosedFile
	}
	log := sharedLog{n.archive.Load(), n.openReconfigurations(), n.catalog, n.peers, n.apps.Statuses, &progress{name: n.opts.Config.Node.Name, status: n.status}}
	logOpts.Import, logOpts.Atomic = n.apps.Import, atomicLog{n.apps.Dispatcher(), n.catalog}
	logOpts.Uses = n.log.Usage().Uses
	logOpts.Rehearse, logOpts.Quorum = n.apps.DryRuns().Collect, n.apps.Dispatcher().Quorum
	n.traffic = traffic.New(n.registry)
	logOpts.Audit, logOpts.Traffic, logOpts.Backup = n.apps.Trail().Find, n.traffic.Last, func() *logapi.Backup { return backupForm(n.archive.Load().Range()) }
	n.logAPI = logapi.Register(n.rpc, log, logOpts)
	logapi.RegisterClients(n.rpc, registrar{n.access}, n.opts.Genesis.ID)
	if n.requests, err = openRequests(n.opts, n.log, n.peers); err != nil {
		return err
	}
	logapi.RegisterRequests(n.rpc, n.requests)
	return n.registry.Register(healthMetrics{n, log})
}

// backupForm returns the answer of log_backup.
func backupForm(r *backup.Range) *logapi.Backup {
	if r == nil {
		return nil
	}
	point := func(p backup.Position) logapi.BackupPoint {
		return logapi.BackupPoint{LSN: logapi.Quantity(p.LSN), MilliTimestamp: logapi.Quantity(p.UnixMilli)}
	}
	form := &logapi.Backup{Snapshots: []logapi.BackupPoint{}, Retention: r.Retention.String()}
	if len(r.Snapshots) > 0 {
		form.From, form.To = new(point(r.Snapshots[0])), new(point(r.End))
	}
	for _, s := range r.Snapshots[max(0, len(r.Snapshots)-logapi.MaxBackupSnapshots):] {
		form.Snapshots = append(form.Snapshots, point(s))
	}
	if r.Problem != nil {
		form.Problem = jsonrpc.Shorten(r.Problem.Error(), maxReason)
	}
	return form
}

// atomicLog adapts the dispatcher to logapi.Atomic.
type atomicLog struct {
	*apply.Dispatcher
	catalog specs.Catalog
}

// Verdicts implements logapi.Atomic.
func (l atomicLog) Verdicts() logapi.Verdicts { return l.Dispatcher.Verdicts() }

// DescribePart implements logapi.Atomic.
func (l atomicLog) DescribePart(app string, command []byte) string {
	kind, err := l.catalog.App(app)
	if err != nil {
		return err.Error()
	}
	return kind.DescribePart(command)
}

func (n *Node) openServices(context.Context) error {
	n.runners = make(map[string]Runner)
	for _, s := range n.opts.Program.Services {
		var port port.Port
		if s.Port != nil {
			if port = n.port(s.Name); port == nil && s.Port.App == "" {
				continue
			}
		}
		r, err := s.Open(n, port)
		if err != nil {
			return err
		}
		if c, ok := r.(io.Closer); ok {
			n.onClose(c.Close)
		}
		if r != nil {
			n.runners[s.Name] = r
		}
	}
	return nil
}

// Options returns the options of Open, with their defaults.
func (n *Node) Options() Options { return n.opts }

// Log returns the shared log.
func (n *Node) Log() *virtual.Log { return n.log }

// RPC returns the JSON-RPC server, to which a service may add methods while it opens, and the
// server's namespace log_.
func (n *Node) RPC() (*jsonrpc.Server, *logapi.Service) { return n.rpc, n.logAPI }

// AwaitApp is App for a client's request, so it waits for an application that is being opened. The error
// tells the client what to do. It is an apps.ErrStopped, unless the network lacks the application.
func (n *Node) AwaitApp(ctx context.Context, name string) (apps.App, apps.Log, error) {
	if running, runs := n.apps.Await(ctx, name); runs {
		return running.App, running.Applier, nil
	}
	return nil, nil, n.whyNotRunning(name)
}

func (n *Node) whyNotRunning(name string) error {
	if !specs.Last(n.log).Runs(name) {
		return errors.New(n.opts.absent(name))
	}
	return apps.Classify(apps.ErrStopped, fmt.Errorf("the application %s does not run on this node; `ledgerd log status` has the reason", name))
}

// Memory returns the memory of the requests on all ports.
func (n *Node) Memory() *port.Memory { return n.budget }

// Metrics returns the registry of the node's metrics.
func (n *Node) Metrics() prometheus.Registerer { return n.registry }

// CaughtUp returns a channel that Run closes once the node has applied the entries that the log had at
// the start. The ports may serve clients earlier.
func (n *Node) CaughtUp() <-chan struct{} { return n.caughtUp }

// Service returns an open service, or nil.
func (n *Node) Service(name string) Runner { return n.runners[name] }

// Peers returns the connection to the other nodes; nil in a network without members.
func (n *Node) Peers() *peering.Peers { return n.peers }
