package kafka

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// once returns a function that refuses the keys which occur twice in a request.
func once[T any, K comparable](items []T, key func(T) K) func(T) error {
	count := make(map[K]int)
	for _, item := range items {
		count[key(item)]++
	}
	return func(item T) error {
		if count[key(item)] > 1 {
			return topics.Refuse(kerr.InvalidRequest, "the request names this resource twice")
		}
		return nil
	}
}

// createTopics accepts any replication factor and brokers, because every node has every partition.
func (r *request) createTopics(ctx context.Context, in *kmsg.CreateTopicsRequest, out *kmsg.CreateTopicsResponse) {
	var all plan
	unique := once(in.Topics, func(t kmsg.CreateTopicsRequestTopic) string { return t.Topic })
	lists := make(configLists[kmsg.CreateTopicsResponseTopicConfig])
	out.Topics = make([]kmsg.CreateTopicsResponseTopic, len(in.Topics))
	for i, t := range in.Topics {
		op, err := r.creation(t)
		op.ValidateOnly = in.ValidateOnly
		all.add(cmp.Or(unique(t), r.Check(topics.TopicResource, t.Topic, access.Admin), err), op, func(result topics.Result) {
			one := kmsg.NewCreateTopicsResponseTopic()
			one.Topic = t.Topic
			if one.ErrorCode, one.ErrorMessage = r.explain(result.Err); result.Err == nil {
				one.TopicID, one.NumPartitions, one.ReplicationFactor = result.Topic.ID, result.Topic.Partitions, int16(max(len(r.conn.members()), 1))
				one.Configs = lists.of(r, result.Topic, nil, func() (list []kmsg.CreateTopicsResponseTopicConfig) {
					for _, c := range topicConfigs(result.Topic, false) {
						list = append(list, kmsg.CreateTopicsResponseTopicConfig{Name: c.Name, Value: c.Value, Source: int8(c.Source)})
					}
					return list
				})
			}
			out.Topics[i] = one
		})
	}
	r.run(ctx, &all)
}

func (r *request) creation(t kmsg.CreateTopicsRequestTopic) (op *topics.CreateTopic, err error) {
	op = &topics.CreateTopic{Name: t.Topic, Nonce: rand.Text(), Partitions: t.NumPartitions}
	for _, c := range t.Configs {
		op.Config = append(op.Config, topics.Change{Name: c.Name, Value: text(c.Value)})
		if c.Value == nil {
			return op, topics.Refuse(kerr.InvalidConfig, "the option %.80q has no value", c.Name)
		}
	}
	switch assigned := t.ReplicaAssignment; {
	case r.IsSource(t.Topic):
		return op, topics.Refuse(kerr.TopicAlreadyExists, "the topic %s exists already, and has no producer", t.Topic)
	case len(assigned) > 0 && (t.NumPartitions != -1 || t.ReplicationFactor != -1):
		return op, topics.Refuse(kerr.InvalidRequest, "a topic has either an assignment of replicas or their numbers")
	case len(assigned) > 0:
		slices.SortFunc(assigned, func(a, b kmsg.CreateTopicsRequestTopicReplicaAssignment) int {
			return cmp.Compare(a.Partition, b.Partition)
		})
		for i, a := range assigned {
			if int(a.Partition) != i || len(a.Replicas) == 0 {
				return op, topics.Refuse(kerr.InvalidReplicaAssignment, "the partitions must be numbered from 0, and each needs a replica")
			}
		}
		op.Partitions = int32(len(assigned))
	case t.ReplicationFactor == 0 || t.ReplicationFactor < -1:
		return op, kerr.InvalidReplicationFactor
	case t.NumPartitions == -1:
		op.Partitions = int32(r.conn.opts.Partitions)
	}
	return op, nil
}

func (r *request) deleteTopics(ctx context.Context, in *kmsg.DeleteTopicsRequest, out *kmsg.DeleteTopicsResponse) {
	for _, name := range in.TopicNames {
		in.Topics = append(in.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	var all plan
	unique := once(in.Topics, func(t kmsg.DeleteTopicsRequestTopic) string { return string(t.TopicID[:]) + text(t.Topic) })
	out.Topics = make([]kmsg.DeleteTopicsResponseTopic, len(in.Topics))
	for i := 0; i < len(in.Topics) && r.sync(ctx); i++ {
		asked := in.Topics[i]
		t, err := r.lookup(ctx, text(asked.Topic), asked.TopicID, asked.Topic == nil, access.Admin)
		if (asked.Topic == nil) == (asked.TopicID == topics.TopicID{}) {
			err = topics.Refuse(kerr.InvalidRequest, "name the topic or its id")
		}
		all.add(cmp.Or(unique(asked), err), &topics.DeleteTopic{Topic: t.ID}, func(result topics.Result) {
			one := kmsg.DeleteTopicsResponseTopic{Topic: cmp.Or(asked.Topic, nullable(t.Name)), TopicID: cmp.Or(asked.TopicID, t.ID)}
			one.ErrorCode, one.ErrorMessage = r.explain(result.Err)
			out.Topics[i] = one
		})
	}
	r.run(ctx, &all)
}

func (r *request) createPartitions(ctx context.Context, in *kmsg.CreatePartitionsRequest, out *kmsg.CreatePartitionsResponse) {
	var all plan
	unique := once(in.Topics, func(t kmsg.CreatePartitionsRequestTopic) string { return t.Topic })
	out.Topics = make([]kmsg.CreatePartitionsResponseTopic, len(in.Topics))
	for i := 0; i < len(in.Topics) && r.sync(ctx); i++ {
		asked := in.Topics[i]
		t, err := r.Topic(ctx, asked.Topic, access.Admin)
		if err == nil && asked.Count > t.Partitions && len(asked.Assignment) > 0 && len(asked.Assignment) != int(asked.Count-t.Partitions) {
			err = kerr.InvalidReplicaAssignment
		}
		all.add(cmp.Or(unique(asked), err), &topics.AddPartitions{Topic: t.ID, Count: asked.Count, ValidateOnly: in.ValidateOnly}, func(result topics.Result) {
			out.Topics[i].Topic = asked.Topic
			out.Topics[i].ErrorCode, out.Topics[i].ErrorMessage = r.explain(result.Err)
		})
	}
	r.run(ctx, &all)
}

func (r *request) deleteRecords(ctx context.Context, in *kmsg.DeleteRecordsRequest, out *kmsg.DeleteRecordsResponse) {
	var all plan
	for n := 0; n < len(in.Topics) && r.sync(ctx); n++ {
		t := in.Topics[n]
		topic, unknown := r.Topic(ctx, t.Topic, access.Admin)
		partitions := make([]kmsg.DeleteRecordsResponseTopicPartition, len(t.Partitions))
		out.Topics = append(out.Topics, kmsg.DeleteRecordsResponseTopic{Topic: t.Topic, Partitions: partitions})
		for i, p := range t.Partitions {
			partition, err := r.partition(ctx, topic, unknown, p.Partition)
			all.add(err, &topics.DeleteRecords{Partition: partition.Key(), Offset: p.Offset}, func(result topics.Result) {
				partitions[i] = kmsg.DeleteRecordsResponseTopicPartition{Partition: p.Partition, LowWatermark: result.Start, ErrorCode: r.code(result.Err)}
				if result.Err != nil {
					partitions[i].LowWatermark = -1
				}
			})
		}
	}
	r.run(ctx, &all)
}

// describeLogDirs reports a single log directory. The name is not a path on this machine.
func (r *request) describeLogDirs(ctx context.Context, in *kmsg.DescribeLogDirsRequest, out *kmsg.DescribeLogDirsResponse) {
	asked := make(map[topics.Position]bool)
	for _, t := range in.Topics {
		for _, p := range t.Partitions {
			asked[topics.Position{Topic: t.Topic, Partition: p}] = true
		}
	}
	all, err := r.Topics(ctx)
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir, dir.ErrorCode, dir.TotalBytes = topics.App, r.code(err), r.conn.log.Quota()
	dir.UsableBytes = max(dir.TotalBytes-r.Size(), 0)
	for _, t := range all {
		one := kmsg.DescribeLogDirsResponseDirTopic{Topic: t.Name}
		for index := range t.Partitions {
			if p, err := r.Partition(ctx, t, index); err == nil && t.Source == nil && (in.Topics == nil || asked[topics.Position{Topic: t.Name, Partition: index}]) && r.reserve(128) {
				one.Partitions = append(one.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: index, Size: p.Bytes()})
			}
		}
		if len(one.Partitions) > 0 {
			dir.Topics = append(dir.Topics, one)
		}
	}
	out.Dirs = append(out.Dirs, dir)
}
