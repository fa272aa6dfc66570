package cli

import (
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/home"
)

func (c Console) start() *cobra.Command {
	f := initFlags{chain: c.chain() != nil}
	var without []string
	cmd := &cobra.Command{
		Use:   "start --home DIR",
		Short: "Run a node in the foreground",
		Long: `Runs the node in DIR with its config.toml and genesis.json. Environment variables override config.toml:
LEDGERD_RPC_LISTEN is rpc.listen.

When the node has applied its log and serves clients, it prints one line on stdout: ready http=… ws=…
SIGTERM stops it cleanly. A second SIGTERM ends it at once. SIGHUP reloads config.toml, and logs the settings that need
a restart.

With --genesis and --fingerprint, the first start completes the home of ` + "`ledgerd card`" + `, as ` + "`ledgerd init`" + ` does. Later
starts compare the fingerprint. They add --bind, --bootstrap and --checkpoint to a config.toml that has only the
defaults. Otherwise they refuse a flag that differs from config.toml, and print the settings to change.`,
		Example: `  ledgerd start --home ./node
  ledgerd start --home ./node --genesis genesis.json --fingerprint 5be1…
  LEDGERD_LOG_LEVEL=debug ledgerd start --home ./node`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.recorded(home.Home(f.dir), func(c Console) error {
				opts, err := c.startingNode(cmd, f)
				if err != nil {
					return err
				}
				opts.Without = without
				defer c.reloadOnHangup(opts, c.Program.Config)()
				return c.serve(cmd.Context(), opts, func() {})
			})
		},
	}
	cmd.Flags().StringSliceVar(&without, "without", nil, "leave out the application `NAME`; the node still orders the log")
	joinFlags(cmd, &f)
	homeFlag(cmd, &f.dir)
	return cmd
}

// startingNode returns the complete options of a home, which first takes --genesis if it has none.
func (c Console) startingNode(cmd *cobra.Command, f initFlags) (opts node.Options, err error) {
	switch {
	case f.genesis == "" && slices.ContainsFunc([]string{"bind", "bootstrap", "checkpoint", "observer"}, cmd.Flags().Changed):
		return opts, Usagef("--bind, --bootstrap, --checkpoint and --observer need --genesis; after the first start, edit config.toml")
	case f.genesis == "" && f.certificate != "":
		return opts, Usagef("--certificate needs --genesis; after the first start, use `ledgerd authority install`")
	case f.genesis != "" && f.fingerprint == "":
		return opts, Usagef("--genesis needs --fingerprint, which `ledgerd genesis` has printed; compare it with the other members first")
	case f.genesis != "" && !home.Home(f.dir).Exists():
		g, chain, err := c.makeHome(cmd, f)
		if err != nil {
			return opts, err
		}
		printLines(c.Stderr, c.describeGenesis(g, chain.ChainID))
		for _, note := range chain.Notes {
			fmt.Fprintln(c.Stderr, note)
		}
	}
	if opts, err = c.LoadHome(home.Home(f.dir)); err == nil {
		err = f.compare(opts.Genesis)
	}
	if err == nil && f.genesis != "" {
		opts, err = c.adoptAgain(f, opts)
	}
	if err != nil {
		return opts, err
	}
	return c.complete(opts, opts.Config)
}

// homeFlag adds the required flag --home. It has no default, because a node in the wrong directory
// would make a new chain there.
func homeFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "home", "", "home `DIR` of the node (required)")
	inner := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *dir == "" {
			return Usagef("--home is missing; see `%s --help`", cmd.CommandPath())
		}
		return inner(cmd, args)
	}
}

// LoadHome returns options with the configuration and the genesis of a home.
func (c Console) LoadHome(h home.Home) (opts node.Options, err error) {
	if err := h.Check(); err != nil {
		return opts, usageError{err}
	}
	if h.IsServer() {
		return opts, Usagef("%s is the home of a log server; see `ledgerd logserver --help`", h)
	}
	opts = node.Options{Home: h, Config: c.Program.Config()}
	if opts.Genesis, err = readGenesis(h.Genesis()); err != nil {
		return opts, err
	}
	if err := opts.Config.Load(h.Config(), c.Getenv); err != nil {
		return opts, err
	}
	// A node without peers does not use this key. Reading it anyway finds a file with wrong
	// permissions before the node gets peers.
	_, err = home.ReadKey(h.NodeKey())
	return opts, err
}

// readGenesis reads a genesis file that `ledgerd init` has written.
func readGenesis(path string) (*network.Genesis, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	g, err := network.Parse(text)
	if err == nil {
		err = g.Validate()
	}
	if err != nil {
		return nil, Usagef("%s: %w", path, err)
	}
	return g, nil
}

// stoppedNode returns the options to open the home of a stopped node.
func (c Console) stoppedNode(dir string) (node.Options, error) {
	opts, err := c.LoadHome(home.Home(dir))
	if err != nil {
		return opts, err
	}
	return c.complete(opts, slog.LevelWarn)
}
