package testnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A partialCut is a scenario of Omni-Paxos (EuroSys '23). In each one, the hub still reaches a quorum.
type partialCut struct {
	name    string
	members int
	sample  string // the engine with which it runs in the gate
	// cut returns the members that still have a path to a quorum.
	cut func(b *book, leader, hub *node) []*node
}

var partialCuts = []partialCut{
	{"isolated leader", 3, "", func(b *book, leader, _ *node) []*node {
		b.c.do(testnet.Cut, leader)
		return b.c.Except(leader)
	}},
	{"chained", 3, "paxos", func(b *book, _, hub *node) []*node {
		b.c.star(hub)
		return b.c.Nodes
	}},
	{"quorum loss", 5, "", func(b *book, _, hub *node) []*node {
		b.c.star(hub)
		return b.c.Nodes
	}},
	{"constrained election", 5, "raft", func(b *book, leader, hub *node) []*node {
		b.c.sever(leader, hub)
		b.acknowledges(leader) // the hub misses this entry
		b.c.star(hub)
		return b.c.Except(leader)
	}},
}

// TestPartialConnectivity: after each cut, every member with a path to a quorum acknowledges a
// transaction. In the soak it must do so within 3 s.
func TestPartialConnectivity(t *testing.T) {
	testenv.GateAndShard(t, "paxos")
	for _, engine := range []string{"raft", "paxos"} {
		for _, s := range partialCuts {
			if !testenv.Long() && s.sample != engine {
				continue
			}
			t.Run(engine+"/"+s.name, func(t *testing.T) {
				b := startOnHosts(t, func(m *testnet.Manifest) { m.Nodes, m.Engine = s.members, engine })
				leader := b.c.Leader()
				connected := s.cut(b, leader, b.c.Nodes[(leader.Index+1)%s.members])
				b.acknowledgesSoon(connected...)
				b.c.Heal()
				b.verify()
			})
		}
	}
}

// TestLogServerRelays cuts the link between two sites. Both still reach the small third machine.
func TestLogServerRelays(t *testing.T) {
	testenv.Shard(t, "paxos")
	b := startOnHosts(t, func(m *testnet.Manifest) { m.Nodes, m.Servers, m.Engine = 2, 1, "paxos" })
	c := b.c
	c.sever(c.Nodes...)
	b.acknowledgesSoon(c.Nodes...)
	c.showsCuts(c.Nodes[0], "to node0 from node1: relayed by server0", "to node1 from node0: relayed by server0")
	c.Heal()
	c.showsCuts(c.Nodes[0])
	b.verify()
}

// TestRelayedLink cuts each link among three members in turn, in one direction. The third member
// relays. Clients of the ledger and of PostgreSQL are served, and the engine can be switched.
func TestRelayedLink(t *testing.T) {
	testenv.Shard(t, "paxos")
	postgres.Program(t, "postgres")
	b := startOnHosts(t, func(m *testnet.Manifest) { m.Nodes, m.Observers, m.Apps = 3, 1, []string{"postgres"} })
	c := b.c
	write := func(sql string) {
		for _, n := range c.Nodes[:3] {
			url := postgres.URL(c.relay(n, n.Address(process.PortSQL)), "postgres")
			postgres.Exec(t, postgres.Connect(t, url), sql)
		}
	}
	write("CREATE TABLE IF NOT EXISTS t (i int)")
	for hub := range 3 { // so the writer of PostgreSQL is cut off twice
		from, to := c.Nodes[(hub+1)%3], c.Nodes[(hub+2)%3]
		require.NoError(t, c.Hosts.Cut([]int{from.Index}, []int{to.Index}))
		b.acknowledgesSoon(c.Nodes[:3]...)
		for _, n := range c.Nodes {
			c.showsCuts(n, fmt.Sprintf("to %s from %s: relayed by node%d", from.Name, to.Name, hub), fmt.Sprintf("to %s from %s: relayed by node%d", to.Name, from.Name, hub))
		}
		write("INSERT INTO t VALUES (1)")
		c.reconfigure(from, "--engine", []string{"paxos", "raft"}[hub%2])
		b.acknowledges(c.Nodes...)
		c.Heal()
		c.showsCuts(c.Nodes[hub])
	}
	b.verify()
	c.Stop()
}

// startOnHosts starts a network whose links can be cut, and returns when each node has acknowledged
// a transaction.
func startOnHosts(t *testing.T, change func(*testnet.Manifest)) *book {
	c := newCluster(t, variant(t, "partitions.toml", func(m *testnet.Manifest) {
		m.Observers, m.Faults = 0, nil
		change(m)
	}))
	c.start(c.Nodes...)
	b := newBook(c)
	b.acknowledges(c.Nodes...)
	return b
}

// sever cuts all links among some nodes.
func (c *cluster) sever(nodes ...*node) {
	require.NoError(c.T, c.Hosts.Cut(indexes(nodes), indexes(nodes)))
}

// star cuts all links except the hub's.
func (c *cluster) star(hub *node) { c.sever(c.Except(hub)...) }

// acknowledges sends a transaction to each node at once, and waits for the receipt from that node.
// It returns the times.
func (b *book) acknowledges(nodes ...*node) []time.Duration {
	b.c.T.Helper()
	ctx, cancel := context.WithTimeout(b.c.T.Context(), testenv.Timeout)
	defer cancel()
	begun, times, errs := time.Now(), make([]time.Duration, len(nodes)), make([]error, len(nodes))
	var sending sync.WaitGroup
	for i, n := range nodes {
		sending.Go(func() {
			_, errs[i] = b.sendAmong(ctx, []*node{n}, n.Index, 0, newTransfer())
			times[i] = time.Since(begun).Round(time.Millisecond)
		})
	}
	sending.Wait()
	require.NoError(b.c.T, errors.Join(errs...))
	return times
}

// acknowledgesSoon is acknowledges right after a cut. The time counts only in the soak.
func (b *book) acknowledgesSoon(nodes ...*node) {
	b.c.T.Helper()
	times := b.acknowledges(nodes...)
	b.c.T.Logf("nodes %v acknowledge after %v", indexes(nodes), times)
	if testenv.Full(false, true) {
		require.LessOrEqual(b.c.T, slices.Max(times), 3*time.Second)
	}
}

// showsCuts waits until `log status` at a node has exactly these cut links.
func (c *cluster) showsCuts(n *node, want ...string) {
	c.T.Helper()
	slices.Sort(want)
	testenv.Retry(c.T, fmt.Sprintf("%s shows the cuts %q", n.Name, want), func() error {
		stdout, stderr, code := c.Run("log", "status", "--rpc", n.HTTP)
		var got []string
		for line := range strings.Lines(stdout) {
			if cut, ok := strings.CutPrefix(line, "cut "); ok {
				got = append(got, strings.TrimSpace(cut))
			}
		}
		if code != 0 || !slices.Equal(got, want) {
			return errors.New(stdout + stderr)
		}
		return nil
	})
}
