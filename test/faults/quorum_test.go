package faults

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A site has the ports of one node.
type site struct {
	*process.Replica
	etcd      *clientv3.Client
	zookeeper string // host:port
}

// startSites starts members and then one observer, with the key-value store and ZooKeeper.
func startSites(t *testing.T, engine string, members int) (n *process.Cluster, sites []site) {
	t.Helper()
	n = process.NewCluster(t, members, "--engine", engine, "--apps", "kv,zookeeper", "--observers", "1")
	n.Start()
	for _, node := range n.Nodes {
		sites = append(sites, site{node, dialStore(t, clientv3.Config{Endpoints: []string{node.KV}}), node.Address(process.PortZooKeeper)})
	}
	return n, sites
}

func dialStore(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger, config.DialTimeout = zap.NewNop(), testenv.Timeout
	c, err := clientv3.New(config)
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// word returns the answer to one of ZooKeeper's words.
func (s site) word(t *testing.T, word string) string {
	t.Helper()
	conn, err := net.Dial("tcp", s.zookeeper)
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, word)
	require.NoError(t, err)
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	return string(answer)
}

// says returns an error unless all ports of the node agree with wanted on whether it has a quorum.
func (s site) says(t *testing.T, wanted bool) (err error) {
	ctx := testenv.Context(t)
	status, failed := s.etcd.Status(ctx, s.KV)
	require.NoError(t, failed)
	_, refused := s.etcd.Get(clientv3.WithRequireLeader(ctx), "a", clientv3.WithSerializable())
	var log logapi.Status
	require.NoError(t, s.Client.Client().CallContext(ctx, &log, "log_status"))
	for what, has := range map[string]bool{
		"log_status":      log.NoQuorum == "",
		"/readyz":         s.Page("/readyz") == "ready\n",
		"the metric":      strings.Contains(s.Page("/metrics"), "\netcd_server_has_leader 1"),
		"status's leader": status.Leader != 0,
		"status's errors": len(status.Errors) == 0,
		"a new request":   !errors.Is(refused, rpctypes.ErrNoLeader),
		"srvr":            !strings.Contains(s.word(t, "srvr"), "not currently serving requests"),
		"isro":            s.word(t, "isro") == "rw",
	} {
		if has != wanted {
			err = errors.Join(err, fmt.Errorf("%s at %s: quorum %v", what, s.URL, has))
		}
	}
	return err
}

// TestLostQuorumShowsOnEveryPort pauses all members of an idle network but one. That member and an
// observer must say so, and recover. In the shard, the engine is switched first. In the soak, the
// time counts too.
func TestLostQuorumShowsOnEveryPort(t *testing.T) {
	others := map[string]string{"raft": "comet", "comet": "raft"}
	if testenv.Long() {
		others["paxos"] = "raft"
	}
	for engine, other := range others {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			n, sites := startSites(t, testenv.Size(engine, engine, other), 4)
			left, paused := []site{sites[0], sites[4]}, n.Nodes[1:4]
			var watches []clientv3.WatchChan
			for _, s := range left {
				testenv.Retry(t, "the node has a quorum", func() error { return s.says(t, true) })
				watch := s.etcd.Watch(clientv3.WithRequireLeader(testenv.Context(t)), "a", clientv3.WithCreatedNotify())
				require.True(t, testenv.Receive(t, watch).Created)
				watches = append(watches, watch)
			}
			if testenv.Long() {
				n.Reconfigure("--engine", engine)
				time.Sleep(10 * time.Second)
				require.Zero(t, len(watches[0])+len(watches[1]), "a false alarm")
			}
			session, err := zookeeper.Connect(sites[0].zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
			require.NoError(t, err)
			defer session.Drop()
			lease, err := sites[0].etcd.Grant(testenv.Context(t), 3600)
			require.NoError(t, err)
			renewals, err := sites[0].etcd.KeepAlive(clientv3.WithRequireLeader(testenv.Context(t)), lease.ID)
			require.NoError(t, err)
			require.NotNil(t, testenv.Receive(t, renewals))

			n.Pause(paused...)
			begin := time.Now()
			for i, s := range left {
				ended := testenv.Receive(t, watches[i])
				took := time.Since(begin)
				t.Logf("the watch at %s ended after %v", s.URL, took)
				require.ErrorIs(t, ended.Err(), rpctypes.ErrNoLeader)
				require.False(t, testenv.Full(false, true) && took > 5*time.Second, "too late")
			}
			for testenv.Receive(t, renewals) != nil {
				t.Log("a further renewal: the client repeats its first request until it has an answer")
			}
			require.Error(t, session.Ping())
			_, err = zookeeper.Connect(sites[0].zookeeper, session.Session)
			require.Error(t, err)
			require.Regexp(t, `ledgerd_requests_total{method="connect",outcome="failed",protocol="zookeeper"} [1-9]`, sites[0].Page("/metrics"))
			for _, s := range left {
				require.NoError(t, s.says(t, false))
				require.Equal(t, "imok", s.word(t, "ruok"))
			}

			n.Resume(paused...)
			for _, s := range left {
				testenv.Retry(t, "the quorum is back", func() error { return s.says(t, true) })
			}
			again, err := zookeeper.Connect(sites[0].zookeeper, session.Session)
			require.NoError(t, err, "the session has survived")
			again.Drop()
		})
	}
}
