package ethrpc

import (
	"crypto/ed25519"
	"slices"
	"strings"

	"ledgerd/consensus/peer"
	"ledgerd/consensus/virtual"
	"ledgerd/rpc"
)

// peers implements rpc.Network for a node with peers.
type peers struct {
	node *peer.Node
	key  ed25519.PublicKey
	log  *virtual.Log
}

// Self implements rpc.Network.
func (p peers) Self() rpc.NodeInfo {
	return rpc.NodeInfo{Key: p.key, ListenAddress: p.node.Addr().String()}
}

// Peers implements rpc.Network. It returns the connections for messages of the engines. An observer
// has none.
func (p peers) Peers() []rpc.PeerInfo {
	segments := p.log.Segments()
	last := segments[len(segments)-1].Spec
	var connected []rpc.PeerInfo
	for _, link := range p.node.Links() {
		if !link.Connected {
			continue
		}
		member, _ := last.Member(link.Key)
		connected = append(connected, rpc.PeerInfo{Key: link.Key, Address: link.Address, Member: member.ID})
	}
	slices.SortFunc(connected, func(a, b rpc.PeerInfo) int { return strings.Compare(string(a.Key), string(b.Key)) })
	return slices.CompactFunc(connected, func(a, b rpc.PeerInfo) bool { return a.Key.Equal(b.Key) })
}
