package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/wait"
)

// relayProtocol is the name under which a dialler asks for a circuit (ALPN): a connection to a third
// node, whose bytes the relay copies. The dialler sends one message (stream.go), a Relay. All later
// bytes are the dialler's own TLS connection to the third node. The listener closes a circuit that
// it cannot serve.
//
//	dialler ══ TLS ══ relay ── TCP ── peer
//	   └───────────── TLS ─────────────┘
const relayProtocol = "ledgerd-relay/1"

// maxRelayBytes bounds the first message of a circuit.
const maxRelayBytes = 1 << 10

// cutAfter is the time without an answer after which a link is cut. A relay is tried long before the
// direct connection is given up, because a wrong guess costs only a handshake.
func (o *Options) cutAfter() time.Duration { return 3 * o.LinkPingInterval }

// A target is a peer to dial, with the way to it.
type target struct {
	place
	relay       *link  // nil: dial the address directly
	peerAddress string // for the relay
}

func (l *link) through(relay *link) target { return target{l.place, relay, l.peerAddress} }

// target returns the way that frames take to a peer now, for the peer's other connections.
func (n *Node) target(at place) target {
	n.mu.RLock()
	l := n.mu.links[at]
	n.mu.RUnlock()
	if l == nil {
		return target{place: at}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.through(l.inUse().relay)
}

// runDetours keeps a stream through a relay while the link is cut, until ctx ends. If an attempt
// fails, the next relay has its turn.
//
// A growing pause follows every attempt, also an abandoned one. On an overloaded machine, late pings
// make all links look cut by turns, and immediate handshakes would keep the machine overloaded.
func (l *link) runDetours(ctx context.Context) {
	var ended time.Time // of the last attempt
	for failures, pause := 0, minRedial; ctx.Err() == nil; {
		changed := l.node.routes.changed()
		relays := l.relays()
		if len(relays) == 0 {
			failures = 0
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if l.detourThrough(ctx, relays[failures%len(relays)]) {
			failures++
		}
		if pause = min(2*pause, maxRedial); time.Since(ended) > calmAfter {
			pause = minRedial
		}
		ended = time.Now()
		rest(ctx, pause, nil)
	}
}

// calmAfter is the time between the ends of two detours after which the pause is short again.
const calmAfter = 5 * maxRedial

// detourThrough carries frames through a relay, until the stream fails or the relay is of no use
// any more. It reports whether the stream has failed.
func (l *link) detourThrough(ctx context.Context, relay *link) (failed bool) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		l.watchDetour(ctx, relay)
	})
	_, err := l.carry(ctx, &l.detour, relay)
	l.node.opts.Logger.Debug("relay ended", "address", l.address, "relay", relay.address, "err", err)
	return ctx.Err() == nil
}

// watchDetour returns when the link has healed, when relay does not reach the peer any more, or when
// ctx ends.
func (l *link) watchDetour(ctx context.Context, relay *link) {
	for ctx.Err() == nil {
		changed := l.node.routes.changed()
		l.mu.Lock()
		cut, relayed, lost := l.mu.cut, l.detour.connected, !l.direct.connected
		l.mu.Unlock()
		switch {
		case !cut && relayed:
			l.node.opts.Logger.Info("peer link has healed", "address", l.address)
			_ = wait.Sleep(ctx, goodbye) // for the frames in the circuit
			l.node.closeIdleCalls(l.key)
			return
		case !slices.Contains(l.relays(), relay):
			return
		case relayed && lost:
			// TCP would need minutes to notice the cut. Without a relay these connections stay,
			// because the peer may only be paused.
			l.hangUp("h2", tunnelProtocol)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// hangUp closes the direct connections with these protocols that this node has dialled to the peer.
func (l *link) hangUp(protocols ...string) {
	l.node.conns.closeIf(func(c *conn) bool { return c.dialled == l.place && slices.Contains(protocols, c.protocol) })
}

// relays returns the links to the nodes that can relay for a cut link, members before log servers.
// This node reaches such a node directly, and the node reports that it reaches the peer directly. So
// a dead peer has no relays. Nor has a peer that answers and refuses this node.
func (l *link) relays() (relays []*link) {
	l.mu.Lock()
	needed := l.mu.cut && !refusal(l.mu.err)
	l.mu.Unlock()
	if !needed {
		return nil
	}
	for _, m := range l.node.meshes() {
		relays = append(relays, l.relaysIn(m)...)
	}
	return relays
}

// relaysIn returns the relays for a link among the nodes of one mesh.
func (l *link) relaysIn(m *mesh) (relays []*link) {
	if m == nil || !slices.Contains(m.relays, l) {
		return nil
	}
	for _, r := range m.relays {
		if own, theirs := r.routes(); isDirect(own) && isDirect(routeTo(theirs, l.key)) {
			relays = append(relays, r)
		}
	}
	return relays
}

// needsRelayOutside reports whether a link goes through a relay, and a mesh has none for it.
func (l *link) needsRelayOutside(m *mesh) bool {
	own, _ := l.routes()
	return own.GetRelay() != nil && len(l.relaysIn(m)) == 0
}

// refusal reports whether a connection has ended with the peer's own error, or with its TLS alert.
func refusal(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" || errors.As(err, new(*remoteError))
}

// meshes returns the meshes of all joined and meshed epochs.
func (n *Node) meshes() []*mesh {
	n.mu.RLock()
	defer n.mu.RUnlock()
	var all []*mesh
	for _, c := range n.mu.joined {
		all = append(all, c.mesh)
	}
	return append(all, n.mu.meshes...)
}

// dialCircuit asks a relay for a connection to a peer. If the relay refuses, the first read fails.
func (n *Node) dialCircuit(ctx context.Context, to target) (net.Conn, error) {
	c, err := n.dialTLS(ctx, target{place: to.relay.place}, relayProtocol)
	if err != nil {
		return nil, err
	}
	if err := (&stream{Conn: c}).send(&peerpb.Relay{Key: to.key[:], Address: to.peerAddress}); err != nil {
		_ = c.NetConn().Close()
		return nil, fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	return circuit{c}, nil
}

// A circuit is a connection to a relay. Its Close does not wait to send an alert.
type circuit struct{ *tls.Conn }

func (c circuit) Close() error { return c.NetConn().Close() }

// serveRelay serves a circuit until either end closes it, or the dialler loses its right to order.
func (n *Node) serveRelay(_ *http.Server, c *tls.Conn, _ http.Handler) {
	n.serveConn(c, mayOrder, func(ctx context.Context, caller *session) {
		s := newStream(c)
		far, err := n.extend(ctx, s, caller)
		if err != nil {
			n.opts.Logger.Debug("circuit refused", "peer", fmt.Sprintf("%x", caller.key), "err", err)
			return
		}
		pass := func(to io.Writer, from io.Reader) {
			_, _ = io.Copy(to, tap{from, func(bytes int) { n.metrics.relayBytes.Add(float64(bytes)) }})
			_, _ = far.Close(), c.NetConn().Close()
		}
		var back sync.WaitGroup
		back.Go(func() { pass(c, far) })
		pass(far, s.in)
		back.Wait()
	})
}

// extend reads a circuit's first message, and dials the far end. The caller and the far end must be
// nodes of one epoch with crash faults, so this node dials only addresses from a spec.
func (n *Node) extend(ctx context.Context, s *stream, caller *session) (net.Conn, error) {
	_ = s.SetDeadline(time.Now().Add(n.opts.DialTimeout))
	first, err := s.receive(maxRelayBytes)
	if err != nil {
		return nil, err
	}
	_ = s.SetDeadline(time.Time{})
	var to peerpb.Relay
	if err := proto.Unmarshal(first, &to); err != nil {
		return nil, fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	for _, m := range n.meshes() {
		for _, l := range m.relays {
			if l.key.is(to.GetKey()) && l.peerAddress == to.GetAddress() && caller.rights.Load().orders(m.identity) {
				return n.dial(ctx, l.place, relayProtocol)
			}
		}
	}
	return nil, fmt.Errorf("%w: no relay to %.32x at %.64q", consensus.ErrRefused, to.GetKey(), to.GetAddress())
}

// routes returns the link's own route, and the routes that its peer reports. The first is nil while
// the link is being dialled, the second while the peer is not heard.
func (l *link) routes() (own *peerpb.Route, theirs *peerpb.Routes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch p := l.inUse(); {
	case p.relay != nil:
		return &peerpb.Route{Key: l.key[:], Cut: true, Relay: p.relay.key[:]}, p.routes
	case l.mu.cut:
		return &peerpb.Route{Key: l.key[:], Cut: true}, nil
	case p.connected:
		return &peerpb.Route{Key: l.key[:]}, p.routes
	}
	return nil, nil
}

func isDirect(r *peerpb.Route) bool { return r != nil && !r.GetCut() }

// routeTo returns the best route to a peer, or nil. A peer has two routes while its address changes.
func routeTo(routes *peerpb.Routes, peer publicKey) (best *peerpb.Route) {
	for _, r := range routes.GetRoutes() {
		if peer.is(r.GetKey()) && (best == nil || isDirect(r)) {
			best = r
		}
	}
	return best
}

// ownRoutes returns the routes of all links, for the answer to a ping.
func (n *Node) ownRoutes() *peerpb.Routes {
	n.mu.RLock()
	links := slices.Collect(maps.Values(n.mu.links))
	n.mu.RUnlock()
	all := &peerpb.Routes{}
	for _, l := range links {
		if own, _ := l.routes(); own != nil {
			all.Routes = append(all.Routes, own)
		}
	}
	slices.SortFunc(all.Routes, func(a, b *peerpb.Route) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
	return all
}

// Cuts returns the cut links between the nodes of a joined or meshed epoch, in the order of the
// spec. It includes the links of every node that this node reaches, directly or through a relay.
func (n *Node) Cuts(seg consensus.Segment) (cuts []consensus.CutLink) {
	n.mu.RLock()
	m := n.meshOf(seg.Identity)
	n.mu.RUnlock()
	if m == nil {
		return nil
	}
	nodes := seg.Spec.Nodes()
	for _, from := range nodes {
		var routes *peerpb.Routes
		if l := m.links[from.ID]; l != nil {
			_, routes = l.routes()
		} else if n.key.is(from.NodeKey) {
			routes = n.ownRoutes()
		}
		for _, to := range nodes {
			if r := routeTo(routes, m.keys[to.ID]); r.GetCut() {
				cut := consensus.CutLink{From: from.ID, To: to.ID}
				if i := slices.IndexFunc(nodes, func(m consensus.Member) bool { return bytes.Equal(m.NodeKey, r.GetRelay()) }); i >= 0 {
					cut.Relay = nodes[i].ID
				}
				cuts = append(cuts, cut)
			}
		}
	}
	return cuts
}

// A signal announces changes to any number of goroutines. The zero value is ready.
type signal struct {
	mu   sync.Mutex
	next chan struct{}
}

// changed returns a channel that is closed at the next change.
func (s *signal) changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

func (s *signal) change() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
