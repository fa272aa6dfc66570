package history

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestLedgerWithoutPayloads: everything that has replayed the ledger's payloads still works after the members have
// dropped them.
func TestLedgerWithoutPayloads(t *testing.T) {
	testenv.Shard(t, "history")
	for engine, members := range map[string]int{"raft": 3, "paxos": 3, "comet": 4} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel() // each waits for a minute, until its file closes
			c := newChain(t, members, "--engine", engine, "--observers", "2", "--apps", "kv,atomic")
			c.Env = append(c.Env, "LEDGERD_APPS_RETAIN_BYTES=256KiB")
			first, away, fresh := c.Nodes[0], c.Nodes[members-1:members+1], c.Nodes[members+1]
			c.Start(c.Except(fresh)...)
			last := c.transfer(1, 0)
			c.Agree(c.Except(fresh)...)
			c.Kill(away...)
			for range blockFileBytes/500_000 + 1 {
				last = c.transfer(10, 50_000)
			}
			for _, r := range c.Nodes[:members-1] {
				testenv.Eventually(t, "the payloads are dropped", func() bool { return hasDropped(r) })
			}
			require.Equal(t, 1, strings.Count(first.Stderr(), "msg=snapshot "), "one file needs one snapshot")
			if engine != "comet" { // the leader's memory still has the payloads
				c.Stop(c.Nodes[:members-1]...)
				c.Start(c.Nodes[:members-1]...)
			}
			verified, err := ask(first, "ledger_verify", "earliest", "latest")
			require.NoError(t, err)
			require.Contains(t, verified, fmt.Sprintf(`"transactions":"%#x"`, len(c.sent)))

			for _, r := range c.Nodes[members-1:] { // a member and an observer return, and a new node joins
				r.Start()
				if engine == "comet" && r == away[0] { // CometBFT has kept its own blocks for the member
					testenv.Eventually(t, "the member drops the payloads too", func() bool { return hasDropped(r) })
				} else {
					r.AwaitMessage(t, "continued from a snapshot")
				}
				r.Reach(first.Last())
				c.requireSameReads(18, last, first, r)
			}
			fresh.AwaitMessage(t, "all state roots match")

			// A node rebuilds its ledger from a snapshot. Meanwhile the quorum needs the member that was away.
			repaired := c.Nodes[1]
			repaired.Terminate(t)
			last = c.transfer(1, 0)
			require.NoError(t, os.RemoveAll(filepath.Join(repaired.Home, "data", "apps", "ledger-1")))
			repaired.Start()
			repaired.AwaitMessage(t, "application restored")
			repaired.Reach(first.Last())
			c.requireSameReads(18, last, first, repaired)

			first.Terminate(t)
			require.Regexp(t, `(?s)kv.*\nequal\n.*ledger.*all blocks.*\nequal\n`, c.Must("verify", "--home", first.Home))
		})
	}
}

// TestPayloadsWaitForAMember: a member that was away for a short time needs no snapshot.
func TestPayloadsWaitForAMember(t *testing.T) {
	testenv.Shard(t, "history")
	t.Parallel()
	c := newChain(t, 3)
	c.Env = append(c.Env, "LEDGERD_APPS_RETAIN_BYTES=2MiB")
	first, away := c.Nodes[0], c.Nodes[2]
	c.Start()
	c.Kill(away)
	for range blockFileBytes/500_000 + 1 {
		c.transfer(10, 50_000)
	}
	testenv.Eventually(t, "a snapshot allows a drop", func() bool {
		made, _ := filepath.Glob(filepath.Join(first.Home, "snapshots", "*.snapshot"))
		return len(made) > 0
	})
	first.Reach(first.Last() + 5) // heartbeats, during which the node considers a drop
	require.False(t, hasDropped(first))
	away.Start()
	testenv.Eventually(t, "the payloads are dropped", func() bool { return hasDropped(first) })
	away.Reach(first.Last())
	require.NotContains(t, away.Stderr(), "continued from a snapshot")
}

// TestJoinAfterNewMembers: the members of the snapshot that has allowed the drop are gone, and cannot confirm it.
func TestJoinAfterNewMembers(t *testing.T) {
	testenv.Shard(t, "history")
	t.Parallel()
	c := newChain(t, 1, "--observers", "2", "--apps", "kv")
	c.Env = append(c.Env, "LEDGERD_APPS_RETAIN_BYTES=256KiB")
	founder, heir, fresh := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.Start(founder)
	for range blockFileBytes/500_000 + 1 {
		c.transfer(10, 50_000)
	}
	testenv.Eventually(t, "the payloads are dropped", func() bool { return hasDropped(founder) })
	heir.Start()
	heir.Reach(founder.Last())
	founder.Reconfigure("--add", heir.Card(), "--remove", founder.Name)
	c.Kill(founder)

	fresh.Env = []string{"LEDGERD_NODE_JOIN=snapshot", "LEDGERD_LEDGER_BLOCK_HISTORY=5", "LEDGERD_LEDGER_STATE_HISTORY=0"}
	fresh.Start()
	fresh.Reach(heir.Last())
	fresh.AwaitMessage(t, "has pruned their blocks")
	require.Zero(t, fresh.Metric("ledgerd_ledger_history_failed"))
	fresh.Terminate(t)
	require.Contains(t, inHome(c.Cluster, fresh, "verify"), "its old blocks are pruned")
}
