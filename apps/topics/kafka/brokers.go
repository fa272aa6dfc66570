package kafka

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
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
	// peerTime is both the timeout and the cache lifetime for a peer's address.
	peerTime = time.Second
	// coordinatorAge is the age of these addresses in an answer to FindCoordinator. Clients ask again
	// soon after a failed dial, and give up after a few tries.
	coordinatorAge = 100 * time.Millisecond
)

// peers are the other brokers. The node queries peers only on a client's request.
type peers struct {
	sync.Mutex // held during the query
	asked      time.Time
	found      []broker
}

func splitAddress(address string) (host string, port int32, err error) {
	host, digits, err := net.SplitHostPort(address)
	number, bad := strconv.ParseUint(digits, 10, 16)
	return host, int32(number), cmp.Or(err, bad)
}

func (a *app) members() []consensus.Member {
	if a.env.NodeKey == nil {
		return nil
	}
	segments := a.env.Segments()
	return segments[len(segments)-1].Spec.Members
}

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
func (a *app) writes() bool {
	return a.env.NodeKey == nil || apps.MayWrite(a.env.Segments(), topics.App, a.env.NodeKey) == nil
}

// sendsTo reports whether topics.brokers has a member. allMembers leaves out other organisations, where the
// secrets and the policy of this node's clients do not hold.
func (a *app) sendsTo(m consensus.Member) bool {
	segments := a.env.Segments()
	spec := segments[len(segments)-1].Spec
	self, _ := spec.Find(a.env.NodeKey)
	own := spec.OrganisationOf(self.Name)
	foreign := spec.Runs(access.App) && own != "" && own != spec.OrganisationOf(m.Name)
	return slices.Contains(a.opts.Brokers, m.String()) || slices.Contains(a.opts.Brokers, allMembers) && !foreign
}

// brokers returns this node and the serving members in topics.brokers, by ascending id. A node
// without write permission is listed only if there is no other broker.
func (c *conn) brokers(ctx context.Context, maxAge time.Duration) []broker {
	c.peers.Lock()
	defer c.peers.Unlock()
	if time.Since(c.peers.asked) > maxAge {
		members := c.members()
		found := make([]broker, len(members))
		var asking sync.WaitGroup
		for i, m := range members {
			if !m.NodeKey.Equal(c.env.NodeKey) && c.sendsTo(m) {
				asking.Go(func() { found[i] = c.ask(context.WithoutCancel(ctx), m) })
			}
		}
		asking.Wait()
		c.peers.asked, c.peers.found = time.Now(), slices.DeleteFunc(found, func(b broker) bool { return b.port == 0 })
	}
	all := slices.Clone(c.peers.found)
	if len(all) == 0 || c.writes() {
		all = append(all, c.self())
	}
	slices.SortFunc(all, func(a, b broker) int { return cmp.Compare(a.id, b.id) })
	return all
}

// ask returns the broker of member m, or the zero broker if m serves no clients.
func (s *server) ask(ctx context.Context, m consensus.Member) broker {
	ctx, cancel := context.WithTimeout(ctx, peerTime)
	defer cancel()
	tunnel, err := s.env.Dial(ctx, m)
	if err != nil {
		return broker{}
	}
	defer tunnel.Close()
	defer context.AfterFunc(ctx, func() { tunnel.Close() })()
	line, err := bufio.NewReader(io.LimitReader(tunnel, 512)).ReadString('\n')
	host, port, bad := splitAddress(strings.TrimSpace(line))
	if err != nil || bad != nil {
		return broker{}
	}
	if net.ParseIP(host).IsUnspecified() { // the port is on all of the member's addresses
		host, _, _ = net.SplitHostPort(m.PeerAddress)
	}
	return broker{brokerID(m), host, port}
}

// ServePeer implements apps.PeerServer. The peer gets the address for clients, as a line of text.
func (a *app) ServePeer(_ context.Context, tunnel net.Conn, _ ed25519.PublicKey) {
	if s := a.serving.Load(); s != nil && s.log.Quorum() == nil && a.writes() {
		fmt.Fprintln(tunnel, cmp.Or(a.opts.Advertise, s.port.Addr().String()))
		tunnel.SetReadDeadline(time.Now().Add(peerTime))
		_, _ = tunnel.Read(make([]byte, 1)) // until the other node has read the line, and closes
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
