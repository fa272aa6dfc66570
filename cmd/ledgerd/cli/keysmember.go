package cli

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/request"
)

// memberPort is the default port for the other members. Engines use the next ones.
const memberPort = 9000

// memberFlags are the flags of `ledgerd keys member`.
type memberFlags struct {
	home, name, host, zone string
	port                   uint16
}

func (c Console) keysMember() *cobra.Command {
	var f memberFlags
	cmd := Printing(c, &cobra.Command{
		Use:   "member --home DIR",
		Short: "Print a node's name, public keys and addresses in one line",
		Long: `Prints the node's name, its public keys and the addresses where the other members reach it. Use the line with --add
and --replace of ` + "`ledgerd log reconfigure`" + `. With --json, the output is an element of "members" in a genesis file.

If the node is a member in its genesis file, the addresses come from there, otherwise from peer.listen and
peer.engine_listen. --host and --port override them. Before there is a genesis file, DIR needs only node.key and
consensus.key.`,
		Example: `  ledgerd keys member --home ./node --name bank-e --host 10.0.0.5
  ledgerd keys member --home ./node --name bank-e --host 10.0.0.5 --port 9000 --json`,
	}, func(context.Context, []string) (network.Member, error) { return f.member(c) },
		func(w io.Writer, m network.Member) { fmt.Fprintln(w, request.FormatMember(c.Program.Catalog(), m)) })
	flags := cmd.Flags()
	flags.StringVar(&f.name, "name", "", "`NAME` of the member: [a-z0-9-]; default: its name in the genesis, or node.name")
	flags.StringVar(&f.host, "host", "", "`HOST` name or IP address where the other members reach the node")
	flags.StringVar(&f.zone, "zone", "", "`ZONE` of the member, such as its data centre: [a-z0-9-]; default: its zone in the genesis")
	flags.Uint16Var(&f.port, "port", 0, "port for the other members; CometBFT uses the next two")
	homeFlag(cmd, &f.home)
	return cmd
}

// member collects the member's data from the home and the flags.
func (f memberFlags) member(c Console) (m network.Member, err error) {
	h := home.Home(f.home)
	if m.NodeKey, err = publicHalf(h.NodeKey()); err != nil {
		return m, err
	}
	if m.ConsensusKey, err = publicHalf(h.ConsensusKey()); err != nil {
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
	if err := config.ValidDialAddress(dialled); err != nil {
		return "", usageError{err}
	}
	return dialled, nil
}

// configured sets the name and the peer address as far as the home knows them, and returns the
// addresses of the engines that have their own.
func (f memberFlags) configured(c Console, h home.Home, m *network.Member) (map[string][]string, error) {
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
	known, ok := opts.Genesis.Spec().Member(ed25519.PublicKey(m.NodeKey))
	if ok {
		m.Name, m.PeerAddress, m.Zone = known.Name, known.PeerAddress, known.Zone
	}
	if m.PeerAddress == "" {
		return nil, Usagef("peer.listen is not set in %s: a new member needs an address where the other members reach it; set it and restart the node", h.Config())
	}
	engines := c.Program.Catalog().EnginePorts(m.PeerAddress)
	maps.Copy(engines, settings.Peer.EngineAddresses())
	named, err := c.Program.Catalog().EngineAddresses(known.EngineData)
	maps.Copy(engines, named)
	return engines, err
}

// publicHalf reads the public key of a key file.
func publicHalf(path string) (network.HexKey, error) {
	k, err := publicKeyOf(path, home.ReadKey)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, Usagef("%s is missing; `ledgerd keys new %s` makes it", path, path)
	}
	return k.Key, err
}

// makeParent makes the folder of a new key: for a node, its home, before `ledgerd init` fills it.
func makeParent(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	return nil
}
