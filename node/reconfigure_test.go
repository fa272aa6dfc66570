package node

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/rpc/logapi"
)

// scriptedLog lets a test say how each attempt goes.
type scriptedLog struct {
	calls    chan *scriptedAttempt
	segments []consensus.Segment
	status   consensus.Status
	refused  error // by Check
	silent   bool  // no quorum answers
}

// scriptedAttempt is a call of Reconfigure that the test answers.
type scriptedAttempt struct {
	ctx      context.Context
	request  consensus.Request
	progress func(virtual.Progress)
	result   chan result
}

type result struct {
	last virtual.Progress
	err  error
}

func (l *scriptedLog) Reconfigure(ctx context.Context, q consensus.Request, _ []consensus.Signature, progress func(virtual.Progress)) (virtual.Progress, error) {
	a := &scriptedAttempt{ctx, q, progress, make(chan result)}
	l.calls <- a
	select {
	case r := <-a.result:
		return r.last, r.err
	case <-ctx.Done():
		return virtual.Progress{Stage: virtual.Sealing}, ctx.Err()
	}
}

func (l *scriptedLog) Segments() []consensus.Segment { return l.segments }
func (l *scriptedLog) Status() consensus.Status      { return l.status }
func (l *scriptedLog) Check(consensus.Request) error { return l.refused }

func (l *scriptedLog) Guarantees(s consensus.Spec) consensus.Guarantees { return s.Guarantees() }

func (l *scriptedLog) Tail(ctx context.Context, _ consensus.Consistency) (consensus.LSN, error) {
	if l.silent {
		<-ctx.Done()
	}
	return 1, ctx.Err()
}

// begun is the answer of a BeginReconfiguration.
type begun struct {
	logapi.Reconfiguration
	err error
}

// begin asks, in the background, for an epoch; x tells requests for one epoch apart.
func begin(t *testing.T, r *reconfigurations, epoch consensus.Epoch, x consensus.LSN) (consensus.Request, chan begun) {
	q := consensus.Request{Epoch: epoch, NotAfter: x, Spec: consensus.Spec{Engine: "local"}}
	answer := make(chan begun, 1)
	go func() {
		state, err := r.BeginReconfiguration(t.Context(), q, nil)
		answer <- begun{state, err}
	}()
	return q, answer
}

// TestReconfigurations tests the results of attempts, in the fake time of testing/synctest.
func TestReconfigurations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &scriptedLog{calls: make(chan *scriptedAttempt)}
		r := newReconfigurations(log, nil, nil)
		defer r.Close()
		_, known := r.Reconfiguration(2)
		require.False(t, known)

		// A request that is refused at once returns an error and is forgotten.
		_, answer := begin(t, r, 2, 1)
		call := <-log.calls
		call.result <- result{virtual.Progress{Stage: virtual.Abandoned}, fmt.Errorf("reconfigure: %w", consensus.ErrInvalid)}
		require.ErrorIs(t, (<-answer).err, consensus.ErrInvalid)
		_, known = r.Reconfiguration(2)
		require.False(t, known)

		// After a request is accepted, the same request returns its progress at once.
		_, first := begin(t, r, 2, 2)
		call = <-log.calls
		q, second := begin(t, r, 2, 2)
		synctest.Wait()
		require.Empty(t, first)
		require.Empty(t, second)
		call.progress(virtual.Progress{Stage: virtual.Preparing, Ready: []uint64{1}})
		for _, c := range []chan begun{first, second} {
			got := <-c
			require.NoError(t, got.err)
			require.Equal(t, logapi.Reconfiguration{Request: q, Running: true, Progress: virtual.Progress{Ready: []uint64{1}}}, got.Reconfiguration)
		}
		// Another request is refused until the first one has switched.
		_, answer = begin(t, r, 2, 3)
		require.ErrorIs(t, (<-answer).err, logapi.ErrReconfiguring)
		call.progress(virtual.Progress{Stage: virtual.Completing, Base: 9})
		_, answer = begin(t, r, 3, 4)
		third := <-log.calls
		third.progress(virtual.Progress{})
		require.True(t, (<-answer).Running)
		state, known := r.Reconfiguration(2)
		require.True(t, known)
		require.Equal(t, consensus.LSN(9), state.Progress.Base)

		// A completed request is not started again.
		call.result <- result{virtual.Progress{Stage: virtual.Complete, Base: 9}, nil}
		synctest.Wait()
		_, answer = begin(t, r, 2, 2)
		got := <-answer
		require.NoError(t, got.err)
		require.False(t, got.Running)
		require.Equal(t, virtual.Complete, got.Progress.Stage)

		// A failed request is started again, because the members may be ready now.
		unready := errors.New("1 of the next members is ready, it takes 2")
		third.result <- result{virtual.Progress{Stage: virtual.Abandoned, Err: unready}, fmt.Errorf("epoch 3: %w", unready)}
		synctest.Wait()
		state, _ = r.Reconfiguration(3)
		require.False(t, state.Running)
		require.Equal(t, unready, state.Err)
		_, answer = begin(t, r, 3, 4)
		(<-log.calls).result <- result{virtual.Progress{Stage: virtual.Abandoned}, virtual.ErrSuperseded}
		got = <-answer
		require.NoError(t, got.err, "that it was superseded is how it ended")
		require.ErrorIs(t, got.Err, virtual.ErrSuperseded)

		// No attempt lasts for ever.
		_, answer = begin(t, r, 4, 5)
		(<-log.calls).progress(virtual.Progress{Stage: virtual.Sealing})
		require.True(t, (<-answer).Running)
		time.Sleep(attemptTimeout)
		synctest.Wait()
		state, _ = r.Reconfiguration(4)
		require.False(t, state.Running)
		require.ErrorIs(t, state.Err, context.DeadlineExceeded)
		require.Equal(t, virtual.Sealing, state.Progress.Stage)
	})
}

// TestReconfigurationsClose: closing ends what runs, and begins nothing new.
func TestReconfigurationsClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &scriptedLog{calls: make(chan *scriptedAttempt)}
		r := newReconfigurations(log, nil, nil)
		_, answer := begin(t, r, 2, 1)
		call := <-log.calls
		call.progress(virtual.Progress{})
		require.NoError(t, (<-answer).err)
		require.NoError(t, r.Close())
		require.ErrorIs(t, call.ctx.Err(), context.Canceled)
		_, answer = begin(t, r, 2, 1)
		require.ErrorIs(t, (<-answer).err, consensus.ErrClosed)
	})
}

// TestReconfigurationsForget: the last ones are remembered.
func TestReconfigurationsForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &scriptedLog{calls: make(chan *scriptedAttempt)}
		r := newReconfigurations(log, nil, nil)
		defer r.Close()
		for epoch := consensus.Epoch(2); epoch < 2+attemptsKept+1; epoch++ {
			_, answer := begin(t, r, epoch, 1)
			call := <-log.calls
			call.progress(virtual.Progress{})
			call.result <- result{virtual.Progress{Stage: virtual.Complete}, nil}
			<-answer
			synctest.Wait()
		}
		_, known := r.Reconfiguration(2)
		require.False(t, known)
		_, known = r.Reconfiguration(3)
		require.True(t, known)
	})
}

// answers has the last epochs of members, by id. Other members do not answer.
type answers map[uint64]consensus.Epoch

func (a answers) Status(_ context.Context, m consensus.Member) (consensus.Status, error) {
	epoch, ok := a[m.ID]
	if !ok {
		return consensus.Status{}, errors.New("silence")
	}
	return consensus.Status{Epoch: epoch}, nil
}

func (answers) SegmentEnds(context.Context, consensus.Segment) ([]consensus.SegmentEnd, error) {
	return nil, errors.New("not asked here")
}

func (answers) StartAttestation(context.Context, consensus.Member, consensus.Segment) (consensus.StartAttestation, error) {
	return consensus.StartAttestation{}, errors.New("not asked here")
}

func (answers) Prepare(context.Context, consensus.Member, consensus.Prepare) (consensus.Ready, error) {
	return consensus.Ready{}, errors.New("not asked here")
}

func (answers) Admit(context.Context, consensus.Member, store.Admission) error {
	return errors.New("not asked here")
}

// TestMembers: former members may be turned off once a quorum of the current members has all
// earlier entries.
func TestMembers(t *testing.T) {
	member := func(id uint64) consensus.Member {
		key := make(ed25519.PublicKey, ed25519.PublicKeySize)
		key[0] = byte(id)
		return consensus.Member{ID: id, NodeKey: key}
	}
	renamed := member(2) // the disk of member 2 was wiped
	renamed.ID = 6
	segments := []consensus.Segment{
		{Epoch: 1, Spec: consensus.Spec{Members: []consensus.Member{member(1), member(2), member(3)}}},
		{Epoch: 2, Spec: consensus.Spec{Members: []consensus.Member{member(3), member(4), member(5), renamed}}},
	}
	withServers := func(copies int) []consensus.Segment { // server 4 leaves
		spec := func(servers ...consensus.Member) consensus.Spec {
			return consensus.Spec{Members: []consensus.Member{member(3)}, Servers: servers, Quorums: consensus.Quorums{Copies: copies}}
		}
		return []consensus.Segment{{Epoch: 1, Spec: spec(member(4), member(5))}, {Epoch: 2, Spec: spec(member(5))}}
	}
	const in, out, mayGo = "in", "out", "may go"
	for name, tc := range map[string]struct {
		segments []consensus.Segment
		answers  virtual.Peers
		want     string
	}{
		"a quorum is over":               {segments, answers{4: 2, 5: 2, 1: 1}, "[3:2 in][4:2 in][5:2 in][6:0 in][1:1 may go]"},
		"no quorum is over":              {segments, answers{4: 2, 5: 1, 1: 2}, "[3:2 in][4:2 in][5:1 in][6:0 in][1:2 out]"},
		"nobody answers":                 {segments, answers{}, "[3:2 in][4:0 in][5:0 in][6:0 in][1:0 out]"},
		"a node without peers":           {segments, nil, "[3:2 in][4:0 in][5:0 in][6:0 in][1:0 out]"},
		"a member is enough":             {withServers(1), answers{5: 2}, "[3:2 in][5:2 in][4:0 may go]"},
		"a server has the second copies": {withServers(2), answers{5: 2}, "[3:2 in][5:2 in][4:0 out]"},
		"a node by itself": {[]consensus.Segment{{Epoch: 1, Spec: consensus.Spec{Members: []consensus.Member{{ID: 1}}}}}, nil,
			"[1:1 in]"},
		"no members": {[]consensus.Segment{{Epoch: 1}}, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReconfigurations(&scriptedLog{segments: tc.segments}, member(3).NodeKey, tc.answers)
			defer r.Close()
			got := ""
			for _, m := range r.Members(t.Context()) {
				word := out
				switch {
				case m.InSegment:
					word = in
				case m.MayStop:
					word = mayGo
				}
				got += fmt.Sprintf("[%d:%d %s]", m.ID, m.Epoch, word)
			}
			require.Equal(t, tc.want, got)
		})
	}
}

// TestCheckRequest: the check reports every reason for which a request would fail, before anybody
// signs.
// TestRemovedObserver: its right to write is found before anybody signs, and a ban keeps its name.
func TestRemovedObserver(t *testing.T) {
	node := func(id byte, name string) []consensus.Member {
		return []consensus.Member{{ID: uint64(id), Name: name, NodeKey: bytes.Repeat([]byte{id}, ed25519.PublicKeySize)}}
	}
	writers := consensus.EncodeParams(map[string]string{apps.WritersParam: "*,branch"})
	first := consensus.Spec{Engine: "raft", Members: node(1, "bank-a"), Observers: node(2, "branch"), Apps: map[string][]byte{"kv": writers}}
	next := consensus.Spec{Engine: "raft", Members: first.Members, Banned: []ed25519.PublicKey{first.Observers[0].NodeKey}, Apps: map[string][]byte{"kv": nil}}
	segments := []consensus.Segment{{Epoch: 1, Spec: first}, {Epoch: 2, Spec: next}}
	r := newReconfigurations(&scriptedLog{segments: segments[:1]}, first.Members[0].NodeKey, answers{})
	defer r.Close()
	_, err := r.CheckRequest(t.Context(), consensus.Request{Epoch: 2, Spec: next})
	require.ErrorContains(t, err, `"branch" would be neither a member nor an observer`)

	banned := everMembers(segments)[1]
	require.True(t, banned.Banned)
	require.Equal(t, "branch", banned.Name)
}

func TestCheckRequest(t *testing.T) {
	member := func(id uint64, name string) consensus.Member {
		key := make(ed25519.PublicKey, ed25519.PublicKeySize)
		key[0] = byte(id)
		return consensus.Member{ID: id, Name: name, NodeKey: key}
	}
	spec := consensus.Spec{Engine: "raft", Members: []consensus.Member{member(1, "bank-a"), member(2, "bank-b"), member(3, "bank-c")}}
	q := consensus.Request{Epoch: 2, Spec: spec}
	orders := consensus.Status{Loglet: consensus.LogletStatus{State: consensus.StateOrdering}}
	synctest.Test(t, func(t *testing.T) {
		check := func(log *scriptedLog, peers virtual.Peers) (logapi.RequestCheck, error) {
			log.segments = []consensus.Segment{{Epoch: 1, Spec: spec}}
			r := newReconfigurations(log, spec.Members[0].NodeKey, peers)
			defer r.Close()
			return r.CheckRequest(t.Context(), q)
		}
		_, err := check(&scriptedLog{refused: consensus.ErrInvalid}, answers{})
		require.ErrorIs(t, err, consensus.ErrInvalid)

		now, err := check(&scriptedLog{status: orders}, answers{2: 1})
		require.NoError(t, err)
		require.NoError(t, now.Log)
		require.NoError(t, now.Members[0].Err, "this node")
		require.NoError(t, now.Members[1].Err)
		require.ErrorContains(t, now.Members[2].Err, "silence")

		now, err = check(&scriptedLog{status: orders, silent: true}, answers{2: 1, 3: 1})
		require.NoError(t, err)
		require.ErrorContains(t, now.Log, "no quorum of the members has answered")

		electing := consensus.Status{Loglet: consensus.LogletStatus{State: consensus.StateElecting, Members: []consensus.MemberStatus{
			{ID: 1, State: consensus.MemberPresent}, {ID: 3, State: consensus.MemberMissing}, {ID: 2, State: consensus.MemberMissing},
		}}}
		now, err = check(&scriptedLog{status: electing}, answers{})
		require.NoError(t, err)
		require.ErrorContains(t, now.Log, "it needs 2 of 3 members; missing: bank-b, bank-c")
	})
}
