package comet

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/p2p/conn"

	"ledgerd/consensus"
)

// A network connects this node with the other members: by TCP, or in memory in a simulation.
type network interface {
	p2p.Transport
	Listen(at p2p.NetAddress) error
	Close() error
}

// A newNetwork makes the network of one node in one epoch. filter sees each connection before
// CometBFT's handshake. While maxAccepted connections are open, further ones wait.
type newNetwork func(self p2p.DefaultNodeInfo, key p2p.NodeKey, conf conn.MConnConfig, filter p2p.ConnFilterFunc, maxAccepted int) network

// tcp is CometBFT's own network.
func tcp(self p2p.DefaultNodeInfo, key p2p.NodeKey, conf conn.MConnConfig, filter p2p.ConnFilterFunc, maxAccepted int) network {
	t := p2p.NewMultiplexTransport(self, key, conf)
	p2p.MultiplexTransportConnFilters(filter)(t)
	p2p.MultiplexTransportMaxIncomingConnections(maxAccepted)(t)
	return t
}

// cometTransport is a network. C is CometBFT's type for a peer's configuration, which is not
// exported. The compiler infers it.
type cometTransport[C any] interface {
	NetAddress() p2p.NetAddress
	Accept(C) (p2p.Peer, error)
	Dial(p2p.NetAddress, C) (p2p.Peer, error)
	Cleanup(p2p.Peer)
	Listen(at p2p.NetAddress) error
	Close() error
}

// A transport is CometBFT's transport with three changes:
//
//   - Dial returns as soon as the node leaves. CometBFT's can take seven seconds.
//   - CometBFT's stops accepting after the first error. If the error was a lack of file descriptors,
//     a new transport takes its place. Open connections stay.
//   - After any other error the switch ends. With CometBFT's transport it panics on its own
//     goroutine, which ends the process.
type transport[C any] struct {
	open    func() cometTransport[C]
	leaving <-chan struct{} // closed when the node leaves
	broken  func(error)     // called when no more connections can be accepted
	lobby   *lobby          // sees connections before their handshake

	mu struct {
		sync.Mutex
		current cometTransport[C]
		at      p2p.NetAddress // of the listener
		closed  bool
	}
}

func newTransport[C any, T cometTransport[C]](open func() T, leaving <-chan struct{}, broken func(error), lobby *lobby) *transport[C] {
	t := &transport[C]{open: func() cometTransport[C] { return open() }, leaving: leaving, broken: broken, lobby: lobby}
	t.mu.current = open()
	return t
}

func (t *transport[C]) current() cometTransport[C] {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.current
}

// NetAddress implements p2p.Transport.
func (t *transport[C]) NetAddress() p2p.NetAddress { return t.current().NetAddress() }

// Cleanup implements p2p.Transport.
func (t *transport[C]) Cleanup(p p2p.Peer) { t.current().Cleanup(p) }

// Listen implements network.
func (t *transport[C]) Listen(at p2p.NetAddress) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.at = at
	return t.mu.current.Listen(at)
}

// Close implements network.
func (t *transport[C]) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.closed = true
	return t.mu.current.Close()
}

// reopenPause is the time between two attempts to listen without free file descriptors.
const reopenPause = 100 * time.Millisecond

// reopen replaces the transport, and listens again.
func (t *transport[C]) reopen() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.closed {
		return p2p.ErrTransportClosed{}
	}
	_ = t.mu.current.Close() // its listener has failed anyway
	t.mu.current = t.open()
	return t.mu.current.Listen(t.mu.at)
}

// Dial implements p2p.Transport. The connection of an abandoned dial is closed.
func (t *transport[C]) Dial(addr p2p.NetAddress, conf C) (p2p.Peer, error) {
	type result struct {
		peer p2p.Peer
		err  error
	}
	done := make(chan result, 1)
	go func() {
		defer t.lobby.dials(addr)()
		peer, err := t.current().Dial(addr, conf)
		done <- result{peer, err}
	}()
	select {
	case r := <-done:
		return r.peer, r.err
	case <-t.leaving:
		go func() {
			if r := <-done; r.err == nil {
				t.Cleanup(r.peer)
			}
		}()
		return nil, fmt.Errorf("dial %v: %w", addr, consensus.ErrClosed)
	}
}

// Accept implements p2p.Transport.
func (t *transport[C]) Accept(conf C) (p2p.Peer, error) {
	peer, err := t.current().Accept(conf)
	for errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
		time.Sleep(reopenPause)
		if err = t.reopen(); err == nil {
			peer, err = t.current().Accept(conf)
		}
	}
	if err == nil {
		t.lobby.admitted(peer.RemoteAddr())
		return peer, nil
	}
	if errors.As(err, new(p2p.ErrRejected)) || errors.As(err, new(p2p.ErrFilterTimeout)) || errors.As(err, new(p2p.ErrTransportClosed)) {
		return peer, err
	}
	t.broken(err)
	return nil, p2p.ErrTransportClosed{}
}

// A sweeper is a reactor that ends the connections about which the switch is mistaken. The switch of
// CometBFT v0.38 removes a peer from its set by the node's id, and can do so twice. So the end of one
// connection can remove the next one with that member, which then lives on outside of the set. After
// crossed dials, a connection can also enter the set after its end. Either state would last, because
// one of the two switches refuses each new connection as a duplicate.
type sweeper struct{ p2p.BaseReactor }

// sweepPause is the time between two looks at a connection.
const sweepPause = time.Second

func newSweeper() *sweeper {
	s := new(sweeper)
	s.BaseReactor = *p2p.NewBaseReactor("sweeper", s)
	return s
}

// AddPeer implements p2p.Reactor.
func (s *sweeper) AddPeer(p p2p.Peer) {
	listed := func() bool { return s.Switch.Peers().Get(p.ID()) == p }
	pause := func() bool {
		select {
		case <-time.After(sweepPause):
			return true
		case <-s.Quit():
			return false
		}
	}
	go func() {
		for p.IsRunning() && listed() && pause() {
			continue
		}
		pause() // for a removal that has begun
		if p.IsRunning() == listed() {
			return
		}
		if next := s.Switch.Peers().Get(p.ID()); next != nil && next != p { // the end of p would take it out of the set
			s.Switch.StopPeerGracefully(next)
		}
		s.Switch.StopPeerGracefully(p)
	}()
}
