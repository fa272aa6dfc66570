package cli

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/adminkey"
	"ledgerd/node/card"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// memberPort is the default port for the other members. Engines use the next ones.
const memberPort = 9000

// memberFlags are the flags of `ledgerd card`.
type memberFlags struct {
	home, name, host, zone, organisation, adminKey string
	port                                           uint16
}

// printedCard is the JSON form of a card.
type printedCard struct {
	Card    string         `json:"card"`
	Member  network.Member `json:"member"`
	Account string         `json:"account,omitempty"`
}

func (c Console) card() *cobra.Command {
	var f memberFlags
	cmd := Printing(c, &cobra.Command{
		Use:   "card --home DIR",
		Short: "Make the keys of a node and its organisation, and print the node's card",
		Long: `Prints one signed line with the node's name, addresses and public keys. It has no secrets. Use it with ` + "`ledgerd genesis`" + `
for a new network, or with --add-organisation, --add and --add-observer of ` + "`ledgerd log reconfigure`" + `.

In a new DIR, the command makes the node's keys, an administrator's key, a certificate for all ports, the certificate of a
first client, and an account if the program has a chain. It keeps what exists.

Without --host and --port, the addresses come from the node's last card, from the genesis, or from peer.listen.`,
		Example: "  ledgerd card --home ./node --name bank-a --host 10.0.0.1 > bank-a.card",
	}, func(context.Context, []string) (printedCard, error) {
		own, err := f.issue(c)
		return printedCard{own.Text, own.Member, own.Account}, err
	}, func(w io.Writer, p printedCard) { fmt.Fprintln(w, p.Card) })
	flags := cmd.Flags()
	flags.StringVar(&f.name, "name", "", "`NAME` of the member: [a-z0-9-]; default: its name in the genesis, or node.name")
	flags.StringVar(&f.host, "host", "", "`HOST` name or IP address where the other members and the clients reach the node")
	flags.StringVar(&f.zone, "zone", "", "`ZONE` of the member, such as its data centre: [a-z0-9-]; default: its zone in the genesis")
	flags.StringVar(&f.organisation, "organisation", "", "`NAME` of the organisation that owns the node: [a-z0-9-]; by default, a member is an organisation of its own, and an observer has none")
	flags.StringVar(&f.adminKey, "admin-key", "", keyUsage+"; default: a new DIR/admin.key")
	flags.Uint16Var(&f.port, "port", 0, "port for the other members; CometBFT uses the next two")
	homeFlag(cmd, &f.home)
	return cmd
}

// issue returns the home's card. It signs a new one if the keys or the flags differ from the last.
func (f memberFlags) issue(c Console) (card.Card, error) {
	h := home.Home(f.home)
	if h.IsServer() {
		return card.Card{}, Usagef("%s is the home of a log server; its card is %s", h, h.Card())
	}
	last, err := card.Read(c.Program.Catalog(), h.File(home.MemberCard))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return last, err
	}
	m, err := f.member(c, last.Member)
	if err == nil && !h.Exists() { // later, config.toml may have other ports
		err = c.checkPorts(m)
	}
	if err != nil {
		return last, err
	}
	f.organisation = cmp.Or(f.organisation, last.Organisation)
	own, reowned := last, f.organisation != last.Organisation || f.adminKey != ""
	if reowned && h.Exists() {
		return last, Usagef("--organisation and --admin-key are for a new home; in a network, use `ledgerd log reconfigure` with --organisation or --admin")
	} else if err := card.ValidOrganisation(cmp.Or(f.organisation, m.Name)); err != nil {
		return last, usageError{err}
	}
	lacksTLS := (!h.Exists() || underAuthority(h)) && (missing(h.File(home.TLSCert)) || last.TLS == nil)
	if !reflect.DeepEqual(m, last.Member) || reowned || lacksTLS {
		if !h.Exists() && last.Admin != nil && f.adminKey == "" && missing(h.File(home.AdminKey)) {
			return last, Usagef("the administrator's key must sign the new card, and is not in %s; name it with --admin-key", h)
		}
		own, err = c.issue(f, m)
	}
	if err != nil || !h.Exists() || missing(h.File(home.Bundle)) {
		return own, err
	}
	return own, c.followCard(h, last, own)
}

// checkPorts refuses a member that would take one of the usual ports for clients.
func (c Console) checkPorts(m network.Member) error {
	settings := c.Program.Config()
	settings.Apps.Listen = DefaultAppsAddress
	for name, kind := range c.Program.Ports() {
		settings.Port(name).Listen = kind.Address
	}
	engines, err := c.Program.Catalog().EngineAddresses(m.EngineData)
	addresses := append(slices.Concat(slices.Collect(maps.Values(engines))...), m.PeerAddress)
	for _, name := range settings.Ports() {
		_, port, _ := net.SplitHostPort(settings.Port(name).Listen)
		if slices.ContainsFunc(addresses, func(address string) bool { return strings.HasSuffix(address, ":"+port) }) {
			return Usagef("%s would take the port %s of %s.listen; make its card with another --port", m.Name, port, name)
		}
	}
	return err
}

// member updates the member of the last card, which may be zero, from the home and the flags.
func (f memberFlags) member(c Console, m network.Member) (_ network.Member, err error) {
	h := home.Home(f.home)
	if m.NodeKey, err = existingKey(h.NodeKey()); err != nil {
		return m, err
	}
	if m.ConsensusKey, err = existingKey(h.ConsensusKey()); err != nil {
		return m, err
	}
	engines, err := f.configured(c, h, &m)
	if err != nil {
		return m, err
	}
	if f.port != 0 {
		host, _, _ := net.SplitHostPort(m.PeerAddress) // which has been validated, as the others have
		m.PeerAddress = net.JoinHostPort(host, strconv.Itoa(int(f.port)))
		engines = c.Program.Catalog().EnginePorts(m.PeerAddress)
	}
	if m.PeerAddress, err = f.dialled(m.PeerAddress); err != nil {
		return m, err
	}
	for _, addresses := range engines {
		for i := range addresses {
			if addresses[i], err = f.dialled(addresses[i]); err != nil {
				return m, err
			}
		}
	}
	if m.EngineData, err = c.Program.Catalog().EngineData(engines); err != nil {
		return m, usageError{err}
	}
	if m.Name = cmp.Or(f.name, m.Name); m.Name == "" {
		return m, Usagef("--name is missing: the name of the member, such as bank-e")
	}
	m.ID, m.Zone = 0, cmp.Or(f.zone, m.Zone) // the reconfiguration draws an id
	check := consensus.Spec{Engine: network.DefaultEngine, Members: []consensus.Member{{ID: 1, Name: m.Name, Zone: m.Zone}}}
	if err := check.Validate(); err != nil {
		return m, usageError{err}
	}
	return m, nil
}

// dialled returns an address as the other members dial it: with the host of --host, if it is set.
func (f memberFlags) dialled(address string) (string, error) {
	host, port, _ := net.SplitHostPort(address)
	host = cmp.Or(f.host, host)
	switch unspecified := host == "" || net.ParseIP(host).IsUnspecified(); {
	case unspecified && f.host == "":
		return "", Usagef("--host is missing: the other members cannot dial %s", address)
	case unspecified:
		return "", Usagef("--host: the other members cannot dial %s", host)
	}
	dialled := net.JoinHostPort(host, port)
	if err := cmp.Or(card.ValidHost(host), config.ValidDialAddress(dialled)); err != nil {
		return "", usageError{err}
	}
	return dialled, nil
}

// configured sets the name and the peer address as far as the home knows them, and returns the
// addresses of the engines that have their own.
func (f memberFlags) configured(c Console, h home.Home, m *network.Member) (map[string][]string, error) {
	if m.PeerAddress != "" {
		return c.Program.Catalog().EngineAddresses(m.EngineData)
	}
	if !h.Exists() {
		m.PeerAddress = net.JoinHostPort("", strconv.Itoa(memberPort))
		return c.Program.Catalog().EnginePorts(m.PeerAddress), nil
	}
	opts, err := c.LoadHome(h)
	if err != nil {
		return nil, err
	}
	settings := opts.Config
	if name := settings.Node.Name; name != config.Default().Node.Name {
		m.Name = name
	}
	m.PeerAddress = settings.Peer.Listen
	known, ok := opts.Genesis.Spec().Find(ed25519.PublicKey(m.NodeKey))
	if ok {
		m.Name, m.PeerAddress, m.Zone = known.Name, known.PeerAddress, known.Zone
	}
	m.PeerAddress = cmp.Or(m.PeerAddress, net.JoinHostPort("", strconv.Itoa(memberPort)))
	engines := c.Program.Catalog().EnginePorts(m.PeerAddress)
	maps.Copy(engines, settings.Peer.EngineAddresses())
	named, err := c.Program.Catalog().EngineAddresses(known.EngineData)
	maps.Copy(engines, named)
	return engines, err
}

// existingKey returns the public key of a key file, or nil if there is no such file.
func existingKey(path string) (network.HexKey, error) {
	k, err := publicKeyOf(path, home.ReadKey)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return k.Key, err
}

// cardOf reads the value of a flag with a card: its line, or the name of a file with a dot or a slash.
// Other text is the name of a known node.
func cardOf(catalog specs.Catalog, text string) (card.Card, error) {
	read := card.Read
	switch {
	case strings.Contains(text, "@"):
		read = card.Parse
	case strings.Contains(text, "=") || !strings.ContainsAny(text, `./\`):
		m, err := request.ParseReplacement(catalog, text)
		return card.Card{Member: m}, err
	}
	return read(catalog, text)
}

// makeParent makes the directory of a new key: for a node, its home, before `ledgerd init` fills it.
func makeParent(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	return nil
}

// issue returns the signed card of a member, and stores it in the home. It makes the missing keys.
// Before the home has a genesis, the card is a founder's.
func (c Console) issue(f memberFlags, m network.Member) (own card.Card, err error) {
	h := home.Home(f.home)
	own.Member = m
	files := []string{h.NodeKey(), h.ConsensusKey()}
	if !h.Exists() {
		lock, err := h.Make()
		if err != nil {
			return own, err
		}
		defer lock.Close()
		if err := c.equip(h, &own); err != nil {
			return own, err
		}
		files, own.Organisation = append(files, cmp.Or(f.adminKey, h.File(home.AdminKey))), f.organisation
	} else if underAuthority(h) {
		pair, err := ensureCertificate(h.File(home.TLSCert), h.File(home.TLSKey), own.NewCertificate)
		if err == nil {
			own.TLS, err = own.CertificateRequest(pair.PrivateKey.(crypto.Signer))
		}
		if err != nil {
			return own, err
		}
	}
	keys := make([]crypto.Signer, len(files))
	for i, public := range []*network.HexKey{&own.NodeKey, &own.ConsensusKey, &own.Admin}[:len(files)] {
		if files[i] == f.adminKey {
			keys[i], err = adminkey.Open(files[i])
		} else {
			keys[i], err = home.EnsureKey(files[i])
		}
		if err != nil {
			return own, err
		}
		*public = publicHalf(keys[i])
	}
	text, err := own.Sign(c.Program.Catalog(), keys...)
	if err != nil {
		return own, err
	}
	own, err = card.Parse(c.Program.Catalog(), text)
	if err != nil {
		return own, Usagef("%s has another card: %w; for another name or host, remove %s and %s there", h, err, home.TLSCert, home.ClientCert)
	}
	return own, home.WriteFile(h.File(home.MemberCard), []byte(own.Text+"\n"), 0o644)
}

// equip gives a card the certificates and the account of a home, and makes the missing ones.
func (c Console) equip(h home.Home, own *card.Card) (err error) {
	if err := (access.Record{Name: own.ClientName()}).Validate(); err != nil {
		return Usagef("--name: %w", err)
	}
	server, err := ensureCertificate(h.File(home.TLSCert), h.File(home.TLSKey), own.NewCertificate)
	if err != nil {
		return err
	}
	client, err := ensureCertificate(h.File(home.ClientCert), h.File(home.ClientKey), func() ([]byte, []byte, error) {
		return access.NewCertificate(own.ClientName())
	})
	if err != nil {
		return err
	}
	if own.TLS, own.Client = server.Leaf.Raw, client.Leaf.Raw; c.chain() != nil {
		own.Account, err = c.chain().Account(h.File(home.AccountKey))
	}
	return err
}

// ensureCertificate returns a certificate with its key. If certFile is missing, it makes both.
func ensureCertificate(certFile, keyFile string, create func() (cert, key []byte, err error)) (tls.Certificate, error) {
	if missing(certFile) {
		cert, key, err := create()
		if err == nil {
			err = home.WriteFile(keyFile, key, 0o600)
		}
		if err == nil {
			err = home.WriteFile(certFile, cert, 0o644)
		}
		if err != nil {
			return tls.Certificate{}, err
		}
	}
	return tls.LoadX509KeyPair(certFile, keyFile)
}

// followCard makes a removed tls.crt of a complete home again, and names the steps that clients need
// after a change of the host.
func (c Console) followCard(h home.Home, last, own card.Card) error {
	certFile := h.File(home.TLSCert)
	if last.Host() != own.Host() {
		fmt.Fprintf(c.Stderr, "note: for clients, replace %q by %q in %s, and restart the node\n", last.Host(), own.Host(), h.Config())
		if underAuthority(h) {
			fmt.Fprintln(c.Stderr, "note: the new host needs a certificate; see `ledgerd authority issue` and `ledgerd authority install`")
		} else if !missing(certFile) {
			fmt.Fprintf(c.Stderr, "note: if %s names the old host, remove it, and repeat this command\n", certFile)
		}
	}
	if !missing(certFile) {
		return nil
	}
	bundle, err := os.ReadFile(h.File(home.Bundle))
	if err != nil {
		return err
	}
	pair, err := ensureCertificate(certFile, h.File(home.TLSKey), own.NewCertificate)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "note: made %s; give this node's clients the new %s\n", certFile, h.File(home.Bundle))
	return home.WriteFile(h.File(home.Bundle), own.Rebundle(bundle, pair.Leaf.Raw), 0o644)
}

func missing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func publicHalf(key crypto.Signer) network.HexKey { return network.HexKey(adminkey.Public(key)) }
