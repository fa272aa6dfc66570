package paxos

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// A stoppedNode is the store of a node that has survived.
type stoppedNode struct {
	*store.Store
	t   *testing.T
	seg consensus.Segment
}

func newStoppedNode(t *testing.T) stoppedNode {
	spec := consensus.Spec{Engine: Name, Members: []consensus.Member{{ID: 1}, {ID: 2}, {ID: 3}}}
	store, err := store.Open(t.Context(), store.Options{NetworkID: consensus.NetworkID{1}, Genesis: spec})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return stoppedNode{store, t, store.Segments()[0]}
}

// largeRecord returns a numbered record of 1 MiB, so that a few fill a page.
func largeRecord(seq uint64) consensus.Record {
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: seq}, Payload: make([]byte, 1<<20)}
}

// voteFor returns a vote for a numbered record, whose time is the slot's number.
func voteFor(slot, round, seq uint64) vote {
	return vote{slot, ballot{round: round}, leader.AppendGroup(nil, slot, largeRecord(seq))}
}

// merge imports the export of an acceptor with some votes.
func (s stoppedNode) merge(votes ...vote) {
	from := newStoppedNode(s.t)
	disk, err := openStorage(from.Store, 1, s.seg)
	require.NoError(s.t, err)
	require.NoError(s.t, disk.begin(&batch{votes: votes}).Persist())
	require.NoError(s.t, disk.Close())
	var export bytes.Buffer
	require.NoError(s.t, Kind().Export(from.EngineArea(1), s.seg, 0, &export))
	require.NoError(s.t, Kind().Import(s.Store, s.seg, &export))
}

// unapplied returns the numbers of the unapplied records, and the number of their pages.
func (s stoppedNode) unapplied() (seqs []uint64, pages int) {
	for page, err := Kind().Unapplied(s.Store, s.seg); ; page, err = page.Rest() {
		require.NoError(s.t, err)
		for _, item := range page.Items {
			seqs = append(seqs, item.Record.ID.Seq)
		}
		if pages++; page.Rest == nil {
			return seqs, pages
		}
	}
}

func TestMergedVotesEndAtAHole(t *testing.T) {
	s := newStoppedNode(t)
	s.merge(voteFor(1, 1, 1), voteFor(2, 2, 2), voteFor(3, 1, 93), voteFor(6, 1, 6), voteFor(9, 1, 9))
	s.merge(voteFor(2, 1, 92), voteFor(3, 2, 3), vote{slot: 4, ballot: ballot{round: 2}}, voteFor(5, 1, 5), voteFor(7, 1, 7))
	seqs, pages := s.unapplied()
	require.Equal(t, []uint64{1, 2, 3, 5, 6, 7}, seqs)
	require.Equal(t, 2, pages)

	// The segment goes on after all, and the member enters it only now.
	require.NoError(t, s.AllowVoting(1))
	replica, err := s.Replica(1)
	require.NoError(t, err)
	defer replica.Close()
	_, err = replica.Enter(1, storageVersion, false)
	require.NoError(t, err)
	seqs, _ = s.unapplied()
	require.Empty(t, seqs)
}

// TestCopiedLogFindsItsSlot: the log has come from an observer, so its position is an LSN. Its last
// record is in three slots: an abandoned proposal, the entry, and a duplicate.
func TestCopiedLogFindsItsSlot(t *testing.T) {
	s := newStoppedNode(t)
	replica, err := s.Replica(1)
	require.NoError(t, err)
	defer replica.Close()
	_, err = replica.Apply(store.Batch{Applied: 2, Observed: true, Items: []store.Item{{UnixMilli: 12, Record: largeRecord(1)}, {UnixMilli: 13, Record: largeRecord(2)}}})
	require.NoError(t, err)

	s.merge(voteFor(14, 1, 3), voteFor(15, 1, 2), voteFor(16, 1, 4))
	page, err := Kind().Unapplied(s.Store, s.seg)
	require.NoError(t, err)
	require.Equal(t, engine.Unapplied{Unplaced: true}, page)

	s.merge(voteFor(11, 1, 2), voteFor(12, 1, 1), voteFor(13, 1, 2))
	seqs, _ := s.unapplied()
	require.Equal(t, []uint64{3, 2, 4}, seqs)
}
