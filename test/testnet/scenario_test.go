package testnet

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/hosts"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestScenario takes a network of each engine through a kill, a partition and a change of members,
// under load. No acknowledged transaction is lost or doubled.
func TestScenario(t *testing.T) {
	for _, engine := range []string{"raft", "paxos", "comet"} {
		t.Run(engine, func(t *testing.T) {
			c := newCluster(t, "partitions.toml", "--engine", engine)
			c.Start()
			scenario(c, engine, testnet.Leader)
		})
	}
	t.Run("hosted", func(t *testing.T) {
		h := hosts.Postgres(t, hosts.NoStandby)
		c, _ := newHostedCluster(t, "partitions.toml", h)
		c.Start()
		scenario(c, h.Driver.Name, testnet.Leader)
	})
	t.Run("local", func(t *testing.T) {
		c := newCluster(t, variant(t, "partitions.toml", func(m *testnet.Manifest) { m.Nodes, m.Faults = 1, nil }))
		c.Start()
		c.Reconfigure("--engine", "local")     // `testnet init` gives this engine no observer
		scenario(c, "local", testnet.Observer) // nothing is ordered without the one member
	})
}

// scenario kills the leader, cuts a node off, and then replaces the leader by the observer. At last
// it kills the former leader and another member, so that no quorum exists without the new member.
func scenario(c *cluster, engine, cutOff string) {
	t := c.T
	c.orderedBy(engine, c.Nodes...)
	b := newBook(c)
	for _, f := range []testnet.Fault{{Do: testnet.Kill, Node: testnet.Leader}, {Do: testnet.Cut, Node: cutOff, For: time.Second}} {
		b.suffer(f)
		b.verify()
	}

	leaves, joins := c.Leader(), c.Nodes[c.manifest.Nodes]
	before, stop := b.count(), b.load()
	testenv.Retry(t, "the load runs", func() error { return b.more(before, len(c.accounts)) })
	changed := c.reconfigure(joins, "--remove", leaves.Name, "--add", joins.Card())
	c.inEpoch(changed.Epoch, "orders", c.Except(leaves)...)
	c.inEpoch(changed.Epoch, "observes", leaves)
	after := b.count()
	testenv.Retry(t, "the load goes on", func() error { return b.more(after, len(c.accounts)) })
	require.NoError(t, stop())
	b.verify()

	gone := []*node{leaves}
	if others := c.Except(leaves, joins); len(others) > 0 {
		gone = append(gone, others[0])
	}
	restart := c.do(testnet.Kill, gone...)
	b.acknowledges(joins)
	restart()
	b.verify()
	c.Stop()
}
