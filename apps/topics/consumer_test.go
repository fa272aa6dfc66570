package topics

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// An instantLog applies each command to a world at once.
type instantLog struct {
	apps.Log
	w         *world
	meanwhile func() // happens between a node's decision and its command
}

func (instantLog) Quorum() error                                 { return nil }
func (l instantLog) Sync(context.Context) (consensus.LSN, error) { return l.w.Applied(), nil }
func (l instantLog) Propose(_ context.Context, command []byte) (apps.Outcome, error) {
	l.meanwhile()
	return apps.Outcome{Result: l.w.play(command)[0]}, nil
}

// A groupClient is a client of the group g with the protocol "consumer".
type groupClient struct {
	Subscription
	id    string
	epoch int32
	reads []PartitionID
}

func reading(id string, names ...string) *groupClient {
	return &groupClient{id: id, Subscription: Subscription{SessionMillis: 45_000, RebalanceMillis: 10_000, Names: names}}
}

func (w *world) beat(c *groupClient) error { return w.beatDuring(c, func() {}) }

func (w *world) beatDuring(c *groupClient, meanwhile func()) error {
	h := Heartbeat{Caller{"g", c.id, c.Instance, c.epoch}, func(s *Subscription) { *s = c.Subscription }, append([]PartitionID{}, c.reads...)}
	after, _, err := w.NewRequest(instantLog{w: w, meanwhile: meanwhile}, nil).Heartbeat(w.Context(), h)
	if err == nil {
		c.epoch, c.reads = after.Epoch, after.Assigned()
	}
	return err
}

// settle sends heartbeats until they append nothing, and returns how many partitions each client reads.
func (w *world) settle(clients ...*groupClient) (counts []int) {
	w.Helper()
	for range 8 {
		before := w.Applied()
		counts = nil
		for _, c := range clients {
			require.NoError(w, w.beat(c))
			counts = append(counts, len(c.reads))
		}
		if w.Applied() == before {
			return counts
		}
	}
	w.Fatal("the heartbeats keep appending to the log")
	return nil
}

// TestConsumers: no two clients read a partition while members and topics change and answers get lost
// (invariant 9). In the end, every subscribed partition is read.
func TestConsumers(t *testing.T) {
	for seed := range uint64(testenv.Size(3, 10, 200)) {
		w, rng, names := newWorld(t), rand.New(rand.NewPCG(seed, 0)), []string{"a", "b", "c"}
		clients := []*groupClient{reading("0", "a"), reading("1", "a"), reading("2", "a", "b"), reading("3", names...)}
		clients[3].Instance = "static"
		for step := range 300 {
			c, name := clients[rng.IntN(4)], names[rng.IntN(3)]
			switch topic, _ := w.lookUp(name); rng.IntN(20) {
			case 0, 1:
				w.try(&CreateTopic{Name: name, Nonce: fmt.Sprint(step), Partitions: 3})
			case 2:
				w.try([]Op{&AddPartitions{Topic: topic.ID, Count: topic.Partitions + 2}, &DeleteTopic{topic.ID}}[rng.IntN(2)])
			case 3:
				c.Names, c.Pattern, c.Assignor = names[rng.IntN(4):], []string{"", "a|b"}[rng.IntN(2)], []string{"", RangeAssignor}[rng.IntN(2)]
			case 4:
				if c.epoch = leaveEpoch; c.Instance != "" {
					c.epoch = AwayEpoch
				}
				_ = w.beat(c) // the client may not have joined
				c.id, c.epoch, c.reads = fmt.Sprint("m", step), JoinEpoch, nil
			case 5:
				_ = w.beat(new(*c)) // the answer is lost
			default:
				if err := w.beat(c); err != nil {
					require.ErrorIs(t, err, kerr.FencedMemberEpoch)
					c.epoch, c.reads = JoinEpoch, nil
				}
			}
			read := slices.Concat(clients[0].reads, clients[1].reads, clients[2].reads, clients[3].reads)
			if require.Len(t, setOf(read), len(read), "seed %d", seed); step == 200 {
				w.restart()
			}
		}
		for _, c := range clients {
			c.epoch, c.reads, c.Names, c.Assignor = JoinEpoch, nil, names, UniformAssignor
		}
		counts := w.settle(clients...)
		require.Equal(t, w.resolve(names).size(), counts[0]+counts[1]+counts[2]+counts[3])
		require.LessOrEqual(t, slices.Max(counts)-slices.Min(counts), 1)
		require.Equal(t, Stable, w.mu.groups["g"].Phase())
	}
}

func TestConsumerTimeouts(t *testing.T) {
	w, a, b := newWorld(t), reading("a", "t"), reading("b", "t")
	w.do(creation("t", 2))
	w.settle(a)
	w.do(&Commit{member("a", a.epoch), []Offset{offsetOf("t", 0, 0)}})
	require.Equal(t, []int{0}, w.settle(b))
	require.NoError(t, w.beat(new(*a))) // a keeps both partitions
	w.pass(10 * time.Second)
	require.NoError(t, w.beat(new(*a)))
	require.Equal(t, []progress{{"g", reconciling, 2, Position{"t", 0}, 0, 0}}, w.mu.progress())
	w.restart()
	w.pass(time.Second)
	require.ErrorIs(t, w.beat(a), kerr.UnknownMemberID)
	require.Equal(t, []int{2}, w.settle(b))

	w.pass(40 * time.Second)
	w.do(&renew{"g", []heard{{Member: "b"}}})
	w.pass(45 * time.Second)
	w.refuses(joining("g", "", "classic"), kerr.InconsistentGroupProtocol)
	w.pass(2 * time.Second)
	require.Equal(t, w.mu.groups["g"].Generation, w.mu.groups["g"].TargetEpoch, "an empty group needs no targets")
	w.do(joining("g", "", "classic"))
	require.ErrorIs(t, w.beat(reading("c", "t")), kerr.GroupIDNotFound)
	w.do(&Leave{member("classic", 0)})
	require.Equal(t, []int{2}, w.settle(reading("c", "t")))
	require.Len(t, w.Offsets("g", nil), 1, "the offsets outlive both changes of the protocol")
}

// TestLateAcknowledgement: a report from before an assignment does not release that assignment's partitions.
func TestLateAcknowledgement(t *testing.T) {
	for _, when := range []string{"after a join", "during a join", "with a release"} {
		w, a, b, c := newWorld(t), reading("a", "t"), reading("b", "t"), reading("c")
		w.do(creation("t", 6))
		w.settle(a)
		join, released := func() { w.settle(b) }, 0
		switch when {
		case "after a join":
			join()
		case "during a join":
			c.Names = []string{"other"} // so that a has a step to take
			w.settle(c)
		case "with a release":
			join()
			require.NoError(t, w.beat(a))
			c.Names, released = a.Names, 3
			w.settle(c)
		}
		late := *a
		late.reads = nil
		require.NoError(t, w.beatDuring(&late, join))
		w.settle(b, c)
		require.Len(t, slices.Concat(b.reads, c.reads), released, when)
		require.NoError(t, w.beat(a))
		counts := w.settle(a, b, c)
		require.Equal(t, counts[0], counts[1], when)
	}
}

// TestNewTopicOfAPattern: the first member to see a topic gets only its own part.
func TestNewTopicOfAPattern(t *testing.T) {
	w, a, b := newWorld(t), reading("a"), reading("b")
	a.Pattern, b.Pattern = "t|t.", "t|t."
	w.settle(a, b)
	w.do(creation("t1", 4))
	w.do(creation("t10", 4))
	require.Equal(t, []int{2}, w.settle(a))
	for _, a.Pattern = range []string{"(", "a)|(b", `(?i)[B-\x{1e942}]`, strings.Repeat("a{1000}", 9), strings.Repeat("a", maxPattern+1)} {
		require.ErrorIs(t, w.beat(a), kerr.InvalidRegularExpression)
	}
}

// TestLyingAssignor: invariant 9.
func TestLyingAssignor(t *testing.T) {
	w, a, b, all := newWorld(t), reading("a", "t"), reading("b", "t"), []PartitionID{at("t", 0), at("t", 1)}
	w.do(creation("t", 2))
	w.settle(a, b)
	g := w.mu.groups["g"]
	lie := func(targets ...target) Op {
		return &retarget{"g", g.Generation, g.TargetEpoch, UniformAssignor, targets}
	}
	w.refuses(lie(target{"a", all}), kerr.InvalidRequest)
	w.refuses(lie(target{"a", all}, target{"a", nil}), kerr.InvalidRequest)
	w.refuses(lie(target{"a", []PartitionID{at("t", 2)}}), errGroupChanged)

	w.do(lie(target{"a", all}, target{"b", nil}))
	grab := &reconcile{Group: "g", Member: "a", Revision: g.consumers["a"].revision, Released: b.reads}
	require.Equal(t, a.reads, w.do(grab).consumer.Assigned(), "b has released nothing")
	w.refuses(grab, errGroupChanged)
	w.refuses(&Commit{member("a", a.epoch), []Offset{offsetOf("t", b.reads[0].Index, 0)}}, kerr.StaleMemberEpoch)
	w.do(&Commit{member("a", a.epoch), []Offset{offsetOf("t", a.reads[0].Index, 0)}})

	w.do(lie(target{"a", []PartitionID{at("other", 0)}}))
	require.Equal(t, []int{1, 1}, w.settle(a, b), "an honest node repairs the targets")
}

// consumerOp also checks invariant 9.
func (h hostile) consumerOp(anywhere func() PartitionID) Op {
	name := fmt.Sprint("modern", h.IntN(2))
	g := cmp.Or(h.groups[name], new(Group))
	var held []PartitionID
	for _, c := range g.consumers {
		held = append(held, c.Held()...)
	}
	if len(setOf(held)) != len(held) {
		panic("a partition has two owners")
	}
	c := some(h, g.consumers, cmp.Compare)
	s := Subscription{Instance: apptest.Pick(h.Dice, "", c.Instance, h.name()), SessionMillis: 60_000, RebalanceMillis: int32(h.Number()), Names: several(h, 4096, h.name)}
	partitions := sortedKeys(setOf(several(h, 4096, anywhere)), PartitionID.compare)
	return apptest.Pick[Op](h.Dice,
		&subscribe{name, h.name(), 0, s}, &subscribe{name, apptest.Pick(h.Dice, c.ID, h.name()), c.revision, s},
		&retarget{name, g.Generation, g.TargetEpoch, h.name(), []target{{c.ID, partitions}}},
		&reconcile{name, c.ID, c.revision, h.Rarely(4), partitions, nil},
		apptest.Pick[Op](h.Dice, &Leave{Caller{Group: name, Member: c.ID}}, &renew{name, []heard{{c.ID, int32(h.Number())}}}),
	)
}

// TestLargestModernGroup: the meter pays for every change of a group at its limits.
func TestLargestModernGroup(t *testing.T) {
	testenv.NotShort(t)
	w, first := newWorld(t), reading("first")
	for i := range maxAssigned / maxPartitions {
		first.Names = append(first.Names, fmt.Sprint(i))
		w.do(creation(first.Names[i], maxPartitions))
	}
	for i := range 21 {
		first.Names = append(first.Names, fmt.Sprintf("x%0248d", i))
	}
	require.Equal(t, []int{maxAssigned}, w.settle(first))
	w.restart()
	w.do(creation("more", 1))
	require.ErrorIs(t, w.beat(reading("greedy", "more")), kerr.GroupMaxSizeReached)

	clients, all := []*groupClient{first}, &renew{Group: "g"}
	for i := 1; i < maxMembers; i++ {
		c := reading(fmt.Sprintf("%036d", i), first.Names...)
		w.do(&subscribe{"g", c.id, 0, c.Subscription})
		clients, all.Heard = append(clients, c), append(all.Heard, heard{Member: c.id})
	}
	require.ErrorIs(t, w.beat(reading("last")), kerr.GroupMaxSizeReached)
	require.Equal(t, slices.Repeat([]int{16}, maxMembers), w.settle(clients...))
	first.Assignor = RangeAssignor
	require.Equal(t, slices.Repeat([]int{16}, maxMembers), w.settle(clients...))
	w.do(all)
	for range 4 {
		w.pass(time.Hour)
	}
	require.Zero(t, w.mu.used[groupPool])
}

func TestConsumersUnderOldRules(t *testing.T) {
	w, c := newWorld(t), reading("a", "t")
	w.rules, w.segments[0].Spec.Rules = OldestRules, map[string]uint32{App: OldestRules}
	require.ErrorIs(t, w.beat(c), kerr.UnsupportedVersion)
	require.ErrorIs(t, w.play(command(&subscribe{"g", c.id, 0, c.Subscription}))[0].(error), errMalformed)
}
