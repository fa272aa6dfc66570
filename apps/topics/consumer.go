package topics

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
)

// This file has Apply's part of the group protocol "consumer" (KIP-848), and coordinator.go has the
// node's part. A heartbeat leads to as many of these operations as it needs, and usually to none:
//
//	subscribe   a member joins, or wants other topics        raises Group.Generation
//	retarget    a node proposes the target of each member    Group.TargetEpoch catches up
//	reconcile   a member moves one step towards its target   Consumer.Epoch catches up
//
// Apply knows no assignor and no regular expression. It gives a partition to a member only after
// the former owner has released the partition or has been removed (invariant 9).

// Limits of a group with the protocol "consumer". They let one command change all targets.
const (
	maxAssigned          = 16_384 // partitions, and names of topics
	maxSubscriptionBytes = 6 << 20
	assignedBytes        = 64 // of memory, for a partition in a list
)

// The epochs in a heartbeat that have a meaning of their own.
const (
	JoinEpoch  = 0
	leaveEpoch = -1
	AwayEpoch  = -2 // a static member stops, and keeps its partitions for the rest of its session
)

var (
	errGroupChanged = Refuse(kerr.CoordinatorLoadInProgress, "the group has changed since this node has read it")
	errClassicGroup = Refuse(kerr.GroupIDNotFound, "the group uses group.protocol=classic, and can change its protocol only while it has no members")
	errModernGroup  = Refuse(kerr.InconsistentGroupProtocol, "the group uses group.protocol=consumer, and can change its protocol only while it has no members")
	errGroupSize    = Refuse(kerr.GroupMaxSizeReached, "a group has at most %d members, %d topics or partitions, and %d MiB of subscriptions",
		maxMembers, maxAssigned, maxSubscriptionBytes>>20)
)

// A Subscription is what a member and its node have said about the member.
type Subscription struct {
	Instance, Rack, ClientID, Host string
	SessionMillis, RebalanceMillis int32
	Assignor                       string   // "": any
	Names                          []string // of topics, ascending
	Pattern                        string   // in the syntax of RE2
	Matched                        []string // the topics of Pattern that the client may read, ascending
	Rights                         [16]byte // with a Pattern: equal for clients with equal rights
}

func (s *Subscription) topics() []string { return slices.Concat(s.Names, s.Matched) }

func (s *Subscription) sameTopics(other *Subscription) bool {
	return s.Pattern == other.Pattern && slices.Equal(s.Names, other.Names) && slices.Equal(s.Matched, other.Matched)
}

// A Consumer is a member of a group with the protocol "consumer". Its slices are never changed in
// place, so readers may keep a copy.
type Consumer struct {
	ID string
	Subscription
	Target []PartitionID // ascending
	Epoch  int32

	previous int32     // the epoch of a client that has missed the last answer
	held     []holding // ascending
	revision int64     // the LSN of the last subscribe or reconcile, so that a delayed one has no effect
}

// A holding is a partition that a member owns.
type holding struct {
	PartitionID
	Since    int32 // the epoch in which the member got the partition (KIP-1251)
	Revoking bool  // the member must release the partition
}

// Assigned returns the partitions that the member may read, ascending.
func (c *Consumer) Assigned() (all []PartitionID) {
	for _, h := range c.held {
		if !h.Revoking {
			all = append(all, h.PartitionID)
		}
	}
	return all
}

// Held returns Assigned, and the partitions that the member has yet to release.
func (c *Consumer) Held() (all []PartitionID) {
	for _, h := range c.held {
		all = append(all, h.PartitionID)
	}
	return all
}

func (c *Consumer) holding(id PartitionID) *holding {
	if i, found := slices.BinarySearchFunc(c.held, id, holding.compare); found {
		return &c.held[i]
	}
	return nil
}

func (c *Consumer) revoking() bool {
	return slices.ContainsFunc(c.held, func(h holding) bool { return h.Revoking })
}

func (c *Consumer) subscriptionBytes() int {
	size := memberBytes + len(c.ID) + len(c.Instance) + len(c.Rack) + len(c.ClientID) + len(c.Host) + len(c.Assignor) + len(c.Pattern)
	for _, name := range c.topics() {
		size += 16 + len(name)
	}
	return size
}

func (c *Consumer) bytes() int {
	return c.subscriptionBytes() + assignedBytes*(len(c.Target)+len(c.held))
}

// A consumer is the row of a Consumer.
type consumer struct {
	row
	group string
	Consumer
	deadline, revokeBy int64 // on the apps.Clock; revokeBy is never unless the member is revoking
}

func (c *consumer) fields(in *codec) {
	in.walk(&c.group, &c.ID, &c.Subscription, &c.Epoch, &c.previous, &c.revision, &c.deadline, &c.revokeBy)
	in.items = 0 // the subscription and the partitions may each have maxItems
	in.walk(&c.Target, &c.held)
}

func (c *consumer) key() string          { return consumerKey + c.group + "\x00" + c.ID }
func (c *consumer) weigh() (pool, int64) { return groupPool, 2 * int64(c.bytes()) } // with the roster
func (c *consumer) due() (line, int64)   { return timeouts, min(c.deadline, c.revokeBy) }
func (c *consumer) hear(at int64)        { c.deadline = max(c.deadline, at+int64(c.SessionMillis)+grace) }
func (c *consumer) pay(m *machine) error { return m.meter.Charge(rowSteps, c.bytes()) }

// growConsumers finds room for a change of Consumer.bytes, which count for weigh and for the pair.
func (m *machine) growConsumers(bytes int) error { return m.roomToGrow(groupPool, 3*int64(bytes)) }

func (c *consumer) link(s *state) bool {
	g := s.groups[c.group]
	if g != nil {
		g.enter(c)
	}
	return g != nil
}

// expire removes the member, which frees its partitions.
func (c *consumer) expire(m *machine) error {
	if err := m.meter.Charge(2*rowSteps, c.bytes()); err != nil {
		return err
	}
	g := m.groups[c.group]
	m.remove(c)
	g.exit(c)
	if g.Generation++; len(g.consumers) == 0 {
		g.State, g.TargetEpoch, g.Protocol, g.emptied, g.roster = Empty, g.Generation, "", m.unix, roster{}
	}
	m.touch(g)
	return nil
}

// A tally counts keys, and has no zeros.
type tally[K comparable] map[K]int

func (t *tally[K]) add(key K, n int) {
	if *t == nil {
		*t = make(tally[K])
	}
	if (*t)[key] += n; (*t)[key] == 0 {
		delete(*t, key)
	}
}

// A roster indexes the consumers of a group, so that a heartbeat need not visit them all. It is not stored.
type roster struct {
	consumers, instances map[string]*consumer // by Consumer.ID, and by Subscription.Instance
	subscribed, votes    tally[string]        // the members that want a topic, and an assignor
	targeted             tally[TopicID]       // the partitions in all targets
	owned                tally[PartitionID]   // Invariant: no count is above 1.
	subscriptionBytes    int
}

func (r *roster) enter(c *consumer) {
	if r.consumers == nil {
		r.consumers, r.instances = make(map[string]*consumer), make(map[string]*consumer)
	}
	if r.consumers[c.ID] = c; c.Instance != "" {
		r.instances[c.Instance] = c
	}
	r.count(c, 1)
}

func (r *roster) exit(c *consumer) {
	delete(r.consumers, c.ID)
	delete(r.instances, c.Instance)
	r.count(c, -1)
}

func (r *roster) count(c *consumer, n int) {
	for _, name := range c.topics() {
		r.subscribed.add(name, n)
	}
	r.votes.add(c.Assignor, n)
	r.subscriptionBytes += n * c.subscriptionBytes()
	r.countPartitions(c, n)
}

func (r *roster) countPartitions(c *consumer, n int) {
	for _, id := range c.Target {
		r.targeted.add(id.Topic, n)
	}
	for _, h := range c.held {
		r.owned.add(h.PartitionID, n)
	}
}

// move changes the partitions of a member.
func (r *roster) move(m *machine, c *consumer, next Consumer) {
	r.countPartitions(c, -1)
	c.Consumer = next
	r.countPartitions(c, 1)
	m.touch(c)
}

// Modern reports whether the group has the protocol "consumer". g may be nil.
func (g *Group) Modern() bool { return g != nil && g.TargetEpoch != 0 }

// Subscribes reports whether a Consumer of the group wants a topic.
func (g *Group) Subscribes(topic string) bool { return g.subscribed[topic] > 0 }

// Consumers returns the members of a Modern group, by ascending id.
func (g *Group) Consumers() (all []Consumer) {
	for _, id := range sortedKeys(g.consumers, cmp.Compare) {
		all = append(all, g.consumers[id].Consumer)
	}
	return all
}

// Phase returns the state of the group as clients see it.
func (g *Group) Phase() GroupState {
	for _, c := range g.consumers {
		if g.Generation != g.TargetEpoch {
			return assigning
		} else if !g.settled(c) {
			return reconciling
		}
	}
	return g.State
}

func (g *Group) settled(c *consumer) bool {
	return c.Epoch == g.TargetEpoch && c.revokeBy == never && len(c.held) == len(c.Target)
}

// consumer is Find for a Modern group. For a static member, Instance alone is enough.
func (g *Group) consumer(who Caller) (*consumer, error) {
	c := g.consumers[who.Member]
	if who.Instance != "" {
		c = g.instances[who.Instance]
	}
	switch {
	case c == nil:
		return nil, kerr.UnknownMemberID
	case who.Member != "" && who.Member != c.ID:
		return nil, kerr.FencedInstanceID
	}
	return c, nil
}

// CheckEpoch returns kerr.UnknownMemberID or kerr.StaleMemberEpoch, unless the caller is a Consumer
// with its current epoch. To commit offsets, any epoch since it got their partitions is enough (KIP-1251).
func (g *Group) CheckEpoch(who Caller, offsets []Offset) error {
	c := g.consumers[who.Member]
	lost := func(o Offset) bool {
		if o.TopicID == (TopicID{}) {
			o.TopicID = sourceID(o.Topic)
		}
		h := c.holding(PartitionID{o.TopicID, o.Partition})
		return h == nil || h.Since > who.Generation
	}
	switch {
	case c == nil:
		return kerr.UnknownMemberID
	case who.Generation > c.Epoch, who.Generation < c.Epoch && (len(offsets) == 0 || slices.ContainsFunc(offsets, lost)):
		return kerr.StaleMemberEpoch
	}
	return nil
}

// seat returns the member that a joining client continues or replaces, or a blank one.
func (g *Group) seat(id, instance string) (*consumer, error) {
	same, static := g.consumers[id], g.instances[instance]
	switch {
	case len(g.Members) > 0:
		return nil, errClassicGroup
	case static == nil || static == same:
		return cmp.Or(same, &consumer{revokeBy: never}), nil
	case static.Epoch != AwayEpoch:
		return nil, Refuse(kerr.UnreleasedInstanceID, "the member %s has this group.instance.id, and has not left", static.ID)
	case same != nil:
		return nil, Refuse(kerr.InvalidRequest, "the id of the new member is taken")
	}
	return static, nil
}

// subscribe adds or updates a Consumer. An empty group gets the protocol "consumer".
type subscribe struct {
	Group, Member string
	Revision      int64 // of the Group.seat
	Subscription  Subscription
}

func (op *subscribe) apply(m *machine, r *Result) error {
	g := cmp.Or(m.groups[op.Group], &Group{Name: op.Group, emptied: m.unix})
	old, err := g.seat(op.Member, op.Subscription.Instance)
	if err := cmp.Or(checkGroupName(op.Group), err); err != nil {
		return err
	}
	c := &consumer{group: op.Group, Consumer: old.Consumer, revokeBy: old.revokeBy}
	c.ID, c.Subscription, c.revision = op.Member, op.Subscription, m.changed
	if err := op.prepare(m, g, old, c); err != nil {
		return err
	}

	if m.groups[op.Group] == nil {
		m.add(g)
	}
	if !g.Modern() {
		g.Generation, g.TargetEpoch, g.ProtocolType, g.invited = 1, 1, "consumer", nil
	}
	if g.State = Stable; !c.sameTopics(&old.Subscription) {
		g.Generation++
	}
	if m.touch(g); old.ID != "" { // the new row may have another key, and another client
		m.remove(old)
		g.exit(old)
	}
	if c.hear(m.now); c.Epoch == AwayEpoch {
		c.Epoch, c.previous = JoinEpoch, JoinEpoch
	}
	m.add(c)
	r.consumer = new(c.Consumer)
	return nil
}

// prepare checks and pays for the replacement of old by c.
func (op *subscribe) prepare(m *machine, g *Group, old, c *consumer) error {
	names, growth, members := c.topics(), c.subscriptionBytes(), len(g.consumers)+1
	if old.ID != "" {
		growth, members = growth-old.subscriptionBytes(), members-1
	}
	switch err := m.meter.Charge(3*rowSteps, old.bytes()+c.bytes()); {
	case err != nil:
		return err
	case old.revision != op.Revision:
		return errGroupChanged
	case c.SessionMillis < minSessionMillis || c.SessionMillis > maxSessionMillis:
		return kerr.InvalidSessionTimeout
	case c.ID == "" || !printable(c.ID, c.Instance, c.Rack, c.ClientID, c.Host, c.Assignor) || !printable(names...) || len(c.Pattern) > maxPattern:
		return Refuse(kerr.InvalidRequest, "the names of a member have at most %d bytes of UTF-8", maxName)
	case members > maxMembers, g.subscriptionBytes+growth > maxSubscriptionBytes,
		len(g.subscribed)+len(slices.DeleteFunc(names, g.Subscribes)) > maxAssigned:
		return errGroupSize
	}
	if old.ID == "" {
		growth += len(c.key())
	} else if old.client != m.client { // the whole row moves into this client's share
		growth = len(c.key()) + c.bytes()
	}
	if m.groups[op.Group] == nil {
		if err := m.room(groupPool, int64(2*rowBytes+2*len(op.Group))); err != nil {
			return err
		}
	}
	return m.growConsumers(growth)
}

// retarget changes the targets of some members, and completes the group's epoch. If that epoch is
// complete already, a topic or the assignor has changed, and the next epoch begins.
type retarget struct {
	Group              string
	Epoch, TargetEpoch int32 // of the group, as the node has read it
	Assignor           string
	Targets            []target
}

type target struct {
	Member     string
	Partitions []PartitionID
}

func (op *retarget) apply(m *machine, _ *Result) error {
	g := m.groups[op.Group]
	if !g.Modern() || g.State == Empty || g.Generation != op.Epoch || g.TargetEpoch != op.TargetEpoch {
		return errGroupChanged
	}
	if err := op.prepare(m, g); err != nil {
		return err
	}
	for _, t := range op.Targets {
		c := g.consumers[t.Member]
		next := c.Consumer
		next.Target = t.Partitions
		g.move(m, c, next)
	}
	if g.Generation == g.TargetEpoch {
		g.Generation++
	}
	g.TargetEpoch, g.Protocol = g.Generation, op.Assignor
	m.touch(g)
	return nil
}

// prepare checks that no partition will be in two targets, and charges the meter.
func (op *retarget) prepare(m *machine, g *Group) error {
	invalid := Refuse(kerr.InvalidRequest, "the assignment is out of order, or has a member or a partition twice")
	if err := m.meter.Charge(rowSteps+len(g.consumers), 0); err != nil || len(op.Assignor) > 64 {
		return cmp.Or(err, invalid)
	}
	missing := func(id PartitionID) bool { return id.Index != 0 && m.partition(id) == nil } // Apply does not know the Sources
	next, growth := make(map[string][]PartitionID), 0
	for _, t := range op.Targets {
		c := g.consumers[t.Member]
		if _, twice := next[t.Member]; twice || !slices.IsSortedFunc(t.Partitions, PartitionID.compare) {
			return invalid
		} else if c == nil || slices.ContainsFunc(t.Partitions, missing) {
			return errGroupChanged
		} else if err := c.pay(m); err != nil {
			return err
		}
		next[c.ID], growth = t.Partitions, growth+len(t.Partitions)-len(c.Target)
	}
	var all []PartitionID
	for id, c := range g.consumers { // the order has no effect
		partitions, changed := next[id]
		if !changed {
			partitions = c.Target
		}
		all = append(all, partitions...)
	}
	if err := m.meter.Charge(len(all)/2, 0); err != nil || len(all) > maxAssigned {
		return cmp.Or(err, errGroupSize)
	}
	if len(setOf(all)) < len(all) {
		return invalid
	}
	return m.growConsumers(assignedBytes * growth)
}

func setOf[K comparable](keys []K) map[K]bool {
	set := make(map[K]bool, len(keys))
	for _, key := range keys {
		set[key] = true
	}
	return set
}

// reconcile moves a Consumer towards its target. The member first releases what it must not keep.
// Only then it gets the target's epoch, and the target's partitions that have no owner.
type reconcile struct {
	Group, Member string
	Revision      int64
	Away          bool          // the member takes AwayEpoch instead
	Released      []PartitionID // the member's partitions that its client does not report
	Unwanted      []TopicID     // of the member's partitions and target; not in its subscription
}

func (op *reconcile) apply(m *machine, r *Result) error {
	g := cmp.Or(m.groups[op.Group], new(Group))
	c := g.consumers[op.Member]
	if c == nil || c.revision != op.Revision {
		return errGroupChanged
	}
	if err := cmp.Or(c.pay(m), m.meter.Charge(len(c.Target)+len(c.held), 0)); err != nil {
		return err
	}
	next := op.step(g, c.Consumer)
	if err := m.growConsumers(assignedBytes * (len(next.held) - len(c.held))); err != nil {
		return err
	}
	next.revision = m.changed
	if g.move(m, c, next); c.revoking() {
		c.revokeBy = m.now + int64(c.RebalanceMillis) + apps.MaxStep.Milliseconds()
	} else {
		c.revokeBy = never
	}
	c.hear(m.now)
	r.consumer = &next
	return nil
}

// step returns the member after the operation.
func (op *reconcile) step(g *Group, c Consumer) Consumer {
	released, unwanted, target := setOf(op.Released), setOf(op.Unwanted), setOf(c.Target)
	next := c
	next.previous, next.held = c.Epoch, slices.Clone(c.held)
	// release drops the revoked partitions, if the client has released them all.
	release := func() bool {
		done := op.Away || !slices.ContainsFunc(next.held, func(h holding) bool { return h.Revoking && !released[h.PartitionID] })
		if done {
			next.held = slices.Clone(slices.DeleteFunc(next.held, func(h holding) bool { return h.Revoking })) // frees the rest
		}
		return done
	}
	ready := release()
	if op.Away {
		for i := range next.held {
			next.held[i].Since = JoinEpoch
		}
		next.Epoch = AwayEpoch
		return next
	}
	for i, h := range next.held {
		next.held[i].Revoking = h.Revoking || unwanted[h.Topic] || ready && !target[h.PartitionID]
	}
	if !release() {
		return next
	}
	var held []holding
	for _, id := range c.Target {
		if h := next.holding(id); h != nil {
			held = append(held, *h)
		} else if !unwanted[id.Topic] && (g.owned[id] == 0 || c.holding(id) != nil) {
			held = append(held, holding{PartitionID: id, Since: g.TargetEpoch})
		}
	}
	next.Epoch, next.held = g.TargetEpoch, held
	return next
}
