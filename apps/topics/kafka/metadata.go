package kafka

import (
	"context"
	"encoding/base64"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// clusterID returns the start of the network's id, in the form of Kafka's ids.
func (a *app) clusterID() string {
	var id [16]byte
	if a.env.Segments != nil {
		copy(id[:], a.env.Segments()[0].Network[:])
	}
	return base64.RawURLEncoding.EncodeToString(id[:])
}

func (r *request) metadata(ctx context.Context, in *kmsg.MetadataRequest, out *kmsg.MetadataResponse) {
	if !r.sync(ctx) {
		return
	}
	brokers := r.conn.brokers(ctx, peerTime)
	out.ClusterID, out.ControllerID = new(r.conn.clusterID()), brokers[0].id
	replicas := make([][]int32, len(brokers)) // by the leader's index; the leader comes first
	for i, b := range brokers {
		out.Brokers = append(out.Brokers, kmsg.MetadataResponseBroker{NodeID: b.id, Host: b.host, Port: b.port})
		for _, other := range slices.Concat(brokers[i:], brokers[:i]) {
			replicas[i] = append(replicas[i], other.id)
		}
	}
	epoch := r.LeaderEpoch()
	describe := func(t topics.Topic, name *string, err error) {
		if errors.Is(err, kerr.NotLeaderForPartition) { // a Source cannot answer now
			err = kerr.LeaderNotAvailable // the code for which clients repeat this request
		}
		one := kmsg.NewMetadataResponseTopic()
		one.Topic, one.TopicID, one.ErrorCode = name, t.ID, r.code(err)
		if err == nil && in.IncludeTopicAuthorizedOperations {
			one.AuthorizedOperations = r.operations(topics.TopicResource, t.Name)
		}
		for p := int32(0); p < t.Partitions && r.reserve(160+16*len(brokers)); p++ {
			all := replicas[choose(brokers, t.Name, p)]
			one.Partitions = append(one.Partitions, kmsg.MetadataResponseTopicPartition{Partition: p, Leader: all[0], LeaderEpoch: epoch, Replicas: all, ISR: all})
		}
		out.Topics = append(out.Topics, one)
	}
	if in.Topics == nil || in.Version == 0 && len(in.Topics) == 0 {
		all, err := r.Topics(ctx)
		for _, t := range all {
			describe(t, &t.Name, nil)
		}
		r.code(err)
	}
	type key struct {
		name string
		id   topics.TopicID
	}
	seen, creations := make(map[key]bool), 0
	for _, asked := range in.Topics {
		k := key{text(asked.Topic), asked.TopicID}
		if seen[k] || r.failed != nil {
			continue
		}
		seen[k] = true
		if k.id != (topics.TopicID{}) && k.name == "" {
			t, err := r.TopicByID(ctx, k.id, access.Read)
			t.ID = k.id
			describe(t, nullable(t.Name), err)
			continue
		}
		t, err := r.named(ctx, k.name, in.AllowAutoTopicCreation || in.Version < 4, &creations)
		describe(t, &k.name, err)
	}
}

// maxCreations bounds the topics that one Metadata request creates, because each costs a command.
const maxCreations = 64

// named returns the topic of a Metadata request, and auto-creates the topic if allowed.
func (r *request) named(ctx context.Context, name string, create bool, creations *int) (topics.Topic, error) {
	t, err := r.Topic(ctx, name, access.Read)
	switch {
	case !errors.Is(err, kerr.UnknownTopicOrPartition):
		return t, err
	case topics.CheckName(name) != nil:
		return t, kerr.InvalidTopicException
	case !create || !r.conn.opts.AutoCreate || *creations >= maxCreations:
		return t, err
	}
	if t, err = r.CreateOnUse(ctx, name, access.Read, int32(r.conn.opts.Partitions)); !errors.Is(err, kerr.UnknownTopicOrPartition) {
		*creations++
	}
	return t, err
}

// operations returns the client's authorized operations on a topic or a group (KIP-430).
func (r *request) operations(resource, name string) (set int32) {
	byLevel := [][]kmsg.ACLOperation{access.Read: {kmsg.ACLOperationRead, kmsg.ACLOperationDescribe}, access.Admin: {kmsg.ACLOperationDelete}}
	if resource == topics.TopicResource {
		byLevel[access.Read] = append(byLevel[access.Read], kmsg.ACLOperationDescribeConfigs)
		byLevel[access.Write] = append(byLevel[access.Write], kmsg.ACLOperationWrite)
		byLevel[access.Admin] = append(byLevel[access.Admin], kmsg.ACLOperationCreate, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs)
	}
	for level, operations := range byLevel {
		for _, op := range operations {
			if r.Check(resource, name, access.Level(level)) == nil {
				set |= 1 << op
			}
		}
	}
	return set
}

func (r *request) findCoordinator(ctx context.Context, in *kmsg.FindCoordinatorRequest, out *kmsg.FindCoordinatorResponse) {
	if in.Version < 4 {
		in.CoordinatorKeys = []string{in.CoordinatorKey}
	}
	brokers := r.conn.brokers(ctx, coordinatorAge)
	for _, key := range in.CoordinatorKeys {
		var err error
		switch in.CoordinatorType {
		case 0:
			err = r.Check(topics.GroupResource, key, access.Read)
		case 1:
			err = r.Check(topics.TransactionResource, key, access.Write)
		default:
			err = topics.Refuse(kerr.InvalidRequest, "share groups are not supported")
		}
		b := broker{id: -1, port: -1}
		if err == nil {
			b = brokers[choose(brokers, key, 0)]
		}
		out.NodeID, out.Host, out.Port = b.id, b.host, b.port
		out.ErrorCode, out.ErrorMessage = r.explain(err)
		out.Coordinators = append(out.Coordinators, kmsg.FindCoordinatorResponseCoordinator{
			Key: key, NodeID: b.id, Host: b.host, Port: b.port, ErrorCode: out.ErrorCode, ErrorMessage: out.ErrorMessage,
		})
	}
}

func (r *request) describeCluster(ctx context.Context, in *kmsg.DescribeClusterRequest, out *kmsg.DescribeClusterResponse) {
	if in.EndpointType != 1 {
		out.ErrorCode, out.ErrorMessage = r.explain(topics.Refuse(kerr.MismatchedEndpointType, "there are no controllers"))
		return
	}
	brokers := r.conn.brokers(ctx, peerTime)
	out.ClusterID, out.ControllerID = r.conn.clusterID(), brokers[0].id
	for _, b := range brokers {
		out.Brokers = append(out.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: b.id, Host: b.host, Port: b.port})
	}
}
