package main

import (
	"github.com/spf13/cobra"

	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
)

func (c console) start() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "start --home DIR",
		Short: "Run a node in the foreground",
		Long: `Runs the node in DIR with its config.toml and genesis.json. Environment variables override config.toml:
LEDGERD_RPC_LISTEN is rpc.listen.

When the node has applied its log and serves clients, it prints one line on stdout: ready http=… ws=…
SIGTERM stops it cleanly. A second SIGTERM ends it at once.`,
		Example: `  ledgerd start --home ./node
  LEDGERD_LOG_LEVEL=debug ledgerd start --home ./node`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			settings, g, err := loadHome(home.Home(dir), c.getenv)
			if err != nil {
				return err
			}
			logger, err := newLogger(c.stderr, settings.Log.Format, settings.Log.Level)
			if err != nil {
				return err
			}
			return c.serve(cmd.Context(), logger, node.Options{Config: settings, Genesis: g, Home: home.Home(dir)}, func() {})
		},
	}
	homeFlag(cmd, &dir)
	return cmd
}

// homeFlag adds the required flag --home. It has no default, because a node in the wrong folder
// would make a new chain there.
func homeFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "home", "", "home `DIR` of the node (required)")
	inner := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *dir == "" {
			return usagef("--home is missing; see `%s --help`", cmd.CommandPath())
		}
		return inner(cmd, args)
	}
}

// loadHome reads the configuration and the genesis of a home.
func loadHome(h home.Home, getenv func(string) string) (*config.Config, *genesis.Genesis, error) {
	if !h.Exists() {
		return nil, nil, usagef("%s %w", h, home.ErrNotHome)
	}
	settings, err := config.Load(h.Config(), getenv)
	if err != nil {
		return nil, nil, err
	}
	// A node without peers does not use this key. Reading it anyway finds a file with wrong
	// permissions before the node gets peers.
	if _, err := home.ReadKey(h.NodeKey()); err != nil {
		return nil, nil, err
	}
	g, err := readGenesis(h.Genesis())
	return settings, g, err
}
