package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/spf13/cobra"

	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/testnet"
	"ledgerd/testnet/launch"
)

func (c console) testnet() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "testnet",
		Short: "Make and run a whole network on this machine",
		Example: `  ledgerd testnet up --nodes 4 --engine raft               # a temporary network
  ledgerd testnet init --dir ./net --nodes 4 --engine raft # make a network that stays on disk ...
  ledgerd testnet up --dir ./net                           # ... and run it`,
	}
	cmd.AddCommand(c.testnetInit(), c.testnetUp())
	return cmd
}

// testnetFlags are the flags that describe a network.
type testnetFlags struct {
	dir      string
	file     string
	manifest testnet.Manifest // what the flags say
	json     bool
}

// shape has the flags that describe a new network, and the part of the manifest that each one sets.
var shape = map[string]func(m, flags *testnet.Manifest){
	"nodes":        func(m, flags *testnet.Manifest) { m.Nodes = flags.Nodes },
	"observers":    func(m, flags *testnet.Manifest) { m.Observers = flags.Observers },
	"engine":       func(m, flags *testnet.Manifest) { m.Engine = flags.Engine },
	"chain-id":     func(m, flags *testnet.Manifest) { m.ChainID = flags.ChainID },
	"base-port":    func(m, flags *testnet.Manifest) { m.BasePort = flags.BasePort },
	"accounts":     func(m, flags *testnet.Manifest) { m.Accounts = flags.Accounts },
	"apps":         func(m, flags *testnet.Manifest) { m.Apps = flags.Apps },
	"heartbeat":    func(m, flags *testnet.Manifest) { m.Heartbeat = flags.Heartbeat },
	"permissioned": func(m, flags *testnet.Manifest) { m.Permissioned = flags.Permissioned },
}

func (f *testnetFlags) add(cmd *cobra.Command) {
	d, flags := testnet.Default(), cmd.Flags()
	flags.StringVar(&f.file, "manifest", "", "`FILE` that describes the network; other flags override it")
	flags.IntVar(&f.manifest.Nodes, "nodes", d.Nodes, "number of members, which order the log")
	flags.IntVar(&f.manifest.Observers, "observers", d.Observers, "number of observers, which read the log, serve clients and can become members")
	flags.StringVar(&f.manifest.Engine, "engine", d.Engine, "engine of the log's first segment: "+strings.Join(specs.Engines(), ", "))
	flags.Uint64Var(&f.manifest.ChainID, "chain-id", d.ChainID, "chain id")
	flags.IntVar(&f.manifest.BasePort, "base-port", d.BasePort, "HTTP and websocket port of node 0; node i uses the 10 ports from base-port + 10 i on")
	flags.IntVar(&f.manifest.Accounts, "accounts", d.Accounts, "number of funded accounts")
	flags.StringSliceVar(&f.manifest.Apps, "apps", d.Apps, "applications beside the ledger; \"\" for none")
	flags.DurationVar(&f.manifest.Heartbeat, "heartbeat", d.Heartbeat, "make an empty block after this time without a block, in whole seconds; 0s: never")
	flags.BoolVar(&f.manifest.Permissioned, "permissioned", d.Permissioned, "only these accounts may send and deploy, and the first one administers; =false allows everybody")
}

// load returns the manifest of the file. Flags override it.
func (f *testnetFlags) load(cmd *cobra.Command) (testnet.Manifest, error) {
	m := testnet.Default()
	if f.file != "" {
		var err error
		if m, err = testnet.Load(f.file); err != nil {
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
	if kind, err := specs.Kind(m.Engine); err != nil {
		return m, usageError{err}
	} else if kind.SingleNode && m.All() > 1 {
		return m, usagef("%d nodes on engine %s, which supports only 1", m.All(), m.Engine)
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
func (f *testnetFlags) init(cmd *cobra.Command, dir string) (*launch.Network, error) {
	m, err := f.load(cmd)
	if err != nil {
		return nil, err
	}
	n, err := launch.Init(cmd.Context(), dir, m)
	if errors.Is(err, specs.ErrUnknownEngine) {
		return nil, usageError{err}
	}
	return n, err
}

func (c console) testnetInit() *cobra.Command {
	var f testnetFlags
	cmd := &cobra.Command{
		Use:   "init --dir DIR",
		Short: "Make the files of a network: homes, genesis, keys, accounts",
		Long: `Makes the files of a network in DIR, which must be empty or not exist:

  node0, node1 …   the home of each node: first the members, then the observers
  admin.key        the administrator's key, which signs reconfigurations
  accounts.json    the keys of funded accounts: [{"address": …, "privateKey": …}]

The network is permissioned: only these accounts may send and deploy, and the first one administers the permissions.
Observers order nothing. They read the log, serve RPC and forward transactions; ` + "`ledgerd log reconfigure --add`" + `
makes them members.

Node i listens on 127.0.0.1: HTTP and websocket on base-port + 10 i, peers on + 1, CometBFT on + 2 and + 3, metrics on
+ 4, other applications on + 5, and the key-value store (etcd's API) on + 6.

Run one node with ` + "`ledgerd start --home DIR/nodeI`" + `, or all with ` + "`ledgerd testnet up --dir DIR`" + `.`,
		Example: `  ledgerd testnet init --dir ./net --nodes 4 --engine raft --base-port 18545
  ledgerd testnet init --dir ./net --nodes 3 --observers 2
  ledgerd testnet init --dir ./net --manifest testnet/raft4.toml --permissioned=false --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.dir == "" {
				return usagef("--dir is missing; see `%s --help`", cmd.CommandPath())
			}
			n, err := f.init(cmd, f.dir)
			if err != nil {
				return err
			}
			return c.print(f.json, n, func(w io.Writer) { printNetwork(w, n) })
		},
	}
	cmd.Flags().StringVar(&f.dir, "dir", "", "`DIR` of the network (required)")
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.add(cmd)
	return cmd
}

func printNetwork(w io.Writer, n *launch.Network) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "chain id\t%d\nengine\t%s\nnetwork id\t%v\nadministrator\t%s\naccounts\t%s\n", n.ChainID, n.Engine, n.NetworkID, n.AdminKey, n.Accounts)
	for _, node := range n.Nodes {
		peer := node.Peer
		if peer == "" {
			peer = "-"
		}
		if node.Observer {
			peer += "  observer"
		}
		fmt.Fprintf(t, "node%d\t%s\thttp %s\tkv %s\tpeers %s\n", node.Index, node.Home, node.HTTP, node.KV, peer)
	}
	t.Flush()
}

func (c console) testnetUp() *cobra.Command {
	var f testnetFlags
	cmd := &cobra.Command{
		Use:   "up [--dir DIR]",
		Short: "Run all nodes of a network until Ctrl-C",
		Long: `Runs the nodes of the network in DIR as child processes. For each node that is ready, it prints a line:
ready node=0 http=… ws=… pid=…  The nodes log to DIR/nodeI/ledgerd.log. For a new network it also prints the key of an account that has all rights.

If DIR has no network and flags describe one, the command makes it first. Without --dir, it makes a temporary network,
which is gone at the end.

SIGINT and SIGTERM stop all nodes cleanly. If a node ends by itself, the command reports it and the others continue.
Restart it with ` + "`ledgerd start --home DIR/nodeI`" + `. When all nodes have ended, the exit code is that of the first.`,
		Example: `  ledgerd testnet up --dir ./net
  ledgerd testnet up --nodes 4 --engine raft --base-port 20000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runTestnetUp(cmd, f) },
	}
	cmd.Flags().StringVar(&f.dir, "dir", "", "`DIR` of the network; without it, the network is temporary")
	f.add(cmd)
	return cmd
}

func (c console) runTestnetUp(cmd *cobra.Command, f testnetFlags) (err error) {
	dir := f.dir
	if dir == "" {
		if cmd.Flags().Changed("dir") {
			return usagef("--dir is empty; omit it for a temporary network")
		}
		temporary, tempErr := os.MkdirTemp("", "ledgerd-testnet-")
		if tempErr != nil {
			return fmt.Errorf("%w a temporary folder: %w", home.ErrCannotCreate, tempErr)
		}
		defer func() { err = errors.Join(err, os.RemoveAll(temporary)) }()
		dir = filepath.Join(temporary, "net")
	}
	exists := home.Home(filepath.Join(dir, "node0")).Exists()
	switch {
	case exists && f.shaped(cmd):
		return usagef("%s has a network; --nodes, --engine and similar flags are only for a new one", dir)
	case !exists && f.dir != "" && !f.shaped(cmd):
		return fmt.Errorf("%s %w", dir, launch.ErrNoNetwork)
	case !exists:
		n, err := f.init(cmd, dir)
		if err != nil {
			return err
		}
		key, err := readAccountKey(n.Accounts)
		if err != nil {
			return err
		}
		fmt.Fprintf(c.stdout, "accounts %s\naccount address=%v privateKey=%#x\n", n.Accounts, crypto.PubkeyToAddress(key.PublicKey), crypto.FromECDSA(key))
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return launch.Up(cmd.Context(), launch.Options{Dir: dir, Program: program, Stdout: c.stdout, Stderr: c.stderr})
}
