package etcd

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus"
	"ledgerd/consensus/metric"
	"ledgerd/test/testenv"
)

// TestMetrics: the metrics of etcd's server follow proposals, traffic and leaders.
func TestMetrics(t *testing.T) {
	log, site := newLog(), nowhere(t)
	var leader, looks atomic.Uint64
	leader.Store(1)
	site.Status = func() consensus.Status {
		looks.Add(1)
		if id := leader.Load(); id != 0 {
			return consensus.Status{Epoch: 1, Tail: 1, Loglet: consensus.LogletStatus{Leader: id}}
		}
		return consensus.Status{Epoch: 1, Tail: 1, Loglet: consensus.LogletStatus{State: consensus.StateElecting}}
	}
	c := startNode(t, log, settings{}, site).connect(clientv3.Config{})
	value := func(name string) float64 { return sums(t, site.Metrics.(prometheus.Gatherer))[name] }

	require.NoError(t, second(c.Put(t.Context(), "k", string(make([]byte, 10_000)))))
	require.Greater(t, value("etcd_network_client_grpc_received_bytes_total"), 10_000.0)
	require.NoError(t, second(c.Get(t.Context(), "k")))
	testenv.Eventually(t, "the answer counts", func() bool { return value("etcd_network_client_grpc_sent_bytes_total") > 10_000 })

	for _, id := range []uint64{0, 1, 2, 0, 3} {
		leader.Store(id)
		looks.Store(0)
		testenv.Eventually(t, "the node has looked at the log", func() bool { return looks.Load() >= 2 })
		require.Equal(t, metric.Bool(id == 1), value("etcd_server_is_leader"))
		require.EqualValues(t, 1, value("etcd_server_has_leader"), "an election raises no alarm")
	}
	require.EqualValues(t, 3, value("etcd_server_leader_changes_seen_total"), "the first leader counts, as in etcd")

	log.Hang = make(chan struct{})
	defer close(log.Hang)
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	go c.Put(ctx, "k", "v")
	testenv.Eventually(t, "the put is pending", func() bool { return value("etcd_server_proposals_pending") == 1 })
	giveUp()
	testenv.Eventually(t, "the put has failed", func() bool {
		return value("etcd_server_proposals_pending") == 0 && value("etcd_server_proposals_failed_total") == 1
	})
}
