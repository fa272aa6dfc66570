package kafka

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// quickHeartbeats shortens each step of a rebalance with the protocol "consumer".
const quickHeartbeats = "LEDGERD_TOPICS_CONSUMER_HEARTBEAT_INTERVAL=500ms"

// TestFranzGoConsumers runs franz-go's own tests of groups, with both protocols.
func TestFranzGoConsumers(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	c, tests := newNetwork(t, 3, "--chain=false").start(quickHeartbeats), append([]string{"TestClient_Produce", "TestGroupSimple"}, franzChains...)
	out, messages, err := execFranz(t, c.addresses(), 20_000, tests)
	checkFranz(t, tests, out, messages, err)
	require.Len(t, regexp.MustCompile(`--- PASS: \S+/848`).FindAllString(out, -1), 7, out)
	require.NotContains(t, out, "skipping validation", "a commit was refused as stale")
}

// TestRollingRestart: 100 Java consumers restart one by one, and read each message once.
func TestRollingRestart(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	const members = 100
	c := newNetwork(t, 3, "--chain=false").start(quickHeartbeats)
	out, err := command(t.Context(), nil, java(t, "programs/apache/RollingRestart.java"), strings.Join(c.addresses(), ","), members).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), fmt.Sprint(2*members*3*members, " messages"))
	c.verify(t)
}

// TestGroupTools: Kafka's tools read with either protocol from the offsets of the other, show and
// change such a group, and say why they cannot use a share group.
func TestGroupTools(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	c := start(t, "dev")
	tool := func(class, args string) string {
		program := java(t, strings.Fields("org.apache.kafka.tools.consumer."+class+" --group g "+args)...)
		out, _ := command(testenv.Context(t), nil, program, "--bootstrap-server", c.nodes[0].address).CombinedOutput() // some errors end with 0
		return string(out)
	}
	const read = "--topic t --from-beginning --max-messages 1 --command-property group.protocol="
	client := c.client(t)
	createTopic(t, client, "t", 1)
	for i, protocol := range []string{"consumer", "classic", "consumer"} {
		produce(t, client, &kgo.Record{Topic: "t", Value: fmt.Append(nil, "message ", i)})
		require.Contains(t, tool("ConsoleConsumer", read+protocol), fmt.Sprint("message ", i))
	}
	require.Regexp(t, `g +t +0 +2`, tool("group.ConsumerGroupCommand", "--reset-offsets --topic t --to-offset 2 --execute"))

	member := c.client(t, kgo.ServerSideBalancer(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	require.EqualValues(t, 2, consume(t, member, 1)[0].Offset)
	require.Regexp(t, `g +t +0 +2 +3 +1 +\S+ +/127.0.0.1 +kgo`, tool("group.ConsumerGroupCommand", "--describe"))
	require.Regexp(t, `uniform +Stable +1`, tool("group.ConsumerGroupCommand", "--describe --state"))
	require.Contains(t, tool("ConsoleConsumer", read+"classic"), "InconsistentGroupProtocolException")
	sharing := java(t, "org.apache.kafka.tools.consumer.ConsoleShareConsumer", "--topic", "t", "--bootstrap-server", c.nodes[0].address)
	process.Launch(t, nil, command(t.Context(), nil, sharing)).AwaitMessage(t, "does not support the share group protocol")
	member.Close()
	require.Contains(t, tool("group.ConsumerGroupCommand", "--delete"), "was successful")
}

// TestConfluentConsumers is the part of TestClients for librdkafka, with the protocol "consumer".
func TestConfluentConsumers(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	t.Setenv("GROUP_PROTOCOL", "consumer")
	c := start(t, "dev")
	c.testConfluentMembers(t)
	program{"confluent-kafka", confluent, 1, true}.test(t, c)
}
