package ledgercli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/apps"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger"
	"ledgerd/ledger/dev"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/ethrpc"
	"ledgerd/node/ethrpc/transcript"
	"ledgerd/node/home"
	"ledgerd/rpc/listen"
)

// defaultDevHTTP is where wallets look for a local node.
const defaultDevHTTP = "127.0.0.1:8545"

// devFlags are the flags of `ledgerd dev`. Their names are Anvil's where Anvil has the same.
type devFlags struct {
	chain      devChainFlags
	mining     devMiningFlags
	fork       devForkFlags
	state      devStateFlags
	transcript transcript.Options
	datadir    string
	host       string
	port       uint16
	ipc        string
	history    string
	configOut  string
	threads    uint16
	artifacts  []string

	silent, noCORS, anySize bool
}

func (c commands) dev() *cobra.Command {
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run one node with funded accounts, for development",
		Long: `Runs one node with accounts of 10,000 ether each. It prints their keys and signs for them (eth_sendTransaction).
HTTP, websocket, /metrics, /healthz and /readyz are on one port. The key-value store, for clients of etcd, has another,
and so has SQL: the database ledger shows the chain, and the database postgres is real PostgreSQL, if that is installed.
Topics have a port for clients of Kafka, and one for HTTP. --zookeeper adds a port for clients of ZooKeeper.
The notary gives receipts for documents. It gives none for transactions here, because this chain can take blocks back.

The node answers Hardhat as Hardhat Network does, and every other client as Anvil does. --manner chooses one of the two
for all clients. Anvil's other flags and aliases are accepted too, or refused with the reason.

Without --datadir, the chain is gone when the node stops. With --datadir, the first start makes the directory with a
config.toml and a genesis.json, and later starts use them. So it keeps the applications of that first start.
Everything acknowledged is durable.

When the node is ready, it prints one line on stdout:
ready http=http://127.0.0.1:8545 ws=ws://127.0.0.1:8545 kv=http://127.0.0.1:2379 sql=postgres://127.0.0.1:5432/ledger kafka=127.0.0.1:9092 apps=http://127.0.0.1:8550
After that it prints each transaction with its call, the output of console.log, and the reason if it failed.
--artifacts adds the names of your contracts and functions.
The keys are public: never use them on a chain that matters.`,
		Example: `  ledgerd dev
  ledgerd dev --manner hardhat
  ledgerd dev --consortium
  ledgerd dev --port 8546 --block-time 1s --accounts 20
  ledgerd dev --datadir ./chain --http 127.0.0.1:0 --chain-id 31337
  ledgerd dev --artifacts out
  ledgerd dev --fork-url https://rpc.example.org --fork-block-number 23000000
  ledgerd dev --cors http://localhost:5173 --log-format json 2> dev.log`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.runDev(cmd, &f)
		},
	}
	flags := cmd.Flags()
	optional := &optionalValues{flags, make(map[int]*string)}
	cmd.Args = func(_ *cobra.Command, args []string) error { return optional.take(args) }
	registerForeign(flags)
	f.chain.register(flags, optional)
	f.mining.register(flags)
	f.fork.register(flags)
	f.state.register(flags)
	flags.StringVar(&f.datadir, "datadir", "", "`DIR` of the chain; without it, the chain is temporary")
	flags.String("http", defaultDevHTTP, "address for HTTP and websocket; port 0 picks a free one")
	flags.StringVar(&f.host, "host", "", "host of --http")
	flags.Uint16VarP(&f.port, "port", "p", 0, "port of --http")
	for name, port := range c.Program.Ports() {
		if slices.Contains(c.devApps, name) {
			flags.String(port.Name, port.Address, "address for clients of the application "+name+"; a free port if the default is taken; \"\": none")
		} else {
			flags.String(port.Name, "", "adds the application "+name+", with an address for its clients, such as "+port.Address)
		}
	}
	flags.String("apps-http", cli.DefaultAppsAddress, "address for the applications' own HTTP interfaces, such as /topics/; a free port if the default is taken; \"\": none")
	optional.add(&f.ipc, "ipc", "/tmp/anvil.ipc", "also serve JSON-RPC on a Unix socket at `PATH`")
	optional.add(&f.history, "prune-history", "128", "keep only the states of the newest `N` blocks, at least 128")
	flags.BoolVarP(&f.silent, "silent", "q", false, "print only the ready line on stdout")
	flags.BoolVar(&f.transcript.NoConsole, "disable-console-log", false, "do not print the output of console.log")
	flags.BoolVar(&f.transcript.Calls, "print-traces", false, "also print the calls between contracts in each transaction")
	flags.StringVar(&f.configOut, "config-out", "", "write the accounts and their keys to `FILE`, in JSON")
	flags.Uint16VarP(&f.threads, "threads", "j", 0, "number of cores to use; 0: all")
	flags.BoolVar(&f.noCORS, "no-cors", false, "let no web page of another origin call the node")
	flags.BoolVar(&f.anySize, "no-request-size-limit", false, "take requests of up to 128 MiB")
	flags.StringSlice("cors", []string{"*"}, "origins of web pages that may call the node")
	flags.StringSlice("hosts", []string{"localhost"}, "names that a request's Host header may have, besides IP addresses")
	flags.StringSliceVar(&f.artifacts, "artifacts", nil, "`DIR` with the output of a compiler, such as out or artifacts, to name the contracts of the chain")
	flags.String("log-format", "text", "text or json")
	flags.String("log-level", "info", "debug, info, warn or error")
	return cmd
}

// runDev makes the chain if it does not exist, prints the accounts and serves the chain.
func (c commands) runDev(cmd *cobra.Command, f *devFlags) error {
	flags, h := cmd.Flags(), home.Home(f.datadir)
	if flags.Changed("datadir") && h == "" {
		return cli.Usagef("--datadir is empty; omit it for a temporary chain")
	}
	if err := errors.Join(checkForeign(flags, c.Stderr), f.useHostAndPort(flags), f.state.check(f.datadir), f.mining.check()); err != nil {
		return err
	}
	if err := f.chain.check(flags, f.mining.want.Manner); err != nil {
		return err
	}
	if err := f.fork.check(cmd.Context(), flags, h, &f.chain); err != nil {
		return err
	}
	f.chain.apps = slices.Clone(c.devApps)
	for name, port := range c.Program.Ports() {
		if flags.Lookup(port.Name).Value.String() != "" {
			f.chain.apps = append(f.chain.apps, name)
		}
	}
	f.chain.apps = slices.DeleteFunc(f.chain.apps, func(name string) bool { // the port of a service
		return !slices.ContainsFunc(c.Program.Apps, func(k apps.Kind) bool { return k.Name == name })
	})
	if h == "" && f.chain.needsHome(c.Program.Catalog()) {
		dir, err := os.MkdirTemp("", "ledgerd-dev-")
		if err != nil {
			return fmt.Errorf("%w a temporary directory: %w", home.ErrCannotCreate, err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
		f.datadir, h = dir, home.Home(dir)
	}
	chain, err := f.chain.open(cmd.Context(), c, flags, h)
	if err != nil {
		return err
	}
	settings, err := c.devSettings(flags, h, f.chain.consortium)
	if err != nil {
		return err
	}
	if err := f.adjust(settings); err != nil {
		return err
	}
	if f.configOut != "" {
		if err := chain.writeConfig(f.configOut); err != nil {
			return fmt.Errorf("--config-out: %w", err)
		}
	}
	return c.serveDev(cmd.Context(), f, chain, settings)
}

// adjust changes the node's settings for the flags that are not settings themselves.
func (f *devFlags) adjust(settings *config.Config) error {
	runtime.GOMAXPROCS(int(f.threads)) // 0 changes nothing
	store := settings.Settings(ledger.App).(*ledger.Options)
	store.Develop = dev.With(f.fork.upstream)
	if f.history != "" {
		blocks, err := strconv.ParseUint(f.history, 10, 32)
		if err != nil {
			return cli.Usagef("--prune-history %q: want a number of blocks", f.history)
		}
		store.StateHistory = max(blocks, 1)
	}
	if f.noCORS {
		settings.RPC.CORS = nil
	}
	if f.anySize {
		settings.RPC.Server.MaxBodyBytes = 128 << 20
	}
	eth := ethrpc.Settings(settings)
	eth.Dev, eth.Artifacts, eth.TranscriptOptions = f.mining.options(), f.artifacts, f.transcript
	return nil
}

// serveDev prints the accounts, and serves the chain until ctx ends.
func (c commands) serveDev(ctx context.Context, f *devFlags, chain *devChain, settings *config.Config) error {
	eth, opened := ethrpc.Settings(settings), func() {}
	eth.KeyStore, eth.Dev.AnvilAccounts = signer(chain.accounts), len(chain.shown())
	if !f.silent {
		eth.Transcript, opened = c.Stdout, func() { chain.print(c.Stdout) }
	}
	var background sync.WaitGroup
	running, cancel := context.WithCancel(ctx)
	stop := func() { cancel(); background.Wait() }
	defer stop()
	return c.Serve(ctx, node.Options{
		Config: settings, Genesis: chain.file, Home: home.Home(f.datadir), OnePort: true,
		Prepare: func(ctx context.Context, n *node.Node) error {
			l, logger := dev.Of(ethrpc.Of(n).Ledger), n.Options().Logger
			if l == nil {
				return fmt.Errorf("%w: its genesis lacks ledger.cheats; use another --datadir", cli.ErrOtherChain)
			}
			if public, _ := listen.Reachable(settings.RPC.Listen); public {
				logger.Warn("other machines can reach this address, and the keys of this chain are public", "listen", settings.RPC.Listen)
			}
			for _, start := range []func(context.Context, *dev.Chain) error{f.fork.start, f.chain.start, f.state.loadInto, f.mining.start} {
				if err := start(ctx, l); err != nil {
					return err
				}
			}
			f.state.loaded = true
			if !f.silent {
				f.fork.print(c.Stdout)
			}
			if f.state.seconds > 0 {
				background.Go(func() { f.state.dumpOften(running, l, logger) })
			}
			if f.ipc == "" {
				return nil
			}
			socket, err := listenIPC(ctx, f.ipc)
			if err == nil {
				background.Go(func() { serveIPC(running, socket, "ws"+strings.TrimPrefix(n.URL("rpc"), "http"), logger) })
			}
			return err
		},
		Finish: func(ctx context.Context, n *node.Node) error {
			stop()
			return f.state.dumpFrom(ctx, dev.Of(ethrpc.Of(n).Ledger))
		},
	}, opened)
}

// devConfig returns the defaults of `dev`.
func (c commands) devConfig(consortium bool) *config.Config {
	settings := c.Program.Config()
	settings.Node.Name = "dev"
	for name, port := range c.Program.Ports() {
		if slices.Contains(c.devApps, name) {
			settings.Develop(name, port.Address)
		}
	}
	settings.RPC.CORS = []string{"*"} // for pages of a development server, which get only the chain
	settings.Apps.Listen, settings.Apps.Expose = cli.DefaultAppsAddress, []string{"*"}
	eth := ethrpc.Settings(settings)
	eth.AllowUnprotected, eth.JSTracers = !consortium, true
	eth.CallTimeout = time.Minute // the state of a fork may come from afar
	return settings
}

// devSettings returns the settings in the data directory, or the defaults. Flags override them, and
// an error names the flag.
func (c commands) devSettings(flags *pflag.FlagSet, h home.Home, consortium bool) (*config.Config, error) {
	settings := c.devConfig(consortium)
	if h != "" {
		stored, err := c.LoadHome(h)
		if err != nil {
			return nil, err
		}
		settings = stored.Config
	}
	names := map[string]string{"rpc.listen": "http", "rpc.cors": "cors", "rpc.hosts": "hosts", "log.format": "log-format", "log.level": "log-level"}
	for name, port := range c.Program.Ports() {
		names[name+".listen"], settings.Port(name).AnyPort = port.Name, !flags.Changed(port.Name)
	}
	names["apps.listen"], settings.Apps.AnyPort = "apps-http", !flags.Changed("apps-http")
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
