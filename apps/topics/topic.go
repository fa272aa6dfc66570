package topics

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// A TopicID distinguishes a topic from earlier topics with the same name (KIP-516).
type TopicID [16]byte

func newTopicID(seed string) TopicID {
	hash := sha256.Sum256([]byte(seed))
	return TopicID(hash[:])
}

func (id TopicID) String() string            { return hex.EncodeToString(id[:]) }
func (id TopicID) compare(other TopicID) int { return bytes.Compare(id[:], other[:]) }

// A Topic describes a topic at one moment.
type Topic struct {
	Name       string
	ID         TopicID
	Partitions int32
	Config     Config
	Policy
	Source Source // nil: the topic has producers
}

type topic struct {
	row
	Topic
	deleted    bool // partitions are then removed in reverse order
	wasRemote  bool // so some node may lack its files, and Apply must not read them
	partitions []*partition
}

// maxPartitions bounds the partitions of a topic, so that creation fits a command's budget.
const maxPartitions = 4096

func (t *topic) fields(c *codec) {
	c.walk(&t.Name, &t.ID, &t.Partitions, &t.Config, &t.deleted)
	c.optional(t.wasRemote, &t.wasRemote)
}

func (t *topic) key() string          { return topicKey + string(t.ID[:]) }
func (t *topic) weigh() (pool, int64) { return topicPool, 0 }

func (t *topic) link(s *state) bool {
	if s.byID[t.ID] = t; !t.deleted {
		s.topics[t.Name] = t
	}
	t.setPolicy(s, t.Config.policy())
	return true
}

func (t *topic) setPolicy(s *state, p Policy) {
	if t.Policy = p; p.remote {
		t.wasRemote, s.remote[t] = true, true
	} else {
		delete(s.remote, t)
	}
}

func (t *topic) due() (line, int64) {
	if t.deleted {
		return retention, 0
	}
	return retention, never
}

func (t *topic) expire(m *machine) error {
	for _, p := range slices.Backward(t.partitions) {
		if err := cmp.Or(p.dropBelow(m, never), m.meter.Charge(rowSteps, 0)); err != nil {
			return err
		}
		m.remove(p)
		t.partitions = t.partitions[:p.id.Index]
	}
	m.remove(t)
	delete(m.byID, t.ID)
	delete(m.remote, t)
	return nil
}

func (s *state) find(id TopicID) *topic {
	if t := s.byID[id]; t != nil && !t.deleted {
		return t
	}
	return nil
}

// CheckName returns kerr.InvalidTopicException unless Kafka allows a name for a topic.
func CheckName(name string) error {
	illegal := func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-')
	}
	if name == "" || name == "." || name == ".." || len(name) > 249 || strings.ContainsFunc(name, illegal) {
		return Refuse(kerr.InvalidTopicException, "the name of a topic has 1 to 249 ASCII letters, digits, '.', '_' and '-'")
	}
	return nil
}

// CreateTopic creates a topic, and sets Result.Topic.
type CreateTopic struct {
	Name         string
	Nonce        string // random; hashed into the topic id, so no member can choose an id
	Partitions   int32
	Config       []Change
	ValidateOnly bool
}

const configSteps = 64

func (op *CreateTopic) apply(m *machine, r *Result) error {
	if err := cmp.Or(m.meter.Charge(configSteps, 0), CheckName(op.Name)); err != nil {
		return err
	}
	if m.topics[op.Name] != nil {
		return Refuse(kerr.TopicAlreadyExists, "the topic %s exists already", op.Name)
	}
	id := newTopicID("topic " + op.Nonce)
	if m.byID[id] != nil {
		return Refuse(kerr.InvalidRequest, "the id of the new topic is taken")
	}
	config, err := Config{}.with(op.Config, m.old)
	if err == nil && len(config) > 0 { // a producer may create a topic with the defaults
		err = m.administer()
	}
	if err != nil {
		return err
	}
	t := &topic{Topic: Topic{Name: op.Name, Config: config}}
	if err := t.prepareGrowth(m, op.Partitions); err != nil {
		return err
	}
	if !op.ValidateOnly {
		t.ID = id
		m.add(t)
		t.grow(m, op.Partitions)
	}
	r.Topic = t.Topic
	r.Topic.Partitions = op.Partitions
	return nil
}

// prepareGrowth checks a new partition count, and charges the meter.
func (t *topic) prepareGrowth(m *machine, count int32) error {
	if count <= t.Partitions || count > maxPartitions {
		return Refuse(kerr.InvalidPartitions, "the topic %s can have from %d to %d partitions, not %d", t.Name, t.Partitions+1, maxPartitions, count)
	}
	rows := int(count-t.Partitions) + 1
	return cmp.Or(m.meter.Charge(rows*rowSteps, 0), m.room(topicPool, int64(rows)*(rowBytes+64)))
}

func (t *topic) grow(m *machine, count int32) {
	for ; t.Partitions < count; t.Partitions++ {
		m.add(&partition{id: PartitionID{t.ID, t.Partitions}})
	}
	m.touch(t)
}

// administered returns the topic of an administrative operation, and charges the meter.
func (m *machine) administered(id TopicID) (*topic, error) {
	t := m.find(id)
	if t == nil {
		return nil, kerr.UnknownTopicOrPartition
	}
	return t, cmp.Or(m.administer(), m.meter.Charge(configSteps, 0))
}

// DeleteTopic deletes a topic and the messages. The topic's committed offsets no longer count.
type DeleteTopic struct{ Topic TopicID }

func (op *DeleteTopic) apply(m *machine, _ *Result) error {
	t, err := m.administered(op.Topic)
	if err != nil {
		return err
	}
	t.deleted = true
	delete(m.topics, t.Name)
	m.touch(t)
	return nil
}

// AddPartitions raises the number of a topic's partitions to Count.
type AddPartitions struct {
	Topic        TopicID
	Count        int32
	ValidateOnly bool
}

func (op *AddPartitions) apply(m *machine, _ *Result) error {
	t, err := m.administered(op.Topic)
	if err == nil {
		err = t.prepareGrowth(m, op.Count)
	}
	if err == nil && !op.ValidateOnly {
		t.grow(m, op.Count)
	}
	return err
}

// Configure changes the options of a topic.
type Configure struct {
	Topic        TopicID
	Changes      []Change
	Replace      bool // all other options return to their defaults
	ValidateOnly bool
}

func (op *Configure) apply(m *machine, _ *Result) error {
	t, err := m.administered(op.Topic)
	if err != nil {
		return err
	}
	config := t.Config
	if op.Replace {
		config = nil
	}
	if config, err = config.with(op.Changes, m.old); err != nil {
		return err
	}
	growth := len(encode(nil, &config)) - len(encode(nil, &t.Config))
	if err := cmp.Or(m.meter.Charge(2*len(t.partitions), 0), m.roomToGrow(topicPool, int64(growth))); err != nil {
		return err
	}
	policy := config.policy()
	changeTiers, err := t.prepareTiers(m, &policy)
	if err != nil || op.ValidateOnly {
		return err
	}
	changeTiers()
	t.Config = config
	t.setPolicy(m.state, policy)
	m.touch(t)
	for _, p := range t.partitions {
		m.schedule(&p.row)
	}
	return nil
}

// DeleteRecords deletes the messages below Offset (-1: the log end offset), and sets Result.Start.
type DeleteRecords struct {
	Partition PartitionID
	Offset    int64
}

func (op *DeleteRecords) apply(m *machine, r *Result) error {
	p := m.partition(op.Partition)
	if p == nil {
		return kerr.UnknownTopicOrPartition
	}
	offset := op.Offset
	if offset == -1 {
		offset = p.end
	}
	switch err := cmp.Or(m.administer(), m.meter.Charge(p.steps(), 0)); {
	case err != nil:
		return err
	case !p.topic.delete:
		return Refuse(kerr.PolicyViolation, "the cleanup.policy of the topic %s does not allow deletion", p.topic.Name)
	case offset < 0 || offset > p.end:
		return kerr.OffsetOutOfRange
	}
	p.start = max(p.start, offset)
	m.touch(p)
	r.Start = p.start
	return nil
}
