package testnet

import (
	"context"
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
	"ledgerd/testnet"
)

// A judgedNetwork is a variant of kv.toml.
type judgedNetwork struct {
	name   string
	change func(*testnet.Manifest)
	moves  map[int]string // the engine to which the log moves after a fault, by the fault's index
}

var judgedNetworks = []judgedNetwork{
	{"raft", func(*testnet.Manifest) {}, map[int]string{1: "comet", 3: "raft"}},
	{"paxos", func(m *testnet.Manifest) { m.Engine = "paxos" }, map[int]string{4: "raft", 5: "paxos"}},
	{"paxos, 2 copies of 5", func(m *testnet.Manifest) { m.Engine, m.Nodes, m.Params = "paxos", 5, map[string]string{"copies": "2"} }, nil},
	{"paxos, 2 members and a server", func(m *testnet.Manifest) { m.Engine, m.Nodes, m.Servers = "paxos", 2, 1 }, nil},
}

var traffics = []string{"leases", "kubernetes"}

// TestRobustness has etcd's own robustness test judge the key-value store, while members and links
// fail and the log moves between engines. Each round has a new network, because the judge needs an
// empty store, and its time grows faster than the history.
func TestRobustness(t *testing.T) {
	testenv.Shard(t, "etcd")
	etcd.Program(t, "robustness") // or skip before the network starts
	for round := range rounds() {
		for i, n := range judgedNetworks {
			traffic := traffics[(round+i)%len(traffics)]
			t.Run(n.name+"/"+traffic, func(t *testing.T) {
				newCluster(t, variant(t, "kv.toml", n.change)).judge(traffic, n.moves, func(*etcd.Robustness) {})
			})
		}
	}
}

// judge starts the nodes, and applies the manifest's faults and then further ones under the traffic.
func (c *cluster) judge(traffic string, moves map[int]string, further func(*etcd.Robustness)) {
	t := c.T
	c.start(c.Nodes...)
	var endpoints []string
	for _, n := range c.Nodes {
		endpoints = append(endpoints, c.relay(n, n.Address(process.PortKV)))
	}
	rpc, err := url.Parse(c.Nodes[0].HTTP)
	require.NoError(t, err)
	test := etcd.StartRobustness(t, "ROBUSTNESS_TRAFFIC="+traffic, "ROBUSTNESS_ENDPOINTS="+strings.Join(endpoints, ","),
		"ROBUSTNESS_LOG=http://"+c.relay(c.Nodes[0], rpc.Host))
	for i, f := range c.manifest.Faults {
		undo := c.do(f.Do, c.target(f.Node)...)
		time.Sleep(f.For) // part of the scenario
		undo()
		time.Sleep(500 * time.Millisecond) // with requests and without faults
		if engine, ok := moves[i]; ok {
			c.reconfigure(c.Nodes[i%len(c.Nodes)], "--engine", engine)
		}
	}
	further(test)
	c.sever(c.Leader(), c.target(testnet.Follower)[0])
	time.Sleep(2 * time.Second) // so that a relay carries requests
	c.Heal()
	require.NoError(t, test.Finish())
	c.Stop()
}

// relay returns an address on this machine's loopback that leads to an address on a node's host.
func (c *cluster) relay(n *node, to string) string {
	c.T.Helper()
	if n.Host == nil {
		return to
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(c.T, err)
	c.forward(l, n.Host.DialContext, to)
	return l.Addr().String()
}

// forward connects each client of a listener to an address, until the test ends.
func (c *cluster) forward(l net.Listener, dial func(context.Context, string, string) (net.Conn, error), to string) {
	c.T.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer near.Close()
				far, err := dial(c.T.Context(), "tcp", to)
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
}
