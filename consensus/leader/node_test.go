package leader

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// newNode returns a node of a segment with the members 1 to 3 and the log server 4.
func newNode(self uint64, opts Options) *Node {
	spec := consensus.Spec{Members: []consensus.Member{{ID: 1}, {ID: 2}, {ID: 3}}, Servers: []consensus.Member{{ID: 4}}}
	opts.Self = self
	opts.EnsureDefaults()
	n := NewNode(consensus.Segment{Identity: consensus.Digest{7}, Spec: spec}, nil, opts, 1, slog.New(slog.DiscardHandler))
	n.position.Started = true
	return n
}

func record(seq uint64) consensus.Record {
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: seq}}
}

func (n *Node) waitForElection() {
	for range n.opts.ElectionTicks {
		n.Tick()
	}
}

// TestForeignFrames: a frame is refused if its epoch identity, sender or receiver does not belong
// to this segment, and so is a record from a log server.
func TestForeignFrames(t *testing.T) {
	n := newNode(3, Options{})
	n.Follow(3)
	good := header{identity: n.seg.Identity, from: 1, to: 3}
	for name, h := range map[string]header{
		"another epoch":    {identity: consensus.Digest{8}, from: 1, to: 3},
		"a stranger":       {identity: good.identity, from: 5, to: 3},
		"this node itself": {identity: good.identity, from: 3, to: 3},
		"for another node": {identity: good.identity, from: 1, to: 2},
		"a log server":     {identity: good.identity, from: 4, to: 3},
		"good":             good,
	} {
		frame := message{kind: kindAppend, record: record(1)}.append(h.append(nil))
		taken, refused := false, n.refused
		n.Receive([][]byte{message{kind: kindEngine, engine: encoded("x")}.append(frame)}, func(*Peer, []byte) error { taken = true; return nil })
		require.Equal(t, h == good, taken, name)
		require.Equal(t, h == good, n.refused == refused, name)
	}
	require.Len(t, n.forwarded, 1)
}

// TestReadsBounded: a bounded number of reads waits for a leader. A read is dropped when its caller
// has gone.
func TestReadsBounded(t *testing.T) {
	n := newNode(2, Options{MaxReads: 2})
	gone := false
	var answers []error
	read := func() *Read {
		return &Read{Done: func(err error) { answers = append(answers, err) }, Gone: func() bool { return gone }}
	}
	n.Offer(nil, []*Read{read(), read(), read()})
	require.Len(t, answers, 1)
	require.ErrorIs(t, answers[0], errOverloaded)
	gone = true
	n.waitForElection()
	require.Empty(t, n.reads)
}

// TestWithdraw: an append that was not handed over can be withdrawn for sure. One that was handed
// over cannot, and is dropped after a while.
func TestWithdraw(t *testing.T) {
	n, leader := newNode(2, Options{}), newNode(1, Options{})
	ignore := func(consensus.Offset, error) {}
	early, late := &Append{Record: record(1), Done: ignore}, &Append{Record: record(2), Done: ignore}
	n.Offer([]*Append{early}, nil)
	n.Hand(nil) // there is no leader yet
	require.True(t, early.Withdraw())
	n.Follow(1)
	n.Offer([]*Append{late}, nil)
	n.Hand(nil)
	require.False(t, late.Withdraw())
	require.Equal(t, late.Record.Size(), n.handed)
	n.waitForElection()
	require.Empty(t, n.own)
	require.Empty(t, n.byKey)
	require.Zero(t, n.handed)

	leader.Follow(1)
	leader.Receive([][]byte{n.Send(0, false)[0].Data}, nil)
	require.Len(t, leader.forwarded, 1)
	require.Equal(t, late.Record.ID, leader.forwarded[0].ID)
}

// TestProposedAgainAfterFetch: a leader proposes a repeated record once, unless it has fetched entries
// meanwhile, and so may have missed the verdict.
func TestProposedAgainAfterFetch(t *testing.T) {
	n, groups := newNode(1, Options{}), 0
	n.Follow(1)
	offer := func() {
		n.takeForwarded(n.Peer(2), record(1))
		n.Hand(func([]byte) bool { groups++; return true })
	}
	offer()
	offer()
	require.Equal(t, 1, groups)
	n.Fetched()
	offer()
	require.Equal(t, 2, groups)
}

// TestIgnoredPeerIsAnswered: a peer hears this node although the engine ignores the peer's messages.
// The answer is not answered again.
func TestIgnoredPeerIsAnswered(t *testing.T) {
	candidate, follower := newNode(1, Options{}), newNode(2, Options{})
	follower.Follow(3)
	pass := func(from, to *Node) int {
		frames := from.Send(0, false)
		for _, f := range frames {
			to.Receive([][]byte{f.Data}, func(*Peer, []byte) error { return nil })
		}
		return len(frames)
	}
	for _, answers := range []int{1, 0} { // at most one in half an election timeout
		candidate.Post(candidate.Peer(2), encoded("vote for me"))
		pass(candidate, follower)
		candidate.waitForElection()
		require.Equal(t, answers, pass(follower, candidate))
		require.Equal(t, consensus.MemberPresent, candidate.Status(0, false).members()[1].State)
		require.Zero(t, pass(candidate, follower))
	}
}

func TestAnsweredAppendsAreNotQueued(t *testing.T) {
	n, a := newNode(2, Options{}), &Append{Record: record(1), Done: func(consensus.Offset, error) {}}
	n.Offer([]*Append{a}, nil)
	require.Equal(t, 1, n.Status(0, false).Queued)
	n.finish(a, 0, nil)
	require.Zero(t, n.Status(0, false).Queued)
}

func TestStatusOfInstallingMember(t *testing.T) {
	s := Status{Nodes: []NodeStatus{{recent: true, lag: 7}, {recent: true, lag: LagInstalling}}}
	require.Equal(t, "7 to execute, clock 0s", s.members()[0].Detail)
	require.Equal(t, "installing a snapshot, clock 0s", s.members()[1].Detail)
}
