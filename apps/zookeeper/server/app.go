package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"

	"ledgerd/apps/zookeeper"
	"ledgerd/consensus/view"
)

// Options are a node's settings of the interface.
type Options struct {
	// Listen is the address for clients, host:port. Empty: the node serves none.
	Listen string
	// Cert and Key are the files of the certificate for TLS, in PEM. Empty: no TLS.
	Cert, Key string
	// ClientCA is a file with the certificates that sign those of clients. Empty: clients need
	// none. The subject of a client's certificate is its id in the scheme x509.
	ClientCA string
	// SuperDigest is the id of a user who may do everything, as user:BASE64(SHA1(user:password)).
	// Empty: there is none.
	SuperDigest string
	// MinTimeout and MaxTimeout bound the timeout of a session. Default 4 s and 40 s.
	MinTimeout, MaxTimeout time.Duration
	// MaxRequest is the length of a request, and so of a node's data. Default 1 MiB - 1, as in
	// ZooKeeper (jute.maxbuffer).
	MaxRequest int
	// MaxClientConnections is the number of connections of one client (IP address), except from
	// this machine. Default 60, as in ZooKeeper.
	MaxClientConnections int
	// MaxSessions is the number of sessions of all nodes from which on this node opens none.
	// Default 100,000.
	MaxSessions int
	// MaxWatches is the number of watches of one connection. Default 100,000.
	MaxWatches int
	// MaxRate is the number of requests that a connection may send in a second. Further ones wait.
	// Default: no limit.
	MaxRate int
}

func (o *Options) ensureDefaults() {
	o.MinTimeout = cmp.Or(o.MinTimeout, 4*time.Second)
	o.MaxTimeout = cmp.Or(o.MaxTimeout, 40*time.Second)
	o.MaxRequest = cmp.Or(o.MaxRequest, 1<<20-1)
	o.MaxClientConnections = cmp.Or(o.MaxClientConnections, 60)
	o.MaxSessions = cmp.Or(o.MaxSessions, 100_000)
	o.MaxWatches = cmp.Or(o.MaxWatches, 100_000)
}

// Kind declares the ZooKeeper tree with this interface to a program.
func Kind(o Options) view.AppKind {
	o.ensureDefaults()
	return view.AppKind{
		Name: zookeeper.App, Rules: zookeeper.Rules, Format: zookeeper.Format, Describe: zookeeper.Describe, Listen: o.Listen, Path: adminPath,
		Open: func(site view.AppEnv) (view.App, error) {
			if _, err := o.tlsConfig(); err != nil {
				return nil, err
			}
			store, err := zookeeper.Open(site.FS, site.Dir, site.Fatal)
			if err != nil {
				return nil, err
			}
			return app{store, o, site, new(atomic.Pointer[server])}, nil
		},
	}
}

// An app is the tree with its network interface.
type app struct {
	*zookeeper.Store
	opts    Options
	site    view.AppEnv
	serving *atomic.Pointer[server] // nil: this node serves no clients now
}

// Serve implements view.Listener.
func (a app) Serve(ctx context.Context, l net.Listener, p *view.Player) error {
	s, err := newServer(a, p)
	if err != nil {
		l.Close()
		return err
	}
	a.serving.Store(s)
	defer a.serving.Store(nil)
	return s.serve(ctx, l)
}

func (o Options) tlsConfig() (*tls.Config, error) {
	return view.TLSFiles{Cert: o.Cert, Key: o.Key, ClientCA: o.ClientCA}.Config()
}
