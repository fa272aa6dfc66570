package ports

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// flood opens more unauthenticated connections than a port has room for, and sends text on each.
// Neither a new client nor an established one may notice. flood has a time limit, so its tests do not
// run in parallel.
func (n *node) flood(t *testing.T, p port, config *tls.Config, text string) {
	old := n.connect(t, p, config, nil)
	first := n.dial(t, p.offset, nil)
	for range 1100 {
		io.WriteString(n.dial(t, p.offset, nil), text)
	}
	begin := time.Now()
	require.NoError(t, n.connect(t, p, config, nil).ping())
	t.Logf("a new client took %v", time.Since(begin))
	require.Less(t, time.Since(begin), 5*time.Second, "half of the timeout of strangers")
	require.NoError(t, old.ping())
	require.NoError(t, first.SetDeadline(begin.Add(5*time.Second)))
	_, err := first.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "the oldest stranger was evicted")
	n.counted(t, config, "evicted", p, `state="stranger"`)
}

// counted demands that a counter of the port exists, and so is positive.
func (n *node) counted(t *testing.T, config *tls.Config, name string, p port, label string) {
	_, metrics, err := get(n.connect(t, ports[1], config, nil), "/metrics", "Host: localhost")
	require.NoError(t, err)
	require.Contains(t, metrics, fmt.Sprintf("ledgerd_port_%s_total{port=%q,%s}", name, p.section, label))
}

func TestSilentConnections(t *testing.T) {
	n := start(t, setup{settings: map[string]string{"max_connections": "64"}})
	n.await(t, nil)
	eachPort(t, func(t *testing.T, p port) { n.flood(t, p, nil, "") })
	n.Terminate(t)
}

func TestTLS(t *testing.T) {
	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("server")
	n := start(t, setup{settings: map[string]string{"cert": cert, "key": key, "require_tls": "true", "max_connections": "100"}})
	n.await(t, ca.Client(""))
	eachPort(t, func(t *testing.T, p port) {
		require.Error(t, n.connect(t, p, nil, nil).ping(), "without TLS")
		shown := func() []byte {
			c := n.connect(t, p, ca.Client(""), nil)
			require.NoError(t, c.ping())
			return c.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw
		}
		before := shown()
		require.NoError(t, os.WriteFile(key, nil, 0o600))
		require.Equal(t, before, shown(), "in the middle of a renewal")
		ca.Issue("server")
		require.NotEqual(t, before, shown(), "after a renewal")

		half := "\x16\x03\x01\x02\x00\x01" // of a ClientHello
		if p.protocol == "postgres" {
			half = sslRequest
		}
		n.flood(t, p, ca.Client(""), half)
	})
	n.Terminate(t)
}

func TestClientCertificates(t *testing.T) {
	t.Parallel()
	ca, next := testenv.NewAuthority(t), testenv.NewAuthority(t)
	cert, key := ca.Issue("server")
	n := start(t, setup{settings: map[string]string{"cert": cert, "key": key, "client_ca": ca.File}})
	alice, bob := ca.Client("alice"), next.Client("bob")
	bob.RootCAs = alice.RootCAs
	admits := func(t *testing.T, good, bad *tls.Config) {
		eachPort(t, func(t *testing.T, p port) {
			require.NoError(t, n.connect(t, p, good, nil).ping())
			require.Error(t, n.connect(t, p, bad, nil).ping(), "another authority")
			require.Error(t, n.connect(t, p, ca.Client(""), nil).ping(), "no certificate")
			require.Error(t, n.connect(t, p, nil, nil).ping(), "no TLS")
			n.counted(t, good, "refused", p, `reason="tls"`)
		})
	}
	n.await(t, alice)
	t.Run("first authority", func(t *testing.T) { admits(t, alice, bob) })
	require.NoError(t, os.Rename(next.File, ca.File))
	t.Run("next authority", func(t *testing.T) { admits(t, bob, alice) })
}

// TestClientLimit: of three connections, a port keeps two. It refuses the third, or evicts an idle
// one.
func TestClientLimit(t *testing.T) {
	t.Parallel()
	other := otherAddress(t)
	n := start(t, setup{access: true, settings: map[string]string{"max_client_connections": "2"}})
	n.await(t, nil)
	eachPort(t, func(t *testing.T, p port) {
		served := 0
		for _, c := range []client{n.connect(t, p, nil, other), n.connect(t, p, nil, other), n.connect(t, p, nil, other)} {
			if c.ping() == nil {
				served++
			}
		}
		require.Equal(t, 2, served)
	})
}

// otherAddress returns an address of this machine that the node takes for another machine.
func otherAddress(t *testing.T) net.Addr {
	all, err := net.InterfaceAddrs()
	require.NoError(t, err)
	for _, a := range all {
		if ip := a.(*net.IPNet).IP; ip.To4() != nil && !ip.IsLoopback() {
			return &net.TCPAddr{IP: ip}
		}
	}
	testenv.Missing(t, "an IPv4 address besides loopback")
	return nil
}

func TestHostAndOrigin(t *testing.T) {
	t.Parallel()
	n := start(t, setup{settings: map[string]string{"hosts": "node.example", "cors": "https://app.example"}})
	for _, p := range ports {
		if p.path == "" {
			continue
		}
		ask := func(header ...string) *http.Response {
			resp, _, err := get(n.dial(t, p.offset, nil), p.path, header...)
			if err != nil {
				return new(http.Response)
			}
			return resp
		}
		const host, origin = "Host: NODE.example.:1", "Origin: https://app.example"
		require.Eventually(t, func() bool { return ask(host).StatusCode == http.StatusOK }, testenv.Timeout, 20*time.Millisecond)
		require.Equal(t, "https://app.example", ask(host, origin).Header.Get("Access-Control-Allow-Origin"))
		for want, headers := range map[int][][]string{
			http.StatusOK: {
				{"Host: [::1]:1"}, {host, origin}, {"Host: node.example", "Origin: http://node.example"},
				{host, "Origin: chrome-extension://wallet", "Content-Type: application/json"},
			},
			http.StatusForbidden: {
				{"Host: rebound.example"}, {host, "Origin: null"}, {host, "Origin: chrome-extension://wallet"},
				{host, "Origin: https://evil.example", "Content-Type: application/json"},
			},
		} {
			for _, header := range headers {
				require.Equal(t, want, ask(header...).StatusCode, "%s %q", p.section, header)
			}
		}
	}
}

// TestFewDescriptors: a flood on all ports, also those for members, leaves the stores their files.
func TestFewDescriptors(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "prlimit")
	for _, engine := range []string{"raft", "comet", "paxos"}[:testenv.Size(2, 2, 3)] {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			n := start(t, setup{engine: engine, files: 384})
			n.await(t, nil)
			t.Run("flood", func(t *testing.T) {
				for range 400 {
					require.NoError(t, n.connect(t, ports[0], nil, nil).ping())
				}
				for offset := range process.PortZooKeeper + 1 {
					for range 500 {
						if conn, err := net.Dial("tcp", n.Address(offset)); err == nil { // not all are in use
							defer conn.Close()
						}
					}
				}
				n.await(t, nil)
				open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.Cmd.Process.Pid))
				require.NoError(t, err)
				t.Logf("%d of 384 descriptors are in use", len(open))
				require.Less(t, len(open), 384/2+32)
			})
			n.await(t, nil)
			require.Equal(t, 1, strings.Count(n.Stderr(), "ulimit -n"))
			n.Terminate(t)
		})
	}
}

// TestNoDescriptors: accept fails on every port for a while. Then the waiting clients are served.
func TestNoDescriptors(t *testing.T) {
	t.Parallel()
	prlimit := testenv.Need(t, "prlimit")
	n := start(t, setup{})
	n.await(t, nil)
	limit := func(files int) {
		require.NoError(t, exec.Command(prlimit, fmt.Sprint("--pid=", n.Cmd.Process.Pid), fmt.Sprintf("--nofile=%d:", files)).Run())
	}
	limit(3)
	n.dial(t, testnet.PortPeer, nil)
	var waiting []net.Conn
	for _, p := range ports {
		waiting = append(waiting, n.dial(t, p.offset, nil))
	}
	require.Eventually(t, func() bool { return strings.Contains(n.Stderr(), "ulimit -n") }, testenv.Timeout, 20*time.Millisecond)
	limit(1024)
	for i, p := range ports {
		_, err := n.login(t, p, waiting[i])
		require.NoError(t, err, p.section)
	}
	n.Terminate(t)
}
