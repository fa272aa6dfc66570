package kafka

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/testenv"
)

// TestGroupScripts sends the same random requests of both group protocols to Kafka and to ledgerd. The
// members choose the assignor "range", so that even the partitions and the epochs must be equal. The
// scripts avoid the differences that docs/topics.md lists.
func TestGroupScripts(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	compareGroups(t, 10*time.Minute, testenv.Full[uint64](40, 400), func(p *groupPlayer) {
		for range 2 {
			p.playModern()
			p.playClassic()
		}
	})
}

// TestGroupTimers is TestGroupScripts for members that miss their deadlines. It also compares the settled
// results of patterns and of the assignor "uniform".
func TestGroupTimers(t *testing.T) {
	testenv.Shard(t, "kafka-groups")
	compareGroups(t, shortSession, testenv.Full[uint64](20, 100), func(p *groupPlayer) {
		p.classicTimeout()
		p.modernTimeouts()
	})
}

const shortSession, shortRebalance = 10 * time.Second, 5 * time.Second

// compareGroups plays a script with a number of seeds on both brokers. session is for the protocol "consumer".
func compareGroups(t *testing.T, session time.Duration, count uint64, script func(*groupPlayer)) {
	brokers := [2]*node{
		startApache(t,
			fmt.Sprint("group.consumer.session.timeout.ms=", session.Milliseconds()), "group.consumer.heartbeat.interval.ms=500",
			"group.consumer.min.session.timeout.ms=6000", "group.consumer.max.session.timeout.ms=600000", "group.consumer.min.heartbeat.interval.ms=500",
			"group.consumer.migration.policy=disabled",
			// These make Kafka answer without delays, as ledgerd does.
			"group.initial.rebalance.delay.ms=0", "group.consumer.assignment.interval.ms=0", "group.consumer.assignor.offload.enable=false",
		).nodes[0],
		newDev(t).start(quickHeartbeats, fmt.Sprint("LEDGERD_TOPICS_CONSUMER_SESSION_TIMEOUT=", session)).nodes[0],
	}
	first, versions := testenv.Number(t, "LEDGERD_SEED", uint64(1)), sharedVersions(t, brokers)
	played, scripts := make([][2][]exchange, count), map[string]func(*testing.T){}
	for i := range count {
		for side, name := range []string{"Kafka", "ledgerd"} {
			scripts[fmt.Sprint("seed ", first+i, " on ", name)] = func(t *testing.T) {
				p := newGroupPlayer(newPlayer(t, brokers[side], first+i, versions))
				defer func() { played[i][side] = p.exchanges }()
				script(p)
			}
		}
		if len(scripts) == 40 || i == count-1 {
			together(t, scripts)
			clear(scripts)
		}
	}
	equal := 0
	for i, both := range played {
		t.Run(fmt.Sprint("seed ", first+uint64(i)), func(t *testing.T) {
			var history []string
			for step, want := range both[0][:min(len(both[0]), len(both[1]))] {
				history = append(history, fmt.Sprintf("%s %s\n    %v", want.title, want.request, want.answer))
				if differences := want.compare(both[1][step]); len(differences) > 0 {
					t.Fatalf("Kafka → ledgerd: %s\nafter these answers of Kafka:\n%s\nledgerd: %v", differences[0], strings.Join(history, "\n"), both[1][step].answer)
				}
				equal++
			}
			require.Equal(t, len(both[0]), len(both[1]))
		})
	}
	t.Logf("%d equal answers", equal)
}

// A groupPlayer also has members with the protocol "consumer". The last two are static.
type groupPlayer struct {
	*player
	consumers [4]kmsg.ConsumerGroupHeartbeatRequest // the next full heartbeat of each
	missed    [4]bool                               // the last answer was lost
	sizes     map[string]int32                      // of the topics
	serial    int
}

func newGroupPlayer(base *player) *groupPlayer {
	p := &groupPlayer{player: base, sizes: map[string]int32{}}
	for _, m := range p.members {
		m.conn.call(&kmsg.HeartbeatRequest{}) // ledgerd closes a connection that stays without a first request
	}
	p.resize(p.prefix+"a", 12)
	testenv.Eventually(p.t, "the coordinators have started", func() bool {
		for kind := range int8(2) {
			p.conn.call(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: kind, CoordinatorKey: p.group()})
		}
		one := &p.producers[3]
		resp := p.conn.call(&kmsg.InitProducerIDRequest{TransactionalID: one.transaction, TransactionTimeoutMillis: 600_000}).(*kmsg.InitProducerIDResponse)
		one.id, one.epoch = resp.ProducerID, resp.ProducerEpoch
		state, _ := p.peek()
		return state == "Dead" && resp.ErrorCode == 0
	})
	for i := range p.consumers {
		p.restart(i)
	}
	return p
}

// resize creates, enlarges or deletes a topic. Kafka's coordinator learns of that later than its
// metadata, but before the metadata show the next change.
func (p *groupPlayer) resize(topic string, size int32) {
	change := func(name string, size int32) {
		switch {
		case size == 0:
			p.conn.call(&kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: 60_000, TopicNames: []string{name}})
		case p.sizes[name] == 0:
			p.conn.call(&kmsg.CreateTopicsRequest{Version: 5, TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: size, ReplicationFactor: 1}}})
		default:
			p.conn.call(&kmsg.CreatePartitionsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: size}}})
		}
		testenv.Eventually(p.t, "the metadata of "+name, func() bool {
			shown := p.conn.call(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}).(*kmsg.MetadataResponse).Topics[0]
			p.sizes[name], p.topicIDs[name] = int32(len(shown.Partitions)), shown.TopicID
			return p.sizes[name] == size
		})
	}
	change(topic, size)
	change(p.prefix+"barrier", p.sizes[p.prefix+"barrier"]+1)
	p.flatten("TopicID", reflect.ValueOf(p.topicIDs[topic])) // numbers the ids in the order of their creation
}

// restart replaces a consumer by one that has not joined.
func (p *groupPlayer) restart(i int) {
	p.serial++
	p.consumers[i] = kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: p.group(), MemberID: fmt.Sprint("m", p.serial), RebalanceTimeoutMillis: 600_000, ServerAssignor: new("range"),
		SubscribedTopicNames: []string{p.prefix + "a"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	if i >= 2 {
		p.consumers[i].InstanceID = new(fmt.Sprint("static", i))
	}
}

// obey takes the epoch and the partitions of an answer.
func obey(c *kmsg.ConsumerGroupHeartbeatRequest, resp *kmsg.ConsumerGroupHeartbeatResponse) {
	if c.MemberEpoch = resp.MemberEpoch; resp.Assignment != nil {
		c.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range resp.Assignment.Topics {
			c.Topics = append(c.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
}

func (p *groupPlayer) playModern() {
	p.send(0, p.consumers[0])
	for range 120 {
		pick(p.player, p.beat, p.beat, p.beat, p.beat, p.beat, p.beat, p.beat, p.beat, p.describe, p.describe, p.useOffsets, p.useOffsets, p.useOffsets,
			func() { p.stop(p.IntN(4), pick[int32](p.player, -1, -2)) },
			pick(p.player, p.badBeat, p.badBeat, p.changeTopic, p.remove),
			pick(p.player, p.listGroups, p.describeGroup, p.deleteOffsets, p.heartbeat, p.intrude),
		)()
	}
	p.evict()
}

func (p *groupPlayer) playClassic() {
	p.join()
	for range 40 {
		pick(p.player, p.join, p.join, p.sync, p.sync, p.heartbeat, p.commit, p.fetchOffsets, p.describeGroup, p.leave,
			pick(p.player, p.badJoin, p.listGroups, p.deleteOffsets, p.describe, p.intrude))()
	}
	p.evict()
}

// evict empties the group, and may delete it.
func (p *groupPlayer) evict() {
	_, ids := p.peek()
	for _, id := range append(ids, p.consumerIDs()...) {
		p.call(&kmsg.LeaveGroupRequest{Version: p.version(kmsg.LeaveGroup), Group: p.group(), MemberID: id, Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}}})
	}
	for i := range p.members {
		p.members[i].id, p.members[i].leads = "", false
	}
	if p.IntN(3) == 0 {
		p.call(&kmsg.DeleteGroupsRequest{Version: p.version(kmsg.DeleteGroups), Groups: []string{p.group()}})
	}
	pick(p.player, p.describe, p.listGroups, p.useOffsets, p.remove, func() { p.stop(0, -1) })()
	for i := range p.consumers {
		p.restart(i)
	}
}

// intrude tries to join a group with the other protocol, and to delete it, if it has members.
func (p *groupPlayer) intrude() {
	if _, ids := p.peek(); len(ids) > 0 {
		p.call(&p.consumers[0])
	} else if len(p.consumerIDs()) > 0 {
		p.call(p.joinRequest(2))
	} else {
		return
	}
	p.call(&kmsg.DeleteGroupsRequest{Version: p.version(kmsg.DeleteGroups), Groups: []string{p.group()}})
}

func (p *groupPlayer) beat() {
	i := p.IntN(4)
	c := &p.consumers[i]
	if p.twist(8, "other topics") {
		c.SubscribedTopicNames = []string{p.prefix + "b", p.topic()}[p.IntN(3):]
	}
	if c.MemberEpoch == 0 && len(c.SubscribedTopicNames) == 0 { // Kafka may set partitions aside for such a member
		c.SubscribedTopicNames = []string{p.prefix + "b"}
	}
	req := *c
	switch req.Version = p.version(kmsg.ConsumerGroupHeartbeat); {
	case c.MemberEpoch == 0:
		req.RackID = pick(p.player, nil, new("rack"))
	case p.missed[i]: // a full heartbeat follows
	case p.twist(10, "answer lost"):
		p.lose(i, call[*kmsg.ConsumerGroupHeartbeatResponse](p.player, &req))
		return
	case p.twist(3, "only partitions"):
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames, req.ServerAssignor = -1, nil, nil
	case p.twist(3, "no partitions"):
		req.Topics, req.InstanceID = nil, nil
	case p.twist(12, "other epoch"):
		req.MemberEpoch = max(req.MemberEpoch+pick[int32](p.player, -2, -1, 1), 1)
	}
	p.send(i, req)
}

// lose keeps an answer from a consumer, unless the answer adds partitions within an epoch. The next heartbeat would
// then look like a late acknowledgement, which only Kafka takes for a release.
func (p *groupPlayer) lose(i int, resp *kmsg.ConsumerGroupHeartbeatResponse) {
	size := func(c kmsg.ConsumerGroupHeartbeatRequest) (n int) {
		for _, t := range c.Topics {
			n += len(t.Partitions)
		}
		return n
	}
	before, after := p.consumers[i], p.consumers[i]
	obey(&after, resp)
	if p.missed[i] = after.MemberEpoch != before.MemberEpoch || size(after) < size(before); !p.missed[i] {
		p.consumers[i] = after
	}
}

// send sends a heartbeat of a consumer, which joins again after an error.
func (p *groupPlayer) send(i int, req kmsg.ConsumerGroupHeartbeatRequest) {
	if req.MemberEpoch == 0 && req.InstanceID != nil && slices.Contains(p.consumerIDs(), req.MemberID) {
		p.stop(i, -2) // only ledgerd lets a static member repeat its join
		return
	}
	resp := call[*kmsg.ConsumerGroupHeartbeatResponse](p.player, &req)
	if resp.ErrorCode != 0 {
		resp = &kmsg.ConsumerGroupHeartbeatResponse{Assignment: new(kmsg.ConsumerGroupHeartbeatResponseAssignment)}
	}
	obey(&p.consumers[i], resp)
	p.missed[i] = false
}

func (p *groupPlayer) badBeat() {
	req := p.consumers[p.IntN(4)]
	switch {
	case p.twist(8, "no group"):
		req.Group = ""
	case p.twist(7, "no member"):
		req.MemberID = ""
	case p.twist(6, "bad epoch"):
		req.MemberEpoch = -3
	case p.twist(5, "bad assignor"):
		req.ServerAssignor = new("sticky")
	case p.twist(4, "incomplete join"):
		req.MemberEpoch, req.Topics = 0, nil
	case p.twist(3, "bad pattern"):
		req.MemberID, req.InstanceID, req.MemberEpoch, req.Topics, req.SubscribedTopicRegex = "stranger", nil, 0, req.Topics[:0], new("(")
	case req.InstanceID != nil && slices.Contains(p.consumerIDs(), req.MemberID) && p.twist(2, "taken instance"):
		req.MemberID, req.MemberEpoch, req.Topics = "stranger", 0, req.Topics[:0]
	case p.twist(1, "unknown member"):
		req.MemberID, req.MemberEpoch = "stranger", pick[int32](p.player, -1, 1)
	}
	p.call(&req)
}

// stop lets a consumer leave for good (-1), or for a restart (-2).
func (p *groupPlayer) stop(i int, epoch int32) {
	req := p.consumers[i]
	if req.MemberEpoch = epoch; call[*kmsg.ConsumerGroupHeartbeatResponse](p.player, &req).ErrorCode != kerr.InvalidRequest.Code {
		p.restart(i)
	}
}

// remove is an administrator's removal of a static member.
func (p *groupPlayer) remove() {
	who := kmsg.LeaveGroupRequestMember{MemberID: pick(p.player, "", "", "stranger"), InstanceID: p.consumers[2+p.IntN(2)].InstanceID}
	p.call(&kmsg.LeaveGroupRequest{Version: p.version(kmsg.LeaveGroup, 3, 99), Group: p.group(), Members: []kmsg.LeaveGroupRequestMember{who}})
}

// changeTopic needs a complete epoch, because ledgerd begins no other one while the targets are due anyway.
func (p *groupPlayer) changeTopic() {
	if g, name := p.described(), p.prefix+"b"; g.Epoch == g.AssignmentEpoch {
		p.resize(name, pick(p.player, p.sizes[name]+1, p.sizes[name]+3, 0))
	}
}

func (p *groupPlayer) describe() {
	req := &kmsg.ConsumerGroupDescribeRequest{Version: p.version(kmsg.ConsumerGroupDescribe), Groups: []string{pick(p.player, p.group(), p.group(), p.group(), p.group(), "", "none")}}
	resp := p.conn.call(req).(*kmsg.ConsumerGroupDescribeResponse)
	for _, m := range resp.Groups[0].Members {
		slices.Sort(m.SubscribedTopics)
	}
	p.note(req, resp)
}

// describeGroup leaves out the former assignments, which only Kafka shows during a rebalance.
func (p *groupPlayer) describeGroup() {
	req := &kmsg.DescribeGroupsRequest{Version: p.version(kmsg.DescribeGroups), Groups: []string{p.group()}}
	resp := p.conn.call(req).(*kmsg.DescribeGroupsResponse)
	for g, i := resp.Groups[0], 0; g.State != "Stable" && i < len(g.Members); i++ {
		g.Members[i].MemberAssignment = nil
	}
	p.note(req, resp)
}

// described is peek for the protocol "consumer".
func (p *groupPlayer) described() kmsg.ConsumerGroupDescribeResponseGroup {
	return p.conn.call(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{p.group()}}).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
}

func (p *groupPlayer) consumerIDs() (ids []string) {
	for _, m := range p.described().Members {
		ids = append(ids, m.MemberID)
	}
	return slices.Sorted(slices.Values(ids))
}

// useOffsets commits or fetches an offset with an epoch near that of a consumer.
func (p *groupPlayer) useOffsets() {
	c, topic, index, offset := p.consumers[p.IntN(4)], p.topic(), p.Int32N(8), p.Int64N(100)
	if c.MemberEpoch += pick[int32](p.player, 0, 0, 0, -1, -1, -3, 1); p.twist(10, "no member") {
		c.MemberID, c.InstanceID, c.MemberEpoch = "", nil, -1
	}
	switch one := &p.producers[3]; p.IntN(5) {
	case 0:
		req := &kmsg.TxnOffsetCommitRequest{
			Version: 5, TransactionalID: *one.transaction, ProducerID: one.id, ProducerEpoch: one.epoch, Group: c.Group, MemberID: c.MemberID, InstanceID: c.InstanceID, Generation: c.MemberEpoch,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: p.prefix + "a", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: 8 + index%4, Offset: offset}}}},
		}
		p.call(req) // the transaction stays open, with partitions that no other request uses
	case 1, 2:
		p.call(&kmsg.OffsetCommitRequest{
			Version: pick[int16](p.player, 8, 9, 9, 9), Group: c.Group, MemberID: c.MemberID, InstanceID: c.InstanceID, Generation: c.MemberEpoch,
			Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: index, Offset: offset}}}},
		})
	default:
		p.call(&kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{{Group: c.Group, MemberID: &c.MemberID, MemberEpoch: c.MemberEpoch}}})
	}
}

// observe notes something that is not the answer to one request.
func (p *groupPlayer) observe(title string, values ...any) {
	p.exchanges = append(p.exchanges, exchange{title: title, answer: map[string]string{"Result": fmt.Sprintln(values...)}})
}

// classicTimeout lets one of two classic members miss a deadline.
func (p *groupPlayer) classicTimeout() {
	order, fault := p.Perm(3), pick(p.player, "silence", "only commits", "no join", "no assignment")
	late, other, timeout := &p.members[order[0]], &p.members[order[1]], shortRebalance
	switch fault {
	case "silence":
		late.session, timeout = shortSession, shortSession
	case "only commits": // keeps the other member alive
		late.session, other.session, timeout = 3*shortSession/2, shortSession, 3*shortSession/2
	default:
		late.rebalance, other.rebalance = timeout, timeout
	}
	began, leader := time.Now(), p.IntN(2)
	if fault == "no assignment" {
		leader = 0
	}
	p.joinAs(order[leader])
	p.joinAs(order[1-leader])
	for _, i := range []int{order[leader], order[1-leader]} {
		if m := &p.members[i]; fault != "no assignment" || m == other {
			p.call(&kmsg.SyncGroupRequest{Version: 3, Group: p.group(), MemberID: m.id, Generation: m.generation})
		}
	}
	if fault == "no join" {
		other.revision++
		_, finish := p.beginJoin(order[1])
		finish()
	} else {
		p.repeat(func() bool {
			p.conn.call(&kmsg.OffsetCommitRequest{Version: 8, Group: p.group(), MemberID: other.id, Generation: other.generation,
				Topics: []kmsg.OffsetCommitRequestTopic{{Topic: p.prefix + "a", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}}})
			_, ids := p.peek()
			return !slices.Contains(ids, late.id)
		})
	}
	require.GreaterOrEqual(p.t, time.Since(began), timeout, fault)
	for _, m := range []*member{late, other} {
		p.twists = []string{fault}
		p.call(&kmsg.HeartbeatRequest{Group: p.group(), MemberID: m.id, Generation: m.generation})
	}
	p.describeGroup()
	p.evict()
}

// repeat calls done at the pace of heartbeats.
func (p *groupPlayer) repeat(done func() bool) {
	tick := time.Tick(250 * time.Millisecond)
	testenv.Eventually(p.t, "the group has settled", func() bool { <-tick; return done() })
}

// modernTimeouts lets consumers join, and one miss a deadline. It notes the balance and the moves.
func (p *groupPlayer) modernTimeouts() {
	owners, patterns := map[int32]int{}, p.IntN(2) == 0
	for i := range p.consumers {
		c := &p.consumers[i]
		if c.ServerAssignor = pick(p.player, nil, new("uniform")); patterns {
			c.SubscribedTopicNames, c.SubscribedTopicRegex = nil, new(p.prefix+"[ab]")
		}
	}
	settle := func(title string, alive []int, meanwhile func()) {
		p.repeat(func() bool {
			for _, i := range alive {
				resp := p.conn.call(&p.consumers[i]).(*kmsg.ConsumerGroupHeartbeatResponse)
				require.NoError(p.t, kerr.ErrorForCode(resp.ErrorCode), title)
				obey(&p.consumers[i], resp)
			}
			meanwhile()
			g := p.described()
			return g.State == "Stable" && len(g.Members) == len(alive) && !slices.ContainsFunc(alive, func(i int) bool { return len(p.consumers[i].Topics) == 0 })
		})
		kept, counts := make([]int, 4), make([]int, 4)
		for _, i := range alive {
			for _, index := range p.consumers[i].Topics[0].Partitions {
				if counts[i]++; owners[index] == i+1 {
					kept[i]++
				}
				owners[index] = i + 1
			}
		}
		if title == "no release" { // the partitions have moved twice, and may have returned
			kept = nil
		}
		p.observe(title, p.consumerIDs(), p.described().AssignorName, counts, kept)
	}
	order, size := p.Perm(4), 2+p.IntN(2)
	began := time.Now()
	for n := range size {
		settle("join", order[:n+1], func() {})
	}
	late, timeout := p.consumers[order[0]], shortSession
	switch {
	case p.IntN(3) == 0:
		late.RebalanceTimeoutMillis, timeout = int32(shortRebalance.Milliseconds()), shortRebalance
		settle("no release", order[1:size+1], func() { p.conn.call(&late) })
	case late.InstanceID != nil && p.IntN(3) > 0:
		p.stop(order[0], -2)
		fallthrough
	default:
		settle("silence", order[1:size], func() {})
	}
	require.GreaterOrEqual(p.t, time.Since(began), timeout)
	p.call(&late)
}
