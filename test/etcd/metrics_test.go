package etcd

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// dashboard has the metrics that etcd's dashboard and alerts use (contrib/mixin), except for those
// of Raft's log and peers.
var dashboard = []string{
	"etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_leader_changes_seen_total", "etcd_server_quota_backend_bytes",
	"etcd_server_proposals_committed_total", "etcd_server_proposals_applied_total", "etcd_server_proposals_pending", "etcd_server_proposals_failed_total",
	"etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes", "etcd_disk_backend_commit_duration_seconds_bucket",
	"etcd_network_client_grpc_received_bytes_total", "etcd_network_client_grpc_sent_bytes_total",
	"grpc_server_started_total", `grpc_server_handled_total{grpc_code="OK",grpc_method="Watch"`, "process_resident_memory_bytes",
}

// TestMetrics: a node's /metrics has etcd's names.
func TestMetrics(t *testing.T) {
	address := testenv.FreeAddress(t)
	node := process.Dev(t, process.Binary(t), t.TempDir(), "--kv", address)
	require.NoError(t, second(connect(t, address, "").Put(t.Context(), "k", "v")))
	resp, err := http.Get(node.URL + "/metrics")
	require.NoError(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	for _, name := range dashboard {
		if !strings.Contains(string(text), "\n"+name) {
			t.Errorf("no metric %s", name)
		}
	}
}
