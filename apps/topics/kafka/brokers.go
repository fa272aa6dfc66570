package kafka

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"hash/crc32"
	"math"
	"net"
	"slices"
	"strconv"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
)

// Any node serves any request. So the brokers, leaders and coordinators in a response only spread
// the clients, and nodes may disagree without harm.

// A broker is a node as seen by Kafka's clients.
type broker struct {
	id   int32
	host string
	port int32
}

const (
	allMembers = "*" // in settings.Brokers
	ownMembers = access.OwnName
	// peerTime is the age of the list of brokers. The node asks the members only on a client's request.
	peerTime = time.Second
	// coordinatorAge is the age of these addresses in an answer to FindCoordinator. Clients ask again
	// soon after a failed dial, and give up after a few tries.
	coordinatorAge = 100 * time.Millisecond
)

func splitAddress(address string) (host string, port int32, err error) {
	host, digits, err := net.SplitHostPort(address)
	number, bad := strconv.ParseUint(digits, 10, 16)
	return host, int32(number), cmp.Or(err, bad)
}

func (a *app) members() []consensus.Member { return ensemble.Spec(&a.env).Members }

func brokerID(m consensus.Member) int32 { return int32(m.ID & math.MaxInt32) }

// self returns this node, at topics.advertise or else at the address the client used.
func (c *conn) self() broker {
	b := broker{id: 1}
	if c.env.NodeKey != nil {
		b.id = 1000 + int32(crc32.ChecksumIEEE(c.env.NodeKey)%1_000_000) // of an observer
	}
	for _, m := range c.members() {
		if m.NodeKey.Equal(c.env.NodeKey) {
			b.id = brokerID(m)
		}
	}
	b.host, b.port, _ = splitAddress(cmp.Or(c.opts.Advertise, c.LocalAddr().String())) // both are valid
	if secure := c.TLS(); secure != nil && secure.ServerName != "" && c.opts.Advertise == "" {
		b.host = secure.ServerName // the certificate may lack the IP address
	}
	return b
}

// writes reports whether this node may append for clients.
func (a *app) writes() bool { return ensemble.Writes(&a.env, topics.App) }

// directory returns the directory of the members in topics.brokers. ownMembers is allMembers with two exceptions:
// a wary node keeps its clients, and so does an observer that only reads, whose purpose is to spare the members.
func (o *settings) directory(env *apps.Env) *ensemble.Directory {
	return &ensemble.Directory{Env: env, App: topics.App, Advertise: o.Advertise, Asks: func(m consensus.Member) bool {
		_, member := ensemble.Spec(env).Member(env.NodeKey)
		keeps := ensemble.Wary(env) || !member && !apps.FormerMember(env.Segments(), env.NodeKey) && !ensemble.Writes(env, topics.App)
		all := slices.Contains(o.Brokers, allMembers) || slices.Contains(o.Brokers, ownMembers) && !keeps
		return slices.Contains(o.Brokers, m.String()) || all && ensemble.Accepts(env, topics.App, m, nil)
	}}
}

// Failover tells `ledgerd doctor` which other members a node with these settings names as brokers.
func (o *settings) Failover(ctx context.Context, env *apps.Env, listen string) (members []string, advice string) {
	for _, n := range o.directory(env).Nodes(ctx, 0) {
		if n.Ready() && n.Reachable(env, listen) {
			members = append(members, n.String())
		}
	}
	return members, "let another member of your organisation serve topics at an address that the clients reach, and check topics.brokers; see docs/topics.md on failover"
}

// brokers returns this node and the ready members in topics.brokers that the client can use, by ascending id.
// If this node is not ready or may not write, it is listed only if there is no other broker.
func (c *conn) brokers(ctx context.Context, maxAge time.Duration) (all []broker) {
	serves := c.writes()
	for _, n := range c.peers.Nodes(ctx, maxAge) {
		if n.NodeKey.Equal(c.env.NodeKey) {
			serves = serves && n.Ready()
		} else if n.Ready() && n.Admits(&c.env, c.RemoteAddr().String(), c.TLS(), c.client) {
			host, port, _ := splitAddress(n.Address) // it is valid
			all = append(all, broker{brokerID(n.Member), host, port})
		}
	}
	if len(all) == 0 || serves {
		all = append(all, c.self())
	}
	slices.SortFunc(all, func(a, b broker) int { return cmp.Compare(a.id, b.id) })
	return all
}

// ServePeer implements apps.PeerServer.
func (a *app) ServePeer(ctx context.Context, tunnel net.Conn, _ ed25519.PublicKey) {
	if s := a.serving.Load(); s != nil {
		s.peers.Answer(ctx, tunnel)
	}
}

// choose returns the index of the broker for a partition, a group or a transactional id. With
// rendezvous hashing, only the share of a failed broker moves.
func choose(brokers []broker, name string, partition int32) (best int) {
	seed, highest := uint64(crc32.ChecksumIEEE([]byte(name)))<<32|uint64(uint32(partition)), uint64(0)
	for i, b := range brokers {
		weight := seed + uint64(b.id)*0x9e3779b97f4a7c15 // the mixer of SplitMix64
		weight = (weight ^ weight>>30) * 0xbf58476d1ce4e5b9
		if weight = (weight ^ weight>>27) * 0x94d049bb133111eb; weight >= highest {
			best, highest = i, weight
		}
	}
	return best
}
