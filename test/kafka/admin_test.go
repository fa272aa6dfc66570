package kafka

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/test/testenv"
)

// testAdmin follows a topic, a group and a transaction through their lives with kadm.
func (c *cluster) testAdmin(t *testing.T) {
	const name = "kadm"
	ctx, client := testenv.Context(t), c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	admin := kadm.NewClient(client)
	offset := func(listed kadm.ListedOffsets, err error) int64 {
		require.NoError(t, err)
		require.NoError(t, listed.Error())
		return listed[name][0].Offset
	}

	createTopic(t, client, name, 2, "retention.bytes=1000000")
	_, err := admin.CreateTopic(ctx, 1, 1, nil, name)
	assert.ErrorIs(t, err, kerr.TopicAlreadyExists)
	resized := must(admin.UpdatePartitions(ctx, 1, name))(t)
	assert.ErrorIs(t, resized.Error(), kerr.InvalidPartitions)
	altered := must(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("-1")}}, name))(t)
	require.NoError(t, altered[0].Err)
	assert.Equal(t, "-1", setting(t, admin, name, "retention.ms"))
	assert.Equal(t, "1000000", setting(t, admin, name, "retention.bytes"))

	records, begun := batch(name, "timed"), time.Now()
	for i, r := range records {
		r.Timestamp = begun.Add(time.Duration(i) * time.Second)
	}
	produce(t, client, records...)
	assert.EqualValues(t, 10, offset(admin.ListEndOffsets(ctx, name)))
	assert.EqualValues(t, 4, offset(admin.ListOffsetsAfterMilli(ctx, begun.UnixMilli()+3500, name)))
	assert.EqualValues(t, 9, offset(admin.ListMaxTimestampOffsets(ctx, name)))
	require.NoError(t, must(admin.DeleteRecords(ctx, at(name, 3)))(t).Error())
	assert.EqualValues(t, 3, offset(admin.ListStartOffsets(ctx, name)))

	require.NoError(t, admin.CommitAllOffsets(ctx, name, at(name, 6)))
	member := c.client(t, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit(), kgo.ClientID("member"))
	assert.Equal(t, lines(records[6:]), lines(consume(t, member, 4)))
	lag := must(admin.Lag(ctx, name))(t)[name]
	require.NoError(t, lag.Error())
	assert.Equal(t, "Stable", lag.State)
	assert.Equal(t, "member", lag.Members[0].ClientID)
	assert.EqualValues(t, 4, lag.Lag[name][0].Lag)
	assert.ErrorIs(t, admin.CommitAllOffsets(ctx, name, at(name, 0)), kerr.UnknownMemberID)
	assert.ErrorIs(t, must(admin.DeleteGroups(ctx, name))(t).Error(), kerr.NonEmptyGroup)
	assert.ErrorIs(t, must(admin.DeleteOffsets(ctx, name, at(name, 0).TopicsSet()))(t).Error(), kerr.GroupSubscribedToTopic)
	member.Close()
	require.NoError(t, must(admin.DeleteOffsets(ctx, name, at(name, 0).TopicsSet()))(t).Error())
	assert.Empty(t, must(admin.FetchOffsets(ctx, name))(t)[name])

	producer := c.client(t, kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, producer.BeginTransaction())
	produce(t, producer, message(name, "open", ""))
	assert.EqualValues(t, 10, offset(admin.ListCommittedOffsets(ctx, name)))
	assert.Contains(t, must(admin.ListTransactions(ctx, nil, []string{"Ongoing"}))(t), name)
	described := must(admin.DescribeTransactions(ctx, name))(t)[name]
	assert.Equal(t, at(name, 0).TopicsSet(), described.Topics)
	require.NoError(t, producer.EndTransaction(ctx, kgo.TryCommit))
	assert.EqualValues(t, 12, offset(admin.ListCommittedOffsets(ctx, name)))

	must(admin.DeleteTopic(ctx, name))(t)
	_, err = admin.DeleteTopic(ctx, name)
	assert.ErrorIs(t, err, kerr.UnknownTopicOrPartition)
}

// must returns a function that returns the value, or fails a test with the error.
func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		require.NoError(t, err)
		return v
	}
}

// at returns an offset in the first partition of a topic.
func at(topic string, offset int64) (offsets kadm.Offsets) {
	offsets.AddOffset(topic, 0, offset, -1)
	return offsets
}

// setting returns the value of a topic's setting.
func setting(t *testing.T, admin *kadm.Client, topic, key string) string {
	described := must(admin.DescribeTopicConfigs(testenv.Context(t), topic))(t)[0]
	require.NoError(t, described.Err)
	for _, config := range described.Configs {
		if config.Key == key {
			return config.MaybeValue()
		}
	}
	return ""
}
