package testnet

import (
	"io"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// engines has the engine to which the log moves after a fault of kv.toml.
var engines = map[int]string{1: "comet", 3: "raft"}

// TestRobustness has etcd's own robustness test judge the key-value store, while members fail and
// the log moves from Raft to CometBFT and back. Each round has a new network, because the judge
// needs an empty store, and its time grows faster than the history.
func TestRobustness(t *testing.T) {
	testenv.LongOnly(t)
	etcd.Program(t, "robustness") // or skip before the network starts
	for round := range rounds(t) {
		traffic := []string{"leases", "kubernetes"}[round%2]
		t.Run(traffic, func(t *testing.T) { judge(t, traffic) })
	}
}

func judge(t *testing.T, traffic string) {
	c := newCluster(t, "kv.toml")
	c.start(c.nodes...)
	var endpoints []string
	for _, n := range c.nodes {
		endpoints = append(endpoints, c.relay(n, address(c.manifest.Port(n.index, process.PortKV))))
	}
	rpc, err := url.Parse(c.nodes[0].url)
	require.NoError(t, err)
	test := etcd.StartRobustness(t, "ROBUSTNESS_TRAFFIC="+traffic, "ROBUSTNESS_ENDPOINTS="+strings.Join(endpoints, ","),
		"ROBUSTNESS_LOG=http://"+c.relay(c.nodes[0], rpc.Host))
	for i, f := range c.manifest.Faults {
		undo := c.do(f.Do, c.target(f.Node)...)
		time.Sleep(f.For) // part of the scenario
		undo()
		time.Sleep(500 * time.Millisecond) // with requests and without faults
		if engine, ok := engines[i]; ok {
			c.reconfigure(c.nodes[i%len(c.nodes)], "--engine", engine)
		}
	}
	require.NoError(t, test.Finish())
	c.stop(c.nodes...)
}

// relay returns an address on this machine's loopback that leads to an address on a node's host.
func (c *cluster) relay(n *node, to string) string {
	c.t.Helper()
	if n.host == nil {
		return to
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer near.Close()
				far, err := n.host.DialContext(c.t.Context(), "tcp", to)
				if err != nil {
					return
				}
				defer far.Close()
				go func() {
					_, _ = io.Copy(far, near)
					_ = far.Close()
				}()
				_, _ = io.Copy(near, far)
			}()
		}
	}()
	return l.Addr().String()
}
