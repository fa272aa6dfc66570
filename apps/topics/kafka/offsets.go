package kafka

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// A commit collects the valid offsets of a request, and pointers to their error codes.
type commit struct {
	*request
	refused error // for all offsets
	offsets []topics.Offset
	codes   []*int16
}

func (c *commit) add(ctx context.Context, o topics.Offset, code *int16) {
	t, err := c.Topic(ctx, o.Topic, access.Read)
	if _, err = c.partition(ctx, t, cmp.Or(c.refused, err), o.Partition); err == nil && len(o.Metadata) > topics.MaxMetadata {
		err = kerr.OffsetMetadataTooLarge
	}
	if t.Source == nil {
		o.TopicID = t.ID
	}
	if *code = c.code(err); err == nil {
		c.offsets, c.codes = append(c.offsets, o), append(c.codes, code)
	}
}

// offsetsPerOp keeps an operation within the budget of a command.
const offsetsPerOp = 1024

// fitting returns how many of the first offsets go into one operation, which a limit refuses as a whole.
func (c *commit) fitting(offsets []topics.Offset) (n int) {
	most := offsetsPerOp
	if c.Upgraded() { // the operation can go as a large command
		most *= 16
	}
	for bytes := 0; n < min(len(offsets), most) && bytes < 3<<19; n++ {
		bytes += 40 + len(offsets[n].Topic) + len(offsets[n].Metadata)
	}
	return n
}

// finish stores the offsets with the operations that wrap makes.
func (c *commit) finish(ctx context.Context, who topics.Caller, wrap func(topics.Commit) topics.Op) {
	var all plan
	for next := 0; next < len(c.offsets); {
		from, to := next, next+c.fitting(c.offsets[next:])
		next = to
		all.add(c.refused, wrap(topics.Commit{Caller: who, Offsets: c.offsets[from:to]}), func(result topics.Result) {
			for _, code := range c.codes[from:to] {
				*code = c.code(result.Err)
			}
		})
	}
	c.run(ctx, &all)
}

func (r *request) offsetCommit(ctx context.Context, in *kmsg.OffsetCommitRequest, out *kmsg.OffsetCommitResponse) {
	c := commit{request: r, refused: r.checkGroup(in.Group, access.Read)}
	for _, t := range in.Topics {
		partitions := make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
		out.Topics = append(out.Topics, kmsg.OffsetCommitResponseTopic{Topic: t.Topic, Partitions: partitions})
		for i, p := range t.Partitions {
			partitions[i].Partition = p.Partition
			at := topics.Position{Topic: t.Topic, Partition: p.Partition}
			c.add(ctx, topics.Offset{Position: at, Next: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: text(p.Metadata)}, &partitions[i].ErrorCode)
		}
	}
	who := topics.Caller{Group: in.Group, Member: in.MemberID, Instance: text(in.InstanceID), Generation: in.Generation}
	if c.refused == nil {
		c.refused = r.ViewGroup(ctx, in.Group, func(g *topics.Group) error { return r.admitCommit(g, who) })
	}
	c.finish(ctx, who, func(op topics.Commit) topics.Op { return &op })
}

// admitCommit returns the errors that depend on the request's version, which Apply does not know. As
// in Kafka, the commit of a classic member counts as a heartbeat.
func (r *request) admitCommit(g *topics.Group, who topics.Caller) error {
	switch m, err := g.Current(who); {
	case err == nil:
		r.Hear(who.Group, m)
	case g == nil && who.Generation >= 0 && r.version >= 9:
		return kerr.GroupIDNotFound
	case g.Modern() && r.version < 9 && !errors.Is(g.CheckEpoch(who, nil), kerr.UnknownMemberID):
		return kerr.UnsupportedVersion
	}
	return nil
}

// offsetFetch treats a single-group request as a batched request (KIP-709).
func (r *request) offsetFetch(ctx context.Context, in *kmsg.OffsetFetchRequest, out *kmsg.OffsetFetchResponse) {
	if in.Version < 8 {
		g := kmsg.OffsetFetchRequestGroup{Group: in.Group}
		if in.Topics != nil || in.Version < 2 {
			g.Topics = []kmsg.OffsetFetchRequestGroupTopic{}
		}
		for _, t := range in.Topics {
			g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		in.Groups = append(in.Groups, g)
	}
	unique := once(in.Groups, func(g kmsg.OffsetFetchRequestGroup) string { return g.Group }) // an answer visits all pending offsets of its group
	for i := 0; i < len(in.Groups) && r.sync(ctx) && r.failed == nil; i++ {
		out.Groups = append(out.Groups, r.groupOffsets(ctx, in, in.Groups[i], unique(in.Groups[i])))
	}
	if in.Version >= 8 || r.failed != nil {
		return
	}
	out.ErrorCode = out.Groups[0].ErrorCode
	for _, t := range out.Groups[0].Topics {
		one := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one.Partitions = append(one.Partitions, kmsg.OffsetFetchResponseTopicPartition(p))
		}
		out.Topics = append(out.Topics, one)
	}
}

func (r *request) groupOffsets(ctx context.Context, in *kmsg.OffsetFetchRequest, g kmsg.OffsetFetchRequestGroup, repeated error) kmsg.OffsetFetchResponseGroup {
	denied := cmp.Or(r.Check(topics.GroupResource, g.Group, access.Read), repeated)
	if denied == nil && in.Version >= 9 && (g.MemberID != nil || g.MemberEpoch >= 0) {
		denied = r.ViewGroup(ctx, g.Group, func(stored *topics.Group) error {
			if !stored.Modern() {
				return nil
			}
			return stored.CheckEpoch(topics.Caller{Member: text(g.MemberID), Generation: g.MemberEpoch}, nil)
		})
	}
	out := kmsg.OffsetFetchResponseGroup{Group: g.Group, ErrorCode: r.code(denied)}
	if denied != nil && in.Version >= 2 { // version 1 has only the codes of partitions
		return out
	}
	var positions []topics.Position // nil: all
	if g.Topics != nil {
		positions = []topics.Position{}
	}
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			positions = append(positions, topics.Position{Topic: t.Topic, Partition: p})
		}
	}
	for _, o := range r.Offsets(g.Group, positions) {
		err := cmp.Or(denied, r.Check(topics.TopicResource, o.Topic, access.Read))
		if err != nil && positions == nil || !r.reserve(256+len(o.Metadata)) {
			continue
		} else if err == nil && o.Unstable && in.RequireStable {
			err = kerr.UnstableOffsetCommit
		}
		one := kmsg.OffsetFetchResponseGroupTopicPartition{Partition: o.Partition, Offset: -1, LeaderEpoch: -1, Metadata: new(""), ErrorCode: r.code(err)}
		if err == nil {
			one.Offset, one.LeaderEpoch, *one.Metadata = o.Next, o.LeaderEpoch, o.Metadata
		}
		if len(out.Topics) == 0 || out.Topics[len(out.Topics)-1].Topic != o.Topic {
			out.Topics = append(out.Topics, kmsg.OffsetFetchResponseGroupTopic{Topic: o.Topic})
		}
		last := &out.Topics[len(out.Topics)-1]
		last.Partitions = append(last.Partitions, one)
	}
	return out
}

// offsetDelete refuses the group's subscribed topics (KIP-496).
func (r *request) offsetDelete(ctx context.Context, in *kmsg.OffsetDeleteRequest, out *kmsg.OffsetDeleteResponse) {
	var generation int32
	var subscriptions [][]byte
	wanted := make(map[string]bool) // by the members of a modern group
	err := r.checkGroup(in.Group, access.Admin)
	if err == nil && r.sync(ctx) {
		err = r.ViewGroup(ctx, in.Group, func(g *topics.Group) error {
			if g == nil {
				return kerr.GroupIDNotFound
			} else if len(g.Members) > 0 && g.ProtocolType != "consumer" {
				return kerr.NonEmptyGroup
			}
			for _, m := range g.Members {
				subscriptions = append(subscriptions, m.Protocols[0].Metadata)
			}
			for _, t := range in.Topics {
				wanted[t.Topic] = g.Subscribes(t.Topic)
			}
			generation = g.Generation
			return nil
		})
	}
	if out.ErrorCode = r.code(err); err != nil {
		return
	}
	read := subscribed(subscriptions)
	var positions []topics.Position
	for _, t := range in.Topics {
		topic, unknown := r.Topic(ctx, t.Topic, access.Read)
		answer := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			_, err := r.partition(ctx, topic, unknown, p.Partition)
			if err == nil && (read[t.Topic] || wanted[t.Topic]) {
				err = kerr.GroupSubscribedToTopic
			} else if err == nil {
				positions = append(positions, topics.Position{Topic: t.Topic, Partition: p.Partition})
			}
			answer.Partitions = append(answer.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition, ErrorCode: r.code(err)})
		}
		out.Topics = append(out.Topics, answer)
	}
	var all plan
	for part := range slices.Chunk(positions, offsetsPerOp) {
		all.add(nil, &topics.DeleteOffsets{Group: in.Group, Generation: generation, Positions: part}, func(result topics.Result) {
			out.ErrorCode = cmp.Or(out.ErrorCode, r.code(result.Err))
		})
	}
	r.run(ctx, &all)
}

// subscribed returns the subscribed topics. Every consumer protocol version begins with the version
// number and the topic list.
func subscribed(subscriptions [][]byte) map[string]bool {
	names := make(map[string]bool)
	for _, s := range subscriptions {
		in := kbin.Reader{Src: s}
		in.Int16()
		for n := in.ArrayLen(); n > 0 && in.Ok(); n-- {
			names[in.String()] = true
		}
	}
	return names
}
