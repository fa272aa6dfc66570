package ledgercli

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/ethrpc"
	"ledgerd/node/home"
	"ledgerd/rpc/listen"
)

// defaultDevHTTP is where wallets look for a local node.
const defaultDevHTTP = "127.0.0.1:8545"

// devFlags are the flags of `ledgerd dev`. Their names are Anvil's where Anvil has the same.
type devFlags struct {
	chain     devChainFlags
	fork      devForkFlags
	state     devStateFlags
	datadir   string
	host      string
	port      uint16
	silent    bool
	artifacts []string
}

func (c commands) dev() *cobra.Command {
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run one node with funded accounts, for development",
		Long: `Runs one node with ten accounts of 10,000 ether each. It prints their keys and signs for them (eth_sendTransaction).
HTTP, websocket, /metrics, /healthz and /readyz are on one port. The key-value store, for clients of etcd, has another,
and so has SQL: the database ledger shows the chain, and the database postgres is real PostgreSQL, if that is installed.
--zookeeper adds a port for clients of ZooKeeper.

Without --datadir, the chain is gone when the node stops. With --datadir, the first start makes the folder with a
config.toml and a genesis.json, and later starts use them. Everything acknowledged is durable.

When the node is ready, it prints one line on stdout:
ready http=http://127.0.0.1:8545 ws=ws://127.0.0.1:8545 kv=http://127.0.0.1:2379 sql=postgres://127.0.0.1:5432/ledger
After that it prints each transaction with its call, the output of console.log, and the reason if it failed.
--artifacts adds the names of your contracts and functions.
The keys are public: never use them on a chain that matters.`,
		Example: `  ledgerd dev
  ledgerd dev --port 8546 --block-time 1s --accounts 20
  ledgerd dev --datadir ./chain --http 127.0.0.1:0 --chain-id 31337
  ledgerd dev --artifacts out
  ledgerd dev --fork-url https://rpc.example.org --fork-block-number 23000000
  ledgerd dev --cors http://localhost:5173 --log-format json 2> dev.log`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.runDev(cmd, f)
		},
	}
	flags := cmd.Flags()
	f.chain.register(flags)
	f.fork.register(flags)
	f.state.register(flags)
	flags.StringVar(&f.datadir, "datadir", "", "`DIR` of the chain; without it, the chain is temporary")
	flags.String("http", defaultDevHTTP, "address for HTTP and websocket; port 0 picks a free one")
	flags.StringVar(&f.host, "host", "", "host of --http")
	flags.Uint16VarP(&f.port, "port", "p", 0, "port of --http")
	for name, port := range c.Program.Ports() {
		if slices.Contains(c.devApps, name) {
			flags.String(name, port.Address, "address for clients of the application "+name+"; a free port if the default is taken; \"\": none")
		} else {
			flags.String(name, "", "adds the application "+name+", with an address for its clients, such as "+port.Address)
		}
	}
	flags.BoolVar(&f.silent, "silent", false, "print only the ready line on stdout")
	flags.StringSlice("cors", []string{"*"}, "origins of web pages that may call the node")
	flags.StringSlice("hosts", []string{"localhost"}, "names that a request's Host header may have, besides IP addresses")
	flags.StringSliceVar(&f.artifacts, "artifacts", nil, "`DIR` with the output of a compiler, such as out or artifacts, to name the contracts of the chain")
	flags.String("log-format", "text", "text or json")
	flags.String("log-level", "info", "debug, info, warn or error")
	return cmd
}

// runDev makes the chain if it does not exist, prints the accounts and serves the chain.
func (c commands) runDev(cmd *cobra.Command, f devFlags) error {
	flags, h := cmd.Flags(), home.Home(f.datadir)
	if flags.Changed("datadir") && h == "" {
		return cli.Usagef("--datadir is empty; omit it for a temporary chain")
	}
	if err := errors.Join(f.useHostAndPort(flags), f.state.check(f.datadir)); err != nil {
		return err
	}
	if err := f.fork.check(cmd.Context(), flags, h, &f.chain); err != nil {
		return err
	}
	f.chain.apps = slices.Clone(c.devApps)
	for name := range c.Program.Ports() {
		if flags.Lookup(name).Value.String() != "" {
			f.chain.apps = append(f.chain.apps, name)
		}
	}
	f.chain.apps = slices.DeleteFunc(f.chain.apps, func(name string) bool { // the port of a service
		return !slices.ContainsFunc(c.Program.Apps, func(k view.AppKind) bool { return k.Name == name })
	})
	chain, err := f.chain.open(c, flags, h)
	if err != nil {
		return err
	}
	settings, err := c.devSettings(flags, h)
	if err != nil {
		return err
	}
	settings.Settings(ledger.App).(*ledger.Options).ForkURL = f.fork.url
	eth := ethrpc.Settings(settings)
	eth.KeyStore, eth.Artifacts = signer(chain.accounts), f.artifacts
	opened := func() {}
	if !f.silent {
		eth.Transcript, opened = c.Stdout, func() { chain.print(c.Stdout) }
	}
	return c.Serve(cmd.Context(), node.Options{
		Config: settings, Genesis: chain.file, Home: h, OnePort: true,
		Prepare: func(ctx context.Context, n *node.Node) error {
			if public, _ := listen.Reachable(settings.RPC.Listen); public {
				n.Options().Logger.Warn("other machines can reach this address, and the keys of this chain are public", "listen", settings.RPC.Listen)
			}
			if err := f.fork.start(ctx, ethrpc.Of(n).Ledger); err != nil {
				return err
			}
			if !f.silent {
				f.fork.print(c.Stdout)
			}
			return f.state.loadInto(ctx, ethrpc.Of(n).Ledger)
		},
		Finish: func(ctx context.Context, n *node.Node) error { return f.state.dumpFrom(ctx, ethrpc.Of(n).Ledger) },
	}, opened)
}

// devConfig returns the defaults of `dev`.
func (c commands) devConfig() *config.Config {
	settings := c.Program.Config()
	settings.Node.Name = "dev"
	for name, port := range c.Program.Ports() {
		if slices.Contains(c.devApps, name) {
			settings.Develop(name, port.Address)
		}
	}
	settings.RPC.CORS = []string{"*"} // for pages of a development server; the chain has nothing to protect
	settings.Apps.Expose = []string{"*"}
	eth := ethrpc.Settings(settings)
	eth.AllowUnprotected, eth.JSTracers = true, true
	eth.CallTimeout = time.Minute // the state of a fork may come from afar
	return settings
}

// devSettings returns the settings in the data directory, or the defaults. Flags override them, and
// an error names the flag.
func (c commands) devSettings(flags *pflag.FlagSet, h home.Home) (*config.Config, error) {
	settings := c.devConfig()
	if h != "" {
		stored, err := c.LoadHome(h)
		if err != nil {
			return nil, err
		}
		settings = stored.Config
	}
	names := map[string]string{"rpc.listen": "http", "rpc.cors": "cors", "rpc.hosts": "hosts", "log.format": "log-format", "log.level": "log-level"}
	for name := range c.Program.Ports() {
		names[name+".listen"], settings.Port(name).AnyPort = name, !flags.Changed(name)
	}
	var errs []error
	for key, name := range names {
		if flags.Changed(name) {
			text := flags.Lookup(name).Value.String()
			if list, ok := flags.Lookup(name).Value.(pflag.SliceValue); ok {
				text = strings.Join(list.GetSlice(), ",")
			}
			errs = append(errs, settings.Set(key, text))
		}
	}
	// Containers need a public address in --http, and the keys of the chain are public anyway.
	settings.RPC.Public = settings.RPC.Public || flags.Changed("http")
	settings.Metrics.Listen = "" // one port
	if problems, ok := settings.Validate().(interface{ Unwrap() []error }); ok {
		for _, err := range problems.Unwrap() {
			if problem, ok := errors.AsType[*config.Error](err); ok && flags.Changed(names[problem.Key]) {
				problem.Key = "--" + names[problem.Key]
			}
			errs = append(errs, err)
		}
	}
	return settings, errors.Join(errs...)
}

// useHostAndPort puts --host and --port into --http.
func (f *devFlags) useHostAndPort(flags *pflag.FlagSet) error {
	if !flags.Changed("host") && !flags.Changed("port") {
		return nil
	}
	if flags.Changed("http") {
		return cli.Usagef("--http has a host and a port; omit --host and --port")
	}
	host, port, _ := net.SplitHostPort(defaultDevHTTP)
	if flags.Changed("host") {
		host = f.host
	}
	if flags.Changed("port") {
		port = strconv.Itoa(int(f.port))
	}
	return flags.Set("http", net.JoinHostPort(host, port))
}
