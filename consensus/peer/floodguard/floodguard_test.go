package floodguard

import (
	"crypto/ed25519"
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// A fakeConn is a connection from an address, which knows whether it was closed.
type fakeConn struct {
	net.Conn
	from   string
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr {
	a, err := net.ResolveTCPAddr("tcp", c.from)
	if err != nil {
		panic(err)
	}
	return a
}

func (c *fakeConn) Close() error { c.closed = true; return nil }

func key(n byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), n))
}

func public(n byte) ed25519.PublicKey { return key(n).Public().(ed25519.PublicKey) }

// open counts the connections that were not closed.
func open(conns []*fakeConn) (n int) {
	for _, c := range conns {
		if !c.closed {
			n++
		}
	}
	return n
}

// enter lets n connections in, each from the address that from returns.
func enter(g *Guard, n int, from func(i int) string) (conns []*fakeConn, visits []*Visit) {
	for i := range n {
		c := &fakeConn{from: from(i)}
		conns, visits = append(conns, c), append(visits, g.Enter(c))
	}
	return conns, visits
}

// TestGreetedStay: a connection that has greeted outlives any number of anonymous ones, from its
// own address too.
func TestGreetedStay(t *testing.T) {
	g := New()
	member := &fakeConn{from: "10.0.0.1:1"}
	v := g.Enter(member)
	v.Greeted(public(1))
	same, _ := enter(g, 1000, func(i int) string { return fmt.Sprintf("10.0.0.1:%d", i+2) })
	require.Equal(t, 64, open(same), "of one address")
	others, _ := enter(g, 10_000, func(i int) string { return fmt.Sprintf("10.%d.%d.1:1", 1+i>>8, i&255) })
	require.Equal(t, 256, open(same)+open(others), "in all")
	require.False(t, member.closed)
	v.Done()
	v.Done()
	require.Empty(t, g.mu.greeted)
}

// TestHeaviestMakesWay: as long as one address has several anonymous connections, none that is the
// only one of its address is closed.
func TestHeaviestMakesWay(t *testing.T) {
	g := New()
	slow := &fakeConn{from: "10.0.0.1:1"}
	g.Enter(slow)
	for flood := range 20 { // 20 hosts, each with as many as it likes
		enter(g, 500, func(i int) string { return fmt.Sprintf("10.1.0.%d:%d", flood, i+1) })
	}
	enter(g, 500, func(i int) string { return fmt.Sprintf("[2001:db8::%x]:1", i+1) })
	require.False(t, slow.closed)
	require.Equal(t, 256, g.mu.anonymous)
}

// TestGreetedAreBounded: a key competes with itself, and what is done counts no more.
func TestGreetedAreBounded(t *testing.T) {
	g := New()
	other := &fakeConn{from: "10.0.0.2:1"}
	g.Enter(other).Greeted(public(2))
	conns, visits := enter(g, 18, func(i int) string { return fmt.Sprintf("10.0.0.1:%d", i+1) })
	for _, v := range visits {
		v.Greeted(public(1))
	}
	require.True(t, conns[0].closed)
	require.True(t, conns[1].closed)
	require.Equal(t, 16, open(conns))
	for _, v := range visits {
		v.Done()
	}
	more, visits := enter(g, 16, func(i int) string { return fmt.Sprintf("10.0.0.1:%d", i+1) })
	for _, v := range visits {
		v.Greeted(public(1))
	}
	require.Equal(t, 16, open(more))
	require.False(t, other.closed)
	require.Zero(t, g.mu.anonymous)
	require.Empty(t, g.mu.addresses)
}

// TestGreeting: a greeting counts at the node and in the realm that it was made for, and for known
// keys.
func TestGreeting(t *testing.T) {
	realm := [32]byte{1}
	all := func(ed25519.PublicKey) bool { return true }
	good := Greet(key(1), realm, public(2))
	from, ok := Greeter(good, realm, public(2), all)
	require.True(t, ok)
	require.Equal(t, public(1), from)
	changed := append([]byte(nil), good...)
	changed[40]++
	for name, got := range map[string]func() (ed25519.PublicKey, bool){
		"for another node":  func() (ed25519.PublicKey, bool) { return Greeter(good, realm, public(3), all) },
		"for another realm": func() (ed25519.PublicKey, bool) { return Greeter(good, [32]byte{2}, public(2), all) },
		"of a stranger": func() (ed25519.PublicKey, bool) {
			return Greeter(good, realm, public(2), func(ed25519.PublicKey) bool { return false })
		},
		"changed": func() (ed25519.PublicKey, bool) { return Greeter(changed, realm, public(2), all) },
		"short":   func() (ed25519.PublicKey, bool) { return Greeter(good[:95], realm, public(2), all) },
		"nothing": func() (ed25519.PublicKey, bool) { return Greeter(nil, realm, public(2), all) },
	} {
		_, ok := got()
		require.False(t, ok, name)
	}
}
