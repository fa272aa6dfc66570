package etcd

import (
	"cmp"
	"context"
	"net"
	"time"

	"ledgerd/apps/kv"
	"ledgerd/consensus/view"
)

// Options are a node's settings of the interface.
type Options struct {
	// Listen is the address for clients, host:port. Empty: the node serves none.
	Listen string
	// Cert and Key are the files of the certificate for TLS, in PEM. Empty: no TLS.
	Cert, Key string
	// ClientCA is a file with the certificates that sign those of clients. Empty: clients need
	// none. The common name of a client's certificate is its user.
	ClientCA string
	// Quota is the size of the database in bytes from which on the store accepts only reads and
	// deletions. Default 2 GiB, as in etcd.
	Quota int64
	// CommitInterval is kv.Options.CommitInterval.
	CommitInterval time.Duration
	// The limits of one client (IP address), except from this machine. A stream is a call in
	// progress. The bytes are those of the requests in progress and of the keys of watches.
	MaxClientConnections int // default 2,500
	MaxClientStreams     int // default 50,000
	MaxClientWatches     int // default 50,000
	MaxClientBytes       int // default 256 MiB
	// ProgressInterval is the time without events after which a watch that asks for it gets the
	// revision up to which it is complete. Default 10 minutes, as in etcd.
	ProgressInterval time.Duration
}

func (o *Options) ensureDefaults() {
	o.Quota = cmp.Or(o.Quota, 2<<30)
	o.MaxClientConnections = cmp.Or(o.MaxClientConnections, 2_500)
	o.MaxClientStreams = cmp.Or(o.MaxClientStreams, 50_000)
	o.MaxClientWatches = cmp.Or(o.MaxClientWatches, 50_000)
	o.MaxClientBytes = cmp.Or(o.MaxClientBytes, 256<<20)
	o.ProgressInterval = cmp.Or(o.ProgressInterval, 10*time.Minute)
}

// Kind declares the key-value store with this interface to a program.
func Kind(o Options) view.AppKind {
	o.ensureDefaults()
	return view.AppKind{
		Name: kv.App, Rules: kv.Rules, Format: kv.Format, ValidateParams: kv.ValidateParams, Describe: kv.Describe, Listen: o.Listen, Metrics: etcdMetrics,
		Open: func(site view.AppEnv) (view.App, error) {
			if _, err := o.tlsConfig(); err != nil {
				return nil, err
			}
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
	opts Options
	site view.AppEnv
}

// Serve implements view.Listener.
func (a app) Serve(ctx context.Context, l net.Listener, p *view.Player) error {
	return newServer(a, p, l).serve(ctx)
}
