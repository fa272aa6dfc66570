package topics

import (
	"cmp"
	"fmt"

	"ledgerd/apps/kit/access"
)

// DefaultPolicy implements apps.Kind.DefaultPolicy. It lacks topics:read, because that right also
// changes the members and offsets of every group.
const DefaultPolicy = "topics:read:topic/*,topics:admin:topic/{org}.*,topics:admin:group/{org}.*," +
	"topics:write:transaction/{org}.*,topics:write:topic/shared.*"

// permit refuses an operation beyond the policy of the command's node. It demands the rights that the
// network interfaces demand of a client.
func (m *machine) permit(op Op) error {
	if m.policy == nil {
		return nil
	}
	switch op := op.(type) {
	case *Produce:
		return cmp.Or(m.needTopic(op.Partition.Topic, access.Write), m.needTransaction(op.Transaction))
	case *CreateTopic:
		if len(op.Config) == 0 { // a producer may create a topic with the defaults
			return m.need(TopicResource, op.Name, access.Write)
		}
		return m.need(TopicResource, op.Name, access.Admin)
	case *DeleteTopic:
		return m.needTopic(op.Topic, access.Admin)
	case *AddPartitions:
		return m.needTopic(op.Topic, access.Admin)
	case *Configure:
		return m.needTopic(op.Topic, access.Admin)
	case *DeleteRecords:
		return m.needTopic(op.Partition.Topic, access.Admin)
	case *rewrite:
		return m.needTopic(op.Partition.Topic, access.Admin)
	case *finishCleaning:
		return m.needTopic(op.Partition.Topic, access.Admin)
	case *InitProducer:
		return m.needTransaction(op.Transaction)
	case *AddToTransaction:
		return m.permitAddition(op)
	case *CommitInTransaction:
		return cmp.Or(m.needTransaction(op.Transaction), m.need(GroupResource, op.Group, access.Read))
	case *EndTransaction:
		return m.needTransaction(op.Transaction)
	case *Join:
		return m.need(GroupResource, op.Group, access.Read)
	case *Assign:
		return m.need(GroupResource, op.Group, access.Read)
	case *Leave:
		return m.need(GroupResource, op.Group, access.Read)
	case *renew:
		return m.need(GroupResource, op.Group, access.Read)
	case *subscribe:
		return m.need(GroupResource, op.Group, access.Read)
	case *retarget:
		return m.need(GroupResource, op.Group, access.Read)
	case *reconcile:
		return m.need(GroupResource, op.Group, access.Read)
	case *Commit:
		return m.need(GroupResource, op.Group, access.Read)
	case *DeleteOffsets:
		return m.need(GroupResource, op.Group, access.Admin)
	case *DeleteGroup:
		return m.need(GroupResource, op.Group, access.Admin)
	}
	return m.need("", "", access.Admin)
}

func (m *machine) permitAddition(op *AddToTransaction) error {
	for _, id := range op.Partitions {
		if err := m.needTopic(id.Topic, access.Write); err != nil {
			return err
		}
	}
	for _, group := range op.Groups {
		if err := m.need(GroupResource, group, access.Read); err != nil {
			return err
		}
	}
	return m.needTransaction(op.Transaction)
}

// needTopic passes an unknown topic, which the operation refuses by itself.
func (m *machine) needTopic(id TopicID, level access.Level) error {
	if t := m.byID[id]; t != nil {
		return m.need(TopicResource, t.Name, level)
	}
	return nil
}

// needTransaction passes the name "", which no transaction has.
func (m *machine) needTransaction(name string) error {
	if name == "" {
		return nil
	}
	return m.need(TransactionResource, name, access.Write)
}

func (m *machine) need(resource, name string, level access.Level) error {
	if m.policy.Allows(level, resource, name) {
		return nil
	}
	return deny(resource, fmt.Errorf("%w: the policy of %s lacks %s:%v:%s/%.255s", access.ErrDenied, m.policy.Owner(), App, level, resource, name))
}

// ownWindow returns a producer's window, or nil if another client has filled it in a shared topic. Producer
// ids are public. With the next sequence number, a stranger would turn the producer's own batch into a
// duplicate, which is acknowledged and dropped.
func (m *machine) ownWindow(w *window, p *partition) *window {
	switch {
	case w == nil || m.policy == nil || w.client == m.client:
	case w.client.Organisation() != "":
		return nil
	case !m.policy.Whole() && !m.policy.Allows(access.Admin, TopicResource, p.topic.Name):
		return nil
	}
	return w
}
