package testnet

import (
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/hosts"
	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// In this file, a backing store is the system that keeps a hosted log, and a machine is a network namespace.

// TestRobustnessOnHosts is TestRobustness for the hosted engines. In one network the members and the
// links fail, and the log moves to Raft and back. In another one the backing store's servers are killed. The
// validator would not finish the search for both, because too many requests get no answer.
func TestRobustnessOnHosts(t *testing.T) {
	testenv.Shard(t, "hosts")
	etcd.Program(t, "robustness") // or skip before the network starts
	for round := range rounds() {
		for i, kind := range []struct {
			name  string
			start func(testing.TB) *hosts.Host
		}{
			{"zookeeper", func(t testing.TB) *hosts.Host { return hosts.ZooKeeper(t, 3) }},
			{"postgres", func(t testing.TB) *hosts.Host { return hosts.Postgres(t, hosts.Synchronous) }},
			{"bucket", hosts.Bucket},
		} {
			traffic := traffics[(round+i)%len(traffics)]
			t.Run(kind.name+"/cut/"+traffic, func(t *testing.T) {
				h := kind.start(t)
				c, seen := newHostedCluster(t, "kv.toml", h)
				c.judge(traffic, nil, func(*etcd.Robustness) {
					c.cutHost(h)
					c.reconfigure(c.Nodes[1], "--engine", "raft")
					c.reconfigure(c.Nodes[2], seen.Flags()...)
				})
			})
			t.Run(kind.name+"/killed/"+traffic, func(t *testing.T) {
				h := kind.start(t)
				c, _ := newHostedCluster(t, "kv.toml", h)
				c.manifest.Faults = nil
				c.judge(traffic, nil, func(test *etcd.Robustness) {
					c.endure("a history grows", func() {}, func() {})
					if kind.name != "bucket" { // it has one server
						c.endure("the backing store's leader is killed", h.KillLeader, func() {})
					}
					c.endure("all servers of the backing store are killed", func() { test.Outage(h.Restart) }, func() {})
				})
			})
		}
	}
}

var loopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// newHostedCluster makes the network of a manifest on a backing store. The members reach the backing store's servers through
// relays on the last machine. seen is the backing store with that machine's address.
func newHostedCluster(t *testing.T, manifest string, h *hosts.Host) (c *cluster, seen hosts.Host) {
	var gateway string
	seen = *h
	c = newCluster(t, variant(t, manifest, func(m *testnet.Manifest) {
		gateway = netip.MustParseAddrPort(m.Address(m.Processes(), 0)).Addr().String()
		seen.Address = strings.ReplaceAll(h.Address, "127.0.0.1", gateway)
		m.Engine, m.Params = h.Driver.Name, map[string]string{"address": seen.Address}
	}))
	for _, server := range loopbackAddress.FindAllString(h.Address, -1) {
		l, err := c.Hosts.Host(c.manifest.Processes()).Listen(strings.ReplaceAll(server, "127.0.0.1", gateway))
		require.NoError(t, err)
		c.forward(l, new(net.Dialer).DialContext, server)
	}
	for _, n := range c.Nodes {
		seen.Admit(t, n.Home)
	}
	return c, seen
}

// cutHost takes the backing store away from its members and its followers.
func (c *cluster) cutHost(h *hosts.Host) {
	host := []int{c.manifest.Processes()}
	cut := func(fault string, some, others []int) {
		c.endure(fault, func() {
			require.NoError(c.T, c.Hosts.Cut(some, others))
			require.NoError(c.T, c.Hosts.Cut(others, some))
		}, c.Heal)
	}
	cut("the writer is cut off from the members", []int{c.Leader().Index}, indexes(c.Nodes))
	cut("the writer is cut off from the backing store", []int{c.Leader().Index}, host)
	cut("the backing store is cut off from the members", host, indexes(c.Nodes))
	c.endure("the backing store's leader is paused", h.Pause, h.Resume)
	c.endure("the backing store's leader loses its followers", h.Isolate, h.Resume)
}

// endure applies a fault for a while. Afterwards all members must write again.
func (c *cluster) endure(fault string, do, undo func()) {
	do()
	time.Sleep(3 * time.Second) // part of the scenario; ZooKeeper deposes a silent leader after 2.5 s
	undo()
	begun := time.Now()
	for _, n := range c.Nodes {
		first := n.Status()
		n.Await("orders again after: "+fault, func(s logapi.Status) bool { return s.Tail != first.Tail && s.Loglet.Leader != "" })
	}
	c.T.Logf("%s: all members are back after %v", fault, time.Since(begun).Round(time.Millisecond))
}

// TestThroughAllEngines moves three members through all engines under 300 transactions a second. It
// reports the longest pause between two blocks in each move, as the median of the rounds.
func TestThroughAllEngines(t *testing.T) {
	testenv.Shard(t, "hosts")
	all := []*hosts.Host{hosts.ZooKeeper(t, 3), hosts.Postgres(t, hosts.Synchronous), hosts.Bucket(t)}
	c := newCluster(t, "raft3.toml")
	var moves [][]string
	for _, h := range all {
		moves = append(moves, h.Flags())
		for _, n := range c.Nodes {
			h.Admit(t, n.Home)
		}
	}
	moves = append(moves, []string{"--engine", "paxos"}, []string{"--engine", "comet"}, []string{"--engine", "raft"})
	c.start(c.Nodes...)
	l := c.flood(300)
	testenv.Eventually(t, "the load runs", func() bool { return l.included.Load() >= 300 })
	gaps, begun, before := make([][]time.Duration, len(moves)), time.Now(), l.included.Load()
	for round := range rounds() {
		for i, flags := range moves {
			gaps[i] = append(gaps[i], c.switchGap(round+i, flags...))
		}
	}
	t.Logf("%.0f transactions a second", float64(l.included.Load()-before)/time.Since(begun).Seconds())
	for i, flags := range moves {
		t.Logf("to %-9s median pause %v of %v", flags[1], slices.Sorted(slices.Values(gaps[i]))[len(gaps[i])/2], gaps[i])
	}
	for _, h := range all {
		testenv.Eventually(t, "the ended segments leave "+h.Driver.Name, func() bool { return h.Bytes() < int64(rounds())*16<<10 })
	}
	c.complete(l)
}
