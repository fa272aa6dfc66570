package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/httpapi"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
)

// This file has the ports for clients. Applications that speak HTTP share the port "apps". Others
// have a port each, which stays open while the application is added, rebuilt or removed.

// openPorts opens all ports that have an address.
func (n *Node) openPorts(ctx context.Context) error {
	c := n.opts.Config
	for _, name := range c.Apps.Serve {
		if _, err := n.catalog.App(name); err != nil {
			return &config.Error{Key: "apps.serve", Reason: err.Error()}
		}
	}
	for _, name := range c.Apps.Expose {
		if _, err := n.catalog.App(name); err != nil && name != "*" {
			return &config.Error{Key: "apps.expose", Reason: err.Error()}
		}
	}
	n.budget = port.NewMemory(c.RequestBudget())
	front := listen.New(n.budget, n.opts.Logger.With("part", "ports"), n.registry)
	front.SetGuard(n.access.guard)
	n.ports = make(map[string]*listen.Port)
	for _, name := range c.Ports() {
		p := c.Port(name)
		if p.Listen == "" || name == "metrics" && n.opts.OnePort {
			continue
		}
		opts := p.Options
		if _, err := n.catalog.App(name); err == nil {
			opts.App = name
		}
		port, err := front.Open(ctx, name, opts, p.HTTPOptions)
		if err != nil {
			return err
		}
		n.ports[name] = port
		n.onClose(port.Close)
	}
	return nil
}

// port returns the port of a section, or nil if it has no address.
func (n *Node) port(name string) port.Port {
	p := n.ports[name]
	if p == nil {
		return nil
	}
	if kind, declared := n.opts.Program.Ports()[name]; declared && !kind.Authenticates {
		return p.Protected(cmp.Or(kind.App, name))
	}
	return p
}

// idlePort reports whether a port belongs to an application that the network does not have.
func (n *Node) idlePort(port string) bool {
	kind, _ := n.catalog.App(port)
	return kind.Port != nil && !specs.Last(n.log).Runs(port)
}

func (o Options) absent(app string) string {
	return fmt.Sprintf("the network does not have the application %s; `%s log reconfigure --apps +%[1]s` adds it", app, o.Program.Name)
}

// URL returns where clients reach the port of a section, such as "rpc", or "" if this node serves
// nothing there. For a port on all interfaces, it has the loopback address.
func (n *Node) URL(name string) string {
	port := n.ports[name]
	if port == nil || n.idlePort(name) {
		return ""
	}
	address := *port.Addr().(*net.TCPAddr)
	if address.IP.IsUnspecified() {
		address.IP = net.IPv4(127, 0, 0, 1)
	}
	kind, declared := n.opts.Program.Ports()[name]
	kind.HTTP = kind.HTTP || !declared
	secure, _ := port.TLS()
	return kind.Format(address.String(), secure)
}

// servePorts starts the servers of all ports that belong to no service.
func (n *Node) servePorts(ctx context.Context, g *errgroup.Group) {
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	g.Go(func() error { return n.rpc.Serve(serving, n.port("rpc")) })
	g.Go(func() error {
		defer stop()
		if <-ctx.Done(); n.ports["rpc"] != nil {
			n.ports["rpc"].Drain()
		}
		return nil
	})
	for name, port := range n.ports {
		if name != "rpc" && name != "metrics" { // new clients must not wait at a port that nobody serves
			g.Go(func() error { <-ctx.Done(); port.Unlisten(); return nil })
		}
	}
	if port := n.ports["metrics"]; port != nil {
		g.Go(func() error { return ServeOperator(ctx, port, n.registry, n.gather, n.ready) })
	}
	if port := n.ports["apps"]; port != nil {
		g.Go(func() error { return serveHTTP(ctx, port, n.appsHandler(port)) })
	}
	for _, kind := range n.catalog.Apps {
		if port := n.ports[kind.Name]; port != nil && kind.Port != nil {
			g.Go(func() error { serveClients(ctx, n.apps, kind.Name, port, n.port(kind.Name), n.opts.Logger); return nil })
		}
	}
}

// requestTime is the deadline of a request on the ports "apps" and "metrics". A stream of
// httpapi.Events has it for each write.
const requestTime = 30 * time.Second

func serveHTTP(ctx context.Context, port *listen.Port, handler http.Handler) error {
	return port.ServeWeb(ctx, &http.Server{
		Handler:        httpapi.Deadline(handler, requestTime),
		WriteTimeout:   requestTime,
		IdleTimeout:    time.Minute,
		MaxHeaderBytes: 16 << 10,
	}, nil)
}

// appsHandler serves the clients of the applications in apps.serve, each under its path.
func (n *Node) appsHandler(port *listen.Port) http.Handler {
	mux, gate, serve := http.NewServeMux(), port.Gate(), n.opts.Config.Apps.Serve
	for _, kind := range n.catalog.Apps {
		if kind.Path == "" || len(serve) > 0 && !slices.Contains(serve, kind.Name) {
			continue
		}
		protect := gate.Protect
		if len(kind.Resources) > 0 {
			protect = gate.ProtectSome
		}
		mux.Handle(kind.Path, port.Measure(kind.Name, protect(kind.Name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if app, runs := n.apps.Await(r.Context(), kind.Name); runs {
				app.Handler().ServeHTTP(w, r)
			} else if err := n.whyNotRunning(kind.Name); errors.Is(err, apps.ErrStopped) {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
			} else {
				http.Error(w, err.Error(), http.StatusNotFound)
			}
		}))))
	}
	return mux
}

// An appFinder returns running applications. *supervisor.Supervisor implements it.
type appFinder interface {
	App(name string) (apps.App, *apply.Applier)
}

// serveClients serves the clients of an application until ctx ends. While the application does not
// run, clients are refused. A failure affects neither the node nor the other applications. protected is
// the port raw as the application gets it.
func serveClients(ctx context.Context, all appFinder, name string, raw *listen.Port, protected port.Port, logger *slog.Logger) {
	refuse := func(d time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		raw.Refuse(ctx)
	}
	for ctx.Err() == nil {
		running, applier := all.App(name)
		app, ok := running.(apps.Listener)
		if !ok || applier.Err() != nil {
			refuse(100 * time.Millisecond)
			continue
		}
		if err := serveWhileApplied(ctx, app, applier, protected); err != nil && ctx.Err() == nil {
			logger.Error("cannot serve the clients of an application; trying again", "app", name, "err", err)
			refuse(time.Second)
		}
	}
}

func serveWhileApplied(ctx context.Context, app apps.Listener, p *apply.Applier, port port.Port) error {
	ctx, cancel := wait.Until(ctx, p.Done())
	defer cancel()
	return app.Serve(ctx, port, p)
}
