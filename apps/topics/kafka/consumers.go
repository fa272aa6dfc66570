package kafka

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// consumerGroupHeartbeat is the one request of a member with group.protocol=consumer (KIP-848).
func (r *request) consumerGroupHeartbeat(ctx context.Context, in *kmsg.ConsumerGroupHeartbeatRequest, out *kmsg.ConsumerGroupHeartbeatResponse) {
	if out.ErrorCode, out.ErrorMessage = r.explain(r.admitHeartbeat(ctx, in)); out.ErrorCode != 0 {
		return
	}
	h := topics.Heartbeat{Update: func(s *topics.Subscription) { r.update(s, in) }}
	h.Caller = topics.Caller{Group: in.Group, Member: cmp.Or(in.MemberID, rand.Text()), Instance: text(in.InstanceID), Generation: in.MemberEpoch}
	if in.Topics != nil {
		h.Owned = []topics.PartitionID{}
	}
	for _, t := range in.Topics {
		for _, index := range t.Partitions {
			h.Owned = append(h.Owned, topics.PartitionID{Topic: t.TopicID, Index: index})
		}
	}
	c, reassigned, err := r.Heartbeat(ctx, h)
	if out.ErrorCode, out.ErrorMessage = r.explain(err); err != nil {
		return
	}
	if out.MemberID, out.MemberEpoch = &c.ID, c.Epoch; in.MemberEpoch < 0 {
		return
	}
	out.HeartbeatIntervalMillis = int32(r.conn.opts.HeartbeatInterval.Milliseconds())
	if reassigned || isFull(in) {
		out.Assignment = new(kmsg.ConsumerGroupHeartbeatResponseAssignment)
		for _, t := range r.byTopic(c.Assigned()) {
			out.Assignment.Topics = append(out.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		}
	}
}

// isFull reports whether a heartbeat has all fields, as it does at the start and after an error.
func isFull(in *kmsg.ConsumerGroupHeartbeatRequest) bool {
	return in.RebalanceTimeoutMillis != -1 && in.Topics != nil && (in.SubscribedTopicNames != nil || in.SubscribedTopicRegex != nil)
}

func (r *request) admitHeartbeat(ctx context.Context, in *kmsg.ConsumerGroupHeartbeatRequest) error {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	switch err, joins := r.Check(topics.GroupResource, in.Group, access.Read), in.MemberEpoch == topics.JoinEpoch; {
	case err != nil:
		return err
	case blank(&in.Group), blank(in.InstanceID), blank(in.RackID), blank(&in.MemberID) && (in.Version > 0 || !joins):
		return topics.Refuse(kerr.InvalidRequest, "the id of the group, the member, the instance or the rack is empty")
	case joins && (!isFull(in) || len(in.Topics) > 0):
		return topics.Refuse(kerr.InvalidRequest, "a joining member needs a rebalance timeout, a subscription and an empty list of partitions")
	case in.MemberEpoch < topics.AwayEpoch, in.MemberEpoch == topics.AwayEpoch && in.InstanceID == nil:
		return topics.Refuse(kerr.InvalidRequest, "this member cannot have the epoch %d", in.MemberEpoch)
	case in.ServerAssignor != nil && *in.ServerAssignor != topics.UniformAssignor && *in.ServerAssignor != topics.RangeAssignor:
		return topics.Refuse(kerr.UnsupportedAssignor, "the assignors are %s and %s", topics.UniformAssignor, topics.RangeAssignor)
	case !r.conn.writes(): // the log would not learn of the heartbeat
		return r.elsewhere()
	}
	for _, name := range in.SubscribedTopicNames {
		if _, err := r.Topic(ctx, name, access.Read); errors.Is(err, kerr.TopicAuthorizationFailed) {
			return err
		}
	}
	return nil
}

// update copies the fields of a heartbeat. A client leaves out those that have not changed.
func (r *request) update(s *topics.Subscription, in *kmsg.ConsumerGroupHeartbeatRequest) {
	s.ClientID, s.Host = r.origin()
	s.SessionMillis = int32(r.conn.opts.SessionTimeout.Milliseconds())
	s.Instance, s.Rack = *cmp.Or(in.InstanceID, &s.Instance), *cmp.Or(in.RackID, &s.Rack)
	s.Assignor, s.Pattern = *cmp.Or(in.ServerAssignor, &s.Assignor), *cmp.Or(in.SubscribedTopicRegex, &s.Pattern)
	if in.RebalanceTimeoutMillis != -1 {
		s.RebalanceMillis = in.RebalanceTimeoutMillis
	}
	if in.SubscribedTopicNames != nil {
		s.Names = slices.Compact(slices.Sorted(slices.Values(in.SubscribedTopicNames)))
	}
}

// byTopic groups ascending partitions for an answer.
func (r *request) byTopic(ids []topics.PartitionID) (all []kmsg.AssignmentTopicPartition) {
	for i, id := range ids {
		if i == 0 || id.Topic != ids[i-1].Topic {
			all = append(all, kmsg.AssignmentTopicPartition{TopicID: id.Topic})
		}
		last := &all[len(all)-1]
		last.Partitions = append(last.Partitions, id.Index)
	}
	r.reserve(itemBytes*len(all) + 32*len(ids))
	return all
}

func (r *request) consumerGroupDescribe(ctx context.Context, in *kmsg.ConsumerGroupDescribeRequest, out *kmsg.ConsumerGroupDescribeResponse) {
	for i := 0; i < len(in.Groups) && r.sync(ctx) && r.failed == nil; i++ {
		one := kmsg.NewConsumerGroupDescribeResponseGroup()
		if err := r.describeConsumers(ctx, in.Groups[i], &one); err != nil {
			one = kmsg.NewConsumerGroupDescribeResponseGroup()
			one.ErrorCode, one.ErrorMessage = r.explain(err)
		} else if in.IncludeAuthorizedOperations {
			one.AuthorizedOperations = r.operations(topics.GroupResource, in.Groups[i])
		}
		one.Group = in.Groups[i]
		out.Groups = append(out.Groups, one)
	}
}

// describeConsumers refuses a group with partitions that the client may not read, as Kafka does.
func (r *request) describeConsumers(ctx context.Context, name string, out *kmsg.ConsumerGroupDescribeResponseGroup) (err error) {
	if err := r.checkGroup(name, access.Read); err != nil {
		return err
	}
	var members []topics.Consumer
	err = r.ViewGroup(ctx, name, func(g *topics.Group) error {
		if !g.Modern() {
			return topics.Refuse(kerr.GroupIDNotFound, "no group of this name uses group.protocol=consumer")
		} else if r.reserve(4 * g.Bytes()) {
			out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = g.Phase().String(), g.Generation, g.TargetEpoch, g.Assignor()
			members = g.Consumers()
		}
		return nil
	})
	named := func(ids []topics.PartitionID) (a kmsg.Assignment) {
		for _, one := range r.byTopic(ids) {
			if t, refused := r.TopicByID(ctx, one.TopicID, access.Read); refused == nil {
				one.Topic = t.Name
				a.TopicPartitions = append(a.TopicPartitions, one)
			} else if errors.Is(refused, kerr.TopicAuthorizationFailed) {
				err = topics.Refuse(kerr.TopicAuthorizationFailed, "the group reads a topic that the client may not read")
			}
		}
		return a
	}
	for _, c := range members {
		out.Members = append(out.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID: c.ID, InstanceID: nullable(c.Instance), RackID: nullable(c.Rack), MemberEpoch: c.Epoch, ClientID: c.ClientID, ClientHost: c.Host,
			SubscribedTopics: c.Names, SubscribedTopicRegex: &c.Pattern, Assignment: named(c.Held()), TargetAssignment: named(c.Target),
			MemberType: 1, // not classic
		})
	}
	return err
}
