package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestSmallFirst(t *testing.T) {
	const large = consensus.SmallRecordBytes
	size := func(n int) int { return n }
	queue := []int{1, large, large + 1, 2, large + 2, 3}
	smallFirst(queue, size)
	require.Equal(t, []int{1, 2, 3, large, large + 1, large + 2}, queue)

	queue = append([]int{large}, slices.Repeat([]int{1}, 1000)...)
	smallFirst(queue, size)
	require.Equal(t, lookAhead-1, slices.Index(queue, large), "a flood of small records keeps the large one out")
}

// pacedLeader is a leader whose application "test" wants an interval between its groups.
type pacedLeader struct {
	*Node
	t *testing.T
}

func newPacedLeader(t *testing.T, interval time.Duration) pacedLeader {
	n := newNode(1, Options{Interval: func(app string) time.Duration { return map[string]time.Duration{"test": interval}[app] }})
	n.Follow(1)
	return pacedLeader{n, t}
}

// at steps the leader, and returns the sequence numbers in its groups.
func (l pacedLeader) at(elapsed time.Duration) (groups [][]uint64) {
	l.Begin(Inputs{Now: time.Unix(1e9, 0).Add(elapsed), Elapsed: elapsed})
	l.Hand(func(group []byte) bool {
		items, err := DecodeGroup(group)
		require.NoError(l.t, err)
		var seqs []uint64
		for _, item := range items {
			seqs = append(seqs, item.Record.ID.Seq)
		}
		groups = append(groups, seqs)
		return true
	})
	return groups
}

func (l pacedLeader) offer(r consensus.Record) *Append {
	a := &Append{Record: r, Done: func(consensus.Offset, error) {}}
	l.Offer([]*Append{a}, nil)
	return a
}

// TestRecordsGather: the records of all members wait for the end of their application's interval, and
// make one group. Other applications and a record after a pause do not wait.
func TestRecordsGather(t *testing.T) {
	const ms = time.Millisecond
	l := newPacedLeader(t, 10*ms)
	l.offer(record(1))
	require.Equal(t, [][]uint64{{1}}, l.at(0))
	require.Zero(t, l.Wake())

	l.offer(record(2))
	l.takeForwarded(l.Peer(2), record(3))
	gone := l.offer(record(4))
	require.Empty(t, l.at(3*ms))
	require.Equal(t, 7*ms, l.Wake())
	require.True(t, gone.Withdraw(), "a gathering append was not handed over")

	other := func(seq uint64) consensus.Record { return consensus.Record{App: "other", ID: record(seq).ID} }
	l.offer(other(5))
	l.takeForwarded(l.Peer(3), other(6))
	l.takeForwarded(l.Peer(3), record(7))
	require.Equal(t, [][]uint64{{6, 5}}, l.at(4*ms))
	require.Equal(t, 6*ms, l.Wake())

	require.Equal(t, [][]uint64{{3, 7, 2}}, l.at(10*ms))
	require.Zero(t, l.Wake())
	require.Zero(t, l.forwBytes)

	l.offer(record(8))
	require.Equal(t, [][]uint64{{8}}, l.at(20*ms))
}

// TestGatheringEnds: no application can make records wait for long, or beyond a full group.
func TestGatheringEnds(t *testing.T) {
	l := newPacedLeader(t, time.Hour)
	l.offer(record(1))
	require.Len(t, l.at(0), 1)
	l.offer(record(2))
	require.Empty(t, l.at(consensus.MaxInterval-1))
	require.Len(t, l.at(consensus.MaxInterval), 1)

	half := func(seq uint64) consensus.Record {
		return consensus.Record{App: "test", ID: record(seq).ID, Payload: make([]byte, fullGroupBytes/2)}
	}
	l.offer(half(3))
	require.Empty(t, l.at(consensus.MaxInterval))
	l.takeForwarded(l.Peer(2), half(4))
	require.Equal(t, [][]uint64{{4, 3}}, l.at(consensus.MaxInterval))
}
