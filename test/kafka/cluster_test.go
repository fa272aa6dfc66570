package kafka

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// targets are the brokers under test:
//
//	dev          ledgerd dev
//	raft, paxos  three members with this engine
//	comet        four members with CometBFT
//	kfake        franz-go's broker in memory, to check the tests themselves
var targets = testenv.Targets("dev", "raft")

// A cluster is one or more brokers.
type cluster struct {
	nodes    []*node
	adminKey string // the file of the network's administrator
}

// A node is a broker that can be killed and started again.
type node struct {
	*process.Node // the newest process; nil before the first start, and for kfake

	address string // for clients of Kafka
	home    string
	args    []string
	env     []string // settings for the next start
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
	case "dev":
		return newDev(t).start(t)
	}
	size := map[string]int{"raft": 3, "paxos": 3, "comet": 4}[target] // the fewest that tolerate the loss of one
	return newNetwork(t, size, "--engine", target).start(t)
}

// newDev returns a `ledgerd dev` that has not started yet. Gas is free.
func newDev(t testing.TB, flags ...string) *cluster {
	n := &node{address: testenv.FreeAddress(t), home: t.TempDir()}
	n.args = append([]string{"dev", "--datadir", n.home, "--http", "127.0.0.1:0", "--base-fee", "0", "--kafka", n.address}, flags...)
	return &cluster{nodes: []*node{n}}
}

// newNetwork returns a network that has not started yet. The flags are those of `testnet init`.
// Observers follow the members in nodes.
func newNetwork(t testing.TB, members int, flags ...string) *cluster {
	t.Helper()
	if !slices.Contains(flags, "--apps") {
		flags = append(flags, "--apps", "topics")
	}
	dir := filepath.Join(t.TempDir(), "net")
	network := process.Init(t, process.Binary(t), dir, members, flags...)
	c := &cluster{adminKey: filepath.Join(dir, "admin.key")}
	for i, address := range network.Addresses(process.PortKafka) {
		home := network.Nodes[i].Home
		c.nodes = append(c.nodes, &node{address: address, home: home, args: []string{"start", "--home", home}})
	}
	return c
}

// start starts all nodes at the same time, because a node is ready only after a quorum has started.
// The settings in env, such as LEDGERD_TOPICS_PARTITIONS=3, also hold for later starts.
func (c *cluster) start(t testing.TB, env ...string) *cluster {
	t.Helper()
	var starting errgroup.Group
	for _, n := range c.nodes {
		n.env = append(n.env, env...)
		starting.Go(func() error { return n.start(t) })
	}
	require.NoError(t, starting.Wait())
	return c
}

// start returns after the node's ready line.
func (n *node) start(t testing.TB) (err error) {
	cmd := exec.Command(process.Binary(t), n.args...)
	cmd.Env = append(os.Environ(), n.env...)
	n.Node, err = process.TryStart(t, cmd)
	return err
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

// ledgerd runs a command that must succeed, and returns its output.
func ledgerd(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, process.Binary(t), args...)
	require.Zero(t, code, "%v: %s%s", args, stdout, stderr)
	return stdout
}
