// Package listentest opens ports for the tests of applications.
package listentest

import (
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
)

// A Port is a port on loopback whose clients can pose as other machines.
type Port struct {
	*listen.Port
	Clients *accesstest.Clients
	from    *atomic.Pointer[net.TCPAddr] // nil: the true address
}

// Open opens a port on a free address until the test ends. It ignores opts.Listen, and is public.
func Open(t testing.TB, opts listen.Options) Port {
	t.Helper()
	return OpenWithin(t, opts, 1<<30)
}

// OpenWithin is Open with a budget of memory, in bytes.
func OpenWithin(t testing.TB, opts listen.Options, memory int64) Port {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	d := &disguising{Listener: l}
	front, clients := listen.New(port.NewMemory(memory), nil, nil), accesstest.New(t)
	front.SetGuard(clients.Guard)
	opts.Public = true
	port, err := front.Adopt("test", d, opts, listen.DefaultHTTPOptions())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, port.Close()) })
	return Port{port, clients, &d.from}
}

// From makes the connections that the port accepts from now on come from an IP address.
func (p Port) From(ip string) { p.from.Store(&net.TCPAddr{IP: net.ParseIP(ip), Port: 1}) }

type disguising struct {
	net.Listener
	from atomic.Pointer[net.TCPAddr]
}

func (d *disguising) Accept() (net.Conn, error) {
	conn, err := d.Listener.Accept()
	if from := d.from.Load(); err == nil && from != nil {
		return disguised{conn, from}, nil
	}
	return conn, err
}

type disguised struct {
	net.Conn
	from net.Addr
}

func (d disguised) RemoteAddr() net.Addr { return d.from }
