package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"ledgerd/apps/kv"
	"ledgerd/apps/zookeeper"
	"ledgerd/consensus/view"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
)

// This file has the ports for clients. Applications that speak HTTP share the port "apps". Others
// have a port each, which stays open while the application is added, rebuilt or removed.

// openPorts is the last step of Open, so that the node can answer the first connection.
func (n *Node) openPorts(ctx context.Context) error {
	for _, name := range n.opts.Config.Apps.Serve {
		if _, err := specs.App(name); err != nil {
			return fmt.Errorf("apps.serve: %w", err)
		}
	}
	front := listen.New(n.opts.Logger.With("part", "ports"), n.registry)
	n.ports = make(map[string]*listen.Port)
	for _, p := range n.opts.Config.Ports() {
		if p.Listen == "" || p.Name == "metrics" && n.opts.OnePort {
			continue
		}
		opts, web := *p.Options, listen.HTTPOptions{}
		if p.HTTP != nil {
			web = *p.HTTP
		}
		opts.Cert, opts.Key, opts.ClientCA = n.inHome(opts.Cert), n.inHome(opts.Key), n.inHome(opts.ClientCA)
		opts.AnyPort = slices.Contains(n.opts.AnyPort, p.Name)
		port, err := front.Open(ctx, p.Name, opts, web)
		if err != nil {
			return err
		}
		n.ports[p.Name] = port
		n.onClose(port.Close)
	}
	return nil
}

// servePort serves the clients of a port until ctx ends.
func (n *Node) servePort(ctx context.Context, name string, port *listen.Port) error {
	switch name {
	case "rpc":
		return n.rpc.Serve(ctx, port)
	case "metrics":
		return serveHTTP(ctx, port, n.operatorHandler())
	case "apps":
		return serveHTTP(ctx, port, n.appsHandler())
	case "sql":
		return n.serveSQL(ctx, port)
	}
	n.serveClients(ctx, name, port)
	return nil
}

func serveHTTP(ctx context.Context, port *listen.Port, handler http.Handler) error {
	return port.ServeWeb(ctx, &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
	}, nil)
}

// appsHandler serves the clients of the applications in apps.serve, each under its path.
func (n *Node) appsHandler() http.Handler {
	mux, serve := http.NewServeMux(), n.opts.Config.Apps.Serve
	for _, kind := range n.appKinds() {
		if kind.Path == "" || len(serve) > 0 && !slices.Contains(serve, kind.Name) {
			continue
		}
		name := kind.Name
		mux.HandleFunc(kind.Path, func(w http.ResponseWriter, r *http.Request) {
			n.apps.mu.Lock()
			a, runs := n.apps.running[name]
			n.apps.mu.Unlock()
			if !runs {
				http.Error(w, fmt.Sprintf("the network does not have the application %s; `ledgerd log reconfigure --apps +%s` adds it", name, name), http.StatusNotFound)
				return
			}
			a.app.(view.Server).Handler(a.player).ServeHTTP(w, r)
		})
	}
	return mux
}

// serveClients serves the clients of an application until ctx ends. While the application does not
// run, clients are refused. A failure affects neither the node nor the other applications.
func (n *Node) serveClients(ctx context.Context, name string, port *listen.Port) {
	refuse := func(d time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		port.Refuse(ctx)
	}
	for ctx.Err() == nil {
		n.apps.mu.Lock()
		r, runs := n.apps.running[name]
		n.apps.mu.Unlock()
		app, ok := r.app.(view.Listener)
		if !runs || !ok || r.player.Err() != nil {
			refuse(100 * time.Millisecond)
			continue
		}
		if err := serveWhilePlayed(ctx, app, r.player, port); err != nil && ctx.Err() == nil {
			n.opts.Logger.Error("cannot serve the clients of an application; trying again", "app", name, "err", err)
			refuse(time.Second)
		}
	}
}

func serveWhilePlayed(ctx context.Context, app view.Listener, p *view.Player, port view.Port) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-p.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	return app.Serve(ctx, port, p)
}

// Addr returns the address of the port for JSON-RPC.
func (n *Node) Addr() net.Addr { return n.ports["rpc"].Addr() }

// Metrics returns the URL of the operator's port, or "" if this node has none.
func (n *Node) Metrics() string {
	if port := n.ports["metrics"]; port != nil {
		return port.URL()
	}
	return ""
}

// SQL returns the URL for clients of PostgreSQL, or "" if this node serves none.
func (n *Node) SQL() string {
	if port := n.ports["sql"]; port != nil {
		return "postgres://" + port.Addr().String() + "/ledger"
	}
	return ""
}

// KV returns the URL of the key-value store for clients of etcd, or "" if this node serves none.
func (n *Node) KV() string {
	if port := n.appPort(kv.App); port != nil {
		return port.URL()
	}
	return ""
}

// ZooKeeper returns the address for clients of ZooKeeper, or "" if this node serves none.
func (n *Node) ZooKeeper() string {
	if port := n.appPort(zookeeper.App); port != nil {
		return port.Addr().String()
	}
	return ""
}

// appPort returns the port of an application, or nil if the network does not have the application
// or this node does not serve it.
func (n *Node) appPort(app string) *listen.Port {
	if !lastSpec(n.log).Plays(app) {
		return nil
	}
	return n.ports[app]
}
