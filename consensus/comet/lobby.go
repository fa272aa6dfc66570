package comet

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/cometbft/cometbft/p2p"
	"golang.org/x/time/rate"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/floodguard"
)

// A lobby checks every connection before CometBFT's handshake. The dialler begins with a greeting
// (package floodguard). So unknown nodes cannot displace members' connections, and never reach CometBFT.
type lobby struct {
	realm   consensus.Digest             // identity of the epoch
	self    ed25519.PrivateKey           // node key
	members map[p2p.ID]ed25519.PublicKey // node keys of the others
	gate    *floodguard.Guard

	handshakes map[p2p.ID]*rate.Limiter
	tooOften   func(p2p.ID) // called for a member that is refused by its limiter

	mu struct {
		sync.Mutex
		port    int                          // that this node listens on
		dialled map[string]p2p.ID            // by address, while dialling
		visits  map[string]*floodguard.Visit // of members, by remote address, until the handshake ends
	}
}

// How long an accepted connection may take.
const (
	greetTimeout     = 3 * time.Second  // for the greeting
	handshakeTimeout = 10 * time.Second // for CometBFT's handshake
)

// How often a member may connect. An honest member dials again after 50 ms, and ever more slowly.
const (
	handshakeRate  = 5 // a second
	handshakeBurst = 20
)

var errTooOften = errors.New("it connects too often")

func newLobby(realm consensus.Digest, self ed25519.PrivateKey, members []consensus.Member) *lobby {
	l := &lobby{realm: realm, self: self, members: make(map[p2p.ID]ed25519.PublicKey), gate: floodguard.New()}
	l.handshakes = make(map[p2p.ID]*rate.Limiter)
	for _, m := range members {
		l.handshakes[peerID(m)] = rate.NewLimiter(handshakeRate, handshakeBurst)
		l.members[peerID(m)] = m.NodeKey
	}
	l.mu.dialled, l.mu.visits = make(map[string]p2p.ID), make(map[string]*floodguard.Visit)
	return l
}

// listens sets the port on which this node listens. Connections on other ports were dialled.
func (l *lobby) listens(port int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.port = port
}

// dials notes which member is about to be dialled at an address, so that filter can greet it. done
// forgets the member.
func (l *lobby) dials(addr p2p.NetAddress) (done func()) {
	at := addr.DialString()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.dialled[at] = addr.ID
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.mu.dialled, at)
	}
}

// filter is a p2p.ConnFilterFunc: CometBFT calls it for every connection, before its own handshake.
func (l *lobby) filter(_ p2p.ConnSet, c net.Conn, _ []net.IP) error {
	local, ok := c.LocalAddr().(*net.TCPAddr)
	if !ok {
		return fmt.Errorf("connection at %v is not TCP", c.LocalAddr())
	}
	l.mu.Lock()
	accepted, to := local.Port == l.mu.port, l.mu.dialled[c.RemoteAddr().String()]
	l.mu.Unlock()
	if accepted {
		return l.receive(c)
	}
	key, ok := l.members[to]
	if !ok {
		return fmt.Errorf("no member was dialled at %v", c.RemoteAddr())
	}
	_, err := c.Write(floodguard.Greet(l.self, l.realm, key))
	return err
}

// receive waits for the greeting of an accepted connection. An error closes the connection.
func (l *lobby) receive(c net.Conn) error {
	visit := l.gate.Enter(c)
	greeting := make([]byte, floodguard.GreetingBytes)
	if err := c.SetReadDeadline(time.Now().Add(greetTimeout)); err != nil {
		visit.Done()
		return err
	}
	if _, err := io.ReadFull(c, greeting); err != nil {
		visit.Done()
		return fmt.Errorf("no greeting: %w", err)
	}
	key, ok := floodguard.Greeter(greeting, l.realm, l.self.Public().(ed25519.PublicKey), l.knows)
	if !ok {
		visit.Done()
		return errors.New("not the greeting of another member of this epoch")
	}
	if id := peerID(consensus.Member{NodeKey: key}); !l.handshakes[id].Allow() {
		visit.Done()
		l.tooOften(id)
		return errTooOften
	}
	visit.Greeted(key)
	at := c.RemoteAddr().String()
	l.mu.Lock()
	l.mu.visits[at] = visit
	l.mu.Unlock()
	// CometBFT does not report a failed handshake.
	time.AfterFunc(handshakeTimeout, func() { l.end(at, visit) })
	return nil
}

func (l *lobby) knows(key ed25519.PublicKey) bool {
	for _, member := range l.members {
		if member.Equal(key) {
			return true
		}
	}
	return false
}

// admitted notes that an accepted connection has completed its handshake.
func (l *lobby) admitted(remote net.Addr) {
	l.mu.Lock()
	visit := l.mu.visits[remote.String()]
	l.mu.Unlock()
	if visit != nil {
		l.end(remote.String(), visit)
	}
}

func (l *lobby) end(at string, visit *floodguard.Visit) {
	visit.Done()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.visits[at] == visit {
		delete(l.mu.visits, at)
	}
}
