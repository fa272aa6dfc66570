package topics

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
)

func member(id string, generation int32) Caller {
	return Caller{Group: "g", Member: id, Generation: generation}
}

func TestRebalance(t *testing.T) {
	w := newWorld(t)
	is := func(want string) { t.Helper(); require.Equal(t, want, w.group("g")) }
	commit := func(who Caller) Op { return &Commit{who, []Offset{{Position: Position{"t", 0}}}} }

	first := joining("g", "", "a", "range", "sticky")
	first.Invites = true
	w.refuses(first, kerr.MemberIDRequired)
	is("Empty 0  []")
	w.refuses(joining("g", "z", ""), kerr.UnknownMemberID)
	w.do(joining("g", "a", "", "range", "sticky"))
	is("CompletingRebalance 1 range [a*]")
	w.refuses(commit(member("a", 1)), kerr.RebalanceInProgress)
	w.do(&Assign{member("a", 1), []Assignment{{"a", []byte("all")}}})
	is("Stable 1 range [a*]")

	w.refuses(joining("g", "", "b", "roundrobin"), kerr.InconsistentGroupProtocol)
	require.EqualValues(t, 2, w.do(joining("g", "", "b", "sticky")).Generation)
	is("PreparingRebalance 1 range [a* b]")
	w.do(commit(member("a", 1))) // before it gives up its partitions
	w.do(joining("g", "a", "", "range", "sticky"))
	w.do(&Assign{Caller: member("b", 2)})
	is("CompletingRebalance 2 sticky [a* b]")
	w.do(&Assign{Caller: member("a", 2)})
	w.restart()
	require.EqualValues(t, 2, w.do(joining("g", "b", "", "sticky")).Generation, "a follower has lost the answer")
	is("Stable 2 sticky [a* b]")
	w.refuses(commit(member("a", 1)), kerr.IllegalGeneration)
	w.refuses(commit(member("", -1)), kerr.UnknownMemberID)
	w.refuses(&DeleteGroup{"g"}, kerr.NonEmptyGroup)

	w.do(&Leave{member("a", 0)})
	w.do(joining("g", "b", "", "sticky"))
	is("CompletingRebalance 3 sticky [b*]")
	w.do(&Leave{member("b", 0)})
	is("Empty 4  []")
	_, waits := w.Deadline()
	require.False(t, waits, "a group without members needs no ticks")
}

func TestTimeouts(t *testing.T) {
	w := newWorld(t)
	is := func(want string) { t.Helper(); require.Equal(t, want, w.group("g")) }
	live := func(d time.Duration, ids ...string) {
		for ; d > 0; d -= time.Second {
			op := &renew{Group: "g"}
			for _, id := range ids {
				op.Heard = append(op.Heard, heard{Member: id})
			}
			w.millis += 1000
			w.do(op)
		}
	}
	w.do(joining("g", "", "a"))
	w.do(joining("g", "", "b"))
	live(30*time.Second, "a")
	is("PreparingRebalance 1 range [a* b]") // b waits, and has no session meanwhile
	live(time.Second, "a")
	is("CompletingRebalance 2 range [b*]")

	live(31*time.Second, "b")
	is("Empty 3  []") // the leader has never assigned

	w.do(joining("g", "", "c"))
	w.do(&Assign{Caller: member("c", 4)})
	w.millis += 9000
	w.do(&renew{"g", []heard{{"c", 4000}}})
	w.pass(6 * time.Second)
	is("Stable 4 range [c*]")
	w.pass(2 * time.Second)
	is("Empty 5  []")
	w.pass(10 * time.Minute)
	is("none")
}

func TestStaticMembers(t *testing.T) {
	w := newWorld(t)
	is := func(want string) { t.Helper(); require.Equal(t, want, w.group("g")) }
	static := func(instance, id, newID string) *Join {
		op := joining("g", id, newID)
		op.Invites, op.Member.Instance, op.Member.SessionMillis = true, instance, 100_000
		return op
	}
	w.do(static("A", "", "a1"))
	w.do(static("B", "", "b1"))
	w.do(static("A", "a1", ""))
	w.do(&Assign{member("a1", 2), []Assignment{{"a1", []byte("x")}, {"b1", []byte("y")}}})

	require.Equal(t, Result{Member: "a2", Leader: "a1", Generation: 2}, w.do(static("A", "", "a2")))
	is("Stable 2 range [a2* b1]")
	require.Equal(t, []byte("x"), w.mu.groups["g"].Members[0].Assignment)
	w.refuses(static("A", "a1", ""), kerr.FencedInstanceID)
	w.refuses(&Commit{Caller: Caller{"g", "a1", "A", 2}}, kerr.FencedInstanceID)

	w.do(joining("g", "", "c"))
	w.do(static("B", "b1", ""))
	w.pass(31 * time.Second)
	is("CompletingRebalance 3 range [a2 b1* c]") // the absent one keeps its place
	w.do(&Leave{Caller{Group: "g", Instance: "A"}})
	is("PreparingRebalance 3 range [b1* c]")
}

func TestOffsetRetention(t *testing.T) {
	w := newWorld(t)
	w.params = map[string]string{offsetRetentionParam: "48h"}
	w.do(creation("t", 1))
	op := joining("g", "", "a")
	op.Member.SessionMillis = maxSessionMillis
	w.do(op)
	w.do(&Assign{Caller: member("a", 1)})
	w.do(&Commit{member("a", 1), []Offset{offsetOf("t", 0, 5)}})
	for range 6 * 24 * 3 {
		w.millis += (10 * time.Minute).Milliseconds()
		w.do(&renew{"g", []heard{{Member: "a"}}})
	}
	w.do(&Leave{member("a", 1)})
	w.pass(47 * time.Hour)
	require.Len(t, w.Offsets("g", nil), 1, "the time counts from the last member")
	w.pass(2 * time.Hour)
	w.play()
	require.Equal(t, "none", w.group("g"))
}

// TestRenewals: the log learns of each last heartbeat in time, with few commands.
func TestRenewals(t *testing.T) {
	h, begin := newHeartbeats(), time.Now()
	const session = 45 * time.Second
	logged, commands := map[string]time.Time{}, 0
	for now := begin; now.Sub(begin) < 10*time.Minute; now = now.Add(renewPoll) {
		for i, id := range []string{"a", "b", "c"} {
			if key, since := [2]string{id, id}, now.Sub(begin); since%(3*time.Second) == time.Duration(i)*time.Second && since < 5*time.Minute {
				if h.members[key] == nil {
					h.members[key] = &heartbeat{session: session}
				}
				h.members[key].last = now
			}
			if at, known := logged[id]; known && now.Sub(begin) < 5*time.Minute {
				require.Less(t, now.Sub(at), session/2)
			}
		}
		ops, reported, _ := h.due(now)
		for b, at := range reported {
			b.logged = at
		}
		for _, op := range ops {
			logged[op.(*renew).Group] = now.Add(-time.Duration(op.(*renew).Heard[0].AgoMillis) * time.Millisecond)
		}
		commands += min(len(ops), 1)
	}
	require.Equal(t, 299*time.Second, logged["c"].Sub(begin))
	require.Less(t, commands, 30)
	require.Empty(t, h.members)
}
