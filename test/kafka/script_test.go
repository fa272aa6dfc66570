package kafka

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/testenv"
)

// A player sends the requests of a seed to one broker. The requests contain the ids that this broker
// has given out. Two players draw the same requests as long as they get the same answers.
type player struct {
	*rand.Rand
	t        *testing.T
	conn     conn
	versions map[kmsg.Key][2]int16 // the lowest and the highest that both brokers announce
	prefix   string                // of all names, because the scripts share a broker
	settle   func(kmsg.Request)    // waits for the effects of an answered request; nil unless Apache Kafka is the judge

	topicIDs  map[string][16]byte
	producers [4]producer // the last two have transactions: before KIP-890, and after
	members   [3]member   // the last one is static
	aliases   map[string]int

	twists    []string   // what is wrong with the next request
	exchanges []exchange // of the current step
}

type producer struct {
	transaction *string
	bumps       bool // KIP-890
	id          int64
	epoch       int16
	sent        map[string][]sent // by partition, in this epoch
}

type sent struct{ sequence, count int32 }

type member struct {
	conn       conn // a join or a sync blocks its connection
	instance   *string
	id         string
	generation int32
	leads      bool
	revision   byte // of its metadata

	session, rebalance time.Duration // its timeouts
}

func newPlayer(t *testing.T, n *node, seed uint64, versions map[kmsg.Key][2]int16) *player {
	p := &player{
		Rand: rand.New(rand.NewPCG(seed, 0)), t: t, conn: n.connect(t), versions: versions, prefix: fmt.Sprintf("s%d-", seed),
		topicIDs: map[string][16]byte{}, aliases: map[string]int{},
	}
	for i := range p.members {
		p.members[i] = member{conn: n.connect(t), generation: -1, session: 5 * time.Minute, rebalance: 5 * time.Minute}
	}
	for i := range p.producers {
		p.producers[i] = producer{id: -1, epoch: -1, bumps: i == 3}
	}
	p.producers[2].transaction, p.producers[3].transaction, p.members[2].instance = new(p.prefix+"old"), new(p.prefix+"new"), new("static")
	return p
}

// step sends one request, or the few of a rebalance, and returns them with their answers.
func (p *player) step() []exchange {
	p.exchanges = nil
	if len(p.topicIDs) == 0 {
		p.createTopic()
		p.join()
		return p.exchanges
	}
	pick(p,
		p.produce, p.produce, p.produce, p.produce, p.produce, p.produce, p.fetch, p.fetch, p.fetch, p.listOffsets, p.listOffsets,
		p.addPartitions, p.addPartitions, p.commitInTransaction, p.endTransaction, p.endTransaction,
		p.join, p.join, p.sync, p.sync, p.heartbeat, p.commit, p.commit, p.fetchOffsets, p.fetchOffsets, p.describeGroup,
		pick(p, p.leave, p.badJoin, p.listGroups, p.deleteGroup, func() { p.abortAll(); p.deleteOffsets() }, p.findCoordinator),
		pick(p, p.leave, p.describeTransactions, func() { p.initProducer(&p.producers[p.IntN(4)], true) }),
		pick(p, p.createTopic, p.createTopic, p.metadata, p.createPartitions, p.deleteRecords),
		pick(p, p.metadata, p.alterConfigs, p.describeConfigs, p.deleteRecords, pick(p, p.deleteTopic, p.describeConfigs)),
	)()
	return p.exchanges
}

func pick[T any](p *player, all ...T) T { return all[p.IntN(len(all))] }

// twist reports whether the next request gets a fault, which happens once in n times.
func (p *player) twist(n int, name string) bool {
	if p.IntN(n) > 0 {
		return false
	}
	p.twists = append(p.twists, name)
	return true
}

// version draws a version of a request. The optional limits are the lowest and the highest one.
func (p *player) version(key kmsg.Key, limits ...int16) int16 {
	lo, hi := p.versions[key][0], p.versions[key][1]
	if len(limits) > 0 {
		lo, hi = max(lo, limits[0]), min(hi, limits[1])
	}
	return lo + int16(p.IntN(int(hi-lo)+1))
}

// call sends a request, and notes the exchange.
func call[R kmsg.Response](p *player, req kmsg.Request) R {
	resp := p.conn.call(req)
	if p.note(req, resp); p.settle != nil {
		p.settle(req)
	}
	return resp.(R)
}

func (p *player) call(req kmsg.Request) { call[kmsg.Response](p, req) }

// topic draws a name. Transactions write only to the topic a, and messages are deleted only from b,
// because kfake's offsets can fall below the start of a partition.
func (p *player) topic() string { return p.prefix + pick(p, "a", "a", "b") }
func (p *player) group() string { return p.prefix + "group" }

// partition draws a partition, which may not exist.
func (p *player) partition() (topic string, id [16]byte, index int32) {
	return p.partitionOf(p.topic())
}

func (p *player) partitionOf(topic string) (_ string, id [16]byte, index int32) {
	if id = p.topicIDs[topic]; id == [16]byte{} {
		id[0] = 1
	}
	return topic, id, pick[int32](p, 0, 0, 0, 0, 0, 0, 1, 2, 3)
}

func (p *player) createTopic() {
	topic := kmsg.CreateTopicsRequestTopic{Topic: p.topic(), NumPartitions: pick[int32](p, 3, 3, 4), ReplicationFactor: 1}
	name, value := p.option()
	switch topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: name, Value: value}}; {
	case len(p.twists) > 0:
	case p.twist(20, "bad name"):
		topic.Topic += "/"
	case p.twist(20, "no partitions"):
		topic.NumPartitions = 0
	case p.twist(20, "no replicas"):
		topic.ReplicationFactor = 0
	}
	// kfake accepts some bad topics, so those are only validated. Version 0 cannot do that.
	dry := len(p.twists) > 0 || p.twist(10, "validate only")
	p.call(&kmsg.CreateTopicsRequest{
		Version: p.version(kmsg.CreateTopics, int16(min(len(p.twists), 1)), 99), Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: 60_000, ValidateOnly: dry,
	})
	p.describeTopic(strings.TrimSuffix(topic.Topic, "/"), p.version(kmsg.Metadata, 10, 99))
}

func (p *player) metadata() { p.describeTopic(p.topic(), p.version(kmsg.Metadata, 4, 99)) } // older ones create the topic

func (p *player) describeTopic(name string, version int16) {
	resp := call[*kmsg.MetadataResponse](p, &kmsg.MetadataRequest{Version: version, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}})
	if id := resp.Topics[0].TopicID; id != [16]byte{} {
		p.topicIDs[name] = id
	}
}

// deleteTopic first aborts the transactions, because kfake would write their markers to the next topic.
func (p *player) deleteTopic() {
	p.abortAll()
	name, id, _ := p.partition()
	p.call(&kmsg.DeleteTopicsRequest{
		Version: p.version(kmsg.DeleteTopics), TimeoutMillis: 60_000, TopicNames: []string{name},
		Topics: []kmsg.DeleteTopicsRequestTopic{pick(p, kmsg.DeleteTopicsRequestTopic{Topic: &name}, kmsg.DeleteTopicsRequestTopic{TopicID: id})},
	})
	for _, one := range p.producers {
		for index := range 4 {
			delete(one.sent, fmt.Sprint(name, index))
		}
	}
	p.createTopic()
}

func (p *player) createPartitions() {
	p.call(&kmsg.CreatePartitionsRequest{
		Version: p.version(kmsg.CreatePartitions), TimeoutMillis: 60_000, ValidateOnly: p.twist(5, "validate only"),
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: p.topic(), Count: p.Int32N(6)}},
	})
}

// option draws a setting of a topic. None deletes messages.
func (p *player) option() (string, *string) {
	switch {
	case p.twist(20, "unknown option"):
		return "colour", new("blue")
	case p.twist(20, "bad value"):
		return "retention.ms", new("long")
	}
	return pick(p, "retention.ms", "retention.bytes", "delete.retention.ms"), new(fmt.Sprint(int64(1+p.IntN(9)) * 1e13))
}

func (p *player) alterConfigs() {
	name, value := p.option()
	topic, dry := p.topic(), len(p.twists) > 0 || p.twist(5, "validate only")
	if p.IntN(2) == 0 {
		p.call(&kmsg.AlterConfigsRequest{Version: p.version(kmsg.AlterConfigs), ValidateOnly: dry, Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: name, Value: value}},
		}}})
	} else {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value, Op: pick(p, kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete)}
		p.call(&kmsg.IncrementalAlterConfigsRequest{Version: p.version(kmsg.IncrementalAlterConfigs), ValidateOnly: dry, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config},
		}}})
	}
	p.describeConfigs()
}

func (p *player) describeConfigs() {
	p.call(&kmsg.DescribeConfigsRequest{Version: p.version(kmsg.DescribeConfigs), Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: p.topic(), ConfigNames: []string{"cleanup.policy", "delete.retention.ms", "retention.bytes", "retention.ms"},
	}}})
}

func (p *player) deleteRecords() {
	topic, _, index := p.partitionOf(p.prefix + "b")
	p.call(&kmsg.DeleteRecordsRequest{Version: p.version(kmsg.DeleteRecords), TimeoutMillis: 60_000, Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: index, Offset: p.Int64N(12) - 1}},
	}}})
}

func (p *player) initProducer(one *producer, twisted bool) {
	req := &kmsg.InitProducerIDRequest{Version: p.version(kmsg.InitProducerID), TransactionalID: one.transaction, TransactionTimeoutMillis: 600_000, ProducerID: -1, ProducerEpoch: -1}
	if twisted && one.id >= 0 && one.transaction != nil {
		if p.twist(10, "long timeout") {
			req.TransactionTimeoutMillis = 7_200_000
		} else if req.Version >= 3 && p.twist(2, "recovery") {
			req.ProducerID, req.ProducerEpoch = p.identity(one)
		}
	}
	if p.settle != nil && one.transaction != nil { // Kafka first aborts an open transaction, in an epoch of its own, and asks for a repetition
		described := p.conn.call(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{*one.transaction}}).(*kmsg.DescribeTransactionsResponse)
		if described.TransactionStates[0].State == "Ongoing" {
			if slices.Contains(p.twists, "stale epoch") { // Kafka lets a fenced producer abort its successor's transaction
				req.ProducerEpoch, p.twists = one.epoch, p.twists[:1]
			}
			p.conn.call(req)
			p.settle(req)
		}
	}
	if resp := call[*kmsg.InitProducerIDResponse](p, req); resp.ErrorCode == 0 {
		one.id, one.epoch, one.sent = resp.ProducerID, resp.ProducerEpoch, map[string][]sent{}
	}
}

// producer draws one of the producers from an index on, and starts it if need be.
func (p *player) producer(from int) *producer {
	one := &p.producers[from+p.IntN(len(p.producers)-from)]
	if one.id < 0 {
		p.initProducer(one, false)
	}
	return one
}

// identity returns the id and the epoch that a producer claims.
func (p *player) identity(one *producer) (int64, int16) {
	switch {
	case one.transaction == nil:
	case one.epoch > 1 && p.twist(15, "stale epoch"):
		return one.id, one.epoch - 2
	case p.twist(40, "unknown producer"):
		return one.id ^ 1<<30, one.epoch
	}
	return one.id, one.epoch
}

// protocol draws a version for a producer's protocol. KIP-890 begins with the version first.
func (p *player) protocol(one *producer, key kmsg.Key, first int16) int16 {
	if one.bumps {
		return p.version(key, first, 99)
	}
	return p.version(key, 0, first-1)
}

// epoch is the time of the oldest message. It is after the time of all markers, and within message.timestamp.after.max.ms.
var epoch = time.Now().Add(59 * time.Minute).UnixMilli()

func (p *player) produce() {
	one := &producer{id: -1, epoch: -1}
	if p.IntN(5) > 0 {
		one = p.producer(0)
	}
	topic, id, index := p.partition()
	req := &kmsg.ProduceRequest{Version: p.version(kmsg.Produce), TransactionID: one.transaction, Acks: pick[int16](p, -1, -1, 1), TimeoutMillis: 60_000}
	b := kmsg.RecordBatch{PartitionLeaderEpoch: -1, Magic: 2, NumRecords: 1 + p.Int32N(3), FirstTimestamp: epoch + 10*p.Int64N(100), FirstSequence: -1}
	if one.transaction != nil {
		topic, id, index = p.partitionOf(p.prefix + "a")
		if b.Attributes, req.Version = 0x10, p.protocol(one, kmsg.Produce, 12); !one.bumps && p.IntN(5) > 0 {
			p.addPartition(one, topic, index)
		}
	}
	earlier := one.sent[fmt.Sprint(topic, index)]
	if b.ProducerID, b.ProducerEpoch = one.id, one.epoch; one.id >= 0 {
		b.FirstSequence = 0
	}
	if len(earlier) > 0 { // else kfake would add the partition to the transaction of a refused batch
		b.ProducerID, b.ProducerEpoch = p.identity(one)
		last, again := earlier[len(earlier)-1], pick(p, earlier[max(0, len(earlier)-7):]...)
		if b.FirstSequence = last.sequence + last.count; p.twist(5, "duplicate") {
			b.FirstSequence, b.NumRecords = again.sequence, again.count
		} else if p.twist(8, "gap") {
			b.FirstSequence++
		}
	}
	fresh := len(p.twists) == 0
	raw := p.encode(b, !one.bumps || len(earlier) > 0) // Kafka adds the partition of a refused batch to the transaction
	if len(p.twists) == 0 && !one.bumps && p.twist(40, "bad acks") {
		req.Acks = 2
	}
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: index, Records: raw}}}}
	if call[*kmsg.ProduceResponse](p, req).Topics[0].Partitions[0].ErrorCode == 0 && one.id >= 0 && fresh {
		one.sent[fmt.Sprint(topic, index)] = append(earlier, sent{b.FirstSequence, b.NumRecords})
	}
}

// encode fills a batch with records, and may damage it.
func (p *player) encode(b kmsg.RecordBatch, mayDamage bool) []byte {
	for i := range b.NumRecords {
		r := kmsg.Record{OffsetDelta: i, TimestampDelta64: int64(3 * i), Key: []byte{byte(p.Uint32())}, Value: make([]byte, p.IntN(20))}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records, b.LastOffsetDelta, b.MaxTimestamp = r.AppendTo(b.Records), i, b.FirstTimestamp+r.TimestampDelta64
	}
	var damage uint32
	switch {
	case len(p.twists) > 0, !mayDamage:
	case p.twist(50, "bad count"):
		b.NumRecords++
	case p.twist(50, "bad magic"):
		b.Magic = 1
	case p.twist(50, "control batch"):
		b.Attributes |= 0x20
	case p.twist(50, "bad CRC"):
		damage = 1
	}
	return sealed(b, damage)
}

// sealed encodes a batch with its length and its CRC, in which it flips the bits of damage.
func sealed(b kmsg.RecordBatch, damage uint32) []byte {
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[8:], uint32(len(raw)-12))
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli))^damage)
	return raw
}

func (p *player) fetch() {
	topic, id, index := p.partition()
	part := kmsg.NewFetchRequestTopicPartition()
	part.Partition, part.FetchOffset, part.PartitionMaxBytes = index, p.Int64N(1+p.Int64N(40)), pick[int32](p, 1, 1<<20, 1<<20)
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.IsolationLevel = p.version(kmsg.Fetch), int8(p.IntN(2))
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{part}}}
	p.call(req)
}

func (p *player) listOffsets() {
	topic, _, index := p.partition()
	req := &kmsg.ListOffsetsRequest{Version: p.version(kmsg.ListOffsets, 1, 99), ReplicaID: -1, IsolationLevel: int8(p.IntN(2)), TimeoutMillis: 60_000}
	part := kmsg.ListOffsetsRequestTopicPartition{Partition: index, CurrentLeaderEpoch: -1, Timestamp: pick[int64](p, -1, -2)}
	if p.twist(3, "by time") {
		part.Timestamp = epoch + p.Int64N(1100)
	} else if req.Version >= 7 && topic == p.prefix+"a" && p.twist(3, "newest") {
		part.Timestamp = -3
	}
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{part}}}
	p.call(req)
}

func (p *player) addPartitions() {
	topic, _, index := p.partitionOf(p.prefix + "a")
	if one := p.producer(2); !one.bumps {
		p.addPartition(one, topic, index)
	}
}

func (p *player) addPartition(one *producer, topic string, index int32) {
	req := &kmsg.AddPartitionsToTxnRequest{Version: p.version(kmsg.AddPartitionsToTxn, 0, 3), TransactionalID: *one.transaction} // v4 is for brokers
	req.ProducerID, req.ProducerEpoch = p.identity(one)
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{index}}}
	p.call(req)
}

// commitInTransaction uses one partition for each producer, and commit uses the others. kfake lets
// the end of a transaction overwrite newer offsets.
func (p *player) commitInTransaction() {
	one := p.producer(2)
	if !one.bumps && p.IntN(8) > 0 {
		add := &kmsg.AddOffsetsToTxnRequest{Version: p.version(kmsg.AddOffsetsToTxn), TransactionalID: *one.transaction, Group: p.group()}
		add.ProducerID, add.ProducerEpoch = p.identity(one)
		p.call(add)
	}
	topic, id, _ := p.partition()
	index := map[bool]int32{false: 1, true: 2}[one.bumps]
	req := &kmsg.TxnOffsetCommitRequest{Version: p.protocol(one, kmsg.TxnOffsetCommit, 5), TransactionalID: *one.transaction, Group: p.group()}
	req.ProducerID, req.ProducerEpoch = p.identity(one)
	req.MemberID, req.InstanceID, req.Generation = p.claim(&p.members[p.IntN(3)])
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, TopicID: id, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: index, Offset: p.Int64N(100), LeaderEpoch: -1}}}}
	if refused := call[*kmsg.TxnOffsetCommitResponse](p, req).Topics[0].Partitions[0].ErrorCode != 0; refused && one.bumps && p.settle != nil {
		req.MemberID, req.InstanceID, req.Generation = "", nil, -1 // only Kafka may have begun a transaction, and now both do
		p.call(req)
	}
}

func (p *player) endTransaction() {
	one := p.producer(2)
	req := &kmsg.EndTxnRequest{Version: p.protocol(one, kmsg.EndTxn, 5), TransactionalID: *one.transaction, Commit: p.IntN(2) == 0}
	if req.Commit && one.bumps && len(one.sent) == 0 {
		req.Commit = p.twist(10, "no messages")
	}
	req.ProducerID, req.ProducerEpoch = p.identity(one)
	if resp := call[*kmsg.EndTxnResponse](p, req); resp.ErrorCode == 0 && one.bumps && resp.ProducerEpoch != one.epoch {
		one.id, one.epoch, one.sent = resp.ProducerID, resp.ProducerEpoch, map[string][]sent{}
	}
}

func (p *player) describeTransactions() {
	one := p.producers[2+p.IntN(2)]
	if one.bumps && len(one.sent) == 0 {
		p.twists = append(p.twists, "no messages")
	}
	p.call(&kmsg.DescribeTransactionsRequest{Version: p.version(kmsg.DescribeTransactions), TransactionalIDs: []string{*one.transaction}})
}

func (p *player) findCoordinator() {
	p.call(&kmsg.FindCoordinatorRequest{Version: p.version(kmsg.FindCoordinator), CoordinatorType: int8(p.IntN(2)), CoordinatorKey: p.group(), CoordinatorKeys: []string{p.group()}})
}

// claim returns what a member says about itself. Outside of the group, it has no id.
func (p *player) claim(m *member) (id string, instance *string, generation int32) {
	switch {
	case m.id == "":
		return "", nil, -1
	case p.twist(12, "stale generation"):
		return m.id, m.instance, m.generation - 1
	case p.twist(20, "unknown member"):
		return "stranger", m.instance, m.generation
	}
	return m.id, m.instance, m.generation
}

// joinRequest returns a request that the group accepts. All members prefer the same protocol.
// Version 0 has no rebalance timeout, so kfake would remove the member at once.
func (p *player) joinRequest(i int) *kmsg.JoinGroupRequest {
	m := &p.members[i]
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{p.prefix + "a"}, UserData: []byte{byte(i), m.revision}}
	req := &kmsg.JoinGroupRequest{
		Version: p.version(kmsg.JoinGroup, 1, 99), Group: p.group(), MemberID: m.id, InstanceID: m.instance,
		SessionTimeoutMillis: int32(m.session.Milliseconds()), RebalanceTimeoutMillis: int32(m.rebalance.Milliseconds()),
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
	if m.instance != nil {
		req.Version = p.version(kmsg.JoinGroup, map[bool]int16{false: 5, true: 9}[m.leads && m.id == ""], 99) // kfake treats all versions as KIP-814 does
	}
	return req
}

func (p *player) badJoin() {
	req := p.joinRequest(p.IntN(2))
	_, ids := p.peek()
	switch {
	case p.twist(3, "short session"):
		req.SessionTimeoutMillis = 1000
	case len(ids) > 0 && p.twist(3, "other protocol"):
		req.MemberID, req.Protocols[0].Name = "", "sticky"
	case len(ids) > 0 && p.twist(2, "other type"):
		req.MemberID, req.ProtocolType = "", "connect"
	case p.twist(1, "unknown member"):
		req.MemberID = "stranger"
	}
	p.call(req)
}

// peek returns the state of the group and the ids of its members, without noting the exchange.
func (p *player) peek() (state string, ids []string) {
	g := p.conn.call(&kmsg.DescribeGroupsRequest{Version: 4, Groups: []string{p.group()}}).(*kmsg.DescribeGroupsResponse).Groups[0]
	for _, m := range g.Members {
		ids = append(ids, m.MemberID)
	}
	return g.State, slices.Sorted(slices.Values(ids))
}

// join lets one member join. If that begins a rebalance, all others join too.
func (p *player) join() { p.joinAs(p.IntN(3)) }

func (p *player) joinAs(first int) {
	state, before := p.peek()
	if m := &p.members[first]; m.instance != nil && (!m.leads || state == "Stable") && p.twist(3, "restart") {
		m.id = ""
	} else if p.twist(4, "new metadata") {
		m.revision++
	}
	answered, finish := p.beginJoin(first)
	var ids []string
	testenv.Eventually(p.t, "the broker has taken the join", func() bool {
		if len(answered) > 0 {
			state = ""
			return true
		}
		state, ids = p.peek()
		return state == "PreparingRebalance" && len(ids) > 1 && (slices.Contains(before, p.members[first].id) || !slices.Equal(ids, before))
	})
	pending := []func(){finish}
	for i, m := range p.members {
		if state != "" && i != first && slices.Contains(ids, m.id) {
			_, finish := p.beginJoin(i)
			pending = append(pending, finish)
		}
	}
	for _, finish := range pending {
		finish()
	}
}

// beginJoin sends a member's join. finish waits for the answer, and notes it.
func (p *player) beginJoin(i int) (answered chan kmsg.Response, finish func()) {
	m, req, answered := &p.members[i], p.joinRequest(i), make(chan kmsg.Response, 1)
	if m.id == "" && m.instance == nil && req.Version >= 4 {
		resp := call[*kmsg.JoinGroupResponse](p, req)
		m.id, req.MemberID = resp.MemberID, resp.MemberID
	}
	receive := m.conn.send(req)
	go func() { answered <- receive() }()
	return answered, func() {
		resp := testenv.Receive(p.t, answered).(*kmsg.JoinGroupResponse)
		if p.note(req, resp); resp.ErrorCode == 0 {
			m.id, m.generation, m.leads = resp.MemberID, resp.Generation, resp.LeaderID == resp.MemberID
		} else if resp.ErrorCode == kerr.UnknownMemberID.Code {
			m.id = ""
		}
	}
}

// sync sends the request of a member, and of the leader, for which that member may wait.
func (p *player) sync() {
	var pending []func()
	first := p.IntN(3)
	for i := range p.members {
		m := &p.members[i]
		if m.id == "" || i != first && !m.leads {
			continue
		}
		req := &kmsg.SyncGroupRequest{Version: p.version(kmsg.SyncGroup), Group: p.group(), MemberID: m.id, InstanceID: m.instance, Generation: m.generation, ProtocolType: new("consumer"), Protocol: new("range")}
		if !m.leads {
			req.MemberID, req.InstanceID, req.Generation = p.claim(m)
		}
		for _, other := range p.members {
			if assignment := []byte{byte(p.Uint32())}; m.leads && other.id != "" {
				req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: other.id, MemberAssignment: assignment})
			}
		}
		receive := m.conn.send(req)
		pending = append(pending, func() { p.note(req, receive()) })
	}
	for _, finish := range pending {
		finish()
	}
}

func (p *player) heartbeat() {
	req := &kmsg.HeartbeatRequest{Version: p.version(kmsg.Heartbeat), Group: p.group()}
	req.MemberID, req.InstanceID, req.Generation = p.claim(&p.members[p.IntN(3)])
	p.call(req)
}

// leave removes a member. kfake elects a random leader, so only one member may outlive a leader.
func (p *player) leave() {
	first := p.IntN(3)
	led := p.members[first].leads
	if p.leaveAs(&p.members[first]); led {
		p.leaveAs(&p.members[(first+1)%3])
		p.joinAs((first + 2) % 3)
	}
}

func (p *player) leaveAs(m *member) {
	p.call(&kmsg.LeaveGroupRequest{
		Version: p.version(kmsg.LeaveGroup), Group: p.group(), MemberID: m.id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: m.id, InstanceID: m.instance}},
	})
	m.id, m.leads = "", false
}

func (p *player) commit() {
	topic, id, _ := p.partition()
	req := &kmsg.OffsetCommitRequest{Version: p.version(kmsg.OffsetCommit, 1, 99), Group: p.group(), RetentionTimeMillis: -1}
	req.MemberID, req.InstanceID, req.Generation = p.claim(&p.members[p.IntN(3)])
	part := kmsg.OffsetCommitRequestTopicPartition{Partition: pick[int32](p, 0, 0, 0, 3), Offset: p.Int64N(100), Timestamp: -1, LeaderEpoch: pick[int32](p, -1, 0), Metadata: pick(p, nil, new("note"))}
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, TopicID: id, Partitions: []kmsg.OffsetCommitRequestTopicPartition{part}}}
	p.call(req)
}

func (p *player) fetchOffsets() {
	topic, id, index := p.partition()
	req := &kmsg.OffsetFetchRequest{Version: p.version(kmsg.OffsetFetch, 2, 99), Group: p.group(), RequireStable: p.IntN(2) == 0}
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: p.group(), MemberEpoch: -1}}
	if !p.twist(3, "all") {
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{index}}}
		req.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, TopicID: id, Partitions: []int32{index}}}
	}
	p.call(req)
}

func (p *player) describeGroup() {
	p.call(&kmsg.DescribeGroupsRequest{Version: p.version(kmsg.DescribeGroups), Groups: []string{p.group()}})
}

func (p *player) listGroups() {
	req := &kmsg.ListGroupsRequest{Version: p.version(kmsg.ListGroups), StatesFilter: pick(p, nil, []string{"Stable"}, []string{"Empty"})}
	resp := p.conn.call(req).(*kmsg.ListGroupsResponse)
	resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return g.Group != p.group() })
	p.note(req, resp)
}

// deleteGroup asks about the deleted group, and creates it again. The brokers do not agree on the
// refused requests that create a group.
func (p *player) deleteGroup() {
	p.abortAll()
	if p.IntN(2) == 0 {
		for i := range p.members {
			p.leaveAs(&p.members[i])
		}
	}
	p.call(&kmsg.DeleteGroupsRequest{Version: p.version(kmsg.DeleteGroups), Groups: []string{p.group()}})
	pick(p, p.describeGroup, p.heartbeat, p.fetchOffsets, p.listGroups)()
	p.join()
}

// abortAll ends the transactions. Kafka would drop their offsets with a group's, whereas ledgerd commits them with the messages.
func (p *player) abortAll() {
	p.initProducer(&p.producers[2], false)
	p.initProducer(&p.producers[3], false)
}

func (p *player) deleteOffsets() {
	topic, _, index := p.partition()
	p.call(&kmsg.OffsetDeleteRequest{Version: p.version(kmsg.OffsetDelete), Group: p.group(), Topics: []kmsg.OffsetDeleteRequestTopic{{
		Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: index}},
	}}})
}
