package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/authority"
	"ledgerd/node/card"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// initFlags are the flags of `ledgerd init`.
type initFlags struct {
	dir, genesis, engine, checkpoint string
	apps, members, servers, admins   []string
	authority, certificate           string // files
	fingerprint, bind                string
	bootstrap                        []string
	founders                         card.Founders // of `ledgerd genesis`
	params, appParams                []string
	threshold                        int
	chainID                          uint64
	chain, observe, cardless, json   bool
}

// DefaultChainID is the chain id of `geth --dev` and ganache. Wallets know it as a local chain.
const DefaultChainID = 1337

// ParamUsage is the usage of --param for a new network.
const ParamUsage = "parameter of the engine, `NAME=VALUE`; may be repeated"

// DefaultAppsAddress is where `init` lets a node serve the applications with an HTTP interface.
const DefaultAppsAddress = "127.0.0.1:8550"

func (c Console) init() *cobra.Command {
	var f initFlags
	cmd := &cobra.Command{
		Use:   "init --home DIR",
		Short: "Make the home of a node: config.toml, genesis.json and keys",
		Long: `Makes DIR with a commented config.toml, the genesis.json of the network and new keys. It overwrites nothing.

--genesis names the genesis file of an existing network. For a new network of several hosts, make it with ` + "`ledgerd card`" + `
and ` + "`ledgerd genesis`" + `; the node then serves all applications with TLS. Otherwise it serves the applications in --apps on loopback,
but SQL only after you have set sql.listen.

Every network needs an administrator. For a single node without --admin, the command makes DIR/admin.key.

If the genesis has members, one of them must have the key of this node. With --observer, the node is not a member: it
follows the log once ` + "`ledgerd log reconfigure`" + ` has admitted it.`,
		Example: `  ledgerd init --home ./node
  ledgerd init --home ./node --genesis genesis.json --fingerprint 5be1…`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runInit(cmd, f) },
	}
	flags := cmd.Flags()
	joinFlags(cmd, &f)
	c.networkFlags(cmd, &f)
	flags.StringVar(&f.engine, "engine", "", "engine of the log's first segment ("+strings.Join(c.Program.Catalog().EngineNames(), ", ")+"); default: as in the genesis file, or local")
	flags.StringArrayVar(&f.members, "member", nil, "a `MEMBER`, as printed by \"ledgerd card\"; may be repeated, in any order")
	flags.StringArrayVar(&f.admins, "admin", nil, "public `KEY` of an administrator, or NAME=KEY; may be repeated, in any order")
	flags.IntVar(&f.threshold, "threshold", 1, "how many administrators of --admin must sign a reconfiguration")
	if c.chain() != nil {
		flags.Uint64Var(&f.chainID, "chain-id", DefaultChainID, "chain id; only without --genesis")
	}
	flags.BoolVar(&f.json, "json", false, "print JSON")
	homeFlag(cmd, &f.dir)
	return cmd
}

// networkFlags adds the flags for a new network that `init` and `genesis` share.
func (c Console) networkFlags(cmd *cobra.Command, f *initFlags) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.params, "param", nil, ParamUsage)
	flags.StringSliceVar(&f.apps, "apps", nil, "`NAMES` of applications to add: "+strings.Join(c.optionalApps(), ", "))
	flags.StringArrayVar(&f.appParams, "app-param", nil, "parameter of an application, `APP.NAME=VALUE`, such as access.policy=default; may be repeated")
	flags.StringArrayVar(&f.servers, "server", nil, "a log `SERVER`: NAME=KEY@HOST:PORT[,zone=ZONE]; may be repeated, in any order")
	if c.chain() != nil {
		flags.BoolVar(&f.chain, "chain", true, "the network has the ledger; =false needs no Ethereum genesis")
	}
}

// optionalApps returns the names of the applications that are not essential.
func (c Console) optionalApps() []string {
	catalog := c.Program.Catalog()
	return slices.DeleteFunc(catalog.AppNames(), func(name string) bool {
		kind, _ := catalog.App(name)
		return kind.Essential
	})
}

// defaultApps returns the applications of a network that names none. Atomic commits are a choice of the
// administrators, because the applications then wait for each other. So are named clients, because a
// network with access and without clients refuses every request. An application that votes last is
// useless without atomic commits.
func (c Console) defaultApps() []string {
	return slices.DeleteFunc(c.optionalApps(), func(name string) bool {
		kind, _ := c.Program.Catalog().App(name)
		return name == consensus.AppAtomic || name == access.App || kind.Parts != nil && kind.Parts.Last
	})
}

// makeHome makes the home of the flags, and returns its genesis.
func (c Console) makeHome(cmd *cobra.Command, f initFlags) (g *network.Genesis, chain Adopted, err error) {
	h := home.Home(f.dir)
	if h.Exists() || h.IsServer() {
		return nil, chain, fmt.Errorf("%s %w", h, home.ErrExists)
	}
	if c.chain() == nil && f.genesis == "" && f.apps == nil {
		f.apps = c.defaultApps()
	}
	if g, chain, err = c.initGenesis(cmd, f); err != nil {
		return nil, chain, usageError{err}
	}
	if f.observe && len(g.Members) == 0 {
		return nil, chain, Usagef("--observer: the genesis has no members to follow")
	}
	if err := f.compare(g); err != nil {
		return nil, chain, err
	}
	settings, bundle, err := c.adopt(&f, g)
	if err == nil {
		err = settings.Validate()
	}
	for _, e := range c.Extensions {
		if e.NewHome != nil && err == nil {
			var notes []string
			notes, err = e.NewHome(c, cmd, h, g, settings)
			chain.Notes = append(chain.Notes, notes...)
		}
	}
	if err == nil {
		bundle, err = c.trust(f, g.Text, bundle)
	}
	if err == nil && bundle != nil {
		err = home.WriteFile(h.File(home.Bundle), bundle, 0o644)
	}
	if err == nil && len(g.Administrators) == 0 {
		g, err = f.administered(g)
		chain.Notes = append(chain.Notes, "admin key   "+h.File(home.AdminKey))
	}
	if err != nil {
		return nil, chain, err
	}
	prepare := func() error { return node.Prepare(cmd.Context(), c.Program, h, g) }
	if f.observe {
		prepare = nil // only the disk of a member may vote
	}
	return g, chain, h.Create(settings.TOML(), g.Text, prepare)
}

// administered returns a genesis with an administrator whose key is in the home. That is only possible
// for a single member, because each host would get another genesis.
func (f initFlags) administered(g *network.Genesis) (*network.Genesis, error) {
	if len(g.Members) > 1 || f.observe || f.fingerprint != "" {
		return nil, Usagef("the network has no administrator, so nobody could ever change or recover it; make it with `ledgerd genesis`, or add --admin")
	}
	lock, err := home.Home(f.dir).Make()
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	key, err := home.EnsureKey(home.Home(f.dir).File(home.AdminKey))
	if err != nil {
		return nil, err
	}
	g.Administrators, g.Threshold = []network.Administrator{{Name: "admin", Key: publicHalf(key)}}, 1
	return network.New(g.Config, g.Text)
}

func (c Console) runInit(cmd *cobra.Command, f initFlags) error {
	h := home.Home(f.dir)
	g, chain, err := c.makeHome(cmd, f)
	if err != nil {
		return err
	}
	if chain.ChainID != nil && f.genesis != "" {
		for _, line := range request.WithoutAccounts(g.Spec()) {
			chain.Notes = append(chain.Notes, line.String())
		}
	}
	return c.Print(f.json, map[string]any{
		"home": string(h), "chainId": chain.ChainID, "engine": g.Engine, "networkId": g.ID, "notes": append([]string{}, chain.Notes...),
	}, func(w io.Writer) {
		fmt.Fprintf(w, "home        %s\n", h)
		if chain.ChainID != nil {
			fmt.Fprintf(w, "chain id    %v\n", chain.ChainID)
		}
		fmt.Fprintf(w, "engine      %s\nnetwork id  %v\n", g.Engine, g.ID)
		for _, note := range chain.Notes {
			fmt.Fprintln(w, note)
		}
	})
}

// initGenesis returns the genesis of the file and the flags. chain is zero for a network without one.
func (c Console) initGenesis(cmd *cobra.Command, f initFlags) (g *network.Genesis, chain Adopted, err error) {
	text, err := f.read(cmd)
	if err != nil {
		return nil, chain, err
	}
	var keys map[string]json.RawMessage
	if json.Unmarshal(text, &keys) == nil && keys["network"] != nil && !slices.ContainsFunc(slices.Collect(maps.Keys(keys)), ofChain) {
		f.chain = false // the file has no chain
	}
	switch {
	case cmd.Flags().Changed("chain-id") && (text != nil || !f.chain):
		return nil, chain, errors.New("--chain-id is only for a new chain without --genesis")
	case f.chain:
		if text == nil && f.founders != nil && f.chainID != 0 {
			if text, err = c.chain().Found(f.chainID, f.founders); err != nil {
				return nil, chain, err
			}
		}
		if chain, err = c.chain().Adopt(text, f.chainID, f.founders != nil && f.genesis != ""); err != nil {
			return nil, chain, fmt.Errorf("%s: %w", cmp.Or(f.genesis, "--chain-id"), err)
		}
		text = chain.Genesis
	case text == nil:
		text = []byte("{}")
	}
	section, err := network.Decode(text)
	if err != nil {
		return nil, chain, fmt.Errorf("%s: %w", f.genesis, err)
	}
	if q, err := c.Program.Catalog().Quorums(section.Spec()); err == nil && section.Quorums != q && section.Quorums != (consensus.Quorums{}) {
		return nil, chain, Usagef(`%s: "quorums" differs from what the engine's parameters and the members give; remove it, and set the parameters`, f.genesis)
	}
	if f.founders != nil {
		shared := len(section.Organisations) > 1 && len(section.Organisations[0].Accounts) > 0 // --from has an edited genesis of these cards
		if text, err = f.founders.Apply(&section, text, f.chain && (f.genesis == "" || shared)); err != nil {
			return nil, chain, err
		}
		if section.Threshold = f.threshold; !cmd.Flags().Changed("threshold") {
			section.Threshold = specs.DefaultThreshold(section.Spec())
		}
	}
	if f.authority != "" {
		roots, err := readAs("certificate", f.authority, authority.ParseRoots)
		if err == nil {
			text, err = roots.AddTo(text)
		}
		if err != nil {
			return nil, chain, err
		}
	}
	_, hadAtomic := section.Applications[consensus.AppAtomic]
	if err := f.apply(c.Program.Catalog(), &section); err != nil {
		return nil, chain, err
	}
	for _, kind := range c.Program.Apps {
		if params := section.Applications[consensus.AppAtomic]; params != nil && !hadAtomic && kind.Essential && f.chain {
			params[kind.Name] = cmp.Or(params[kind.Name], "true") // the chain takes part in the commits that --apps asks for
		}
		if kind.Essential && c.chain() != nil && !f.chain && section.Spec().Runs(kind.Name) && len(section.Applications) > 0 {
			return nil, chain, fmt.Errorf("application %s needs a genesis with a chain; omit it, or omit --chain=false", kind.Name)
		}
	}
	if g, err = c.Program.Genesis(section, text); err == nil && f.chain {
		err = c.chain().Validate(g.Text)
	} else if (f.observe || f.fingerprint != "") && is(consensus.ErrVersion, specs.ErrUnknown)(err) {
		g, err = network.Parse(text) // a later segment may have removed the application
	}
	return g, chain, err
}

// ofChain reports whether a key of a genesis file belongs to a chain.
func ofChain(key string) bool {
	return !slices.Contains([]string{"network", "clients", "cards", authority.GenesisKey}, key)
}

// read returns the file of --genesis, or nil.
func (f initFlags) read(cmd *cobra.Command) ([]byte, error) {
	switch f.genesis {
	case "":
		return nil, nil
	case "-":
		return io.ReadAll(cmd.InOrStdin())
	}
	return os.ReadFile(f.genesis)
}

// apply adds the flags to the section. It sorts them, so that all hosts get the same genesis.
func (f initFlags) apply(catalog specs.Catalog, section *network.Config) error {
	section.Engine = cmp.Or(f.engine, section.Engine)
	section.Add(f.apps...)
	params, err := Assignments("param", f.params)
	if err != nil {
		return err
	}
	section.Params = overlay(section.Params, params)
	appParams, err := appParameters(f.appParams)
	if err != nil {
		return err
	}
	for _, app := range slices.Sorted(maps.Keys(appParams)) {
		if kind, _ := catalog.App(app); kind.Essential {
			return fmt.Errorf("--app-param: %s has its first parameters in its own section of the genesis file", app)
		} else if _, runs := section.Applications[app]; !runs {
			return fmt.Errorf("--app-param: the network has no application %s; add it with --apps", app)
		}
		section.Applications[app] = overlay(section.Applications[app], appParams[app])
	}
	if section.Members, err = appendNodes(catalog, section.Members, f.members); err != nil {
		return fmt.Errorf("--member: %w", err)
	}
	if section.Servers, err = appendNodes(catalog, section.Servers, f.servers); err != nil {
		return fmt.Errorf("--server: %w", err)
	}
	for _, text := range slices.Sorted(slices.Values(f.admins)) {
		var admin network.Administrator
		if err := admin.UnmarshalText([]byte(text)); err != nil {
			return fmt.Errorf("--admin: %w", err)
		}
		section.Administrators, section.Threshold = append(section.Administrators, admin), f.threshold
	}
	return nil
}

// appendNodes appends the members or log servers of some cards, sorted by name.
func appendNodes(catalog specs.Catalog, nodes []network.Member, lines []string) ([]network.Member, error) {
	first := len(nodes)
	for _, text := range lines {
		c, err := cardOf(catalog, text)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, c.Member)
	}
	slices.SortFunc(nodes[first:], func(a, b network.Member) int { return strings.Compare(a.Name, b.Name) })
	return nodes, nil
}

// overlay returns the parameters of a file with the flags' parameters on top. An empty value removes one.
func overlay(file, flags map[string]string) map[string]string {
	all := make(map[string]string)
	maps.Copy(all, file)
	maps.Copy(all, flags)
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}
