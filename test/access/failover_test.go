package access

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/node/home"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestNamedNodes: with the default settings, the three protocols name the nodes at which a client's secret
// works. The doctor warns while a node names no other broker.
func TestNamedNodes(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := &network{Cluster: process.NewCluster(t, 3, "--chain=false", "--apps", "access,kv,topics,zookeeper")}
	for _, node := range n.Nodes {
		path := home.Home(node.Home).Config()
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Contains(t, string(text), "\nbrokers =")
		require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(text), "\nbrokers =", "\n# brokers =", 1)), 0o600))
	}
	n.Start()
	n.run(t, 0, "", "log", "reconfigure", "--organisation", "other=node2", "--key", n.Path("admin.key"))
	names := func(offset int, nodes int, ask func(address string) string) {
		t.Helper()
		want := n.Addresses(offset)[:nodes]
		testenv.Eventually(t, strings.Join(want, " "), func() bool {
			answer := ask(want[0])
			return slices.Equal(want, slices.DeleteFunc(n.Addresses(offset), func(a string) bool { return !strings.Contains(answer, a) }))
		})
	}
	brokers := func(opts ...kgo.Opt) func(string) string {
		return func(address string) (all string) {
			c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address))...)
			require.NoError(t, err)
			defer c.Close()
			if answer, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c); err == nil { // an election may interfere
				for _, b := range answer.Brokers {
					all += fmt.Sprintf("%s:%d ", b.Host, b.Port)
				}
			}
			return all
		}
	}
	var login kgo.Opt
	for name, nodes := range map[string]int{"resident": 2, "traveller": 3} {
		secret := n.run(t, 0, "", "clients", "add", name, "*:write", fmt.Sprint("--any-node=", nodes == 3))
		login = kgo.SASL(plain.Auth{User: name, Pass: secret}.AsMechanism())
		names(process.PortKafka, 2, brokers(login))
		names(process.PortKV, nodes, func(address string) string {
			c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Username: name, Password: secret})
			require.NoError(t, err)
			defer c.Close()
			require.NoError(t, c.Sync(t.Context()))
			return strings.Join(c.Endpoints(), " ")
		})
		names(process.PortZooKeeper, nodes, func(address string) string {
			c, err := zookeeper.Connect(address, zookeeper.Session{Timeout: 40 * time.Second})
			require.NoError(t, err)
			defer c.Drop()
			_, err = c.Call(zookeeper.OpAuth, zookeeper.Request{}.Int(0).Text("digest").Text(name+":"+secret))
			require.NoError(t, err)
			config, _, err := c.Get("/zookeeper/config")
			require.NoError(t, err)
			return string(config)
		})
	}
	for node := range 2 { // each node has its own anonymous client
		n.run(t, node, "", "clients", "add", "anonymous", "topics:write")
		names(process.PortKafka, node+1, brokers())
	}

	doctor := func(node int) string {
		findings, _, _ := n.Run("doctor", "--home", n.Nodes[node].Home)
		return findings
	}
	require.Regexp(t, `ok +failover +topics also names node1 to`, doctor(0))
	require.Regexp(t, `warning +failover`, doctor(2))
	n.Stop(n.Nodes[1])
	names(process.PortKafka, 1, brokers(login))
	require.Regexp(t, `warning +failover`, doctor(0))
}
