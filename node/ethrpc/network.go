package ethrpc

import (
	"context"
	"net"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger/txpool"
	"ledgerd/node/peering"
	"ledgerd/rpc"
	"ledgerd/rpc/filter"
)

// peers implements rpc.Network for a node with peers.
type peers struct {
	all  *peering.Peers
	log  *virtual.Log
	pool *txpool.Pool
}

// Self implements rpc.Network.
func (p peers) Self() rpc.NodeInfo {
	return rpc.NodeInfo{Key: p.all.PublicKey(), ListenAddress: p.all.Node.Addr().String()}
}

// Peers implements rpc.Network. It returns the connections for messages of the engines, and the pool's
// connections to members. Observers and the members of some engines have only the latter.
func (p peers) Peers() []rpc.PeerInfo {
	last := p.lastSpec()
	var connected []rpc.PeerInfo
	for _, link := range p.all.Node.Links() {
		if !link.Connected {
			continue
		}
		member, _ := last.Member(link.Key)
		connected = append(connected, rpc.PeerInfo{Key: link.Key, Address: link.Address, Member: member.ID})
	}
	for _, m := range last.Members {
		if p.pool.Linked(m.NodeKey) {
			connected = append(connected, rpc.PeerInfo{Key: m.NodeKey, Address: m.PeerAddress, Member: m.ID})
		}
	}
	slices.SortStableFunc(connected, func(a, b rpc.PeerInfo) int { return strings.Compare(string(a.Key), string(b.Key)) })
	return slices.CompactFunc(connected, func(a, b rpc.PeerInfo) bool { return a.Key.Equal(b.Key) })
}

// Reachable implements filter.Network.
func (p peers) Reachable() []consensus.Member {
	return slices.DeleteFunc(slices.Concat(p.lastSpec().Observers, p.all.Known()), func(m consensus.Member) bool { return m.PeerAddress == "" })
}

// Dial implements filter.Network.
func (p peers) Dial(ctx context.Context, to consensus.Member) (net.Conn, error) {
	return p.all.Node.Tunnel(ctx, to, filter.Tunnel)
}

func (p peers) lastSpec() consensus.Spec {
	segments := p.log.Segments()
	return segments[len(segments)-1].Spec
}
