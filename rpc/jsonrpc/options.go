package jsonrpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps/kit/access"
)

// Options select what a Server serves, and its limits. Zero means the default. The tagged fields
// are settings of the section [rpc].
type Options struct {
	// Namespaces selects among the namespaces in its doc tag. Other namespaces are always served.
	// Nil: all.
	Namespaces  []string      `setting:"namespaces" doc:"Groups of methods to serve: admin, debug, erigon, eth, ledger, log, net, notary, ots, trace, txpool, web3."`
	SessionTime time.Duration `setting:"session" range:"1m..2160h" doc:"Time after which a browser must show its token again."`

	MaxBodyBytes           int `setting:"max_body,bytes" range:"1KiB..128MiB" doc:"Largest request, HTTP or websocket."`
	MaxResponseBytes       int `setting:"max_response,bytes" range:"64KiB..4GiB" doc:"Largest answer to one call."`
	MaxBatchItems          int `setting:"max_batch_calls" range:"1..10000" doc:"Calls in one batch request."`
	MaxBatchBytes          int `setting:"max_batch_response,bytes" range:"1KiB..1GiB" doc:"Largest answer to a batch request."`
	MaxSubscriptions       int `setting:"max_subscriptions" range:"1..10000" doc:"Subscriptions on one connection."`
	MaxClientSubscriptions int `setting:"max_client_subscriptions" range:"1..1000000" doc:"Subscriptions of one client (IP address), except from this machine."`
	MaxHeavy               int `setting:"max_heavy" range:"0..10000" doc:"Heavy requests that run at the same time: executions, simulations, proofs, traces and searches. 0 for two per processor."`
	MaxHeavyQueue          int `setting:"max_heavy_queue" range:"1..1000000" doc:"Heavy requests that may wait."`
	MaxClientHeavy         int `setting:"max_client_heavy" range:"1..1000000" doc:"Heavy requests of one client (IP address) that may wait."`

	MaxConnections  int           // the port's limit. Twice as many HTTP requests may run, and at least 4096
	MaxSubscribers  int           // subscriptions of all websockets. Default 10,000
	ReadTimeout     time.Duration // for a whole HTTP request. Default 10 s
	WriteTimeout    time.Duration // until the end of its answer; see ExtendTimeout. Default 90 s
	IdleTimeout     time.Duration // between requests of one connection. Default 2 min
	ShutdownTimeout time.Duration // for requests in progress when Serve ends. Default 3 s

	// Gate logs the clients in. Nil: the gate of a public port in an open network.
	Gate *access.Gate
	// Ready returns the reason why the node should get no traffic now, which /readyz answers with
	// 503. app is the NAME of /readyz/NAME, or "". Nil: the node is always ready.
	Ready      func(ctx context.Context, app string) error
	Logger     *slog.Logger          // nil discards
	Registerer prometheus.Registerer // nil: no metrics
}

// optionalNamespaces are the namespaces that Options.Namespaces may name.
var optionalNamespaces = []string{"admin", "debug", "erigon", "eth", "ledger", "log", "net", "notary", "ots", "trace", "txpool", "web3"}

// DefaultOptions returns the defaults of the settings.
func DefaultOptions() Options {
	o := Options{Namespaces: []string{"eth", "net", "web3", "log", "ledger", "txpool", "debug", "trace", "ots", "erigon", "notary"}}
	o.defaultSettings()
	return o
}

func (o *Options) defaultSettings() {
	o.SessionTime = cmp.Or(o.SessionTime, 12*time.Hour)
	o.MaxBodyBytes = cmp.Or(o.MaxBodyBytes, 5<<20)
	o.MaxResponseBytes = cmp.Or(o.MaxResponseBytes, 80<<20)
	o.MaxBatchItems = cmp.Or(o.MaxBatchItems, 1000)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 25<<20)
	o.MaxSubscriptions = cmp.Or(o.MaxSubscriptions, 100)
	o.MaxClientSubscriptions = cmp.Or(o.MaxClientSubscriptions, 1000)
	o.MaxHeavyQueue = cmp.Or(o.MaxHeavyQueue, 4096)
	o.MaxClientHeavy = cmp.Or(o.MaxClientHeavy, 1024)
}

// CheckSettings calls bad for each problem that the tags cannot express.
func (o *Options) CheckSettings(bad func(key, format string, args ...any)) {
	if o.Namespaces != nil && len(o.Namespaces) == 0 {
		bad("namespaces", "is empty; the node would serve no methods")
	}
	for i, ns := range o.Namespaces {
		switch {
		case slices.Contains([]string{"anvil", "evm", "hardhat"}, ns):
			bad("namespaces", "%q changes the chain at will, which only a chain of `ledgerd dev` allows; there it is always served", ns)
		case !slices.Contains(optionalNamespaces, ns):
			bad("namespaces", "unknown namespace %q; want %s", ns, strings.Join(optionalNamespaces, ", "))
		case slices.Contains(o.Namespaces[:i], ns):
			bad("namespaces", "%q is listed twice", ns)
		}
	}
}

// ensureDefaults replaces zero values by the defaults.
func (o *Options) ensureDefaults() {
	o.defaultSettings()
	o.MaxHeavy = cmp.Or(o.MaxHeavy, 2*runtime.GOMAXPROCS(0))
	o.MaxSubscribers = cmp.Or(o.MaxSubscribers, 10_000)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 10*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 90*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 2*time.Minute)
	o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, 3*time.Second)
	if o.Gate == nil {
		o.Gate = access.NewGuard(access.Options{}).Gate(access.GateOptions{Public: true})
	}
	if o.Ready == nil {
		o.Ready = func(context.Context, string) error { return nil }
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

// validate reports all problems.
func (o *Options) validate() error {
	var errs []error
	o.CheckSettings(func(key, format string, args ...any) { errs = append(errs, fmt.Errorf(key+": "+format, args...)) })
	if min(o.MaxBodyBytes, o.MaxResponseBytes, o.MaxBatchItems, o.MaxBatchBytes, o.MaxSubscriptions, o.MaxClientSubscriptions,
		o.MaxSubscribers, o.MaxHeavy, o.MaxHeavyQueue, o.MaxClientHeavy) < 0 {
		errs = append(errs, errors.New("a limit is negative"))
	}
	return errors.Join(errs...)
}
