package etcd

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/apps"
	"ledgerd/test/testenv"
)

// blockHandler starts a call whose handler waits for the lock of the database until release.
func blockHandler(t *testing.T, n *testNode) (release func()) {
	c := n.connect(clientv3.Config{})
	n.Backend().BatchTx().LockOutsideApply()
	release = sync.OnceFunc(n.Backend().BatchTx().Unlock)
	t.Cleanup(release)
	go etcdserverpb.NewMaintenanceClient(c.ActiveConnection()).Hash(t.Context(), new(etcdserverpb.HashRequest))
	testenv.Eventually(t, "the handler runs", func() bool {
		return sums(t, n.site.Metrics.(prometheus.Gatherer))["grpc_server_started_total/Hash"] == 1
	})
	return release
}

// sums returns the sum of each metric by its name, and by name/method for calls.
func sums(t *testing.T, from prometheus.Gatherer) map[string]float64 {
	all := make(map[string]float64)
	for key, value := range testenv.Metrics(t, from) {
		name, _, _ := strings.Cut(key, " ")
		all[name] += value
		if _, labels, ok := strings.Cut(key, " grpc_method="); ok {
			all[name+"/"+strings.Fields(labels)[0]] += value
		}
	}
	return all
}

// TestServeWaitsForHandlers: the node closes the store after Serve, so no handler may outlive it.
func TestServeWaitsForHandlers(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	release := blockHandler(t, n)
	stopped := make(chan error, 1)
	go func() { stopped <- n.stop() }()
	select {
	case <-stopped:
		t.Error("Serve has returned while a handler runs")
	case <-time.After(100 * time.Millisecond): // a slow machine only makes the test weaker
	}
	release()
}

// TestServeEndsAfterFailure: a handler that waits for a lock of a failed store does not keep the
// node from stopping.
func TestServeEndsAfterFailure(t *testing.T) {
	n := startNode(t, newLog(), settings{}, nowhere(t))
	n.stopHost()
	require.Panics(t, func() { n.Apply(t.Context(), apps.Batch{}) })
	blockHandler(t, n)
	require.NoError(t, n.stop())
}
