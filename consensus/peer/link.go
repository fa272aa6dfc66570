package peer

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/wait"
)

// outgoing is a queued frame.
type outgoing struct {
	epoch    *consensus.Digest
	from, to uint64
	frame    []byte
	since    time.Time
}

// cost returns what a frame counts against MaxQueueBytes, which is not 0 for an empty frame.
func (o outgoing) cost() int { return len(o.frame) + frameOverhead }

// A link carries the frames of all epochs to one peer. It has a stream of its own, so that no bulk
// read delays a vote.
//
//	send ─► queue ─► run: openStream ─► message of all waiting frames ─┐
//	                       ▲               ▲                           │
//	                       │               └───────────── sent ◄───────┤
//	                       └── pause (doubles, with jitter) ◄─ broken ◄┘
//
// A single frame is sent at once. Frames that arrive during a write are sent together in the next
// message. While the direct path is cut, a second stream through a relay empties the queue
// (relay.go).
type link struct {
	place
	node        *Node
	peerAddress string // as in the spec, before Options.Resolve
	users       int    // number of meshes; guarded by node.mu

	direct, detour path
	silence        *time.Timer   // sets mu.cut; each answer on the direct path restarts it
	again          chan struct{} // holds a token if run should dial now
	cancel         context.CancelFunc
	running        sync.WaitGroup

	mu struct {
		sync.Mutex
		queue   []outgoing
		bytes   int // cost of the frames in queue and in unfinished writes
		dropped uint64
		cut     bool  // the direct path has not answered for Options.cutAfter
		err     error // why the direct path is not connected
	}
}

// A path is a way to a link's peer, with one stream at a time.
type path struct {
	wake chan struct{} // holds a token if there may be frames for this path

	// Guarded by link.mu.
	connected bool
	relay     *link          // to the node that carries the stream; nil: none
	routes    *peerpb.Routes // as the peer reported them last on the stream
}

// inUse returns the path that carries the frames. The caller holds mu.
func (l *link) inUse() *path {
	if l.mu.cut && l.detour.connected {
		return &l.detour
	}
	return &l.direct
}

// reroute changes the state of the paths under mu, and announces the change.
func (l *link) reroute(change func()) {
	l.mu.Lock()
	change()
	p := l.inUse()
	l.mu.Unlock()
	wait.Notify(p.wake)
	l.node.routes.change()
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

// useLink returns the link to a peer at its address, and counts one more user. The caller holds n.mu.
func (n *Node) useLink(key publicKey, peer consensus.Member) *link {
	at := place{key, n.opts.Resolve(peer)}
	l := n.mu.links[at]
	if l == nil {
		l = &link{place: at, node: n, peerAddress: peer.PeerAddress, again: make(chan struct{}, 1)}
		l.direct.wake, l.detour.wake = make(chan struct{}, 1), make(chan struct{}, 1)
		l.silence = time.AfterFunc(n.opts.cutAfter(), func() { l.reroute(func() { l.mu.cut = true }) })
		ctx, cancel := context.WithCancel(context.Background())
		l.cancel = cancel
		n.mu.links[at] = l
		l.running.Go(func() { l.run(ctx) })
		l.running.Go(func() { l.runDetours(ctx) })
	}
	l.users++
	return l
}

func (l *link) close() {
	l.cancel()
	l.running.Wait()
	l.silence.Stop()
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
	l.expire(o.since)
	full := l.mu.bytes > 0 && l.mu.bytes+o.cost() > opts.MaxQueueBytes
	if !full {
		l.mu.queue = append(l.mu.queue, o)
		l.mu.bytes += o.cost()
	}
	p := l.inUse()
	l.mu.Unlock()
	wait.Notify(p.wake)
	if full {
		l.lost(dropQueue, 1)
	}
}

// run keeps the direct path connected until ctx ends.
func (l *link) run(ctx context.Context) {
	for pause := minRedial; ; pause = min(2*pause, maxRedial) {
		connected, err := l.carry(ctx, &l.direct, nil)
		if ctx.Err() != nil {
			return
		}
		l.reroute(func() { l.mu.err = err })
		l.node.opts.Logger.Debug("peer link down", "peer", fmt.Sprintf("%x", l.key), "address", l.address, "err", err)
		if connected {
			pause = minRedial
		}
		if connected && errors.Is(err, os.ErrDeadlineExceeded) {
			l.hangUp(relayProtocol) // the ends of these circuits can try another relay
		}
		rest(ctx, pause, l.again)
	}
}

// rest waits for a random time between half the pause and all of it, so that nodes which were
// disconnected together do not all dial at the same moment. It returns early if it can receive
// from again.
func rest(ctx context.Context, pause time.Duration, again <-chan struct{}) {
	t := time.NewTimer(pause/2 + rand.N(pause/2))
	defer t.Stop()
	select {
	case <-t.C:
	case <-again:
	case <-ctx.Done():
	}
}

// carry makes one connection on a path, through relay unless that is nil. It sends frames over the
// connection until it breaks.
func (l *link) carry(ctx context.Context, p *path, relay *link) (connected bool, err error) {
	if l.node.opts.Roster.Rights(l.key[:]).unknownNode() {
		return false, fmt.Errorf("%w: peer has no rights", consensus.ErrRefused)
	}
	s, err := l.node.openStream(ctx, l.through(relay))
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { _ = s.NetConn().Close() })() // also ends a write that hangs
	defer l.connect(p, relay)()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		cancel(l.hear(p, s))
	}()
	err = (&writer{link: l, path: p}).copy(ctx, s)
	if ctx.Err() == nil {
		_ = s.SetReadDeadline(time.Now().Add(goodbye)) // the peer may have said why it ended
		<-ended
	}
	cancel(err)
	_ = s.NetConn().Close()
	<-ended
	return true, context.Cause(ctx)
}

// connect records that a path has a stream, until ended is called.
func (l *link) connect(p *path, relay *link) (ended func()) {
	streams := l.node.metrics.connected
	if relay != nil {
		streams = l.node.metrics.relayedLinks
		l.node.opts.Logger.Warn("peer link is cut: frames go through a relay", "address", l.address, "relay", relay.address)
	}
	streams.Inc()
	l.reroute(func() {
		if p.connected, p.relay = true, relay; relay == nil {
			l.mu.err = nil
		}
	})
	return func() {
		streams.Dec()
		l.reroute(func() { p.connected, p.relay, p.routes = false, nil, nil })
	}
}

// hear receives the answers to pings, and returns why the connection ends.
func (l *link) hear(p *path, s *stream) error {
	opts := &l.node.opts
	for {
		if p == &l.direct {
			l.silence.Reset(opts.cutAfter())
		}
		l.mu.Lock()
		healed := p == &l.direct && l.mu.cut
		news := healed || p.routes != s.routes
		l.mu.Unlock()
		if news {
			l.reroute(func() { p.routes, l.mu.cut = s.routes, l.mu.cut && !healed })
		}
		if err := s.SetReadDeadline(time.Now().Add(opts.LinkPingInterval + opts.LinkPingTimeout)); err != nil {
			return err
		}
		if err := s.await(); err != nil {
			return fmt.Errorf("stream ended: %w", err)
		}
	}
}

// A writer takes frames from a link's queue while its path is in use, and sends them in messages.
type writer struct {
	link *link
	path *path

	message peerpb.Frames
	frames  []*peerpb.Frame // of message, reused
}

// copy sends frames and pings until the stream breaks or ctx ends.
func (w *writer) copy(ctx context.Context, s *stream) error {
	interval, metrics := w.link.node.opts.LinkPingInterval, w.link.node.metrics
	ping := time.NewTicker(interval)
	defer ping.Stop()
	for {
		if n, bytes := w.next(); n > 0 {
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
			metrics.sent(n, bytes, w.path == &w.link.detour)
		}
		select {
		case <-w.path.wake:
		case <-ping.C:
			if err := s.send(nil); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// next moves the frames of the next message from the queue to w.frames, and returns the number of
// frames and bytes.
func (w *writer) next() (n, bytes int) {
	l := w.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.inUse() != w.path {
		return 0, 0
	}
	l.expire(time.Now())
	for _, o := range l.mu.queue {
		if n == maxMessageFrames || n > 0 && bytes+len(o.frame) > maxMessageBytes {
			wait.Notify(w.path.wake) // for the rest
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
	l.shift(n)
	return n, bytes
}

// expire drops the frames that have waited too long. They pile up without a connection. The caller
// holds mu.
func (l *link) expire(now time.Time) {
	old := 0
	for ; old < len(l.mu.queue) && now.Sub(l.mu.queue[old].since) > l.node.opts.MaxQueueAge; old++ {
		l.mu.bytes -= l.mu.queue[old].cost()
	}
	l.shift(old)
	l.mu.dropped += uint64(old)
	l.node.metrics.dropped(dropAge, old)
}

// shift removes the first n frames of the queue. The caller holds mu.
func (l *link) shift(n int) {
	clear(l.mu.queue[:n])
	if n == len(l.mu.queue) {
		l.mu.queue = l.mu.queue[:0] // keeps the array
	} else {
		l.mu.queue = l.mu.queue[n:]
	}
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
	Connected   bool              `json:"connected"` // directly or through a relay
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
		Connected: l.inUse().connected, QueuedBytes: l.mu.bytes, Dropped: l.mu.dropped,
	}
	if l.mu.err != nil && !s.Connected {
		s.Err = l.mu.err.Error()
	}
	return s
}
