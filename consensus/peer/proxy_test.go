package peer

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// A fault is what a proxy does in place of passing bytes on. Zero is none.
type fault int32

const (
	dropUp   fault = 1 << iota // silently drops the dialler's bytes
	dropDown                   // silently drops the listener's bytes
	reset                      // closes all connections, also new ones
	dropBoth = dropUp | dropDown
)

// A proxy stands between the diallers of an address and its listener.
type proxy struct {
	listener net.Listener
	fault    atomic.Int32
	mu       struct {
		sync.Mutex
		conns []net.Conn
	}
}

func newProxy(t *testing.T, target string) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{listener: listener}
	var accepting, pumping sync.WaitGroup
	accepting.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", target)
			if err != nil {
				_ = in.Close()
				continue
			}
			p.mu.Lock()
			p.mu.conns = append(p.mu.conns, in, out)
			p.mu.Unlock()
			if p.has(reset) {
				p.closeAll()
			}
			pumping.Go(func() { p.pump(out, in, dropUp) })
			pumping.Go(func() { p.pump(in, out, dropDown) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
		p.closeAll()
		pumping.Wait()
	})
	return p
}

func (p *proxy) address() string { return p.listener.Addr().String() }

func (p *proxy) has(f fault) bool { return fault(p.fault.Load())&f != 0 }

func (p *proxy) cut(f fault) {
	if p.fault.Store(int32(f)); f == reset {
		p.closeAll()
	}
}

func (p *proxy) closeAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.mu.conns {
		_ = c.Close()
	}
	p.mu.conns = nil
}

// pump copies one direction of a connection. After the first dropped byte it passes nothing on, not
// even the end of the connection.
func (p *proxy) pump(dst, src net.Conn, drop fault) {
	buf := make([]byte, 32<<10)
	for silent := false; ; {
		n, err := src.Read(buf)
		if silent = silent || p.has(drop); !silent && err == nil {
			_, err = dst.Write(buf[:n])
		}
		if err != nil {
			if !silent {
				_ = dst.Close()
			}
			return
		}
	}
}
