package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// subscribe joins a group with the protocol "consumer", and returns the number of assigned topics.
func (c *client) subscribe(group, member, pattern string, names ...string) (int, error) {
	out := ask[*kmsg.ConsumerGroupHeartbeatResponse](c, &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: group, MemberID: member, RebalanceTimeoutMillis: 60_000,
		SubscribedTopicRegex: &pattern, SubscribedTopicNames: names, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	})
	if out.ErrorCode != 0 {
		return 0, kerr.ErrorForCode(out.ErrorCode)
	}
	return len(out.Assignment.Topics), nil
}

func TestRightsOfConsumers(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	admin, c := n.as("admin", "topics:admin"), n.as("billing", "topics:read:topic/orders,topics:read:group/g")
	require.NoError(t, admin.create("orders", 1))
	require.NoError(t, admin.create("secret", 8))
	_, err := c.subscribe("hidden", "billing", "", "orders")
	require.ErrorIs(t, err, kerr.GroupAuthorizationFailed)
	_, err = c.subscribe("g", "billing", "", "secret")
	require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)

	for range 2 {
		for member, one := range map[string]*client{"admin": admin, "billing": c} {
			_, err := one.subscribe("g", member, ".*")
			require.NoError(t, err)
		}
	}
	describe, targets := &kmsg.ConsumerGroupDescribeRequest{Groups: []string{"g", "hidden"}}, []any{}
	for _, m := range ask[*kmsg.ConsumerGroupDescribeResponse](admin, describe).Groups[0].Members {
		for _, topic := range m.TargetAssignment.TopicPartitions {
			targets = append(targets, m.MemberID, topic.Topic, len(topic.Partitions))
		}
	}
	require.Equal(t, []any{"admin", "secret", 8, "billing", "orders", 1}, targets)
	refused := ask[*kmsg.ConsumerGroupDescribeResponse](c, describe).Groups
	require.Equal(t, kerr.TopicAuthorizationFailed.Code, refused[0].ErrorCode)
	require.Empty(t, refused[0].Members)
	require.Equal(t, kerr.GroupAuthorizationFailed.Code, refused[1].ErrorCode)
}

// TestConsumerAtLaggingNode: a node never repeats an assignment that the member has lost.
func TestConsumerAtLaggingNode(t *testing.T) {
	log := newLog()
	slow := start(t, log, 1<<30)
	ahead, behind := start(t, log, 1<<30).dial(), slow.dial()
	assigned := func(c *client, member string) int {
		topics, err := c.subscribe("g", member, "", "a", "b")
		require.NoError(t, err)
		return topics
	}
	require.NoError(t, ahead.create("a", 1))
	require.NoError(t, ahead.create("b", 1))
	require.Equal(t, 2, assigned(behind, "first"))
	slow.log.lag()
	require.Equal(t, []int{0, 1, 1}, []int{assigned(ahead, "second"), assigned(ahead, "first"), assigned(ahead, "second")})
	require.Equal(t, 1, assigned(behind, "first"))
}
