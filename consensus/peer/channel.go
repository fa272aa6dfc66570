package peer

import (
	"fmt"
	"slices"
	"sync"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer/peerpb"
)

// A mesh holds this node's links to the other nodes of one epoch: its members and log servers.
type mesh struct {
	identity consensus.Digest
	keys     map[uint64]publicKey // of all nodes, by id
	links    map[uint64]*link     // by id
	relays   []*link              // all links, those to members first; none if nodes may lie
}

// newMesh starts the links of an epoch. The caller holds n.mu, and calls letGo in the end.
func (n *Node) newMesh(seg consensus.Segment) *mesh {
	m := &mesh{identity: seg.Identity, keys: make(map[uint64]publicKey), links: make(map[uint64]*link)}
	for i, node := range seg.Spec.Nodes() {
		key, ok := keyOf(node.NodeKey)
		if !ok {
			continue
		}
		if m.keys[node.ID] = key; key != n.key && !n.bothServe(seg.Spec, i) {
			m.links[node.ID] = n.useLink(key, node)
			if seg.Spec.Faults == consensus.CrashFaults {
				m.relays = append(m.relays, m.links[node.ID])
			}
		}
	}
	n.routes.change()
	return m
}

// bothServe reports whether this node and the node at an index of spec.Nodes are log servers. Two
// servers have no frames for each other.
func (n *Node) bothServe(spec consensus.Spec, i int) bool {
	return i >= len(spec.Members) && slices.ContainsFunc(spec.Servers, func(s consensus.Member) bool { return n.key.is(s.NodeKey) })
}

// A channel carries an engine's frames between this node and the other nodes of one epoch.
type channel struct {
	*mesh
	node    *Node
	self    uint64
	deliver func(frame []byte)

	// delivering is held shared while deliver runs. Close holds it exclusively, so that nothing is
	// delivered afterwards.
	delivering sync.RWMutex
	closed     bool // guarded by delivering
}

// Join makes the node reachable as self, a member or log server of the segment. It does not use the
// segment's base, so the base need not be known yet. From then on, deliver is called with the frames
// that nodes of that epoch send to self, also concurrently. deliver owns the frame. It must not
// block or call Close.
//
// ErrInvalid if self does not have this node's key, if a node has no key, or if the epoch was joined
// before; ErrClosed after Node.Close.
func (n *Node) Join(seg consensus.Segment, self uint64, deliver func(frame []byte)) (engine.Channel, error) {
	named := false
	for _, node := range seg.Spec.Nodes() {
		if _, ok := keyOf(node.NodeKey); !ok {
			return nil, fmt.Errorf("join epoch %d: %w: %v has no node key", seg.Epoch, consensus.ErrInvalid, node)
		}
		named = named || node.ID == self && n.key.is(node.NodeKey)
	}
	if !named {
		return nil, fmt.Errorf("join epoch %d: %w: this node is not its member %d", seg.Epoch, consensus.ErrInvalid, self)
	}
	n.mu.Lock()
	if n.mu.closed {
		n.mu.Unlock()
		return nil, fmt.Errorf("join epoch %d: %w", seg.Epoch, consensus.ErrClosed)
	}
	if n.mu.joined[seg.Identity] != nil {
		n.mu.Unlock()
		return nil, fmt.Errorf("join epoch %d: %w: joined already", seg.Epoch, consensus.ErrInvalid)
	}
	c := &channel{mesh: n.newMesh(seg), node: n, self: self, deliver: deliver}
	n.mu.joined[seg.Identity] = c
	// The channel holds the links now.
	meshed := n.dropMeshes(func(i int) bool { return n.mu.meshes[i].identity == seg.Identity })
	n.mu.Unlock()
	n.letGo(meshed...)
	return c, nil
}

// maxMeshes bounds how many epochs are meshed at a time. Usually it is one; racing requests ask for
// more.
const maxMeshes = 4

// Mesh connects this node to the nodes of an epoch that it may join soon, so that no frame waits
// for a handshake then. The connections stay until the epoch is joined, the node is closed, or
// maxMeshes later epochs have been meshed. Meshing an epoch again does nothing.
func (n *Node) Mesh(next consensus.Segment) error {
	n.mu.Lock()
	if n.mu.closed {
		n.mu.Unlock()
		return fmt.Errorf("mesh epoch %d: %w", next.Epoch, consensus.ErrClosed)
	}
	if n.meshOf(next.Identity) == nil {
		n.mu.meshes = append(n.mu.meshes, n.newMesh(next))
	}
	oldest := n.dropMeshes(func(i int) bool { return i < len(n.mu.meshes)-maxMeshes })
	n.mu.Unlock()
	n.letGo(oldest...)
	return nil
}

// meshOf returns the mesh of a joined or meshed epoch, or nil. The caller holds mu.
func (n *Node) meshOf(identity consensus.Digest) *mesh {
	if c := n.mu.joined[identity]; c != nil {
		return c.mesh
	}
	if i := slices.IndexFunc(n.mu.meshes, func(m *mesh) bool { return m.identity == identity }); i >= 0 {
		return n.mu.meshes[i]
	}
	return nil
}

// dropMeshes removes the meshes for which drop returns true, and returns them for letGo. The caller
// holds mu.
func (n *Node) dropMeshes(drop func(i int) bool) (dropped []*mesh) {
	var kept []*mesh
	for i, m := range n.mu.meshes {
		if drop(i) {
			dropped = append(dropped, m)
		} else {
			kept = append(kept, m)
		}
	}
	n.mu.meshes = kept
	return dropped
}

// letGo releases the links of meshes, and closes unused links.
func (n *Node) letGo(meshes ...*mesh) {
	n.mu.Lock()
	var unused []*link
	for _, m := range meshes {
		for _, l := range m.links {
			if l.users--; l.users == 0 {
				delete(n.mu.links, l.place)
				unused = append(unused, l)
			}
		}
	}
	n.mu.Unlock()
	for _, l := range unused {
		l.close()
	}
	n.routes.change()
}

// Send sends a frame to a member. It never blocks. It keeps the frame, which must not change any
// more. Frames are dropped when too many wait for the member, when they have waited too long, and
// when a connection breaks. Frames to self or to an unknown member are dropped too.
func (c *channel) Send(to uint64, frame []byte) {
	if l := c.links[to]; l != nil {
		l.send(outgoing{epoch: &c.identity, from: c.self, to: to, frame: frame})
	}
}

// Close leaves the epoch. After it has returned, deliver is not called any more. Later calls do
// nothing.
func (c *channel) Close() error {
	c.delivering.Lock()
	done := c.closed
	c.closed = true
	c.delivering.Unlock()
	if done {
		return nil
	}
	n := c.node
	n.mu.Lock()
	delete(n.mu.joined, c.identity)
	n.mu.Unlock()
	n.letGo(c.mesh)
	return nil
}

// take delivers a peer's frames after checking them (invariant 2). It returns an error, which ends
// the stream, only for messages that no honest node sends.
func (n *Node) take(s *session, frames *peerpb.Frames) error {
	rights := s.rights.Load()
	bytes := 0
	for _, f := range frames.GetFrames() {
		if len(f.GetEpoch()) != len(consensus.Digest{}) {
			return fmt.Errorf("%w: epoch identity of %d bytes", consensus.ErrInvalid, len(f.GetEpoch()))
		}
		bytes += len(f.GetFrame())
		if reason := n.deliver(s.key, rights, consensus.Digest(f.GetEpoch()), f); reason != "" {
			n.metrics.dropped(reason, 1)
		}
	}
	n.metrics.receivedFrames.Add(float64(len(frames.GetFrames())))
	n.metrics.receivedBytes.Add(float64(bytes))
	return nil
}

// deliver passes a frame to its engine, or returns why the frame was dropped.
func (n *Node) deliver(key publicKey, rights *Rights, identity consensus.Digest, f *peerpb.Frame) (dropped string) {
	n.mu.RLock()
	c := n.mu.joined[identity]
	n.mu.RUnlock()
	switch {
	case c == nil:
		return dropEpoch
	case f.GetTo() != c.self:
		return dropReceiver
	// An unknown member id has the zero key, which no node can own.
	case c.keys[f.GetFrom()] != key:
		return dropSender
	case !rights.orders(identity):
		return dropRight
	case len(f.GetFrame()) > n.opts.MaxFrameBytes:
		return dropOversize
	}
	c.delivering.RLock()
	defer c.delivering.RUnlock()
	if c.closed {
		return dropEpoch
	}
	c.deliver(f.GetFrame())
	return ""
}

// carries records that a peer has a stream for frames to this node, until ended is called.
func (n *Node) carries(key publicKey) (ended func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.carriers[key]++
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.mu.carriers[key]--; n.mu.carriers[key] == 0 {
			delete(n.mu.carriers, key)
		}
	}
}

// Reach returns the connections to the nodes of an epoch that this node has joined or meshed, in the
// order of Spec.Nodes. A node is reached if frames can pass both ways, at its address in that epoch,
// directly or through a relay. Only the epoch's own nodes count as relays, because others may leave.
func (n *Node) Reach(seg consensus.Segment) []engine.Link {
	nodes := seg.Spec.Nodes()
	all := make([]engine.Link, len(nodes))
	n.mu.RLock()
	defer n.mu.RUnlock()
	for i, m := range nodes {
		all[i] = engine.Link{Member: m, Address: n.opts.Resolve(m)}
		key, ok := keyOf(m.NodeKey)
		l := n.mu.links[place{key, all[i].Address}]
		switch {
		case key == n.key:
			all[i].Up = true
		case n.bothServe(seg.Spec, i):
			all[i].Err = "log servers do not connect to each other"
		case !ok || l == nil:
			all[i].Err = "it was not dialled"
		case l.needsRelayOutside(n.meshOf(seg.Identity)):
			all[i].Err = "the link is cut, and no node of that epoch can relay it"
		default:
			s := l.status()
			all[i].Up = s.Connected && n.mu.carriers[key] > 0
			if all[i].Err = s.Err; s.Connected && !all[i].Up {
				all[i].Err = "it has no connection to this node"
			}
		}
	}
	return all
}
