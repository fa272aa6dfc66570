package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/rpc/listen"
)

// Where wallets and clients of etcd and of PostgreSQL look for a local node.
const (
	defaultDevHTTP = "127.0.0.1:8545"
	defaultDevKV   = "127.0.0.1:2379"
	defaultDevSQL  = "127.0.0.1:5432"
)

// devFlags are the flags of `ledgerd dev`. Their names are Anvil's where Anvil has the same.
type devFlags struct {
	chain     devChainFlags
	fork      devForkFlags
	state     devStateFlags
	datadir   string
	http      string
	host      string
	port      uint16
	kv        string
	sql       string
	silent    bool
	cors      []string
	hosts     []string
	artifacts []string
	logFormat string
	logLevel  string
}

func (c console) dev() *cobra.Command {
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run one node with funded accounts, for development",
		Long: `Runs one node with ten accounts of 10,000 ether each. It prints their keys and signs for them (eth_sendTransaction).
HTTP, websocket, /metrics, /healthz and /readyz are on one port. The key-value store, for clients of etcd, has another,
and so has SQL, for clients of PostgreSQL. --zookeeper adds one for clients of ZooKeeper.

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
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.runDev(cmd, f)
		},
	}
	flags := cmd.Flags()
	f.chain.register(flags)
	f.fork.register(flags)
	f.state.register(flags)
	flags.StringVar(&f.datadir, "datadir", "", "`DIR` of the chain; without it, the chain is temporary")
	flags.StringVar(&f.http, "http", defaultDevHTTP, "address for HTTP and websocket; port 0 picks a free one")
	flags.StringVar(&f.host, "host", "", "host of --http")
	flags.Uint16VarP(&f.port, "port", "p", 0, "port of --http")
	flags.StringVar(&f.kv, "kv", defaultDevKV, "address for clients of etcd; a free port if the default is taken; \"\": none")
	flags.StringVar(&f.sql, "sql", defaultDevSQL, "address for clients of PostgreSQL; a free port if the default is taken; \"\": none")
	flags.BoolVar(&f.silent, "silent", false, "print only the ready line on stdout")
	flags.StringSliceVar(&f.cors, "cors", []string{"*"}, "origins of web pages that may call the node")
	flags.StringSliceVar(&f.hosts, "hosts", []string{"localhost"}, "names that a request's Host header may have, besides IP addresses")
	flags.StringSliceVar(&f.artifacts, "artifacts", nil, "`DIR` with the output of a compiler, such as out or artifacts, to name the contracts of the chain")
	flags.StringVar(&f.logFormat, "log-format", "text", "text or json")
	flags.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	return cmd
}

// runDev makes the chain if it does not exist, prints the accounts and serves the chain.
func (c console) runDev(cmd *cobra.Command, f devFlags) error {
	if cmd.Flags().Changed("datadir") && f.datadir == "" {
		return usagef("--datadir is empty; omit it for a temporary chain")
	}
	if err := errors.Join(f.useHostAndPort(cmd.Flags()), f.state.check(f.datadir)); err != nil {
		return err
	}
	if err := f.fork.check(cmd.Context(), cmd.Flags(), home.Home(f.datadir), &f.chain); err != nil {
		return err
	}
	chain, err := f.chain.open(cmd.Flags(), home.Home(f.datadir))
	if err != nil {
		return err
	}
	settings, err := f.settings(cmd, home.Home(f.datadir), c.getenv)
	if err != nil {
		return err
	}
	logger, err := newLogger(c.stderr, settings.Log.Format, settings.Log.Level)
	if err != nil {
		return err
	}
	f.warn(logger, settings)
	options := node.Options{
		Config:    settings,
		Genesis:   chain.genesis,
		Home:      home.Home(f.datadir),
		Keys:      signer(chain.accounts),
		Artifacts: f.artifacts,
		OnePort:   true,
		ForkURL:   f.fork.url,
		Prepare: func(ctx context.Context, l *ledger.Ledger) error {
			if err := f.fork.start(ctx, l); err != nil {
				return err
			}
			if !f.silent {
				f.fork.print(c.stdout)
			}
			return f.state.loadInto(ctx, l)
		},
		Finish: f.state.dumpFrom,
	}
	for _, app := range []string{"kv", "sql"} {
		if !cmd.Flags().Changed(app) {
			options.AnyPort = append(options.AnyPort, app)
		}
	}
	if f.silent {
		return c.serve(cmd.Context(), logger, options, func() {})
	}
	options.Transcript = c.stdout
	return c.serve(cmd.Context(), logger, options, func() { chain.print(c.stdout) })
}

// useHostAndPort puts --host and --port into --http.
func (f *devFlags) useHostAndPort(flags *pflag.FlagSet) error {
	if !flags.Changed("host") && !flags.Changed("port") {
		return nil
	}
	if flags.Changed("http") {
		return usagef("--http has a host and a port; omit --host and --port")
	}
	host, port, _ := net.SplitHostPort(defaultDevHTTP)
	if flags.Changed("host") {
		host = f.host
	}
	if flags.Changed("port") {
		port = strconv.Itoa(int(f.port))
	}
	f.http = net.JoinHostPort(host, port)
	return nil
}

// devConfig returns the defaults of `dev`. Flags and the config.toml in the data directory override
// them.
func devConfig() *config.Config {
	c := config.Default()
	c.Node.Name = "dev"
	c.KV.Listen = defaultDevKV
	c.SQL.Listen, c.SQL.TrustLocal = defaultDevSQL, true
	c.RPC.CORS = []string{"*"} // for pages of a development server; the chain has nothing to protect
	c.RPC.AllowUnprotected, c.RPC.JSTracers = true, true
	c.RPC.CallTimeout = time.Minute // the state of a fork may come from afar
	return c
}

// settings returns the settings in the data directory, or the defaults. Flags override them.
func (f devFlags) settings(cmd *cobra.Command, h home.Home, getenv func(string) string) (*config.Config, error) {
	c := devConfig()
	if h != "" {
		var err error
		if c, err = config.Load(h.Config(), getenv); err != nil {
			return nil, err
		}
	}
	changed := func(name string) bool {
		f := cmd.Flags()
		return f.Changed(name) || name == "http" && (f.Changed("host") || f.Changed("port"))
	}
	flags := map[string]string{} // key of the configuration -> flag that has set it
	for _, flag := range []struct {
		name, key string
		set       func()
	}{
		{"http", "rpc.listen", func() { c.RPC.Listen = f.http }},
		{"kv", "kv.listen", func() { c.KV.Listen = f.kv }},
		{"sql", "sql.listen", func() { c.SQL.Listen = f.sql }},
		{"zookeeper", "zookeeper.listen", func() { c.ZooKeeper.Listen = f.chain.zookeeper }},
		{"cors", "rpc.cors", func() { c.RPC.CORS = f.cors }},
		{"hosts", "rpc.hosts", func() { c.RPC.Hosts = f.hosts }},
		{"log-format", "log.format", func() { c.Log.Format = f.logFormat }},
		{"log-level", "log.level", func() { c.Log.Level = f.logLevel }},
	} {
		if changed(flag.name) {
			flag.set()
			flags[flag.key] = "--" + flag.name
		}
	}
	c.Metrics.Listen = "" // one port
	return c, validateDev(c, flags)
}

// validateDev is Config.Validate, but errors name the flag that has set a key. It allows a public
// address in --http, because containers need it and the keys of the chain are public anyway.
func validateDev(c *config.Config, flags map[string]string) error {
	checked := *c
	if public, err := listen.Reachable(c.RPC.Listen); err == nil && public && flags["rpc.listen"] != "" {
		checked.RPC.Listen = "127.0.0.1:0"
	}
	problems, ok := checked.Validate().(interface{ Unwrap() []error })
	if !ok {
		return nil
	}
	var errs []error
	for _, err := range problems.Unwrap() {
		var problem *config.Error
		if errors.As(err, &problem) && flags[problem.Key] != "" {
			err = &config.Error{Key: flags[problem.Key], Reason: problem.Reason}
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// warn logs settings that may be a mistake.
func (f devFlags) warn(logger *slog.Logger, c *config.Config) {
	if public, _ := listen.Reachable(c.RPC.Listen); public {
		logger.Warn("other machines can reach this address, and the keys of this chain are public", "listen", c.RPC.Listen)
	}
}
