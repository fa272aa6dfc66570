package topics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// The topics' part of an atomic commit is a command with only Produce operations, without producer ids.
// Apply checks them all before it appends the first, so it undoes nothing.

// A publication is an element of a client's request for a part. Without a value it is a tombstone.
type publication struct {
	Topic       string            `json:"topic"`
	Partition   *int32            `json:"partition"` // nil: by the key, as Kafka's producers choose
	Key         *string           `json:"key"`
	KeyBase64   []byte            `json:"keyBase64"`
	Value       *string           `json:"value"`
	ValueBase64 []byte            `json:"valueBase64"`
	Headers     map[string]string `json:"headers"`
}

func (p publication) message(unixMilli int64) (Message, error) {
	m := Message{UnixMilli: unixMilli, Key: p.KeyBase64, Value: p.ValueBase64}
	if p.Key != nil && m.Key != nil || p.Value != nil && m.Value != nil {
		return m, errors.New("want only one of key and keyBase64, and only one of value and valueBase64")
	}
	if p.Key != nil {
		m.Key = append([]byte{}, *p.Key...)
	}
	if p.Value != nil {
		m.Value = append([]byte{}, *p.Value...)
	}
	for _, name := range sortedKeys(p.Headers, cmp.Compare) {
		m.Headers = append(m.Headers, Header{name, append([]byte{}, p.Headers[name]...)})
	}
	return m, nil
}

var errLargePart = fmt.Errorf("%w: a commit has messages for at most %d partitions, and at most %v of them", consensus.ErrTooLarge, maxOps, consensus.ByteSize(commandBytes))

// MakePart implements apps.PartKind.Make. The request is a list of messages. An unknown topic is created
// with so many partitions, unless they are 0. It stays if the commit is refused.
func (r *Request) MakePart(ctx context.Context, request []byte, partitions int32) ([]byte, error) {
	var all []publication
	if err := apps.DecodeRequest(request, &all); err != nil {
		return nil, err
	} else if len(all) == 0 {
		return nil, apps.Classify(consensus.ErrInvalid, errors.New("want a list of messages"))
	}
	names := make(map[string]bool)
	for _, p := range all {
		if names[p.Topic] = true; len(names) > maxOps { // before any is created
			return nil, errLargePart
		}
	}
	var ops []Op
	topicOf := make(map[PartitionID]Topic)
	known, messages, now := make(map[string]route), make(map[PartitionID][]Message), time.Now().UnixMilli()
	for _, p := range all {
		m, err := p.message(now)
		if err != nil {
			return nil, apps.Classify(consensus.ErrInvalid, err)
		}
		to, found := known[p.Topic]
		if !found {
			if to, err = r.route(ctx, p.Topic, partitions); err != nil {
				return nil, classify(p.Topic, err)
			}
			known[p.Topic] = to
		}
		id, err := to.partition(p.Partition, m.Key)
		if err != nil {
			return nil, classify(p.Topic, err)
		}
		if messages[id] = append(messages[id], m); len(messages[id]) == 1 {
			ops, topicOf[id] = append(ops, &Produce{Partition: id}), to.Topic
		}
	}
	for _, op := range ops {
		produce := op.(*Produce)
		produce.Batch = NewBatch(messages[produce.Partition])
		topic := topicOf[produce.Partition]
		if err := topic.CheckSize(produce.Batch); err != nil {
			return nil, classify(topic.Name, err)
		}
	}
	if n, err := r.withinLimit(ctx, ops); n < len(ops) {
		return nil, classify(topicOf[ops[n].(*Produce).Partition].Name, cmp.Or(err, errShare))
	}
	command, n := encodeCommand(r.clientName(), ops)
	if n < len(ops) {
		return nil, errLargePart
	}
	return command, nil
}

// A route chooses the partitions of a topic.
type route struct {
	Topic
	byKey kgo.TopicPartitioner
}

func (r *Request) route(ctx context.Context, name string, partitions int32) (to route, err error) {
	if partitions > 0 {
		to.Topic, err = r.CreateOnUse(ctx, name, access.Write, partitions)
	} else {
		to.Topic, err = r.Topic(ctx, name, access.Write)
	}
	to.byKey = kgo.StickyKeyPartitioner(nil).ForTopic(name) // murmur2, as in Kafka's Java client
	return to, err
}

func (to route) partition(chosen *int32, key []byte) (PartitionID, error) {
	switch {
	case to.compact && key == nil:
		return PartitionID{}, Refuse(kerr.InvalidRecord, "a compacted topic takes no record without a key")
	case chosen == nil:
		return PartitionID{to.ID, int32(to.byKey.Partition(&kgo.Record{Key: key}, int(to.Partitions)))}, nil
	case *chosen < 0 || *chosen >= to.Partitions:
		return PartitionID{}, kerr.UnknownTopicOrPartition
	}
	return PartitionID{to.ID, *chosen}, nil
}

// classify gives a refusal the name of its topic, and its class in package apps.
func classify(topic string, err error) error {
	class := consensus.ErrInvalid
	switch {
	case !IsRefusal(err):
		return err
	case errors.As(err, new(denial)):
		class = access.ErrDenied
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		err = errors.New("no such topic or partition")
	case errors.Is(err, kerr.MessageTooLarge):
		class = consensus.ErrTooLarge
	case errors.Is(err, kerr.PolicyViolation):
		class = apps.ErrQuota
	}
	return apps.Classify(class, fmt.Errorf("topic %.250q: %w", topic, err))
}

// appended is the result of a part for one partition.
type appended struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // of the first message
}

// applyPart votes on a part, and appends its batches if all applications accept it.
func (m *machine) applyPart(c apps.Command) (results []appended) {
	growth := m.growth
	ops, refusal := m.checkPart(c)
	if !m.tx.Vote(c.Vote, refusal) {
		m.growth = growth
		return nil
	}
	for _, op := range ops {
		produce := op.(*Produce)
		p := m.partition(produce.Partition)
		results = append(results, appended{p.topic.Name, p.id.Index, p.end})
		m.write(p, produce.Batch)
	}
	return results
}

var errNotPlain = apps.Classify(consensus.ErrInvalid, errors.New("want batches without a producer id"))

func (m *machine) checkPart(c apps.Command) ([]Op, error) {
	ops, err := m.begin(c)
	if err != nil || len(ops) == 0 {
		return nil, cmp.Or(m.meter.Err(), errNotPlain)
	}
	for _, op := range ops {
		produce, ok := op.(*Produce)
		if !ok || produce.Conditional {
			return nil, errNotPlain
		}
		p, err := produce.check(m)
		if err = cmp.Or(m.permit(op), err); err == nil && Batch(produce.Batch).producer().ID >= 0 {
			return nil, errNotPlain
		} else if err == nil {
			err = produce.reserve(m, p, nil, nil)
		}
		if p == nil {
			return nil, classify(produce.Partition.Topic.String(), err)
		} else if err != nil {
			return nil, classify(p.topic.Name, err)
		}
	}
	return ops, nil
}

// DescribePart implements apps.PartKind.Describe. A command has the ids of its topics, and not their names.
func DescribePart(command []byte) string {
	_, ops, _, err := decodeCommand(command)
	messages := 0
	for _, op := range ops {
		produce, ok := op.(*Produce)
		if !ok || Batch(produce.Batch).check() != nil {
			return "malformed command"
		}
		messages += int(Batch(produce.Batch).count())
	}
	switch {
	case err != nil || messages == 0:
		return "malformed command"
	case messages == 1:
		return "publish 1 message"
	}
	return fmt.Sprintf("publish %d messages", messages)
}
