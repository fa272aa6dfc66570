package launch

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/testnet"
)

// ErrNotEmpty is returned by Init for a directory with content.
var ErrNotEmpty = errors.New("is not empty; nothing was overwritten")

// A Network describes the result of Init.
type Network struct {
	Dir       string              `json:"dir"`
	ChainID   uint64              `json:"chainId,omitempty"` // 0 without a chain
	Engine    string              `json:"engine"`
	NetworkID consensus.NetworkID `json:"networkId"`
	AdminKey  string              `json:"adminKey"`           // file
	Accounts  string              `json:"accounts,omitempty"` // file; "" without a chain
	Nodes     []Node              `json:"nodes"`
	Servers   []Server            `json:"servers,omitempty"`
}

// A Node is a node of a Network.
type Node struct {
	Index    int               `json:"index"`
	Home     string            `json:"home"`
	HTTP     string            `json:"http"`     // URL; websocket is on the same port
	Peer     string            `json:"peer"`     // address for the other nodes; "" if there are none
	NodeKey  string            `json:"nodeKey"`  // public key, in hexadecimal
	Observer bool              `json:"observer"` // not a member of the first segment
	Metrics  string            `json:"metrics"`
	Apps     string            `json:"apps"`  // URL of the applications with an HTTP interface
	Ports    map[string]string `json:"ports"` // URLs of other applications, by name
}

// A Chain writes the keys of the funded accounts of a manifest to a file, and returns a genesis file
// with these accounts. Init completes its section "network".
type Chain func(m testnet.Manifest, accountsFile string) (genesis []byte, err error)

// Init makes a network of a program in dir, which must be empty or not exist. chain is needed if the
// manifest has a chain. Errors: ErrNotEmpty, home.ErrCannotCreate, specs.ErrUnknown, and the errors of an
// invalid genesis or manifest.
func Init(ctx context.Context, p node.Program, chain Chain, dir string, m testnet.Manifest) (*Network, error) {
	if err := m.Validate(); err != nil {
		return nil, err
	}
	if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
		return nil, fmt.Errorf("%s %w", dir, ErrNotEmpty)
	}
	parent := filepath.Dir(filepath.Clean(dir))
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return nil, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, parent, err)
	}
	aside, err := os.MkdirTemp(parent, "."+filepath.Base(dir)+".new-*")
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	defer func() { _ = os.RemoveAll(aside) }() // does nothing after the rename
	made, err := write(ctx, p, chain, aside, dir, m)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) { // it was empty
		return nil, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	if err := errors.Join(os.Chmod(aside, 0o755), os.Rename(aside, dir)); err != nil {
		return nil, fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	return made, nil
}

// write makes the files in the directory aside, which Init renames to dir.
func write(ctx context.Context, p node.Program, chain Chain, aside, dir string, m testnet.Manifest) (*Network, error) {
	admin, err := home.NewKey(filepath.Join(aside, "admin.key"))
	if err != nil {
		return nil, err
	}
	catalog, file := p.Catalog(), []byte("{}")
	result := &Network{Dir: dir, Engine: m.Engine, AdminKey: filepath.Join(dir, "admin.key")}
	if m.Chain {
		if file, err = chain(m, filepath.Join(aside, "accounts.json")); err != nil {
			return nil, err
		}
		result.ChainID, result.Accounts = m.ChainID, filepath.Join(dir, "accounts.json")
	}
	nodes := make([]made, m.All())
	var members []network.Member
	for i := range nodes {
		n := made{home: home.Home(filepath.Join(aside, name(i))), observer: i >= m.Nodes}
		if err := os.Mkdir(string(n.home), 0o755); err != nil {
			return nil, err
		}
		key, err := home.NewKey(n.home.NodeKey())
		if err != nil {
			return nil, err
		}
		votes, err := home.NewKey(n.home.ConsensusKey())
		if err != nil {
			return nil, err
		}
		n.peer = config.PeerAddress{Key: key.Public().(ed25519.PublicKey), Address: m.Address(i, testnet.PortPeer)}
		n.member = network.Member{
			Name: name(i), NodeKey: network.HexKey(n.peer.Key), ConsensusKey: network.HexKey(votes.Public().(ed25519.PublicKey)), PeerAddress: n.peer.Address,
			Zone: m.Zone(i),
		}
		if n.member.EngineData, err = catalog.EngineData(catalog.EnginePorts(n.peer.Address)); err != nil {
			return nil, err
		}
		if !n.observer {
			member := n.member
			member.ID = uint64(i + 1)
			members = append(members, member)
		}
		nodes[i] = n
	}
	if err := writeMembers(filepath.Join(aside, "members.json"), nodes); err != nil {
		return nil, err
	}
	kind, err := catalog.Engine(m.Engine)
	if err != nil {
		return nil, err
	}
	if kind.SingleNode && m.All() == 1 {
		members = nil // it has no peers, and would listen for none
	}
	c, err := network.Decode(file)
	if err != nil {
		return nil, err
	}
	c.Engine, c.Members, c.DedupWindow, c.Threshold = m.Engine, members, m.DedupWindow, 1
	for _, n := range nodes[m.Nodes:] {
		c.Observers = append(c.Observers, n.member)
	}
	c.Params = m.Params
	c.Administrators = []network.Administrator{{Name: "admin", Key: network.HexKey(admin.Public().(ed25519.PublicKey))}}
	c.Add(m.Apps...)
	if c.Servers, err = serverKeys(ctx, aside, m, nodes); err != nil {
		return nil, err
	}
	g, err := create(ctx, p, nodes, m, c, file)
	if err != nil {
		return nil, err
	}
	result.NetworkID = g.ID
	if result.Servers, err = createServers(ctx, aside, dir, m, nodes, g); err != nil {
		return nil, err
	}
	for i, of := range nodes {
		n := Node{
			Index: i, Home: filepath.Join(dir, name(i)), HTTP: "http://" + address(m.Port(i, 0)), NodeKey: hex.EncodeToString(of.peer.Key), Observer: of.observer,
			Metrics: "http://" + address(m.Port(i, testnet.PortMetrics)) + "/metrics",
			Apps:    "http://" + address(m.Port(i, testnet.PortApps)),
			Ports:   make(map[string]string),
		}
		for app, at := range appPorts(p, m, i) {
			port := p.Ports()[app]
			n.Ports[port.Name] = port.Format(at, false)
		}
		if members != nil {
			n.Peer = of.peer.Address
		}
		result.Nodes = append(result.Nodes, n)
	}
	return result, nil
}

// made is a node with its key.
type made struct {
	home     home.Home
	peer     config.PeerAddress
	member   network.Member // its entry as a member, without an id
	observer bool
}

// create validates the genesis and finishes the homes.
func create(ctx context.Context, p node.Program, nodes []made, m testnet.Manifest, c network.Config, file []byte) (*network.Genesis, error) {
	g, err := p.Genesis(c, file)
	if err != nil {
		return nil, err
	}
	for i, n := range nodes {
		prepare := func() error { return node.Prepare(ctx, p, n.home, g) }
		if n.observer {
			prepare = nil // an observer does not vote
		}
		if err := n.home.Create(settings(p, m, nodes, i).TOML(), g.Text, prepare); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// appPorts returns the addresses of a node for the manifest's applications with a port, by section.
// The ports follow each other as the program lists their applications, so a new application at the
// end moves no port. Those beyond the node's ten are any free port.
func appPorts(p node.Program, m testnet.Manifest, i int) map[string]string {
	addresses, ports := make(map[string]string), p.Ports()
	var sections []string
	for _, kind := range p.Apps {
		for _, section := range slices.Sorted(maps.Keys(ports)) {
			if cmp.Or(ports[section].App, section) == kind.Name {
				sections = append(sections, section)
			}
		}
	}
	for n, app := range sections {
		switch offset := testnet.PortApps + 1 + n; {
		case !slices.Contains(m.Apps, cmp.Or(ports[app].App, app)):
		case offset < testnet.PortsPerNode:
			addresses[app] = address(m.Port(i, offset))
		default:
			addresses[app] = address(0)
		}
	}
	return addresses
}

// settings returns the configuration of a node. The observers are its bootstrap nodes, because they
// may later be the only members.
func settings(p node.Program, m testnet.Manifest, nodes []made, i int) *config.Config {
	c := p.Config()
	c.Node.Name = name(i)
	c.RPC.Listen = address(m.Port(i, 0))
	c.Metrics.Listen = address(m.Port(i, testnet.PortMetrics))
	c.Apps.Listen = address(m.Port(i, testnet.PortApps))
	for app, at := range appPorts(p, m, i) {
		c.Develop(app, at)
	}
	for j, other := range nodes {
		if other.observer && j != i {
			c.Peer.Bootstrap = append(c.Peer.Bootstrap, other.peer.String())
		}
	}
	if nodes[i].observer {
		c.Peer.Listen = nodes[i].peer.Address
		ports := p.Catalog().EnginePorts(c.Peer.Listen)
		for _, engine := range slices.Sorted(maps.Keys(ports)) {
			for _, address := range ports[engine] {
				c.Peer.EngineListen = append(c.Peer.EngineListen, engine+"="+address)
			}
		}
	}
	return c
}

// writeMembers writes all nodes in the format of `log reconfigure --members`. Users copy the next
// members from there.
func writeMembers(path string, nodes []made) error {
	var all []network.Member
	for _, n := range nodes {
		all = append(all, n.member)
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	return home.WriteFile(path, append(text, '\n'), 0o644)
}

// name is the directory of a node.
func name(i int) string { return "node" + strconv.Itoa(i) }

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
