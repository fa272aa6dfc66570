package peer

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/wait"
)

// A mesh holds this node's links to the other nodes of one epoch: its members and log servers.
type mesh struct {
	identity consensus.Digest
	keys     map[uint64]publicKey // of all nodes, by id
	links    map[uint64]*link     // by id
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
			m.links[node.ID] = n.useLink(key, n.opts.Resolve(node))
		}
	}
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
func (n *Node) Join(seg consensus.Segment, self uint64, deliver func(frame []byte)) (consensus.Channel, error) {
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
				delete(n.mu.links, place{l.key, l.address})
				unused = append(unused, l)
			}
		}
	}
	n.mu.Unlock()
	for _, l := range unused {
		l.close()
	}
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
// order of Spec.Nodes. A node is reached if frames can pass both ways, at its address in that epoch.
func (n *Node) Reach(seg consensus.Segment) []consensus.Link {
	nodes := seg.Spec.Nodes()
	all := make([]consensus.Link, len(nodes))
	n.mu.RLock()
	defer n.mu.RUnlock()
	for i, m := range nodes {
		all[i] = consensus.Link{Member: m, Address: n.opts.Resolve(m)}
		key, ok := keyOf(m.NodeKey)
		l := n.mu.links[place{key, all[i].Address}]
		switch {
		case key == n.key:
			all[i].Up = true
		case n.bothServe(seg.Spec, i):
			all[i].Err = "log servers do not connect to each other"
		case !ok || l == nil:
			all[i].Err = "it was not dialled"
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

// outgoing is a queued frame.
type outgoing struct {
	epoch    *consensus.Digest
	from, to uint64
	frame    []byte
	since    time.Time
}

// cost returns what a frame counts against MaxQueueBytes, which is not 0 for an empty frame.
func (o outgoing) cost() int { return len(o.frame) + frameOverhead }

// A link carries the frames of all epochs to one peer, over one stream at a time, so that no bulk
// read delays a vote.
//
//	send ─► queue ─► run: openStream ─► message of all waiting frames ─┐
//	                       ▲               ▲                           │
//	                       │               └───────────── sent ◄───────┤
//	                       └── pause (doubles, with jitter) ◄─ broken ◄┘
//
// A single frame is sent at once. Frames that arrive during a write are sent together in the next
// message.
type link struct {
	node    *Node
	key     publicKey
	address string // at which the peer is dialled
	users   int    // number of meshes; guarded by node.mu

	wake   chan struct{} // holds a token if there are frames
	again  chan struct{} // holds a token if run should dial now
	cancel context.CancelFunc
	done   chan struct{}

	mu struct {
		sync.Mutex
		queue     []outgoing
		bytes     int // cost of the frames in queue and in run's writer
		connected bool
		dropped   uint64
		err       error // why the link is not connected
	}
}

// Bounds of the pause before the next dial.
const (
	minRedial = 20 * time.Millisecond
	maxRedial = time.Second
)

// A place is a peer at an address. A peer with a new address in the next epoch gets a second link,
// so that the address is tried before the epoch begins.
type place struct {
	key     publicKey
	address string
}

// useLink returns the link to a peer at an address, and counts one more user. The caller holds
// n.mu.
func (n *Node) useLink(key publicKey, address string) *link {
	l := n.mu.links[place{key, address}]
	if l == nil {
		l = &link{node: n, key: key, address: address, wake: make(chan struct{}, 1), again: make(chan struct{}, 1), done: make(chan struct{})}
		ctx, cancel := context.WithCancel(context.Background())
		l.cancel = cancel
		n.mu.links[place{key, address}] = l
		go func() {
			defer close(l.done)
			l.run(ctx)
		}()
	}
	l.users++
	return l
}

func (l *link) close() {
	l.cancel()
	<-l.done
}

func (n *Node) pokeLink(key publicKey) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for at, l := range n.mu.links {
		if at.key == key {
			l.poke()
		}
	}
}

func (l *link) poke() { wait.Notify(l.again) }

func (l *link) send(o outgoing) {
	o.since = time.Now()
	opts := &l.node.opts
	if len(o.frame) > opts.MaxFrameBytes {
		l.lost(dropOversize, 1)
		return
	}
	l.mu.Lock()
	old := 0 // drop expired frames, which pile up without a connection
	for old < len(l.mu.queue) && o.since.Sub(l.mu.queue[old].since) > opts.MaxQueueAge {
		l.mu.bytes -= l.mu.queue[old].cost()
		l.mu.queue[old] = outgoing{}
		old++
	}
	l.mu.queue = l.mu.queue[old:]
	full := l.mu.bytes > 0 && l.mu.bytes+o.cost() > opts.MaxQueueBytes
	if !full {
		l.mu.queue = append(l.mu.queue, o)
		l.mu.bytes += o.cost()
	}
	l.mu.Unlock()
	wait.Notify(l.wake)
	if old > 0 {
		l.lost(dropAge, old)
	}
	if full {
		l.lost(dropQueue, 1)
	}
}

// run keeps the link connected until ctx ends.
func (l *link) run(ctx context.Context) {
	w := &writer{link: l}
	for pause := minRedial; ctx.Err() == nil; {
		connected, err := l.carry(ctx, w)
		if ctx.Err() != nil {
			return
		}
		l.failed(err)
		if connected {
			pause = minRedial
		}
		l.rest(ctx, pause)
		pause = min(2*pause, maxRedial)
	}
}

// rest waits for a random time between half the pause and all of it, so that nodes which were
// disconnected together do not all dial at the same moment.
func (l *link) rest(ctx context.Context, pause time.Duration) {
	t := time.NewTimer(pause/2 + rand.N(pause/2))
	defer t.Stop()
	select {
	case <-t.C:
	case <-l.again:
	case <-ctx.Done():
	}
}

func (l *link) setConnected(up bool) {
	l.mu.Lock()
	l.mu.connected = up
	if up {
		l.mu.err = nil
	}
	l.mu.Unlock()
	if up {
		l.node.metrics.connected.Inc()
	} else {
		l.node.metrics.connected.Dec()
	}
}

func (l *link) failed(err error) {
	l.mu.Lock()
	l.mu.err = err
	l.mu.Unlock()
	l.node.opts.Logger.Debug("peer link down", "peer", fmt.Sprintf("%x", l.key), "address", l.address, "err", err)
}

// carry makes one connection and sends frames over it until it breaks.
func (l *link) carry(ctx context.Context, w *writer) (connected bool, err error) {
	if l.node.opts.Roster.Rights(l.key[:]).stranger() {
		return false, fmt.Errorf("%w: peer has no rights", consensus.ErrRefused)
	}
	s, err := l.node.openStream(ctx, l.address, l.key)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { _ = s.NetConn().Close() })() // also ends a write that hangs
	l.setConnected(true)
	defer l.setConnected(false)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		cancel(l.hear(s))
	}()
	err = w.copy(ctx, s)
	if ctx.Err() == nil {
		_ = s.SetReadDeadline(time.Now().Add(goodbye)) // the peer may have said why it ended
		<-ended
	}
	cancel(err)
	_ = s.NetConn().Close()
	<-ended
	return true, context.Cause(ctx)
}

// hear receives the answers to pings, and returns why the connection ends.
func (l *link) hear(s *stream) error {
	for {
		if err := s.SetReadDeadline(time.Now().Add(l.node.opts.LinkPingInterval + l.node.opts.LinkPingTimeout)); err != nil {
			return err
		}
		if err := s.await(); err != nil {
			return fmt.Errorf("stream ended: %w", err)
		}
	}
}

// A writer takes frames from a link's queue and sends them in messages. Frames that it has taken
// but not sent stay for the next connection.
type writer struct {
	link  *link
	taken []outgoing
	at    int // first frame of taken that was not sent

	message peerpb.Frames
	frames  []*peerpb.Frame // of message, reused
}

// copy sends frames and pings until the stream breaks or ctx ends.
func (w *writer) copy(ctx context.Context, s *stream) error {
	interval := w.link.node.opts.LinkPingInterval
	ping := time.NewTicker(interval)
	defer ping.Stop()
	for pinged := time.Now(); ; {
		if now := time.Now(); now.Sub(pinged) >= interval {
			if err := s.send(nil); err != nil {
				return err
			}
			pinged = now
		}
		n, bytes := w.next()
		if n == 0 {
			select {
			case <-w.link.wake:
			case <-ping.C:
			case <-ctx.Done():
				return ctx.Err()
			}
			continue
		}
		w.message.Frames = w.frames[:n]
		err := s.send(&w.message)
		for _, f := range w.frames[:n] {
			f.Frame = nil // release the frame, because the next message may come much later
		}
		w.link.release(bytes + n*frameOverhead)
		if err != nil {
			w.link.lost(dropLink, n)
			return err
		}
		w.link.node.metrics.sentFrames.Add(float64(n))
		w.link.node.metrics.sentBytes.Add(float64(bytes))
	}
}

// next fills w.frames for the next message, and returns the number of frames and bytes.
func (w *writer) next() (n, bytes int) {
	if w.at == len(w.taken) {
		clear(w.taken)
		w.taken, w.at = w.link.swap(w.taken[:0]), 0
	}
	now := time.Now()
	for ; w.at < len(w.taken) && n < maxMessageFrames; w.at++ {
		o := w.taken[w.at]
		if now.Sub(o.since) > w.link.node.opts.MaxQueueAge {
			w.link.release(o.cost())
			w.link.lost(dropAge, 1)
			continue
		}
		if n > 0 && bytes+len(o.frame) > maxMessageBytes {
			break
		}
		if n == len(w.frames) {
			w.frames = append(w.frames, &peerpb.Frame{})
		}
		f := w.frames[n]
		f.Epoch, f.From, f.To, f.Frame = o.epoch[:], o.from, o.to, o.frame
		n++
		bytes += len(o.frame)
	}
	return n, bytes
}

// swap returns the queue and replaces it by an empty one.
func (l *link) swap(empty []outgoing) []outgoing {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.mu.queue
	l.mu.queue = empty
	return queue
}

func (l *link) release(cost int) {
	l.mu.Lock()
	l.mu.bytes -= cost
	l.mu.Unlock()
}

func (l *link) lost(reason string, frames int) {
	l.mu.Lock()
	l.mu.dropped += uint64(frames)
	l.mu.Unlock()
	l.node.metrics.dropped(reason, frames)
}

// LinkStatus is the state of the link to one peer.
type LinkStatus struct {
	Key         ed25519.PublicKey `json:"key"`
	Address     string            `json:"address"`
	Connected   bool              `json:"connected"`
	QueuedBytes int               `json:"queuedBytes"`
	Dropped     uint64            `json:"dropped"`       // frames that were never sent
	Err         string            `json:"err,omitempty"` // why the link is not connected
}

// Links returns the state of all links, in no particular order.
func (n *Node) Links() []LinkStatus {
	n.mu.RLock()
	defer n.mu.RUnlock()
	all := make([]LinkStatus, 0, len(n.mu.links))
	for _, l := range n.mu.links {
		all = append(all, l.status())
	}
	return all
}

func (l *link) status() LinkStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := LinkStatus{
		Key: append(ed25519.PublicKey(nil), l.key[:]...), Address: l.address,
		Connected: l.mu.connected, QueuedBytes: l.mu.bytes, Dropped: l.mu.dropped,
	}
	if l.mu.err != nil {
		s.Err = l.mu.err.Error()
	}
	return s
}
