package votes

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func segment(epoch consensus.Epoch, faults consensus.FaultModel) *consensus.Segment {
	return &consensus.Segment{Epoch: epoch, Spec: consensus.Spec{Faults: faults, Members: make([]consensus.Member, 4)}}
}

func newTally() (Tally, *Entry) {
	e := NewEntry(&consensus.Entry{LSN: 7, Record: consensus.Record{App: "a+b"}})
	return Tally{7: e}, e
}

// TestPrefixes: members whose application has stopped at different transactions decide the shared votes.
func TestPrefixes(t *testing.T) {
	tally, e := newTally()
	seg := segment(1, consensus.ByzantineFaults)
	tally.Count(seg, "m1", Record{LSN: 7, Votes: Votes{5, 0b00110}})
	require.Equal(t, Votes{}, e.Decided[0])
	tally.Count(seg, "m2", Record{LSN: 7, Votes: Votes{4, 0b01110}})
	require.Equal(t, Votes{3, 0b110}, e.Decided[0])
	tally.Count(seg, "m3", Record{LSN: 7, Votes: Votes{MaxTransactions, 0b00110}})
	require.Equal(t, Votes{5, 0b110}, e.Decided[0])
}

// TestRecordsOfAnotherSegment: a Byzantine member's vote record does not count in a later segment
// that trusts one member.
func TestRecordsOfAnotherSegment(t *testing.T) {
	tally, e := newTally()
	tally.Count(segment(1, consensus.ByzantineFaults), "liar", Record{LSN: 7, Votes: Votes{MaxTransactions, 0}})
	tally.Count(segment(2, consensus.CrashFaults), "m1", Record{LSN: 7, Votes: Votes{1, 0}})
	require.Equal(t, Votes{1, 0}, e.Decided[0])
	tally.Count(segment(2, consensus.CrashFaults), "m2", Record{LSN: 7, Votes: Votes{2, 1}})
	require.Equal(t, Votes{1, 0}, e.Decided[0], "a decided vote has changed")
}

// TestGone checks invariant 4.
func TestGone(t *testing.T) {
	tally, e := newTally()
	seg := segment(1, consensus.CrashFaults)
	for _, member := range []string{"m1", "m2", "m3", "m3"} {
		tally.Count(seg, member, Record{LSN: 7, Gone: true})
	}
	require.Equal(t, Votes{}, e.Decided[0])
	tally.Count(seg, "m4", Record{LSN: 7, Votes: Votes{Cast: 2}, Gone: true})
	require.Equal(t, Votes{MaxTransactions, First(MaxTransactions) &^ 0b11}, e.Decided[0])
}

// TestAbstentions checks invariant 5: only the one vote becomes no, and only if no member can have said yes.
func TestAbstentions(t *testing.T) {
	tally, e := newTally()
	seg := segment(1, consensus.CrashFaults)
	tally.Count(seg, "m1", Record{LSN: 7, Votes: Votes{Cast: 2}})
	for _, member := range []string{"m1", "m2", "m2"} {
		tally.Count(seg, member, Record{LSN: 7, Votes: Votes{Cast: 2}, Abstains: true})
	}
	tally.Count(seg, "m2", Record{LSN: 7, Gone: true})
	tally.Count(seg, "m3", Record{LSN: 7, Gone: true})
	tally.Count(seg, "m4", Record{LSN: 7, Votes: Votes{Cast: 3}, Abstains: true})
	tally.Count(seg, "m4", Record{LSN: 7, App: 1, Votes: Votes{Cast: 2}, Abstains: true})
	require.Equal(t, []Votes{{Cast: 2}, {}}, e.Decided)
	tally.Count(seg, "m4", Record{LSN: 7, Votes: Votes{Cast: 2}, Abstains: true})
	require.Equal(t, []Votes{{3, 0b100}, {}}, e.Decided)
}

func FuzzRecords(f *testing.F) {
	f.Add(Record{300, 1, Votes{3, 5}, true, false}.Append(Record{1, 0, Votes{MaxTransactions, 1 << 63}, false, true}.Append(nil)))
	f.Fuzz(func(t *testing.T, command []byte) {
		var again []byte
		tally, _ := newTally()
		for c := range Records(command) {
			again = c.Append(again)
			tally.Count(segment(1, consensus.CrashFaults), "m1", c)
		}
		require.Equal(t, slices.Collect(Records(command)), slices.Collect(Records(again)))
	})
}
