package listen_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// A pipes listener accepts connections in memory. test/ports has the tests with real protocols.
type pipes struct {
	net.Listener
	next chan func() (net.Conn, error)
}

func (l *pipes) Close() error { close(l.next); return nil }

func (l *pipes) Accept() (net.Conn, error) {
	if next, open := <-l.next; open {
		return next()
	}
	return nil, net.ErrClosed
}

type remote struct {
	net.Conn
	ip string
}

func (r remote) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(r.ip), Port: 1} }

// serve serves a protocol whose commands are h (hold), r (release) and p (panic).
func serve(t *testing.T, opts listen.Options) *pipes {
	l := &pipes{next: make(chan func() (net.Conn, error))}
	ln, err := listen.New(nil, nil, nil).Adopt("test", l, opts, listen.HTTPOptions{})
	require.NoError(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		ln.Serve(context.Background(), func(c port.Conn) {
			for command := []byte{0}; ; {
				switch _, err := c.Read(command); {
				case err != nil, command[0] == 'h' && c.Hold() != nil:
					return
				case command[0] == 'r':
					c.Release()
				case command[0] == 'p':
					panic("a bug")
				}
			}
		})
	})
	t.Cleanup(func() { ln.Close(); serving.Wait() })
	return l
}

// dial connects from an IP address and sends commands.
func (l *pipes) dial(ip, commands string) net.Conn {
	near, far := net.Pipe()
	l.next <- func() (net.Conn, error) { return remote{far, ip}, nil }
	if commands != "" {
		io.WriteString(near, commands)
	}
	synctest.Wait()
	return near
}

// states returns + for each open connection, and - for each closed one.
func states(conns ...net.Conn) (all string) {
	for _, c := range conns {
		c.SetReadDeadline(time.Now())
		_, err := c.Read(make([]byte, 1))
		all += map[bool]string{true: "+", false: "-"}[os.IsTimeout(err)]
	}
	return all
}

func TestLimits(t *testing.T) {
	const a, b, local = "192.0.2.1", "192.0.2.2", "127.0.0.1"
	type client struct{ ip, commands string }
	for name, c := range map[string]struct {
		clients []client
		want    string
	}{
		"held connections stay":            {[]client{{a, "h"}, {b, "h"}, {local, "hhr"}, {local, "h"}}, "+++-"},
		"new ones evict no idle ones":      {[]client{{a, "hr"}, {a, "hr"}, {b, "hr"}, {a, ""}, {local, ""}}, "+++++"},
		"the greediest client makes room":  {[]client{{b, "hr"}, {a, "hr"}, {a, "hr"}, {local, "h"}}, "+-++"},
		"a client evicts its own":          {[]client{{b, "hr"}, {a, "h"}, {a, "hr"}, {a, "h"}}, "++-+"},
		"a client evicts its own new ones": {[]client{{b, ""}, {a, ""}, {a, ""}, {a, ""}}, "+-++"},
		"an IPv6 network is one client":    {[]client{{"2001:db8::1", "h"}, {"2001:db8::2", "h"}, {"2001:db8::3", "h"}, {"2001:db9::1", "h"}}, "++-+"},
		"this machine has no limit":        {[]client{{"::1", "h"}, {local, "h"}, {"127.0.0.2", "h"}}, "+++"},
		"closed connections do not count":  {[]client{{a, "hp"}, {a, "hp"}, {a, "h"}, {a, "h"}}, "--++"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := serve(t, listen.Options{MaxConnections: 3, MaxClientConnections: 2})
				var conns []net.Conn
				for _, one := range c.clients {
					conns = append(conns, l.dial(one.ip, one.commands))
				}
				require.Equal(t, c.want, states(conns...))
			})
		})
	}
}

// TestUnauthenticated: only unauthenticated connections time out, or make room when descriptors run
// out (invariant 4).
func TestUnauthenticated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := serve(t, listen.Options{})
		idle, first, second := l.dial("::1", "hr"), l.dial("::1", ""), l.dial("::1", "")
		l.next <- func() (net.Conn, error) { return nil, os.NewSyscallError("accept", syscall.EMFILE) }
		held := l.dial("::1", "h")
		require.Equal(t, "+-++", states(idle, first, second, held))
		time.Sleep(time.Minute)
		require.Equal(t, "+--+", states(idle, first, second, held))
	})
}

// TestWeb: a request without its whole body makes room for a new client, and a whole request does
// not (invariant 2). A handler's panic gets an answer.
func TestWeb(t *testing.T) {
	port, entered := listentest.Open(t, listen.Options{MaxConnections: 1}), make(chan struct{})
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/panic" {
			panic("a bug")
		}
		_, _ = r.Body.Read(make([]byte, 1))
		entered <- struct{}{}
		<-t.Context().Done()
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = port.ServeWeb(t.Context(), server, nil) })
	t.Cleanup(serving.Wait)
	for _, want := range []struct{ length, status int }{{2, http.StatusInternalServerError}, {1, http.StatusServiceUnavailable}} {
		c, err := net.Dial("tcp", port.Addr().String())
		require.NoError(t, err)
		defer c.Close()
		fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\nx", want.length)
		testenv.Receive(t, entered)
		other, err := net.Dial("tcp", port.Addr().String())
		require.NoError(t, err)
		defer other.Close()
		fmt.Fprint(other, "GET /panic HTTP/1.0\r\n\r\n")
		answer, err := io.ReadAll(other) // until the port has room again
		require.NoError(t, err)
		require.Contains(t, string(answer), fmt.Sprint("HTTP/1.0 ", want.status))
	}
}
