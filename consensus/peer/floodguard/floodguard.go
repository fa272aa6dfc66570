package floodguard

import (
	"crypto/ed25519"
	"net"
	"net/netip"
	"sync"

	"ledgerd/consensus/disk"
)

// Limits of a Guard.
const (
	maxAnonymous  = 256 // connections that have not shown whose they are
	maxPerAddress = 64  // of those, from one IPv4 address or one IPv6 network of 64 bits
	maxGreeted    = 16  // connections of one key that are still in their handshake
)

// A Guard knows the accepted connections of one listener whose handshake has not ended. Its methods
// may be called concurrently.
type Guard struct {
	room int // for anonymous connections

	mu struct {
		sync.Mutex
		anonymous int
		addresses map[netip.Prefix][]*Visit // anonymous ones, oldest first; no empty lists
		greeted   map[string][]*Visit       // by key, oldest first; no empty lists
		entered   uint64                    // visits so far
	}
}

// New returns an empty gate. Anonymous connections get at most 1/32 of the process's file
// descriptors, because the stores and the clients need the rest.
func New() *Guard {
	g := &Guard{room: min(max(disk.FileLimit()/32, 1), maxAnonymous)}
	g.mu.addresses, g.mu.greeted = make(map[netip.Prefix][]*Visit), make(map[string][]*Visit)
	return g
}

// Capacity returns the most connections that the gate keeps open, given the number of known keys.
func (g *Guard) Capacity(keys int) int { return g.room + keys*maxGreeted }

// A Visit is one accepted connection until its handshake has ended.
type Visit struct {
	gate    *Guard
	conn    net.Conn
	address netip.Prefix
	born    uint64

	// In gate.mu.
	key  string // "": anonymous
	done bool
}

// Enter registers a connection that was just accepted. The caller must call Done when the handshake
// has ended. If there are too many anonymous connections, Enter closes one of them: the oldest from
// the same address if that address is at its limit, otherwise the oldest from the address with the
// most connections.
func (g *Guard) Enter(c net.Conn) *Visit {
	v := &Visit{gate: g, conn: c, address: addressOf(c)}
	g.mu.Lock()
	var old *Visit
	switch {
	case len(g.mu.addresses[v.address]) >= maxPerAddress:
		old = g.mu.addresses[v.address][0]
	case g.mu.anonymous >= g.room:
		old = g.heaviest()
	}
	if old != nil {
		old.remove()
	}
	g.mu.entered++
	v.born = g.mu.entered
	g.mu.addresses[v.address] = append(g.mu.addresses[v.address], v)
	g.mu.anonymous++
	g.mu.Unlock()
	if old != nil {
		_ = old.conn.Close()
	}
	return v
}

// heaviest returns the oldest anonymous visit of the address that has most; of several such
// addresses, the oldest visit of all. The caller holds the lock.
func (g *Guard) heaviest() (old *Visit) {
	most := 0
	for _, visits := range g.mu.addresses {
		if n := len(visits); n > most || n == most && visits[0].born < old.born {
			most, old = n, visits[0]
		}
	}
	return old
}

// Greeted notes that the connection has begun with the greeting of a key. From then on it competes
// with connections of the same key only.
func (v *Visit) Greeted(key ed25519.PublicKey) {
	g := v.gate
	g.mu.Lock()
	if v.done || v.key != "" {
		g.mu.Unlock()
		return
	}
	v.remove()
	v.done, v.key = false, string(key)
	var old *Visit
	if greeted := g.mu.greeted[v.key]; len(greeted) >= maxGreeted {
		old = greeted[0]
		old.remove()
	}
	g.mu.greeted[v.key] = append(g.mu.greeted[v.key], v)
	g.mu.Unlock()
	if old != nil {
		_ = old.conn.Close()
	}
}

// Greeted returns how many connections have begun with the greeting of a key and are still in their
// handshake.
func (g *Guard) Greeted(key ed25519.PublicKey) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.mu.greeted[string(key)])
}

// Done forgets the connection: its handshake has ended, one way or the other. Calling it again does
// nothing.
func (v *Visit) Done() {
	v.gate.mu.Lock()
	defer v.gate.mu.Unlock()
	v.remove()
}

// remove takes the visit out of its list. The caller holds the gate's lock.
func (v *Visit) remove() {
	if v.done {
		return
	}
	v.done = true
	g := v.gate
	if v.key != "" {
		drop(g.mu.greeted, v.key, v)
		return
	}
	g.mu.anonymous--
	drop(g.mu.addresses, v.address, v)
}

// drop removes a visit from a map of lists, and its list with the last one.
func drop[K comparable](lists map[K][]*Visit, key K, v *Visit) {
	rest := lists[key][:0]
	for _, other := range lists[key] {
		if other != v {
			rest = append(rest, other)
		}
	}
	clear(lists[key][len(rest):])
	if lists[key] = rest; len(rest) == 0 {
		delete(lists, key)
	}
}

// addressOf returns whom a connection counts for: an IPv4 address, or an IPv6 network of 64 bits,
// of which one customer of a provider has at least one. Connections without an IP address count as
// one.
func addressOf(c net.Conn) netip.Prefix {
	at, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return netip.Prefix{}
	}
	ip := at.Addr().Unmap().WithZone("")
	bits := 64
	if ip.Is4() {
		bits = 32
	}
	p, err := ip.Prefix(bits)
	if err != nil {
		return netip.Prefix{}
	}
	return p
}
