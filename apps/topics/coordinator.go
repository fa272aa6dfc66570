package topics

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
)

// The assignors of the protocol "consumer".
const UniformAssignor, RangeAssignor = "uniform", "range"

// Assignor returns the assignor that most members of a Modern group want.
func (g *Group) Assignor() string {
	if g.votes[RangeAssignor] > g.votes[UniformAssignor] {
		return RangeAssignor
	}
	return UniformAssignor
}

// A Heartbeat is the one request of the protocol "consumer". Generation is the member's epoch.
type Heartbeat struct {
	Caller
	Update func(*Subscription) // sets the fields that the request has
	Owned  []PartitionID       // the partitions that the client reads; nil: not reported
}

// Heartbeat returns the member after a heartbeat, and whether its assignment has changed. The caller
// checks the rights to the group and to the named topics.
func (r *Request) Heartbeat(ctx context.Context, h Heartbeat) (_ Consumer, reassigned bool, err error) {
	if !r.Upgraded() {
		return Consumer{}, false, Refuse(kerr.UnsupportedVersion, "group.protocol=consumer needs `ledgerd log reconfigure --upgrade`")
	}
	if err := r.Sync(ctx); err != nil { // an old assignment could have partitions of another member
		return Consumer{}, false, err
	}
	var before Consumer
	if r.look(h.Group, func(g *Group) { before, err = h.identify(g) }); err != nil {
		return Consumer{}, false, err
	}
	switch gone := (Consumer{ID: h.Member, Epoch: h.Generation}); h.Generation {
	case leaveEpoch:
		return gone, false, r.Do(ctx, &Leave{h.Caller})[0].Err
	case AwayEpoch:
		return gone, false, r.Do(ctx, &reconcile{Group: h.Group, Member: h.Member, Revision: before.revision, Away: true})[0].Err
	}
	c, err := r.subscribe(ctx, h, before)
	if err != nil {
		return Consumer{}, false, err
	}
	r.heartbeats.hear(h.Group, c.ID, c.SessionMillis)
	wanted := r.resolve(c.topics()).partitions()
	if err = r.retarget(ctx, h.Group, len(c.unwanted(wanted, nil)) > 0); err == nil {
		c, err = r.reconcile(ctx, h, c.revision, wanted, !c.sameTopics(&before.Subscription))
	}
	return c, !slices.Equal(before.Assigned(), c.Assigned()), err
}

// look calls f with a group under the lock of the state. An unknown group has no name.
func (s *Store) look(group string, f func(*Group)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	f(cmp.Or(s.mu.groups[group], new(Group)))
}

// identify returns the sender's member, which is blank if the sender is new.
func (h *Heartbeat) identify(g *Group) (Consumer, error) {
	c, err := g.consumer(h.Caller)
	switch {
	case h.Generation == JoinEpoch:
		c, err = g.seat(h.Member, h.Instance)
	case g.Name == "":
		err = kerr.GroupIDNotFound
	case !g.Modern():
		err = errClassicGroup
	case err != nil, h.Generation < 0, h.Generation == c.Epoch:
	case h.Generation > c.Epoch || h.Generation != c.previous || h.Owned == nil,
		slices.ContainsFunc(h.Owned, func(id PartitionID) bool { return c.holding(id) == nil || c.holding(id).Revoking }):
		err = Refuse(kerr.FencedMemberEpoch, "the member has the epoch %d; it must give up its partitions and join again", c.Epoch)
	}
	if err != nil {
		return Consumer{}, err
	}
	return c.Consumer, nil
}

// subscribe brings a member's subscription up to date, and returns the member.
func (r *Request) subscribe(ctx context.Context, h Heartbeat, c Consumer) (Consumer, error) {
	s := c.Subscription
	if h.Update(&s); len(s.Names) > maxAssigned {
		return c, errGroupSize
	}
	if err := r.match(ctx, &s); err != nil || c.ID == h.Member && c.Epoch != AwayEpoch && bytes.Equal(encode(nil, &s), encode(nil, &c.Subscription)) {
		return c, err
	}
	var known, added []string
	r.look(h.Group, func(g *Group) {
		known, added = slices.Collect(maps.Keys(g.subscribed)), slices.DeleteFunc(s.topics(), g.Subscribes)
	})
	if len(added) > maxAssigned || len(added) > 0 && r.resolve(append(known, added...)).size() > maxAssigned {
		return c, errGroupSize // now, because a refused assignment would stop the other members too
	}
	return r.doForConsumer(ctx, &subscribe{h.Group, h.Member, c.revision, s})
}

func (r *Request) doForConsumer(ctx context.Context, op Op) (Consumer, error) {
	result := r.Do(ctx, op)[0]
	return *cmp.Or(result.consumer, new(Consumer)), result.Err
}

// Limits of a pattern.
const (
	maxPattern = 8192            // bytes, also with all repetitions written out
	matchTime  = 5 * time.Second // for the names of all topics
)

// match sets Matched and Rights.
func (r *Request) match(ctx context.Context, s *Subscription) error {
	if s.Matched, s.Rights = nil, [16]byte{}; s.Pattern == "" {
		return nil
	}
	names, err := Matching(ctx, s.Pattern, r.topicNames())
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := r.Topic(ctx, name, access.Read); !errors.Is(err, kerr.TopicAuthorizationFailed) {
			s.Matched = append(s.Matched, name)
		}
	}
	slices.Sort(s.Matched)
	s.Rights = newTopicID("rights " + r.Client.Rights().String())
	return nil
}

// Matching returns the names that a client's pattern in the syntax of RE2 matches as a whole, as in Kafka. Errors:
// kerr.InvalidRegularExpression, also for a pattern that is too large, and a timeout after matchTime.
func Matching(ctx context.Context, text string, names []string) (found []string, err error) {
	pattern, err := compilePattern(text)
	ctx, cancel := context.WithTimeout(ctx, matchTime)
	defer cancel()
	for i := 0; i < len(names) && err == nil; i++ {
		if err = ctx.Err(); pattern.FindString(names[i]) == names[i] {
			found = append(found, names[i])
		}
	}
	return found, err
}

// The parser folds the case of a range rune by rune, which takes milliseconds for each range beyond ASCII.
var foldsCase, beyondASCII = regexp.MustCompile(`\(\?[a-zA-Z]*i`), regexp.MustCompile(`[[:^ascii:]]|\\[xpP]`)

func compilePattern(text string) (*regexp.Regexp, error) {
	tooLarge := Refuse(kerr.InvalidRegularExpression, "a pattern has at most %d bytes, with all repetitions written out", maxPattern)
	if len(text) > maxPattern {
		return nil, tooLarge
	} else if foldsCase.MatchString(text) && beyondASCII.MatchString(text) {
		return nil, Refuse(kerr.InvalidRegularExpression, "a pattern that ignores the case must keep to ASCII")
	} else if tree, err := syntax.Parse(text, syntax.Perl); err == nil && expandedSize(tree) > maxPattern {
		return nil, tooLarge
	}
	pattern, err := regexp.Compile(text)
	if err != nil {
		return nil, Refuse(kerr.InvalidRegularExpression, "%.200v", err)
	}
	pattern.Longest()
	return pattern, nil
}

func expandedSize(tree *syntax.Regexp) (size int) {
	if tree.Op == syntax.OpLiteral {
		return len(tree.Rune)
	}
	for _, sub := range tree.Sub {
		size += expandedSize(sub)
	}
	return 1 + size*max(tree.Min, tree.Max, 1)
}

// A catalogue has topics by name.
type catalogue map[string]*Topic

// resolve returns the named topics that exist. No rights are checked.
func (s *Store) resolve(names []string) catalogue {
	all := make(catalogue)
	for _, name := range names {
		if t, found := s.lookUp(name); found {
			all[name] = &t
		}
	}
	return all
}

func (c catalogue) partitions() (counts tally[TopicID]) {
	for _, t := range c {
		counts.add(t.ID, int(t.Partitions))
	}
	return counts
}

func (c catalogue) size() (partitions int) {
	for _, t := range c {
		partitions += int(t.Partitions)
	}
	return partitions
}

// unwanted returns the topics of the member's target and of some holdings that are not wanted.
func (c *Consumer) unwanted(wanted tally[TopicID], held []holding) []TopicID {
	var all tally[TopicID]
	for _, id := range c.Target {
		all.add(id.Topic, 1)
	}
	for _, h := range held {
		all.add(h.Topic, 1)
	}
	maps.DeleteFunc(all, func(id TopicID, _ int) bool { return wanted[id] > 0 })
	return sortedKeys(all, TopicID.compare)
}

// retarget proposes new targets if the members, their topics or their assignor have changed, or if the
// caller suspects a target. If it loses a race, a later heartbeat tries again.
func (r *Request) retarget(ctx context.Context, group string, suspect bool) error {
	var names []string
	var targeted tally[TopicID]
	op, due := &retarget{Group: group}, false
	r.look(group, func(g *Group) {
		op.Epoch, op.TargetEpoch, op.Assignor = g.Generation, g.TargetEpoch, g.Assignor()
		due = op.Epoch != op.TargetEpoch || op.Assignor != cmp.Or(g.Protocol, UniformAssignor)
		names, targeted = slices.Collect(maps.Keys(g.subscribed)), maps.Clone(g.targeted)
	})
	topics := r.resolve(names)
	if !due && !suspect && maps.Equal(targeted, topics.partitions()) {
		return nil
	} else if topics.size() > maxAssigned {
		return errGroupSize
	}
	if _, busy := r.assigning.LoadOrStore(group, true); busy {
		return nil
	}
	defer r.assigning.Delete(group)
	var members []Consumer
	r.look(group, func(g *Group) { members = g.Consumers() })
	if op.Targets = assign(op.Assignor, members, topics); len(op.Targets) == 0 && !due {
		return nil
	}
	if err := r.Do(ctx, op)[0].Err; !errors.Is(err, errGroupChanged) {
		return err
	}
	return nil
}

// assign runs an assignor, and returns the targets that change. franz-go's sticky balancer has the
// goals of Kafka's "uniform": first an even load, and then the fewest moves.
func assign(assignor string, members []Consumer, topics catalogue) (changed []target) {
	balancer := kgo.StickyBalancer()
	if assignor == RangeAssignor {
		balancer = kgo.RangeBalancer()
	}
	counts, names := make(map[string]int32), make(map[TopicID]string)
	for name, t := range topics {
		counts[name], names[t.ID] = t.Partitions, name
	}
	joined := make([]kmsg.JoinGroupResponseMember, len(members))
	for i, wanted := range interests(members) {
		c, current := &members[i], make(map[string][]int32)
		for _, id := range c.Target {
			if name := names[id.Topic]; id.Index < counts[name] {
				current[name] = append(current[name], id.Index)
			}
		}
		wanted = slices.DeleteFunc(wanted, func(name string) bool { return topics[name] == nil })
		if joined[i].MemberID, joined[i].ProtocolMetadata = c.ID, balancer.JoinGroupMetadata(wanted, current, 1); c.Instance != "" {
			joined[i].InstanceID = &c.Instance
		}
	}
	group, _, _ := balancer.MemberBalancer(joined) // it reads its own metadata
	plan, _ := group.(*kgo.ConsumerBalancer).BalanceOrError(counts)
	for _, c := range members {
		var next []PartitionID
		for name, indexes := range plan.(*kgo.BalancePlan).AsMemberIDMap()[c.ID] {
			for _, index := range indexes {
				next = append(next, PartitionID{topics[name].ID, index})
			}
		}
		if slices.SortFunc(next, PartitionID.compare); !slices.Equal(next, c.Target) {
			changed = append(changed, target{c.ID, next})
		}
	}
	return changed
}

// interests returns the topics of each member. Members with equal patterns and rights share their
// matches, because otherwise the first member to see a new topic would get all its partitions.
func interests(members []Consumer) (all [][]string) {
	const maxShared = 256 // for each member, so that a lying node cannot multiply the work
	shared := make(map[string]map[string]bool)
	class := func(c Consumer) string { return string(c.Rights[:]) + c.Pattern }
	for _, c := range members {
		if shared[class(c)] == nil {
			shared[class(c)] = make(map[string]bool)
		}
		maps.Copy(shared[class(c)], setOf(c.Matched))
	}
	for _, c := range members {
		own := setOf(c.topics())
		if more := shared[class(c)]; c.Pattern != "" && len(more) <= len(c.Matched)+maxShared {
			maps.Copy(own, more)
		}
		all = append(all, sortedKeys(own, cmp.Compare))
	}
	return all
}

// reconcile proposes the member's next step, if it has one, and returns the member.
func (r *Request) reconcile(ctx context.Context, h Heartbeat, revision int64, wanted tally[TopicID], resubscribed bool) (c Consumer, err error) {
	op, owned, due := &reconcile{Group: h.Group, Member: h.Member, Revision: revision}, setOf(h.Owned), false
	r.look(h.Group, func(g *Group) {
		stored := g.consumers[h.Member]
		if stored == nil || stored.revision != revision {
			err = errGroupChanged
			return
		}
		c, op.Unwanted = stored.Consumer, stored.unwanted(wanted, stored.held)
		// A client may acknowledge one assignment while it begins the next. So a partition that it has been given, but
		// does not report, is not free. Kafka gives such a partition away.
		unreported := func(one holding) bool { return h.Owned != nil && !owned[one.PartitionID] }
		inFlight := func(one holding) bool {
			return unreported(one) && !one.Revoking && max(one.Since, 1) <= h.Generation && wanted[one.Topic] > 0
		}
		waits := false // for the client
		for _, one := range c.held {
			if unreported(one) && !inFlight(one) {
				op.Released = append(op.Released, one.PartitionID)
			} else if one.Revoking {
				waits = true
			}
		}
		if waits && !resubscribed || g.settled(stored) && len(op.Unwanted) == 0 {
			return
		}
		next := op.step(g, c)
		// A client does not report the release of what it has never taken on, so the revocation waits for another
		// heartbeat. Only a release cannot wait, because the client reports it once.
		early := func(one holding) bool { return inFlight(one) && next.holding(one.PartitionID).Revoking }
		if c.revoking() || !slices.ContainsFunc(c.held, early) {
			due = next.Epoch != c.Epoch || next.previous != c.previous || !slices.Equal(next.held, c.held)
		}
	})
	if !due {
		return c, err
	}
	return r.doForConsumer(ctx, op)
}
