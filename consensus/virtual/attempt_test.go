package virtual

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testKey returns the same key for the same number. Key 0 is the administrator's.
func testKey(n int) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%032d", n)) }

func public(n int) ed25519.PublicKey { return testKey(n).Public().(ed25519.PublicKey) }

// request asks for an epoch whose members have the ids and keys 1 to n.
func request(epoch consensus.Epoch, n int) consensus.Request {
	q := consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: epoch, Spec: consensus.Spec{Engine: "test", Admins: []ed25519.PublicKey{public(0)}, Threshold: 1}}
	for id := 1; id <= n; id++ {
		q.Spec.Members = append(q.Spec.Members, consensus.Member{ID: uint64(id), NodeKey: public(id)})
	}
	return q
}

// TestAttemptUnknown: an attempt fails at once if it needs a member that is unknown to this node.
// If there is a quorum without that member, the attempt succeeds.
func TestAttemptUnknown(t *testing.T) {
	seg := request(1, 1).Segment()
	now := time.Unix(1000, 0)
	attempt := func(members int) (*Attempt, consensus.Request) {
		q := request(2, members)
		a, err := NewAttempt(AttemptOptions{}, []consensus.Segment{seg}, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
		require.NoError(t, err)
		return a, q
	}
	step := func(a *Attempt, p ...PrepareAnswer) AttemptActions {
		return a.Step(AttemptInputs{Now: now, Segments: []consensus.Segment{seg}, Prepared: p})
	}
	ready := func(q consensus.Request, id uint64) PrepareAnswer {
		return PrepareAnswer{Member: id, Ready: consensus.SignReady(testKey(int(id)), q.Hash(), 5, consensus.Digest{1}, consensus.Digest{2}, consensus.Everyone())}
	}
	unknown := PrepareAnswer{Member: 2, Err: errors.Join(errors.New("prepare"), consensus.ErrUnknownNode)}

	a, q := attempt(2)
	require.Len(t, step(a).Prepare, 2)
	step(a, ready(q, 1))
	require.Equal(t, Preparing, a.Progress().Stage)
	step(a, unknown)
	require.Equal(t, Abandoned, a.Progress().Stage, "two of two are needed")
	require.ErrorIs(t, a.Progress().Err, consensus.ErrUnknownNode)
	require.ErrorContains(t, a.Progress().Err, "member 2: ")

	a, q = attempt(3)
	step(a)
	step(a, ready(q, 1), ready(q, 3), PrepareAnswer{Member: 2, Err: consensus.ErrUnfit})
	require.ErrorIs(t, a.Progress().Err, consensus.ErrUnfit, "a quorum must not hide a member that cannot run an application")

	a, q = attempt(3)
	step(a)
	step(a, ready(q, 1), ready(q, 3), PrepareAnswer{Member: 2, Err: fmt.Errorf(`%w: this program has no application "notary"`, consensus.ErrInvalid)})
	require.ErrorContains(t, a.Progress().Err, "member 2 lacks an application; replace its binary", "a quorum must not hide a member with an older program")

	a, _ = attempt(2)
	step(a)
	step(a, PrepareAnswer{Member: 2, Err: errors.New("connection refused")})
	require.Equal(t, Preparing, a.Progress().Stage, "that may pass")

	a, q = attempt(3)
	step(a)
	step(a, unknown)
	require.Equal(t, Preparing, a.Progress().Stage)
	act := step(a, ready(q, 1), ready(q, 3))
	require.Equal(t, Sealing, a.Progress().Stage)
	require.NotNil(t, act.Append)
}

// TestAttemptUnreachable: an attempt needs a quorum of members that all reach each other. It asks
// again while there is none, and finally names the missing connections and their addresses.
func TestAttemptUnreachable(t *testing.T) {
	seg, now := request(1, 1).Segment(), time.Unix(1000, 0)
	for name, tt := range map[string]struct {
		members int
		faults  consensus.FaultModel
		apart   [][2]int // places of members that do not reach each other; the second need not know
		sealed  int      // how many attestations are in the Seal; 0: there is none
	}{
		"all":                              {4, consensus.ByzantineFaults, nil, 4},
		"one line is cut":                  {4, consensus.ByzantineFaults, [][2]int{{0, 1}}, 3},
		"one is alone":                     {4, consensus.ByzantineFaults, [][2]int{{0, 1}, {0, 2}, {0, 3}}, 3},
		"each reaches a quorum, none does": {4, consensus.ByzantineFaults, [][2]int{{0, 1}, {2, 3}}, 0},
		"a ring of five":                   {5, consensus.CrashFaults, [][2]int{{0, 1}, {1, 2}, {2, 3}, {3, 4}, {4, 0}}, 0},
		"the busiest has to stay":          {7, consensus.CrashFaults, [][2]int{{0, 1}, {0, 2}, {0, 3}, {1, 4}, {2, 5}, {3, 6}}, 4},
	} {
		q := request(2, tt.members)
		q.Spec.Faults = tt.faults
		opts := AttemptOptions{Address: func(m consensus.Member) string { return fmt.Sprintf("house %d", m.ID) }}
		a, err := NewAttempt(opts, []consensus.Segment{seg}, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
		require.NoError(t, err)
		var answers []PrepareAnswer
		for i := range tt.members {
			r := consensus.Everyone()
			for _, pair := range tt.apart {
				if pair[0] == i {
					r[0] &^= 1 << pair[1]
				}
			}
			answers = append(answers, PrepareAnswer{Member: uint64(i) + 1, Ready: consensus.SignReady(testKey(i+1), q.Hash(), 5, consensus.Digest{1}, consensus.Digest{2}, r)})
		}
		require.Len(t, a.Step(AttemptInputs{Now: now, Segments: []consensus.Segment{seg}}).Prepare, tt.members, name)
		act := a.Step(AttemptInputs{Now: now, Segments: []consensus.Segment{seg}, Prepared: answers})
		if tt.sealed > 0 {
			require.NotNil(t, act.Append, name)
			require.NoError(t, consensus.SegmentEnd{Seal: consensus.Entry{LSN: 50, Epoch: 1, Record: *act.Append}}.Verify(seg), name)
			s, err := consensus.DecodeSeal(act.Append.Payload)
			require.NoError(t, err)
			require.Len(t, s.Ready, tt.sealed, name)
			continue
		}
		require.Nil(t, act.Append, name)
		act = a.Step(AttemptInputs{Now: now.Add(time.Second), Segments: []consensus.Segment{seg}})
		require.NotEmpty(t, act.Prepare, "%s: it asks again", name)
		a.Step(AttemptInputs{Now: now.Add(time.Minute), Segments: []consensus.Segment{seg}})
		require.Equal(t, Abandoned, a.Progress().Stage, name)
		require.ErrorIs(t, a.Progress().Err, consensus.ErrUnreachable, name)
		require.ErrorContains(t, a.Progress().Err, "member 1 at house 1 and member 2 at house 2", name)
	}
}

// TestAttemptGivesUp: an attempt does not wait for members that had time to connect when all the
// others were dialling them too.
func TestAttemptGivesUp(t *testing.T) {
	seg, now := request(1, 1).Segment(), time.Unix(1000, 0)
	q := request(2, 2)
	a, err := NewAttempt(AttemptOptions{}, []consensus.Segment{seg}, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
	require.NoError(t, err)
	step := func(after time.Duration, members ...uint64) AttemptActions {
		in := AttemptInputs{Now: now.Add(after), Segments: []consensus.Segment{seg}}
		for _, id := range members {
			in.Prepared = append(in.Prepared, PrepareAnswer{Member: id, Err: fmt.Errorf("no way: %w", consensus.ErrUnreachable)})
		}
		return a.Step(in)
	}
	require.Len(t, step(0).Prepare, 2)
	step(5*time.Second, 1)
	require.Len(t, step(6*time.Second).Prepare, 1, "the other one may just have begun")
	step(7*time.Second, 2)
	require.Len(t, step(11*time.Second, 1).Prepare, 1, "the second one again")
	require.Equal(t, Preparing, a.Progress().Stage)
	require.Len(t, step(12*time.Second).Prepare, 1, "the first one, too")
	step(17*time.Second, 1)
	require.Equal(t, Abandoned, a.Progress().Stage)
	require.ErrorIs(t, a.Progress().Err, consensus.ErrUnreachable)
}

// TestAttemptWithFlexibleQuorums: an attempt seals only with nodes that can elect and write, and
// completes only when enough members hold the earlier entries.
func TestAttemptWithFlexibleQuorums(t *testing.T) {
	seg, now := request(1, 1).Segment(), time.Unix(1000, 0)
	for name, tt := range map[string]struct {
		members, servers int
		quorums          consensus.Quorums
		zones            string
		absent           []int    // places
		apart            [][2]int // places
		sealed           int      // attestations in the Seal; 0: there is none
	}{
		"a majority cannot elect":      {5, 0, consensus.Quorums{Copies: 2}, "", []int{3, 4}, nil, 0},
		"four of five":                 {5, 0, consensus.Quorums{Copies: 2}, "", []int{3}, nil, 4},
		"without the server":           {2, 1, consensus.Quorums{Copies: 2}, "", []int{2}, nil, 2},
		"without a member":             {2, 1, consensus.Quorums{Copies: 2}, "", []int{1}, nil, 0},
		"the member reaches three":     {1, 4, consensus.Quorums{Copies: 2, ServersOnly: true}, "", nil, [][2]int{{0, 1}}, 4},
		"the servers alone are larger": {1, 5, consensus.Quorums{Copies: 3, ServersOnly: true}, "", nil, [][2]int{{0, 1}, {0, 2}}, 4},
		"the member reaches too few":   {1, 4, consensus.Quorums{Copies: 2, ServersOnly: true}, "", nil, [][2]int{{0, 1}, {0, 2}}, 0},
		"the smaller set spans zones":  {5, 0, consensus.Quorums{Copies: 2, Zones: 2}, "aaabc", nil, [][2]int{{0, 3}, {1, 3}, {2, 3}, {0, 4}, {1, 4}, {2, 4}}, 2},
	} {
		q := request(2, tt.members+tt.servers)
		for i, zone := range tt.zones {
			q.Spec.Members[i].Zone = string(zone)
		}
		q.Spec.Members, q.Spec.Servers, q.Spec.Quorums = q.Spec.Members[:tt.members], q.Spec.Members[tt.members:], tt.quorums
		a, err := NewAttempt(AttemptOptions{}, []consensus.Segment{seg}, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
		require.NoError(t, err, name)
		in := AttemptInputs{Now: now, Segments: []consensus.Segment{seg}}
		require.Len(t, a.Step(in).Prepare, tt.members+tt.servers, name)
		for place, m := range q.Spec.Nodes() {
			var r consensus.Ready
			for other := range q.Spec.Nodes() {
				if other == place || q.Spec.Linked(place, other) && !slices.Contains(tt.apart, [2]int{place, other}) {
					r.Reach.Add(other)
				}
			}
			if !q.Spec.IsServer(place) {
				r.Digest = consensus.Digest{1}
			}
			answer := PrepareAnswer{Member: m.ID, Ready: consensus.SignReady(testKey(place+1), q.Hash(), 5, r.Digest, r.StateHash, r.Reach)}
			if slices.Contains(tt.absent, place) {
				answer = PrepareAnswer{Member: m.ID, Err: errors.New("connection refused")}
			}
			in.Prepared = append(in.Prepared, answer)
		}
		record := a.Step(in).Append
		if tt.sealed == 0 {
			require.Nil(t, record, name)
			a.Step(AttemptInputs{Now: now.Add(time.Minute), Segments: in.Segments})
			require.ErrorContains(t, a.Progress().Err, "epoch 2 needs "+q.Spec.NeedsToBegin(), name)
			continue
		}
		require.NotNil(t, record, name)
		end := consensus.SegmentEnd{Seal: consensus.Entry{LSN: 50, Epoch: 1, Record: *record}}
		require.NoError(t, end.Verify(seg), name)
		s, err := consensus.DecodeSeal(record.Payload)
		require.NoError(t, err)
		require.Len(t, s.Ready, tt.sealed, name)

		in = AttemptInputs{Now: now, Segments: []consensus.Segment{seg, *end.Next(seg)}, Started: true}
		require.Equal(t, q.Spec.Members, a.Step(in).Ask, "%s: only members hold entries", name)
		holders := q.Spec.Members[max(0, tt.members-tt.quorums.Copies):]
		for _, m := range holders {
			require.Equal(t, Completing, a.Progress().Stage, name)
			in.Statuses = []StatusAnswer{{Member: m.ID, Epoch: 2}}
			a.Step(in)
		}
		require.Equal(t, Complete, a.Progress().Stage, name)
	}
}

// TestAttemptAwaitsNewMembers: a quorum does not seal without a new member, which could never vote.
func TestAttemptAwaitsNewMembers(t *testing.T) {
	segments, q, now := []consensus.Segment{request(1, 2).Segment()}, request(2, 3), time.Unix(1000, 0)
	ready := func(id int, head byte) PrepareAnswer {
		return PrepareAnswer{Member: uint64(id), Ready: consensus.SignReady(testKey(id), q.Hash(), 5, consensus.Digest{1}, consensus.Digest{head}, consensus.Everyone())}
	}
	refused := PrepareAnswer{Member: 3, Err: errors.New("connection refused")}
	after := func(d time.Duration, answer PrepareAnswer) Progress {
		a, err := NewAttempt(AttemptOptions{AwaitNew: true}, segments, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
		require.NoError(t, err)
		a.Step(AttemptInputs{Now: now, Segments: segments, Prepared: []PrepareAnswer{ready(1, 0), ready(2, 0), refused}})
		a.Step(AttemptInputs{Now: now.Add(d), Segments: segments, Prepared: []PrepareAnswer{answer}})
		return a.Progress()
	}
	require.Equal(t, Preparing, after(10*time.Second, refused).Stage)
	require.Equal(t, Sealing, after(10*time.Second, ready(3, 0)).Stage)
	require.ErrorContains(t, after(time.Second, ready(3, 1)).Err, "member 3 has another history")
	require.Regexp(t, "(?s)member 3 would not vote.*member 3: connection refused", after(time.Minute, refused).Err.Error())
}

// TestAttemptAwaitsAll: a quorum does not outvote a silent member whose application might refuse the segment.
func TestAttemptAwaitsAll(t *testing.T) {
	segments, q, now := []consensus.Segment{request(1, 3).Segment()}, request(2, 3), time.Unix(1000, 0)
	after := func(d time.Duration, reason string) Progress {
		a, err := NewAttempt(AttemptOptions{AwaitAll: func(consensus.Segment) string { return reason }}, segments, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
		require.NoError(t, err)
		in := AttemptInputs{Now: now, Segments: segments}
		for id := 1; id <= 2; id++ {
			in.Prepared = append(in.Prepared, PrepareAnswer{Member: uint64(id), Ready: consensus.SignReady(testKey(id), q.Hash(), 5, consensus.Digest{1}, consensus.Digest{2}, consensus.Everyone())})
		}
		a.Step(in)
		a.Step(AttemptInputs{Now: now.Add(d), Segments: segments})
		return a.Progress()
	}
	require.Equal(t, Sealing, after(10*time.Second, "").Stage)
	require.Equal(t, Preparing, after(10*time.Second, "it may object").Stage)
	require.ErrorContains(t, after(time.Minute, "it may object").Err, "member 3 must answer, because it may object")
}

// TestAttemptSupersededWithRefusal: the refusal of the Seal and the winner's segment come in one step.
func TestAttemptSupersededWithRefusal(t *testing.T) {
	segments, q, now := []consensus.Segment{request(1, 1).Segment()}, request(2, 1), time.Unix(1000, 0)
	a, err := NewAttempt(AttemptOptions{}, segments, q, []consensus.Signature{q.Sign(testKey(0))}, 5, now)
	require.NoError(t, err)
	a.Step(AttemptInputs{Now: now, Segments: segments})
	ready := consensus.SignReady(testKey(1), q.Hash(), 5, consensus.Digest{1}, consensus.Digest{2}, consensus.Everyone())
	a.Step(AttemptInputs{Now: now, Segments: segments, Prepared: []PrepareAnswer{{Member: 1, Ready: ready}}})
	require.Equal(t, Sealing, a.Progress().Stage)
	a.Step(AttemptInputs{Now: now, Segments: append(segments, request(2, 3).Segment()), Appended: &AppendAnswer{Err: consensus.ErrInvalid}})
	require.ErrorIs(t, a.Progress().Err, ErrSuperseded)
}
