package launch

import (
	"context"
	"path/filepath"
	"strconv"

	"ledgerd/consensus/network"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/logserver"
	"ledgerd/node/request"
	"ledgerd/node/specs"
	"ledgerd/testnet"
)

// A Server is a log server of a Network.
type Server struct {
	Name    string `json:"name"`
	Home    string `json:"home"`
	Peer    string `json:"peer"`  // address for the members
	Card    string `json:"card"`  // for `log reconfigure --add-server`
	Spare   bool   `json:"spare"` // not in the first segment
	Metrics string `json:"metrics"`
}

// serverName is the directory of a log server.
func serverName(i int) string { return "server" + strconv.Itoa(i) }

// serverKeys makes the keys of the first segment's log servers, and returns these servers.
func serverKeys(ctx context.Context, dir string, m testnet.Manifest, nodes []made) (servers []network.Member, err error) {
	for i := range m.Servers {
		s, err := initServer(ctx, dir, m, i, nodes, nil)
		if err != nil {
			return nil, err
		}
		s.ID = uint64(m.Nodes + i + 1)
		servers = append(servers, s)
	}
	return servers, nil
}

// createServers finishes the homes of all log servers in the directory aside, which Init renames to dir.
func createServers(ctx context.Context, aside, dir string, m testnet.Manifest, nodes []made, g *network.Genesis) (servers []Server, err error) {
	for i := range m.Servers + m.SpareServers {
		s, err := initServer(ctx, aside, m, i, nodes, g)
		if err != nil {
			return nil, err
		}
		servers = append(servers, Server{
			Name: s.Name, Home: filepath.Join(dir, s.Name), Peer: s.PeerAddress, Card: request.FormatMember(specs.Catalog{}, s), Spare: i >= m.Servers,
			Metrics: "http://" + address(m.Port(m.All()+i, testnet.PortMetrics)) + "/metrics",
		})
	}
	return servers, nil
}

// initServer is logserver.Init. The server asks the observers among the nodes too, because they may
// later be the only members.
func initServer(ctx context.Context, dir string, m testnet.Manifest, i int, nodes []made, g *network.Genesis) (network.Member, error) {
	self := network.Member{Name: serverName(i), PeerAddress: m.Address(m.All()+i, testnet.PortPeer), Zone: m.Zone(m.Nodes + i)}
	c := config.ForServer()
	c.Node.Name, c.Peer.Listen, c.Metrics.Listen = self.Name, self.PeerAddress, address(m.Port(m.All()+i, testnet.PortMetrics))
	for _, n := range nodes {
		if n.observer {
			c.Peer.Bootstrap = append(c.Peer.Bootstrap, n.peer.String())
		}
	}
	return logserver.Init(ctx, home.Home(filepath.Join(dir, self.Name)), self, c, g)
}
