package consensus

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestAttemptUnknown: an attempt fails at once if it needs a member that is unknown to this node.
// If there is a quorum without that member, the attempt succeeds.
func TestAttemptUnknown(t *testing.T) {
	c := newChain()
	seg := c.segment()
	now := time.Unix(1000, 0)
	key := func(id uint64) ed25519.PrivateKey { return c.keys[id-1] }
	attempt := func(members int) (*Attempt, Request) {
		q := c.request(2)
		q.Spec.Members = nil
		for id := uint64(1); id <= uint64(members); id++ {
			q.Spec.Members = append(q.Spec.Members, Member{ID: id, NodeKey: publicOf(key(id)), PeerAddress: "a:1"})
		}
		a, err := NewAttempt(AttemptOptions{}, []Segment{seg}, q, []Signature{q.Sign(c.keys[0]), q.Sign(c.keys[1])}, 5, now)
		require.NoError(t, err)
		return a, q
	}
	step := func(a *Attempt, p ...PrepareAnswer) AttemptActions {
		return a.Step(AttemptInputs{Now: now, Segments: []Segment{seg}, Prepared: p})
	}
	ready := func(q Request, id uint64) PrepareAnswer {
		return PrepareAnswer{Member: id, Ready: SignReady(key(id), q.Hash(), 5, Digest{1}, Digest{2}, Everyone())}
	}
	unknown := PrepareAnswer{Member: 2, Err: errors.Join(errors.New("prepare"), ErrUnknownNode)}

	a, q := attempt(2)
	require.Len(t, step(a).Prepare, 2)
	step(a, ready(q, 1))
	require.Equal(t, Preparing, a.Progress().Stage)
	step(a, unknown)
	require.Equal(t, Abandoned, a.Progress().Stage, "two of two are needed")
	require.ErrorIs(t, a.Progress().Err, ErrUnknownNode)
	require.ErrorContains(t, a.Progress().Err, "member 2: ")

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
	c := newChain()
	for i := range 6 {
		c.keys = append(c.keys, ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), byte(i+1))))
	}
	seg, now := c.segment(), time.Unix(1000, 0)
	for name, tt := range map[string]struct {
		members int
		faults  FaultModel
		apart   [][2]int // places of members that do not reach each other; the second need not know
		sealed  int      // how many statements are in the Seal; 0: there is none
	}{
		"all":                              {4, ByzantineFaults, nil, 4},
		"one line is cut":                  {4, ByzantineFaults, [][2]int{{0, 1}}, 3},
		"one is alone":                     {4, ByzantineFaults, [][2]int{{0, 1}, {0, 2}, {0, 3}}, 3},
		"each reaches a quorum, none does": {4, ByzantineFaults, [][2]int{{0, 1}, {2, 3}}, 0},
		"a ring of five":                   {5, CrashFaults, [][2]int{{0, 1}, {1, 2}, {2, 3}, {3, 4}, {4, 0}}, 0},
		"the busiest has to stay":          {7, CrashFaults, [][2]int{{0, 1}, {0, 2}, {0, 3}, {1, 4}, {2, 5}, {3, 6}}, 4},
	} {
		q := c.request(2)
		q.Spec.Members, q.Spec.Faults = nil, tt.faults
		for i := range tt.members {
			q.Spec.Members = append(q.Spec.Members, Member{ID: uint64(i) + 1, NodeKey: c.public(3 + i)})
		}
		opts := AttemptOptions{Address: func(m Member) string { return fmt.Sprintf("house %d", m.ID) }}
		a, err := NewAttempt(opts, []Segment{seg}, q, []Signature{q.Sign(c.keys[0]), q.Sign(c.keys[1])}, 5, now)
		require.NoError(t, err)
		var answers []PrepareAnswer
		for i := range tt.members {
			r := Everyone()
			for _, pair := range tt.apart {
				if pair[0] == i {
					r[0] &^= 1 << pair[1]
				}
			}
			answers = append(answers, PrepareAnswer{Member: uint64(i) + 1, Ready: SignReady(c.keys[3+i], q.Hash(), 5, Digest{1}, Digest{2}, r)})
		}
		require.Len(t, a.Step(AttemptInputs{Now: now, Segments: []Segment{seg}}).Prepare, tt.members, name)
		act := a.Step(AttemptInputs{Now: now, Segments: []Segment{seg}, Prepared: answers})
		if tt.sealed > 0 {
			require.NotNil(t, act.Append, name)
			require.NoError(t, validSeal(seg, 50, 0, *act.Append), name)
			s, err := sealOf(*act.Append)
			require.NoError(t, err)
			require.Len(t, s.Ready, tt.sealed, name)
			continue
		}
		require.Nil(t, act.Append, name)
		act = a.Step(AttemptInputs{Now: now.Add(time.Second), Segments: []Segment{seg}})
		require.NotEmpty(t, act.Prepare, "%s: it asks again", name)
		a.Step(AttemptInputs{Now: now.Add(time.Minute), Segments: []Segment{seg}})
		require.Equal(t, Abandoned, a.Progress().Stage, name)
		require.ErrorIs(t, a.Progress().Err, ErrUnreachable, name)
		require.ErrorContains(t, a.Progress().Err, "member 1 at house 1 and member 2 at house 2", name)
	}
}

// TestAttemptGivesUp: an attempt does not wait for members that had time to connect when all the
// others were dialling them too.
func TestAttemptGivesUp(t *testing.T) {
	c := newChain()
	seg, now := c.segment(), time.Unix(1000, 0)
	q := c.request(2)
	q.Spec.Members = []Member{{ID: 1, NodeKey: c.public(2)}, {ID: 2, NodeKey: c.public(3)}}
	a, err := NewAttempt(AttemptOptions{}, []Segment{seg}, q, []Signature{q.Sign(c.keys[0]), q.Sign(c.keys[1])}, 5, now)
	require.NoError(t, err)
	step := func(after time.Duration, members ...uint64) AttemptActions {
		in := AttemptInputs{Now: now.Add(after), Segments: []Segment{seg}}
		for _, id := range members {
			in.Prepared = append(in.Prepared, PrepareAnswer{Member: id, Err: fmt.Errorf("no way: %w", ErrUnreachable)})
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
	require.ErrorIs(t, a.Progress().Err, ErrUnreachable)
}
