package testnet

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestRejoin stops a member and an observer under load, until the others have trimmed their next
// entries. After a restart, both continue from a snapshot and reach the same head. The member still
// votes, so the network tolerates the loss of another member.
func TestRejoin(t *testing.T) {
	testenv.Shard(t, "raft")
	for _, engine := range []string{"raft", "paxos"} {
		t.Run(engine, func(t *testing.T) { rejoin(t, engine) })
	}
}

func rejoin(t *testing.T, engine string) {
	c, b, stop := leaveBehind(t, engine)
	staying, away, observer := c.Nodes[:3], c.Nodes[3], c.Nodes[4]
	// A leader has recent entries in memory. The other nodes must not get them from there.
	for _, n := range staying {
		c.Stop(n)
		c.start(n)
	}
	c.start(away, observer)
	for _, n := range []*node{away, observer} {
		n.Await("goes on from a snapshot", func(s logapi.Status) bool { return s.Trimmed > 300 })
	}
	require.NoError(t, stop())
	b.verify()
	require.Contains(t, away.Running().Stderr(), "member=true")
	require.Contains(t, observer.Running().Stderr(), "member=false")
	for _, n := range []*node{away, observer} {
		kept, err := filepath.Glob(filepath.Join(n.Home, "data*"))
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Join(n.Home, "data"), filepath.Join(n.Home, "data.before-rejoin")}, kept, "a whole history is kept")
	}
	c.inEpoch(1, "orders", c.Nodes[:4]...)
	c.inEpoch(1, "observes", observer)

	c.do("kill", away)()
	c.inEpoch(1, "orders", away)
	undo := c.do("stop", staying[0]) // the three that are left are a quorum, with it
	_, err := b.submit(t.Context(), 0, away.Index)
	require.NoError(t, err)
	undo()
	b.verify()
	c.Stop()
}

// leaveBehind runs the network of rejoin.toml, whose nodes often make snapshots and trim their
// logs, under load. It stops the last member and the observer until the others have trimmed their
// next entries. The load continues until stop.
func leaveBehind(t *testing.T, engine string) (c *cluster, b *book, stop func() error) {
	t.Helper()
	c = newCluster(t, "rejoin.toml", "--engine", engine)
	c.Env = append(c.Env,
		"LEDGERD_SNAPSHOT_EVERY=200", "LEDGERD_SNAPSHOT_KEEP=2", "LEDGERD_LOG_RETAIN=500", "LEDGERD_BATCHER_MAX_TRANSACTIONS=1",
	)
	c.start(c.Nodes...)
	b = newBook(c)
	stop = b.load()
	c.Nodes[3].Reach(20)
	c.Stop(c.Nodes[3], c.Nodes[4])
	// CometBFT drops its blocks up to 64 heights after their entries.
	beyond := map[string]logapi.Quantity{"raft": 300, "paxos": 300, "comet": 2500}[engine]
	for lsn := logapi.Quantity(100); lsn <= beyond; lsn += 100 { // in steps, so that a slow machine meets no timeout
		for _, n := range c.Nodes[:3] {
			n.Await("trims", func(s logapi.Status) bool { return s.Trimmed > lsn })
		}
	}
	return c, b, stop
}

// TestRejoinComet does the same with a validator and an observer. The blocks that prove the missing
// entries are trimmed, so a quorum confirms the snapshot. A snapshot has no votes, so the validator
// observes until a reconfiguration admits it again.
func TestRejoinComet(t *testing.T) {
	testenv.Shard(t, "comet")
	c, b, stop := leaveBehind(t, "comet")
	staying, away, observer := c.Nodes[:3], c.Nodes[3], c.Nodes[4]
	c.start(away, observer)
	for _, n := range []*node{away, observer} {
		n.Await("goes on from a snapshot", func(s logapi.Status) bool { return s.Trimmed > 300 })
		c.inEpoch(1, "observes", n)
	}
	require.NoError(t, stop())
	b.verify()
	require.Contains(t, away.Running().Stderr(), "member=false")

	r := c.reconfigure(away, "--members", c.memberList(c.Nodes[:4]...))
	c.inEpoch(r.Epoch, "orders", c.Nodes[:4]...)
	undo := c.do("stop", staying[0])
	_, err := b.submit(t.Context(), 0, away.Index)
	require.NoError(t, err)
	undo()
	b.verify()
	c.Stop()
}
