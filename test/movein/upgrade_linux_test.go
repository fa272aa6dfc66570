package movein

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestUpgrade takes four members from release 1.0.0 to this program, back, forward again, and through the
// signed step. Kubernetes, Vault and other programs keep their watches, sessions and locks all the time.
// Package test/upgrade checks the writes of each protocol.
func TestUpgrade(t *testing.T) {
	testenv.Shard(t, "upgrade")
	s := newSite(t, "kube-apiserver", "kubectl", "vault")
	old, next := process.Release(t, process.FirstRelease), process.Binary(t)
	network := process.Init(t, old, filepath.Join(postgres.TempDir(t), "net"), 4, "--apps", "kv,postgres,zookeeper")
	network.Start()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	kubectl, flags := s.kubernetesFlags()
	s.start("kube-apiserver --etcd-servers http://" + strings.Join(network.Addresses(process.PortKV), ",http://") + flags)
	s.await(kubectl + "get --raw /readyz")
	version := s.await(kubectl + "create configmap first -o jsonpath={.metadata.resourceVersion}")
	objects := s.start(kubectl + "get --request-timeout 0 --raw '/api/v1/namespaces/default/configmaps?watch=1&resourceVersion=" + version + "'")
	active := s.startVault(fmt.Sprintf("storage \"zookeeper\" {\naddress = %q\npath = \"vault/\"\n}", strings.Join(network.Addresses(process.PortZooKeeper), ",")))
	s.initVault(active)
	sql := network.Addresses(process.PortSQL)
	require.NoError(t, postgres.Connect(t, postgres.URL(sql[0], "postgres")).Close(ctx))
	postgres.Run(t, "pgbench", "--initialize", postgres.URL(sql[0], "postgres"))
	sessions := zookeeper.StartTraffic(t, 2, network.Addresses(process.PortZooKeeper)...)
	kv, err := clientv3.New(clientv3.Config{Endpoints: network.Addresses(process.PortKV), Logger: zap.NewNop()})
	require.NoError(t, err)
	defer kv.Close()
	lease, err := concurrency.NewSession(kv, concurrency.WithTTL(10))
	require.NoError(t, err)
	lock := concurrency.NewMutex(lease, "/lock")
	require.NoError(t, lock.Lock(ctx))

	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() { // pgbench ends with its connection
		for i := 0; wait.Sleep(ctx, 200*time.Millisecond) == nil; i++ {
			_ = exec.CommandContext(ctx, "pgbench", "--no-vacuum", "--rate=10", "--time=600", postgres.URL(sql[i%4], "postgres")).Run()
		}
	})

	var stages []string
	stage := func(name string) {
		stages = append(stages, name)
		s.await(kubectl + "create configmap " + name)
		s.await(active.cli + "kv put secret/" + name + " value=" + name)
	}
	stage("old")
	for i, binary := range []string{next, old, next} {
		for _, r := range network.Nodes {
			process.Must(t, next, "may-stop", "--home", r.Home, "--wait", "100s")
			network.Stop(r)
			r.Binary = binary
			r.Start()
			require.NoError(t, postgres.Connect(t, postgres.Standby(postgres.URL(sql[r.Index], "postgres"))).Close(ctx))
			stage(fmt.Sprint("round", i, r.Name))
		}
	}
	network.Binary = next
	network.Reconfigure("--upgrade")
	stage("signed")

	stop()
	working.Wait()
	require.NoError(t, sessions.Finish())
	held, err := kv.Txn(testenv.Context(t)).If(lock.IsOwner()).Commit()
	require.NoError(t, err)
	require.True(t, held.Succeeded, "the lock is still held")
	database := postgres.Connect(t, postgres.URL(sql[0], "postgres"))
	require.Positive(t, postgres.Value[int64](t, database, "SELECT count(*) FROM pgbench_history"))
	postgres.CheckBalances(t, database)
	require.Equal(t, 1, strings.Count(active.Stderr(), "acquired lock, enabling active operation"), "Vault has kept its lock")
	for _, name := range stages {
		require.Equal(t, name, s.run(active.cli+"kv get -field value secret/"+name))
		testenv.Eventually(t, "kubectl's watch has "+name, func() bool { return strings.Contains(objects.Stderr(), `"name":"`+name+`"`) })
	}
}
