//go:build byzantine

package comet

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"reflect"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/p2p/conn"
	protop2p "github.com/cometbft/cometbft/proto/tendermint/p2p"
)

// A memNet is a network in memory. Its connections behave like TCP: bytes arrive late but in order,
// or not at all while a line is cut, and a connection can break at any moment.
type memNet struct {
	seed uint64

	mu        sync.Mutex
	listeners map[string]*memTransport // by address
	conns     map[*memConn]bool        // open ends
	cut       map[[2]int]bool          // lines, from one node to another
	dials     map[[2]int]uint64        // made so far
	delay     time.Duration            // the longest latency
}

func newMemNet(seed uint64) *memNet {
	return &memNet{
		seed: seed, listeners: map[string]*memTransport{}, conns: map[*memConn]bool{},
		cut: map[[2]int]bool{}, dials: map[[2]int]uint64{}, delay: 2 * time.Millisecond,
	}
}

// memAddress is where a node listens, in epochs of one parity.
func memAddress(node, parity int) string { return fmt.Sprintf("10.0.0.%d:%d", node+1, 26656+parity) }

// set cuts lines, and sets the longest latency; 0 leaves it as it is.
func (n *memNet) set(change func(cut map[[2]int]bool), delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n.cut)
	n.delay = cmp.Or(delay, n.delay)
	for c := range n.conns {
		c.wake()
	}
}

// reaches returns why a process cannot send to a node, or nil.
func (h *memHost) reaches(node int) error {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.gone || h.net.cut[[2]int{h.node, node}] || h.net.cut[[2]int{node, h.node}] {
		return syscall.EHOSTUNREACH
	}
	return nil
}

// reset breaks the connections between two nodes.
func (n *memNet) reset(a, b int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.from == a && c.to == b || c.from == b && c.to == a {
			c.broken = true
			c.wake()
		}
	}
}

// A memHost is one process of a node on the network. When the process ends, its connections break,
// and it can make no others.
type memHost struct {
	net  *memNet
	node int
	gone bool // guarded by net.mu
}

func (n *memNet) host(node int) *memHost { return &memHost{net: n, node: node} }

// leave takes the process off the network.
func (h *memHost) leave() {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	h.gone = true
	for at, t := range n.listeners {
		if t.host == h {
			delete(n.listeners, at)
		}
	}
	for c := range n.conns {
		if c.host == h || c.peer.host == h {
			c.broken = true
			c.wake()
		}
	}
}

// A memConn is one end of a connection. The mutex of the network guards its fields.
type memConn struct {
	host     *memHost
	peer     *memConn // the other end
	from, to int      // nodes
	local    *net.TCPAddr

	arriving []memBytes    // from the other end
	size     int           // of arriving
	rng      *rand.Rand    // draws the delays of arriving
	deadline time.Time     // of reads and writes
	closed   bool          // by this end
	broken   bool          // neither reads nor writes
	readable chan struct{} // holds a token if a blocked read should check again
	writable chan struct{} // the same for a blocked write
}

// memBytes are bytes in flight, or the end of the stream (nil).
type memBytes struct {
	due   time.Time
	bytes []byte
}

// maxMemBytes bounds the bytes in flight. Further ones wait at the sender, as in the buffers of
// TCP.
const maxMemBytes = 1 << 20

// wake wakes blocked reads and writes. The caller holds the lock.
func (c *memConn) wake() {
	for _, blocked := range []chan struct{}{c.readable, c.writable, c.peer.writable} {
		select {
		case blocked <- struct{}{}:
		default:
		}
	}
}

// state returns why the connection is unusable, or nil. The caller holds the lock.
func (c *memConn) state() error {
	switch {
	case c.closed:
		return net.ErrClosed
	case c.broken:
		return syscall.ECONNRESET
	case !c.deadline.IsZero() && !time.Now().Before(c.deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

// Read implements net.Conn.
func (c *memConn) Read(b []byte) (int, error) {
	for {
		n, until, err := c.take(b)
		if n > 0 || err != nil {
			return n, err
		}
		pause(c.readable, until)
	}
}

// take reads the bytes that have arrived. If there are none, it returns when to check again; zero:
// when woken.
func (c *memConn) take(b []byte) (n int, until time.Time, err error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if err := c.state(); err != nil {
		return 0, until, err
	}
	until = c.deadline
	if len(c.arriving) == 0 || c.host.net.cut[[2]int{c.to, c.from}] {
		return 0, until, nil
	}
	if next := &c.arriving[0]; next.due.After(time.Now()) {
		if until.IsZero() || next.due.Before(until) {
			until = next.due
		}
	} else if next.bytes == nil {
		return 0, until, io.EOF
	} else {
		n = copy(b, next.bytes)
		if next.bytes = next.bytes[n:]; len(next.bytes) == 0 {
			c.arriving = c.arriving[1:]
		}
		c.size -= n
		c.wake()
	}
	return n, until, nil
}

// Write implements net.Conn.
func (c *memConn) Write(b []byte) (int, error) {
	for {
		sent, until, err := c.send(b)
		if sent || err != nil {
			return len(b), err
		}
		pause(c.writable, until)
	}
}

// send sends bytes, unless too many are in flight.
func (c *memConn) send(b []byte) (sent bool, until time.Time, err error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if err := c.state(); err != nil {
		return false, until, err
	}
	if c.peer.size > maxMemBytes {
		return false, c.deadline, nil
	}
	c.peer.arrive(append([]byte{}, b...))
	return true, until, nil
}

// arrive appends bytes to those in flight to this end. The caller holds the lock.
func (c *memConn) arrive(b []byte) {
	due := time.Now().Add(time.Duration(c.rng.Int64N(int64(c.host.net.delay))))
	if last := len(c.arriving) - 1; last >= 0 && c.arriving[last].due.After(due) {
		due = c.arriving[last].due
	}
	c.arriving = append(c.arriving, memBytes{due, b})
	c.size += len(b)
	c.wake()
}

// pause waits until it is woken, or for a time that is not zero.
func pause(woken <-chan struct{}, until time.Time) {
	if until.IsZero() {
		<-woken
		return
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-woken:
	case <-timer.C:
	}
}

// Close implements net.Conn. The other end reads the bytes in flight, and then the end of the
// stream.
func (c *memConn) Close() error {
	n := c.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.closed {
		c.closed = true
		delete(n.conns, c)
		c.peer.arrive(nil)
		c.wake()
	}
	return nil
}

// LocalAddr implements net.Conn.
func (c *memConn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *memConn) RemoteAddr() net.Addr { return c.peer.local }

// SetDeadline implements net.Conn.
func (c *memConn) SetDeadline(t time.Time) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

// SetReadDeadline implements net.Conn. It sets both deadlines, because nobody uses different ones
// at the same time.
func (c *memConn) SetReadDeadline(t time.Time) error { return c.SetDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (c *memConn) SetWriteDeadline(t time.Time) error { return c.SetDeadline(t) }

// dial connects a process with the listener at an address.
func (h *memHost) dial(at string) (*memConn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	to := n.listeners[at]
	if h.gone || to == nil {
		return nil, syscall.ECONNREFUSED
	}
	line := [2]int{h.node, to.host.node}
	if n.cut[line] || n.cut[[2]int{line[1], line[0]}] {
		return nil, syscall.EHOSTUNREACH
	}
	n.dials[line]++
	number := n.dials[line]
	end := func(host *memHost, to int, port int, stream uint64) *memConn {
		return &memConn{
			host: host, from: host.node, to: to, local: &net.TCPAddr{IP: net.IPv4(10, 0, 0, byte(host.node+1)), Port: port},
			rng:      rand.New(rand.NewPCG(n.seed, number<<16|uint64(line[0])<<10|uint64(line[1])<<4|stream)),
			readable: make(chan struct{}, 1), writable: make(chan struct{}, 1),
		}
	}
	near, far := end(h, to.host.node, 30000+int(number%30000), 0), end(to.host, h.node, to.port, 1)
	near.peer, far.peer = far, near
	n.conns[near], n.conns[far] = true, true
	go to.greet(far)
	return near, nil
}

// A memTransport is CometBFT's MultiplexTransport over a memNet: it does the same handshakes, and
// returns the same peers.
type memTransport struct {
	host   *memHost
	self   p2p.DefaultNodeInfo
	key    p2p.NodeKey
	conf   conn.MConnConfig
	filter p2p.ConnFilterFunc

	at       p2p.NetAddress
	port     int
	accepted chan *upgraded
	closed   chan struct{}
}

// A memNetwork gives a memTransport the type that CometBFT's switch takes. cometTransport explains
// C.
type memNetwork[C any] struct{ *memTransport }

// network implements newNetwork for the node.
func (h *memHost) network(self p2p.DefaultNodeInfo, key p2p.NodeKey, conf conn.MConnConfig, filter p2p.ConnFilterFunc, _ int) network {
	t := &memTransport{
		host: h, self: self, key: key, conf: conf, filter: filter,
		accepted: make(chan *upgraded), closed: make(chan struct{}),
	}
	return typed((*p2p.MultiplexTransport)(nil), t).(network)
}

func typed[C any](_ cometTransport[C], t *memTransport) any { return memNetwork[C]{t} }

// Listen implements network.
func (t *memTransport) Listen(at p2p.NetAddress) error {
	n := t.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[at.DialString()] != nil && !t.host.gone {
		return syscall.EADDRINUSE
	}
	t.at, t.port = at, int(at.Port)
	if !t.host.gone {
		n.listeners[at.DialString()] = t
	}
	return nil
}

// Close implements network.
func (t *memTransport) Close() error {
	close(t.closed)
	n := t.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[t.at.DialString()] == t {
		delete(n.listeners, t.at.DialString())
	}
	return nil
}

// NetAddress implements p2p.Transport.
func (t *memTransport) NetAddress() p2p.NetAddress { return t.at }

// Cleanup implements p2p.Transport.
func (t *memTransport) Cleanup(p p2p.Peer) { _ = p.CloseConn() }

// greet makes a peer from an accepted connection, or closes the connection.
func (t *memTransport) greet(c *memConn) {
	made, err := t.upgrade(c, "")
	if err != nil {
		return
	}
	select {
	case t.accepted <- made:
	case <-t.closed:
		_ = c.Close()
	}
}

// Accept implements p2p.Transport.
func (t memNetwork[C]) Accept(conf C) (p2p.Peer, error) {
	select {
	case made := <-t.accepted:
		return peerOf(t, made, conf)
	case <-t.closed:
		return nil, p2p.ErrTransportClosed{}
	}
}

// Dial implements p2p.Transport.
func (t memNetwork[C]) Dial(to p2p.NetAddress, conf C) (p2p.Peer, error) {
	c, err := t.host.dial(to.DialString())
	if err != nil {
		return nil, err
	}
	made, err := t.upgrade(c, to.ID)
	if err != nil {
		return nil, err
	}
	return peerOf(t, made, conf)
}

// An upgraded connection has completed its handshakes.
type upgraded struct {
	from *p2p.NetAddress
	conn *conn.SecretConnection
	info p2p.NodeInfo
}

// peerOf makes a peer from a connection. CometBFT exports no function for this, so a separate
// transport accepts the connection as if it had arrived by TCP.
func peerOf[C any](t memNetwork[C], c *upgraded, conf C) (p2p.Peer, error) {
	made := p2p.NewMultiplexTransport(t.self, t.key, t.conf)
	go hand(made, c)
	return any(made).(cometTransport[C]).Accept(conf)
}

// upgrade does the handshakes of MultiplexTransport.upgrade. The node at the other end must be the
// dialled one.
func (t *memTransport) upgrade(c *memConn, dialled p2p.ID) (_ *upgraded, err error) {
	defer func() {
		if err != nil {
			_ = c.Close()
		}
	}()
	if err := t.filter(nil, c, nil); err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(3 * time.Second)); err != nil {
		return nil, err
	}
	secret, err := conn.MakeSecretConnection(c, t.key.PrivKey)
	if err != nil {
		return nil, err
	}
	if _, err := protoio.NewDelimitedWriter(secret).WriteMsg(t.self.ToProto()); err != nil {
		return nil, err
	}
	var received protop2p.DefaultNodeInfo
	if _, err := protoio.NewDelimitedReader(secret, p2p.MaxNodeInfoSize()).ReadMsg(&received); err != nil {
		return nil, err
	}
	info, err := p2p.DefaultNodeInfoFromToProto(&received)
	if err != nil {
		return nil, err
	}
	id := p2p.PubKeyToID(secret.RemotePubKey())
	if dialled != "" && dialled != id || info.ID() != id {
		return nil, fmt.Errorf("node %s is not %s, or says that it is %s", id, dialled, info.ID())
	}
	if err := t.self.CompatibleWith(info); err != nil {
		return nil, err
	}
	return &upgraded{p2p.NewNetAddress(id, c.RemoteAddr()), secret, info}, c.SetDeadline(time.Time{})
}

// hand gives a connection to a transport that waits for one.
func hand(t *p2p.MultiplexTransport, c *upgraded) {
	accept := unexported(t, "acceptc")
	accepted := reflect.New(accept.Type().Elem())
	unexported(accepted.Interface(), "netAddr").Set(reflect.ValueOf(c.from))
	unexported(accepted.Interface(), "conn").Set(reflect.ValueOf(c.conn))
	unexported(accepted.Interface(), "nodeInfo").Set(reflect.ValueOf(c.info))
	accept.Send(accepted.Elem())
}

// unexported returns an unexported field of CometBFT's.
func unexported(structure any, field string) reflect.Value {
	f := reflect.ValueOf(structure).Elem().FieldByName(field)
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem() //nolint:gosec // see above
}
