package kafka

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// targets are the brokers under test:
//
//	dev          ledgerd dev
//	raft, paxos  three members with this engine
//	comet        four members with CometBFT
//	apache       Apache Kafka, from `make apache-kafka`
//	kfake        franz-go's broker in memory, to check the tests themselves
var targets = testenv.Targets("dev", "raft")

// A cluster is one or more brokers.
type cluster struct {
	*process.Cluster         // nil for apache and kfake
	nodes            []*node // the brokers that the test uses
}

// A node is a broker.
type node struct {
	*process.Replica        // nil for apache and kfake
	address          string // for clients of Kafka
}

// start starts a target.
func start(t testing.TB, target string) *cluster {
	t.Helper()
	switch target {
	case "kfake":
		fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation(), kfake.DefaultNumPartitions(1))
		require.NoError(t, err)
		t.Cleanup(fake.Close)
		return &cluster{nodes: []*node{{address: fake.ListenAddrs()[0]}}}
	case "apache":
		return startApache(t)
	case "dev":
		return newDev(t).start()
	}
	size := map[string]int{"raft": 3, "paxos": 3, "comet": 4}[target] // the fewest that tolerate the loss of one
	return newNetwork(t, size, "--engine", target).start()
}

// newDev returns a `ledgerd dev` that has not started yet. Gas is free.
func newDev(t testing.TB, flags ...string) *cluster {
	address := testenv.FreeAddress(t)
	dev := process.NewDev(t, append([]string{"--base-fee", "0", "--kafka", address}, flags...)...)
	return &cluster{dev, []*node{{dev.Nodes[0], address}}}
}

// newNetwork returns a network that has not started yet. The flags are as for `testnet init`.
// Observers follow the members in nodes.
func newNetwork(t testing.TB, members int, flags ...string) *cluster {
	t.Helper()
	if !slices.Contains(flags, "--apps") {
		flags = append(flags, "--apps", "topics")
	}
	c := &cluster{Cluster: process.NewCluster(t, members, flags...)}
	for _, r := range c.Nodes {
		c.nodes = append(c.nodes, &node{r, r.Address(process.PortKafka)})
	}
	return c
}

// start starts the brokers. The settings in env, such as LEDGERD_TOPICS_PARTITIONS=3, also hold for
// later starts.
func (c *cluster) start(env ...string) *cluster {
	c.T.Helper()
	c.Env = append(c.Env, env...)
	c.Start(c.Nodes[:len(c.nodes)]...)
	return c
}

// addresses returns host:port of all brokers.
func (c *cluster) addresses() (all []string) {
	for _, n := range c.nodes {
		all = append(all, n.address)
	}
	return all
}

// client returns a client with all brokers as seeds.
func (c *cluster) client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	return dial(t, c.addresses(), opts...)
}

// client returns a client with one seed. The client also uses the other brokers that the node lists.
func (n *node) client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	return dial(t, []string{n.address}, opts...)
}

func dial(t testing.TB, seeds []string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(seeds...)}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

// createTopic creates a topic. A setting is NAME=VALUE.
func createTopic(t testing.TB, client *kgo.Client, name string, partitions int32, settings ...string) {
	t.Helper()
	configs := map[string]*string{}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		configs[key] = &value
	}
	_, err := kadm.NewClient(client).CreateTopic(testenv.Context(t), partitions, 1, configs, name)
	require.NoError(t, err)
}

// produce returns after the broker has acknowledged the records.
func produce(t testing.TB, client *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	require.NoError(t, client.ProduceSync(testenv.Context(t), records...).FirstErr())
}

// consume returns the next n records of a consumer.
func consume(t testing.TB, client *kgo.Client, n int) (records []*kgo.Record) {
	t.Helper()
	for ctx := testenv.Context(t); len(records) < n; {
		fetches := client.PollRecords(ctx, n-len(records))
		require.NoError(t, fetches.Err(), "after %d of %d records", len(records), n)
		records = append(records, fetches.Records()...)
	}
	return records
}
