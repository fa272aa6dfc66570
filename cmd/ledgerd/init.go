package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

// initFlags are the flags of `ledgerd init`.
type initFlags struct {
	dir     string
	genesis string
	engine  string
	chainID uint64
	observe bool
	json    bool

	checkpoint string
}

func (c console) init() *cobra.Command {
	var f initFlags
	cmd := &cobra.Command{
		Use:   "init --home DIR",
		Short: "Make the home of a node: config.toml, genesis.json and keys",
		Long: `Makes DIR with a commented config.toml, the genesis.json of the chain and new keys. It overwrites nothing.

--genesis takes the format of geth's init and Hardhat, with the optional sections "network" and "ledger". The
command adds the contracts that the Ethereum rules and the usual tools need. It does not change the genesis of a proof-of-work chain,
which is for ` + "`ledgerd import`" + `. The genesis of a private chain of Besu, GoQuorum or geth's Clique begins a new chain; the command prints what
it took over, changed and left out. Without --genesis, the node gets the chain of ` + "`ledgerd dev`" + `, whose keys are public.

If the genesis has members, one of them must have the key of this node. So make the key first, with
` + "`ledgerd keys new DIR/node.key`" + `. With --observer, the node is not a member: it follows the log, and
` + "`ledgerd log reconfigure`" + ` can make it a member later.`,
		Example: `  ledgerd init --home ./node --genesis genesis.json
  ledgerd init --home ./node --chain-id 31337`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runInit(cmd, f) },
	}
	flags := cmd.Flags()
	flags.StringVar(&f.genesis, "genesis", "", "genesis `FILE`; - means stdin")
	flags.StringVar(&f.engine, "engine", "", "engine of the log's first segment ("+strings.Join(specs.Engines(), ", ")+"); default: as in the genesis file, or local")
	flags.Uint64Var(&f.chainID, "chain-id", defaultDevChainID, "chain id; only without --genesis")
	flags.BoolVar(&f.observe, "observer", false, "the node is not a member in the genesis, but follows the members")
	flags.StringVar(&f.checkpoint, "checkpoint", "", "`EPOCH:DIGEST` from \"ledgerd log status\" of a node that you trust; the node joins only a log that contains it")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	homeFlag(cmd, &f.dir)
	return cmd
}

func (c console) runInit(cmd *cobra.Command, f initFlags) error {
	h := home.Home(f.dir)
	if h.Exists() {
		return fmt.Errorf("%s %w", h, home.ErrExists)
	}
	g, notes, err := f.load(cmd)
	if err != nil {
		return err
	}
	if f.engine != "" {
		g.Network.Engine = f.engine
	}
	kind, err := specs.Kind(g.Network.Engine)
	if err != nil {
		return usageError{err}
	}
	g.Network.Faults = kind.Faults
	if err := errors.Join(g.Validate(), specs.Validate(g.Spec())); err != nil {
		return usageError{err}
	}
	id, err := g.NetworkID()
	if err != nil {
		return err
	}
	text, err := genesisText(g)
	if err != nil {
		return err
	}
	prepare := func() error { return node.Prepare(cmd.Context(), h, g) }
	if f.observe {
		if len(g.Network.Members) == 0 {
			return usagef("--observer: the genesis has no members to follow")
		}
		prepare = nil // only the disk of a member is vouched for
	}
	settings := config.Default()
	if settings.Peer.Checkpoint = f.checkpoint; f.checkpoint != "" {
		if err := settings.Validate(); err != nil {
			return usageError{err}
		}
	}
	if err := h.Create(settings.TOML(), text, prepare); err != nil {
		return err
	}
	return c.print(f.json, map[string]any{
		"home": string(h), "chainId": g.Config.ChainID, "engine": g.Network.Engine, "networkId": id, "imported": g.Ledger.Imported, "notes": append([]string{}, notes...),
	}, func(w io.Writer) {
		if g.Ledger.Imported {
			fmt.Fprintf(w, "home        %s\nchain id    %v\nnetwork id  %v\nThis is the chain of another network: add its blocks with `ledgerd import`. The node cannot include new transactions.\n", h, g.Config.ChainID, id)
			return
		}
		fmt.Fprintf(w, "home        %s\nchain id    %v\nengine      %s\nnetwork id  %v\n", h, g.Config.ChainID, g.Network.Engine, id)
		for _, note := range notes {
			fmt.Fprintln(w, note)
		}
	})
}

// load reads the genesis file, or makes the development genesis.
func (f initFlags) load(cmd *cobra.Command) (g *genesis.Genesis, notes []string, err error) {
	if f.genesis == "" {
		if f.chainID == 0 {
			return nil, nil, usagef("--chain-id is 0")
		}
		return genesis.Dev(f.chainID, devkeys.Addresses()), nil, nil
	}
	if cmd.Flags().Changed("chain-id") {
		return nil, nil, usagef("--chain-id and --genesis: the chain id is in the genesis file")
	}
	var text []byte
	if f.genesis == "-" {
		text, err = io.ReadAll(cmd.InOrStdin())
	} else {
		text, err = os.ReadFile(f.genesis)
	}
	if err != nil {
		return nil, nil, usageError{err}
	}
	if g, notes, err = genesis.ParseForInit(text); err != nil {
		return nil, nil, usageError{fmt.Errorf("%s: %w", f.genesis, err)}
	}
	return g, notes, nil
}

// readGenesis reads a genesis.json of a home.
func readGenesis(path string) (*genesis.Genesis, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	g, err := genesis.Parse(text)
	if err != nil {
		return nil, usageError{fmt.Errorf("%s: %w", path, err)}
	}
	return g, nil
}

// genesisText returns the canonical form of a genesis with indentation.
func genesisText(g *genesis.Genesis) ([]byte, error) {
	canonical, err := g.JSON()
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	if err := json.Indent(&b, canonical, "", "  "); err != nil {
		return nil, err
	}
	b.WriteByte('\n')
	return b.Bytes(), nil
}
