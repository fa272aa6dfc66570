package rpc

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"net"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"ledgerd/consensus"
	"ledgerd/rpc/filter"
)

// Network is the part of the connections to other nodes that admin_, net_peerCount and the filters
// use. Its methods may be called concurrently.
type Network interface {
	filter.Network
	Self() NodeInfo
	// Peers returns the connected nodes in a fixed order.
	Peers() []PeerInfo
}

// NodeInfo identifies this node for other nodes.
type NodeInfo struct {
	Key           ed25519.PublicKey // nil: the node has none
	ListenAddress string            // for other nodes; "" if they cannot connect
}

// PeerInfo identifies a connected node.
type PeerInfo struct {
	Key     ed25519.PublicKey
	Address string // the address to which this node connects
	Member  uint64 // id in the last segment; 0: not a member
}

// noNetwork is the Network of a node without peers.
type noNetwork struct{}

func (noNetwork) Self() NodeInfo                { return NodeInfo{} }
func (noNetwork) Peers() []PeerInfo             { return nil }
func (noNetwork) Reachable() []consensus.Member { return nil }
func (noNetwork) Dial(context.Context, consensus.Member) (net.Conn, error) {
	return nil, consensus.ErrUnknownNode
}

// adminAPI is the admin_ namespace with go-ethereum's forms: this node and its connections.
// log_reconfigure changes members. The fields for enode addresses are empty, because nodes do not
// use devp2p.
type adminAPI struct{ *node }

// nodeInfo is the answer of admin_nodeInfo.
type nodeInfo struct {
	ID         string           `json:"id"` // public node key
	Name       string           `json:"name"`
	Enode      string           `json:"enode"`
	ENR        string           `json:"enr"`
	IP         string           `json:"ip"`
	Ports      nodePorts        `json:"ports"`
	ListenAddr string           `json:"listenAddr"`
	Protocols  nodeInfoProtocol `json:"protocols"`
}

type nodePorts struct {
	Discovery int `json:"discovery"`
	Listener  int `json:"listener"`
}

// nodeInfoProtocol describes the protocol between nodes.
type nodeInfoProtocol struct {
	Ledgerd ledgerdInfo `json:"ledgerd"`
}

type ledgerdInfo struct {
	Network   *hexutil.Big  `json:"network"` // chain id
	NetworkID hexutil.Bytes `json:"networkId,omitempty"`
	Genesis   common.Hash   `json:"genesis"`
	Head      common.Hash   `json:"head"`
	Engine    string        `json:"engine,omitempty"`
	Role      string        `json:"role,omitempty"` // "orders" or "observes"
}

// NodeInfo describes this node.
func (api *adminAPI) NodeInfo() nodeInfo {
	self := api.opts.Network.Self()
	info := nodeInfo{
		ID: hex.EncodeToString(self.Key), Name: api.clientVersion(), ListenAddr: self.ListenAddress,
		Protocols: nodeInfoProtocol{ledgerdInfo{
			Network: (*hexutil.Big)(api.backend.ChainConfig().ChainID), Head: api.backend.CurrentHeader().Hash(),
		}},
	}
	if genesis := api.backend.HeaderByNumber(0); genesis != nil {
		info.Protocols.Ledgerd.Genesis = genesis.Hash()
	}
	if host, port, err := net.SplitHostPort(self.ListenAddress); err == nil {
		info.IP = host
		info.Ports.Listener, _ = strconv.Atoi(port)
	}
	if api.log != nil {
		s := api.log.Status()
		info.Protocols.Ledgerd.NetworkID, info.Protocols.Ledgerd.Engine, info.Protocols.Ledgerd.Role = s.NetworkID[:], s.Engine, s.Role
	}
	return info
}

// peerInfo is an element of the answer of admin_peers.
type peerInfo struct {
	Enode     string           `json:"enode"`
	ID        string           `json:"id"` // public node key
	Name      string           `json:"name"`
	Caps      []string         `json:"caps"`
	Network   peerConnection   `json:"network"`
	Protocols peerInfoProtocol `json:"protocols"`
}

type peerConnection struct {
	LocalAddress  string `json:"localAddress"`
	RemoteAddress string `json:"remoteAddress"`
	Inbound       bool   `json:"inbound"`
	Trusted       bool   `json:"trusted"` // always true: nodes only connect to known nodes
	Static        bool   `json:"static"`  // always true: nodes are configured, not discovered
}

type peerInfoProtocol struct {
	Ledgerd peerMember `json:"ledgerd"`
}

type peerMember struct {
	Member hexutil.Uint64 `json:"member"` // id in the last segment; 0x0: no member
}

// Peers returns the nodes to which this node is connected.
func (api *adminAPI) Peers() []peerInfo {
	self, peers := api.opts.Network.Self(), api.opts.Network.Peers()
	infos := make([]peerInfo, len(peers))
	for i, p := range peers {
		infos[i] = peerInfo{
			ID: hex.EncodeToString(p.Key), Caps: []string{"ledgerd/1"},
			Network:   peerConnection{LocalAddress: self.ListenAddress, RemoteAddress: p.Address, Trusted: true, Static: true},
			Protocols: peerInfoProtocol{peerMember{hexutil.Uint64(p.Member)}},
		}
		if p.Member > 0 {
			segments := api.log.Segments()
			infos[i].Name = segments[len(segments)-1].Spec.NameOf(p.Member)
		}
	}
	return infos
}

// DropTransaction removes a waiting transaction from all nodes, also from those that are down. It
// returns false if the transaction does not wait. The sender's later transactions then wait for the
// free nonce. Under an engine that tolerates lies, the error may ask for the same call on more
// members. It needs the right ledger:admin, and works only on a member.
func (api *adminAPI) DropTransaction(ctx context.Context, hash common.Hash) (bool, error) {
	dropped, err := api.pool.DropEverywhere(ctx, hash)
	if dropped {
		api.opts.Logger.Info("transaction dropped by an operator", "tx", hash)
	}
	return dropped, err
}
