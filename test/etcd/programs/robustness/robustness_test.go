// Package robustness judges a cluster that is already running with etcd's own robustness test: its
// traffic, its recording clients, its model of etcd and its validators.
//
// Whoever starts the test applies the faults. The traffic ends with the standard input.
//
//	ROBUSTNESS_ENDPOINTS  where the members serve clients of etcd, separated by commas
//	ROBUSTNESS_TRAFFIC    leases (the default), puts or kubernetes
//	ROBUSTNESS_DATA       the data directories of the members, if they are etcds
//	ROBUSTNESS_LOG        the JSON-RPC address of a member, if they are ledgerds
package robustness

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// kinds has the traffic by name. Speed fails no test, so no number of requests is demanded.
var kinds = map[string]struct {
	traffic    traffic.Traffic
	compaction *traffic.Compaction
}{
	"leases":     {traffic.EtcdPutDeleteLease, &traffic.CompactionDefault},
	"puts":       {traffic.EtcdPut, nil},
	"kubernetes": {traffic.Kubernetes, &traffic.CompactionDefault},
}

// patience is how long the validator may search for an order of the requests.
const patience = 2 * time.Minute

// A member has an address and nothing else that etcd's test asks of a process.
type member struct {
	e2e.EtcdProcess
	endpoint string
}

func (m member) EndpointsGRPC() []string { return []string{m.endpoint} }

func TestRobustness(t *testing.T) {
	kind := kinds[cmp.Or(os.Getenv("ROBUSTNESS_TRAFFIC"), "leases")]
	require.NotNil(t, kind.traffic, "ROBUSTNESS_TRAFFIC")
	cluster := new(e2e.EtcdProcessCluster)
	for endpoint := range strings.SplitSeq(os.Getenv("ROBUSTNESS_ENDPOINTS"), ",") {
		cluster.Procs = append(cluster.Procs, member{endpoint: endpoint})
	}
	lg, err := zap.NewDevelopment(zap.WithCaller(false), zap.AddStacktrace(zap.PanicLevel))
	require.NoError(t, err)

	reports := record(t, lg, cluster, kind.traffic, traffic.Profile{
		KeyValue:   &traffic.KeyValue{MaximalQPS: 200, BurstableQPS: 200, MemberClientCount: 6, ClusterClientCount: 2, MaxNonUniqueRequestConcurrency: 3},
		Watch:      &traffic.WatchDefault,
		Compaction: kind.compaction,
	})
	require.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
	data := strings.Split(os.Getenv("ROBUSTNESS_DATA"), ",")
	if url := os.Getenv("ROBUSTNESS_LOG"); url != "" {
		data = []string{t.TempDir()}
		require.NoError(t, writeWAL(lg, url, data[0]))
	}
	requests, err := report.PersistedRequests(lg, data)
	require.NoError(t, err)
	require.NotEmpty(t, requests)
	defer keepOnFailure(t, lg, reports, data[0])
	completed, effective := complete(reports, requests)
	result := validate.ValidateAndReturnVisualize(lg, validate.Config{ExpectRevisionUnique: kind.traffic.ExpectUniqueRevision()}, completed, effective, patience)
	if s := result.Linearization.Status; s == validate.Timeout || s == validate.DeadlineExceeded {
		t.Fatalf("no verdict after %v; the history may be wrong, because the search takes longest if no order exists", patience)
	}
	require.NoError(t, result.Error())
	require.Equal(t, validate.Success, result.Watch.Status, "the watches were not validated")
	fmt.Printf("%d requests in the log, %d clients\n", len(requests), len(reports))
}

// keepOnFailure copies the history and one log out of the test's directories, because the faults that made them do not repeat.
// report.LoadClientReports and report.PersistedRequests read the copy.
func keepOnFailure(t *testing.T, lg *zap.Logger, reports []report.ClientReport, data string) {
	if !t.Failed() {
		return
	}
	dir, err := os.MkdirTemp("", "robustness-")
	require.NoError(t, err)
	kept, err := report.NewTestReport(lg, dir, map[string]string{"log": data}, nil)
	require.NoError(t, err)
	kept.SetClientReports(reports)
	require.NoError(t, kept.SaveEtcdData())
	t.Log("the history is in", dir)
}

// record runs the traffic until the standard input ends. Every change is also watched on every
// member.
func record(t *testing.T, lg *zap.Logger, cluster *e2e.EtcdProcessCluster, kind traffic.Traffic, profile traffic.Profile) []report.ClientReport {
	traffic.RequestTimeout = 2 * time.Second // each request without an answer doubles the work of the validator
	ids, base := identity.NewIDProvider(), time.Now()
	clients, watchers := client.NewSet(ids, base), client.NewSet(ids, base)
	defer clients.Close()
	defer watchers.Close()

	faults := make(chan report.FailpointInjection, 1)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		faults <- report.FailpointInjection{Start: time.Since(base), End: time.Since(base), Name: "from outside"}
	}()
	last := make(chan int64, 1)
	var watching errgroup.Group
	watching.Go(func() error {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		return client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: lg, Endpoints: cluster.EndpointsGRPC(), MaxRevisionChan: last, ClientSet: watchers,
		})
	})
	fmt.Println("recording")
	reports := traffic.SimulateTraffic(t.Context(), t, lg, cluster, profile, kind, faults, clients)
	last <- report.OperationsMaxRevision(reports)
	close(last)
	require.NoError(t, watching.Wait())
	return slices.Concat(reports, watchers.Reports())
}
