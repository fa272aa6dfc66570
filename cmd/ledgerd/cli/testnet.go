package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/node/home"
	"ledgerd/testnet"
	"ledgerd/testnet/launch"
)

func (c Console) testnet() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "testnet",
		Short: "Make and run a whole network on this machine",
		Example: `  ledgerd testnet up --nodes 4 --engine raft               # a temporary network
  ledgerd testnet init --dir ./net --nodes 4 --engine raft # make a network that stays on disk ...
  ledgerd testnet up --dir ./net                           # ... and run it`,
	}, c.testnetInit(), c.testnetUp())
}

// testnetFlags are the flags that describe a network.
type testnetFlags struct {
	dir      string
	file     string
	manifest testnet.Manifest // what the flags say
	params   []string
	json     bool
}

// shape has the flags that describe a new network, and the part of the manifest that each one sets.
var shape = map[string]func(m, flags *testnet.Manifest){
	"nodes":         func(m, flags *testnet.Manifest) { m.Nodes = flags.Nodes },
	"observers":     func(m, flags *testnet.Manifest) { m.Observers = flags.Observers },
	"servers":       func(m, flags *testnet.Manifest) { m.Servers = flags.Servers },
	"spare-servers": func(m, flags *testnet.Manifest) { m.SpareServers = flags.SpareServers },
	"engine":        func(m, flags *testnet.Manifest) { m.Engine = flags.Engine },
	"zones":         func(m, flags *testnet.Manifest) { m.Zones = flags.Zones },
	"param":         func(m, flags *testnet.Manifest) { m.Params = overlay(m.Params, flags.Params) },
	"chain":         func(m, flags *testnet.Manifest) { m.Chain = flags.Chain },
	"chain-id":      func(m, flags *testnet.Manifest) { m.ChainID = flags.ChainID },
	"base-port":     func(m, flags *testnet.Manifest) { m.BasePort = flags.BasePort },
	"accounts":      func(m, flags *testnet.Manifest) { m.Accounts = flags.Accounts },
	"apps":          func(m, flags *testnet.Manifest) { m.Apps = flags.Apps },
	"block-period":  func(m, flags *testnet.Manifest) { m.BlockPeriod = flags.BlockPeriod },
	"heartbeat":     func(m, flags *testnet.Manifest) { m.Heartbeat = flags.Heartbeat },
	"permissioned":  func(m, flags *testnet.Manifest) { m.Permissioned = flags.Permissioned },
}

// defaultManifest returns the network without flags. Without a chain, or without the default
// applications, it has all applications of the program.
func (c Console) defaultManifest() testnet.Manifest {
	m := testnet.Default()
	if m.Chain = c.chain() != nil; !m.Chain || !slices.Contains(c.optionalApps(), m.Apps[0]) {
		m.Apps = c.defaultApps()
	}
	return m
}

func (f *testnetFlags) add(c Console, cmd *cobra.Command) {
	d, flags := c.defaultManifest(), cmd.Flags()
	flags.StringVar(&f.file, "manifest", "", "`FILE` that describes the network; other flags override it")
	flags.IntVar(&f.manifest.Nodes, "nodes", d.Nodes, "number of members, which order the log")
	flags.IntVar(&f.manifest.Observers, "observers", d.Observers, "number of observers, which read the log, serve clients and can become members")
	flags.IntVar(&f.manifest.Servers, "servers", d.Servers, "number of log servers, which store copies of the log and run no applications")
	flags.IntVar(&f.manifest.SpareServers, "spare-servers", d.SpareServers, "number of log servers that run, and wait to be added")
	flags.StringVar(&f.manifest.Engine, "engine", d.Engine, "engine of the log's first segment: "+strings.Join(c.Program.Catalog().EngineNames(), ", "))
	flags.StringArrayVar(&f.params, "param", nil, ParamUsage)
	flags.StringSliceVar(&f.manifest.Zones, "zones", nil, "`NAMES` of zones, which the nodes get in turn, such as east,west")
	flags.IntVar(&f.manifest.BasePort, "base-port", d.BasePort, "HTTP and websocket port of node 0; node i uses the 10 ports from base-port + 10 i on")
	flags.StringSliceVar(&f.manifest.Apps, "apps", d.Apps, "applications, among "+strings.Join(c.optionalApps(), ", ")+"; \"\" for none")
	if !d.Chain {
		return
	}
	flags.BoolVar(&f.manifest.Chain, "chain", true, "the network has the ledger; =false leaves only --apps")
	flags.Uint64Var(&f.manifest.ChainID, "chain-id", d.ChainID, "chain id")
	flags.IntVar(&f.manifest.Accounts, "accounts", d.Accounts, "number of funded accounts")
	flags.DurationVar(&f.manifest.BlockPeriod, "block-period", d.BlockPeriod, "least time between two blocks, in whole seconds")
	flags.DurationVar(&f.manifest.Heartbeat, "heartbeat", d.Heartbeat, "make an empty block after this time without a block, in whole seconds; 0s: never")
	flags.BoolVar(&f.manifest.Permissioned, "permissioned", d.Permissioned, "only these accounts may send and deploy, and the first one administers; =false allows everybody")
}

// load returns the manifest of the file. Flags override it.
func (f *testnetFlags) load(c Console, cmd *cobra.Command) (testnet.Manifest, error) {
	m := c.defaultManifest()
	var err error
	if f.manifest.Params, err = Assignments("param", f.params); err != nil {
		return m, usageError{err}
	}
	if f.file != "" {
		if m, err = testnet.Load(f.file, m); err != nil {
			return m, usageError{err}
		}
	}
	for name, set := range shape {
		if cmd.Flags().Changed(name) {
			set(&m, &f.manifest)
		}
	}
	if err := m.Validate(); err != nil {
		return m, usageError{err}
	}
	if kind, err := c.Program.Catalog().Engine(m.Engine); err != nil {
		return m, usageError{err}
	} else if kind.SingleNode && m.Processes() > 1 {
		return m, Usagef("%d nodes on engine %s, which supports only 1", m.Processes(), m.Engine)
	} else if kind.Serve == nil && m.Servers > 0 {
		return m, Usagef("engine %s has no log servers; --spare-servers makes some for a later segment", m.Engine)
	}
	return m, nil
}

// shaped reports whether the command line describes a network.
func (f *testnetFlags) shaped(cmd *cobra.Command) bool {
	for name := range shape {
		if cmd.Flags().Changed(name) {
			return true
		}
	}
	return f.file != ""
}

// init makes the network.
func (f *testnetFlags) init(c Console, cmd *cobra.Command, dir string) (*launch.Network, error) {
	m, err := f.load(c, cmd)
	if err != nil {
		return nil, err
	}
	var chain launch.Chain
	if m.Chain && c.chain() == nil {
		return nil, Usagef("%s: this program has no chain; set chain = false", f.file)
	} else if m.Chain {
		chain = c.chain().Testnet
	}
	n, err := launch.Init(cmd.Context(), c.Program, chain, dir, m)
	if errors.Is(err, consensus.ErrInvalid) {
		return nil, usageError{err}
	}
	return n, err
}

func (c Console) testnetInit() *cobra.Command {
	var f testnetFlags
	cmd := &cobra.Command{
		Use:   "init --dir DIR",
		Short: "Make the files of a network: homes, genesis, keys, accounts",
		Long: `Makes the files of a network in DIR, which must be empty or not exist:

  node0, node1 …   the home of each node: first the members, then the observers
  server0 …        the home of each log server: first those of the genesis, then the spare ones
  admin.key        the administrator's key, which signs reconfigurations
  accounts.json    the keys of funded accounts: [{"address": …, "privateKey": …}]

A chain is permissioned: only these accounts may send and deploy, and the first one administers the permissions.
Observers order nothing. They read the log, serve RPC and forward transactions; ` + "`ledgerd log reconfigure --add`" + `
makes them members. ` + "`ledgerd log reconfigure --add-server \"$(cat DIR/serverI/card)\"`" + ` adds a spare log server.

Node i listens on 127.0.0.1: HTTP and websocket on base-port + 10 i, peers on + 1, CometBFT on + 2 and + 3, metrics on
+ 4, applications with an HTTP interface on + 5, and those with another protocol from + 6 on. The ports of the log
servers follow those of the last node.

Run one node with ` + "`ledgerd start --home DIR/nodeI`" + `, or all with ` + "`ledgerd testnet up --dir DIR`" + `.`,
		Example: `  ledgerd testnet init --dir ./net --nodes 4 --engine raft --base-port 18545
  ledgerd testnet init --dir ./net --nodes 3 --observers 2
  ledgerd testnet init --dir ./net --nodes 2 --servers 1 --engine paxos
  ledgerd testnet init --dir ./net --manifest testnet/raft4.toml --permissioned=false --json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.dir == "" {
				return Usagef("--dir is missing; see `%s --help`", cmd.CommandPath())
			}
			n, err := f.init(c, cmd, f.dir)
			if err != nil {
				return err
			}
			return c.Print(f.json, n, func(w io.Writer) { printNetwork(w, n) })
		},
	}
	cmd.Flags().StringVar(&f.dir, "dir", "", "`DIR` of the network (required)")
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.add(c, cmd)
	return cmd
}

func printNetwork(w io.Writer, n *launch.Network) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "engine\t%s\nnetwork id\t%v\nadministrator\t%s\n", n.Engine, n.NetworkID, n.AdminKey)
	if n.Accounts != "" {
		fmt.Fprintf(t, "chain id\t%d\naccounts\t%s\n", n.ChainID, n.Accounts)
	}
	for _, node := range n.Nodes {
		peer := cmp.Or(node.Peer, "-")
		if node.Observer {
			peer += "  observer"
		}
		fmt.Fprintf(t, "node%d\t%s\thttp %s\t", node.Index, node.Home, node.HTTP)
		for _, app := range slices.Sorted(maps.Keys(node.Ports)) {
			fmt.Fprintf(t, "%s %s\t", app, node.Ports[app])
		}
		fmt.Fprintf(t, "peers %s\n", peer)
	}
	t.Flush()
	for _, s := range n.Servers {
		peer := s.Peer
		if s.Spare {
			peer += "  spare"
		}
		fmt.Fprintf(t, "%s\t%s\tpeers %s\n", s.Name, s.Home, peer)
	}
	t.Flush()
}

func (c Console) testnetUp() *cobra.Command {
	var f testnetFlags
	cmd := &cobra.Command{
		Use:   "up [--dir DIR]",
		Short: "Run all nodes of a network until Ctrl-C",
		Long: `Runs the nodes of the network in DIR as child processes. For each node that is ready, it prints a line:
ready node=0 http=… ws=… pid=…, and for each log server: ready server=0 peer=… metrics=… pid=…  Each process logs to
ledgerd.log in its home. For a new network the command also prints the key of an account that has all rights.

If DIR has no network and flags describe one, the command makes it first. Without --dir, it makes a temporary network,
which is gone at the end.

SIGINT and SIGTERM stop all nodes cleanly. If a node ends by itself, the command reports it and the others continue.
Restart it with ` + "`ledgerd start --home DIR/nodeI`" + `, or ` + "`ledgerd logserver start --home DIR/serverI`" + `. When all
have ended, the exit code is that of the first.`,
		Example: `  ledgerd testnet up --dir ./net
  ledgerd testnet up --nodes 4 --engine raft --base-port 20000`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runTestnetUp(cmd, f) },
	}
	cmd.Flags().StringVar(&f.dir, "dir", "", "`DIR` of the network; without it, the network is temporary")
	f.add(c, cmd)
	return cmd
}

func (c Console) runTestnetUp(cmd *cobra.Command, f testnetFlags) (err error) {
	dir := f.dir
	if dir == "" {
		if cmd.Flags().Changed("dir") {
			return Usagef("--dir is empty; omit it for a temporary network")
		}
		temporary, tempErr := os.MkdirTemp("", "ledgerd-testnet-")
		if tempErr != nil {
			return fmt.Errorf("%w a temporary directory: %w", home.ErrCannotCreate, tempErr)
		}
		defer func() { err = errors.Join(err, os.RemoveAll(temporary)) }()
		dir = filepath.Join(temporary, "net")
	}
	exists := home.Home(filepath.Join(dir, "node0")).Exists()
	switch {
	case exists && f.shaped(cmd):
		return Usagef("%s has a network; --nodes, --engine and similar flags are only for a new one", dir)
	case !exists && f.dir != "" && !f.shaped(cmd):
		return fmt.Errorf("%s %w", dir, launch.ErrNoNetwork)
	case !exists:
		n, err := f.init(c, cmd, dir)
		if err != nil {
			return err
		}
		var accounts []struct{ Address, PrivateKey string }
		if text, err := os.ReadFile(n.Accounts); err == nil && json.Unmarshal(text, &accounts) == nil { // a network without a chain has none
			fmt.Fprintf(c.Stdout, "accounts %s\naccount address=%s privateKey=%s\n", n.Accounts, accounts[0].Address, accounts[0].PrivateKey)
		}
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return launch.Up(cmd.Context(), launch.Options{Dir: dir, Program: program, Stdout: c.Stdout, Stderr: c.Stderr})
}
