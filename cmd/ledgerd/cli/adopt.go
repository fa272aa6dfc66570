package cli

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/card"
	"ledgerd/node/config"
	"ledgerd/node/home"
)

// This file has what `init` and `start` do with a genesis from cards.

// joinFlags adds the flags with which a home takes an existing genesis.
func joinFlags(cmd *cobra.Command, f *initFlags) {
	flags := cmd.Flags()
	flags.StringVar(&f.genesis, "genesis", "", "genesis `FILE`; - means stdin")
	flags.StringVar(&f.fingerprint, "fingerprint", "", "the `FINGERPRINT` (network id) that the members have compared; any other genesis is refused")
	flags.StringVar(&f.certificate, "certificate", "", "`FILE` with the node's first certificate, if the genesis names an authority; later ones need \"ledgerd authority install\"")
	flags.StringVar(&f.bind, "bind", "", "`IP` address to listen on, such as 0.0.0.0 behind NAT; default: the host of the node's card")
	flags.StringArrayVar(&f.bootstrap, "bootstrap", nil, "`CARD` of a current member, if no member has its key and address of the genesis any more; may be repeated")
	flags.StringVar(&f.checkpoint, "checkpoint", "", "`EPOCH:DIGEST` from \"ledgerd log status\" of a node that you trust; the node joins only a log that contains it")
	flags.BoolVar(&f.observe, "observer", false, "the node is not a member in the genesis, but follows the members")
	flags.BoolVar(&f.cardless, "without-cards", false, "accept a genesis that was not made from cards; nobody has signed its members, administrators and clients")
}

// compare returns an error if --fingerprint names another genesis.
func (f initFlags) compare(g *network.Genesis) error {
	if f.fingerprint != "" && !strings.EqualFold(strings.TrimPrefix(f.fingerprint, "0x"), g.ID.String()) {
		return fmt.Errorf("%w: the genesis has the fingerprint %v, not %s; ask the other members which one is right", consensus.ErrWrongNetwork, g.ID, f.fingerprint)
	}
	return nil
}

// ownCard returns the home's card, and whether it is a founder's. Without --observer, a founder with
// its name or key must have this very card, because the maker of the genesis could have swapped it.
func (c Console) ownCard(f initFlags, founders card.Founders) (own card.Card, founder bool, err error) {
	own, err = card.Read(c.Program.Catalog(), home.Home(f.dir).File(home.MemberCard))
	if errors.Is(err, fs.ErrNotExist) {
		err = Usagef("%s has no card; make the node's keys with `ledgerd card --home %[1]s --name NAME --host HOST`", f.dir)
	}
	i := slices.IndexFunc(founders, func(other card.Card) bool { return other.Name == own.Name || slices.Equal(other.NodeKey, own.NodeKey) })
	if err == nil && i >= 0 && founders[i].Text != own.Text && !f.observe {
		err = fmt.Errorf("%w: the genesis has another card for %s than this home; make the genesis again, or use --observer if this node replaces that member",
			consensus.ErrNotMember, founders[i].Name)
	}
	return own, i >= 0, err
}

// expose gives all ports the home's certificate, and moves the open ones to the card's host.
func (c Console) expose(settings *config.Config, own card.Card, bind string) {
	moved := func(address string) string {
		_, port, _ := net.SplitHostPort(address)
		return net.JoinHostPort(cmp.Or(bind, own.Host()), port)
	}
	settings.Node.Name = own.Name
	for _, name := range settings.Ports() {
		p := settings.Port(name)
		if p.Cert, p.Key, p.RequireTLS = home.TLSCert, home.TLSKey, true; p.Listen != "" {
			p.Listen = moved(p.Listen)
		}
		if net.ParseIP(own.Host()) == nil && !slices.Contains(p.Hosts, own.Host()) {
			p.Hosts = append(p.Hosts, own.Host())
		}
	}
	if bind == "" {
		return
	}
	settings.Peer.Listen = moved(own.PeerAddress)
	engines, _ := c.Program.Catalog().EngineAddresses(own.EngineData) // the card is valid
	for _, engine := range slices.Sorted(maps.Keys(engines)) {
		for _, address := range engines[engine] {
			settings.Peer.EngineListen = append(settings.Peer.EngineListen, engine+"="+moved(address))
		}
	}
}

// settings returns the settings of a new home that serves the applications of --apps on loopback.
func (c Console) settings(f initFlags) (*config.Config, error) {
	settings := c.Program.Config()
	settings.Peer.Checkpoint = f.checkpoint
	for _, name := range f.apps {
		if kind, _ := c.Program.Catalog().App(name); kind.Port != nil {
			settings.Port(name).Listen = kind.Port.Address
		} else if kind.Path != "" {
			settings.Apps.Listen = DefaultAppsAddress
		}
	}
	nodes, err := appendNodes(c.Program.Catalog(), nil, f.bootstrap)
	if err != nil {
		return nil, Usagef("--bootstrap: %w", err)
	}
	for _, m := range nodes {
		settings.Peer.Bootstrap = append(settings.Peer.Bootstrap, config.PeerAddress{Key: ed25519.PublicKey(m.NodeKey), Address: m.PeerAddress}.String())
	}
	return settings, nil
}

// servingAll is settings, with the ports of the services that work for the applications.
func (c Console) servingAll(f initFlags) (*config.Config, error) {
	settings, err := c.settings(f)
	for name, kind := range c.Program.Ports() {
		if err == nil && slices.Contains(f.apps, kind.App) {
			settings.Port(name).Listen = kind.Address
		}
	}
	return settings, err
}

// adopt returns the settings of a new home with a genesis. If the genesis has cards, the node serves
// all applications with TLS, and observes unless it is a founder; bundle is its network.crt.
func (c Console) adopt(f *initFlags, g *network.Genesis) (settings *config.Config, bundle []byte, err error) {
	founders, err := card.OfGenesis(c.Program.Catalog(), g)
	switch {
	case err != nil:
		return nil, nil, usageError{err}
	case founders == nil && f.bind != "":
		return nil, nil, Usagef("--bind needs a genesis of `ledgerd genesis`; set the addresses in config.toml")
	case founders == nil && !f.cardless && !f.observe && f.genesis != "" && f.members == nil && !missing(home.Home(f.dir).File(home.MemberCard)):
		return nil, nil, Usagef("this home has a card, but the genesis has none, so its administrators and clients cannot be checked; " +
			"make it with `ledgerd genesis`, or read it and pass --without-cards")
	case founders == nil:
		settings, err = c.settings(*f)
		return settings, nil, err
	}
	own, founder, err := c.ownCard(*f, founders)
	if err != nil {
		return nil, nil, err
	}
	f.observe, f.apps = f.observe || !founder, slices.Collect(maps.Keys(g.Applications))
	if settings, err = c.servingAll(*f); err != nil {
		return nil, nil, err
	}
	c.expose(settings, own, f.bind)
	if f.observe && own.TLS != nil {
		founders = append(slices.DeleteFunc(founders, func(other card.Card) bool { return other.Name == own.Name }), own)
	}
	return settings, founders.Bundle(), nil
}

// adoptAgain gives a complete home the settings of joinFlags. It never overwrites an operator's choice.
func (c Console) adoptAgain(f initFlags, opts node.Options) (node.Options, error) {
	if f.bind == "" && f.bootstrap == nil && f.checkpoint == "" {
		return opts, nil
	}
	f.observe = true // the home's card may have changed since the genesis
	want, _, err := c.adopt(&f, opts.Genesis)
	if err == nil {
		err = want.Validate()
	}
	if err != nil {
		return opts, err
	}
	lacking := f.lacking(opts.Config, want)
	if lacking == nil {
		return opts, nil
	}
	lock, err := opts.Home.Open()
	if err != nil {
		return opts, err
	}
	defer lock.Close()
	plain, _, err := c.adopt(&initFlags{dir: f.dir, observe: true}, opts.Genesis)
	text, readErr := os.ReadFile(opts.Home.Config())
	if err := cmp.Or(err, readErr); err != nil {
		return opts, err
	}
	if !bytes.Equal(text, plain.TOML()) {
		return opts, Usagef("%s differs from the flags; omit them, or edit it: %s", opts.Home.Config(), strings.Join(lacking, "; "))
	}
	if err := home.WriteFile(opts.Home.Config(), want.TOML(), 0o600); err != nil {
		return opts, err
	}
	return c.LoadHome(opts.Home)
}

// lacking returns the edits that give a home's settings the effect of joinFlags, which want has.
func (f initFlags) lacking(have, want *config.Config) (edits []string) {
	if host, _, _ := net.SplitHostPort(have.Peer.Listen); f.bind != "" && host != f.bind {
		edits = append(edits, fmt.Sprintf("set peer.listen to %q, peer.engine_listen to %s, and the host of each other listen to %s",
			want.Peer.Listen, strings.ReplaceAll(fmt.Sprintf("%q", want.Peer.EngineListen), " ", ", "), f.bind))
	}
	for _, address := range want.Peer.Bootstrap {
		if !slices.Contains(have.Peer.Bootstrap, address) {
			edits = append(edits, fmt.Sprintf("add %q to peer.bootstrap", address))
		}
	}
	if f.checkpoint != "" && f.checkpoint != have.Peer.Checkpoint {
		edits = append(edits, fmt.Sprintf("set peer.checkpoint to %q", f.checkpoint))
	}
	return edits
}
