package raft_test

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestMetrics: the metrics report the leader, the members' progress and the counts. The gauges are
// the gauges of an open loglet.
func TestMetrics(t *testing.T) {
	registries := map[uint64]*prometheus.Registry{1: prometheus.NewPedanticRegistry(), 2: prometheus.NewPedanticRegistry(), 3: prometheus.NewPedanticRegistry()}
	inBubble(t, 3, func(id uint64, o *Options) { o.Registerer = registries[id] }, func(c *cluster) {
		leader := c.leader()
		c.Append(leader, 10)
		away := c.Others(leader)[0]
		c.Stop(away)
		c.Append(leader, 10)
		c.Eventually("the leader sees who is behind", func() bool {
			m := testenv.Metrics(c, registries[leader])
			return m["ledgerd_raft_peer_lag member="+name(away)] >= 10 && m["ledgerd_raft_peer_recent member="+name(away)] == 0 &&
				m["ledgerd_raft_peer_lag member="+name(c.Others(leader, away)[0])] == 0 && m["ledgerd_raft_applied_index"] >= 21
		})
		m := testenv.Metrics(c, registries[leader])
		require.Equal(c, []float64{1, 1, 0, 0, 0}, []float64{
			m["ledgerd_raft_is_leader"], m["ledgerd_raft_leader member="+name(leader)], m["ledgerd_raft_leader member="+name(away)],
			m["ledgerd_raft_queued_appends"], m["ledgerd_raft_installing"],
		})
		require.GreaterOrEqual(c, m["ledgerd_raft_commit_index"], m["ledgerd_raft_applied_index"])
		require.Positive(c, m["ledgerd_raft_term"])
		require.Positive(c, m["ledgerd_raft_elections_total"])
		require.Positive(c, m["ledgerd_raft_leader_changes_total"])
		require.Positive(c, m["ledgerd_raft_sync_seconds"])
		other := testenv.Metrics(c, registries[c.Others(leader, away)[0]])
		require.Equal(c, []float64{0, 1}, []float64{other["ledgerd_raft_is_leader"], other["ledgerd_raft_leader member="+name(leader)]})
		require.NotContains(c, other, "ledgerd_raft_peer_lag member="+name(away), "that only the leader knows")

		off := testenv.Metrics(c, registries[away])
		require.NotContains(c, off, "ledgerd_raft_term")
		syncs := off["ledgerd_raft_sync_seconds"]
		c.Start(away) // with the same registry
		c.Append(away, 1)
		on := testenv.Metrics(c, registries[away])
		require.Contains(c, on, "ledgerd_raft_term")
		require.Greater(c, on["ledgerd_raft_sync_seconds"], syncs)
	})
}

func name(member uint64) string { return fmt.Sprint("node", member) }
