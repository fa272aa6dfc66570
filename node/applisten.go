package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/net/netutil"

	"ledgerd/apps/kv"
	"ledgerd/apps/zookeeper"
	"ledgerd/consensus/view"
)

// This file serves the clients of the applications beside the ledger. Those that speak HTTP share a
// listener (apps.listen). Others have a port each, which stays open while the application is added,
// rebuilt or removed.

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

// maxPortClients is the maximum number of connections to each of these listeners.
const maxPortClients = 10_000

// listenForApps opens the listeners.
func (n *Node) listenForApps(ctx context.Context) error {
	n.appPorts = make(map[string]*net.TCPListener)
	for _, kind := range n.appKinds() {
		if kind.Listen == "" {
			continue
		}
		l, err := n.listenForClients(ctx, kind.Name, kind.Listen)
		if err != nil {
			return err
		}
		n.appPorts[kind.Name] = l.(*net.TCPListener)
	}
	return nil
}

// listenForClients opens the listener of an application, which may take a free port in a node for
// development.
func (n *Node) listenForClients(ctx context.Context, app, address string) (net.Listener, error) {
	l, err := listenOn(ctx, app+".listen", address)
	if slices.Contains(n.opts.AnyPort, app) && errors.Is(err, syscall.EADDRINUSE) {
		host, _, _ := net.SplitHostPort(address)
		if l, err = listenOn(ctx, app+".listen", net.JoinHostPort(host, "0")); err == nil {
			n.opts.Logger.Info("the port is taken; using another", "app", app, "wanted", address, "listen", l.Addr().String())
		}
	}
	if err != nil {
		return nil, err
	}
	n.onClose(closeListener(l))
	return l, nil
}

// KV returns the URL of the key-value store for clients of etcd, or "" if this node serves none.
func (n *Node) KV() string {
	address := n.appAddress(kv.App)
	if address == "" {
		return ""
	}
	scheme := "http"
	if n.opts.Config.KV.Cert != "" {
		scheme = "https"
	}
	return scheme + "://" + address
}

// ZooKeeper returns the address for clients of ZooKeeper, or "" if this node serves none.
func (n *Node) ZooKeeper() string { return n.appAddress(zookeeper.App) }

// appAddress returns the address of an application with a port of its own, or "" if the network does
// not have the application or this node does not serve it.
func (n *Node) appAddress(app string) string {
	l, listens := n.appPorts[app]
	chain := n.log.Segments()
	if !listens || !chain[len(chain)-1].Spec.Plays(app) {
		return ""
	}
	return l.Addr().String()
}

// serveClients serves the clients of an application until ctx ends. While the application does not
// run, clients are refused. A failure affects neither the node nor the other applications.
func (n *Node) serveClients(ctx context.Context, name string, port *net.TCPListener) {
	for ctx.Err() == nil {
		n.apps.mu.Lock()
		r, runs := n.apps.running[name]
		n.apps.mu.Unlock()
		app, ok := r.app.(view.Listener)
		if !runs || !ok || r.player.Err() != nil {
			refuse(port, 100*time.Millisecond)
			continue
		}
		if err := serveWhilePlayed(ctx, app, r.player, port); err != nil && ctx.Err() == nil {
			n.opts.Logger.Error("cannot serve the clients of an application; trying again", "app", name, "err", err)
			refuse(port, time.Second)
		}
	}
}

// refuse closes the connections that arrive in some time.
func refuse(port *net.TCPListener, wait time.Duration) {
	_ = port.SetDeadline(time.Now().Add(wait))
	for {
		conn, err := port.Accept()
		if err != nil {
			return
		}
		conn.Close()
	}
}

func serveWhilePlayed(ctx context.Context, app view.Listener, p *view.Player, port *net.TCPListener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-p.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	_ = port.SetDeadline(time.Time{})
	return app.Serve(ctx, netutil.LimitListener(&reopenable{TCPListener: port}, maxPortClients), p)
}

// A reopenable listener can be closed without closing the port.
type reopenable struct {
	*net.TCPListener
	closed atomic.Bool
}

// Accept implements net.Listener.
func (l *reopenable) Accept() (net.Conn, error) {
	conn, err := l.TCPListener.Accept()
	if l.closed.Load() {
		if err == nil {
			conn.Close()
		}
		return nil, net.ErrClosed
	}
	return conn, err
}

// Close implements net.Listener. It ends a call of Accept.
func (l *reopenable) Close() error {
	l.closed.Store(true)
	return l.SetDeadline(time.Now())
}
