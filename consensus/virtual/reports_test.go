package virtual

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

func TestLandmark(t *testing.T) {
	for _, tc := range []struct{ lo, hi, want consensus.LSN }{
		{0, 0, 0}, {5, 5, 0}, {6, 5, 0}, {0, 1, 1}, {0, 7, 4}, {4, 7, 6}, {6, 7, 7}, {0, 1023, 512}, {1000, 1100, 1024}, {1024, 1100, 1088}, {4095, 5000, 4096},
	} {
		require.Equal(t, tc.want, landmark(tc.lo, tc.hi), "(%d, %d]", tc.lo, tc.hi)
	}
}

// TestLandmarksMeet: however members cut a log that grows, they report the same LSNs now and then.
func TestLandmarksMeet(t *testing.T) {
	reported := func(first, step consensus.LSN) map[consensus.LSN]bool {
		all := map[consensus.LSN]bool{}
		made := consensus.LSN(0)
		for at := first; at < 100_000; at += step {
			if l := landmark(made, at); l != 0 {
				all[l], made = true, l
			}
		}
		return all
	}
	a, b, c := reported(17, 900), reported(400, 1100), reported(871, 777)
	common := 0
	for lsn := range a {
		if b[lsn] && c[lsn] {
			common++
		}
	}
	require.Greater(t, common, 40)
}

func TestTally(t *testing.T) {
	spec := func(members int, faults consensus.FaultModel) consensus.Segment {
		s := consensus.Segment{Epoch: 3, Spec: consensus.Spec{Faults: faults}}
		for i := range members {
			s.Spec.Members = append(s.Spec.Members, consensus.Member{ID: uint64(i) + 1})
		}
		return s
	}
	own, other, third := consensus.Digest{1}, consensus.Digest{2}, consensus.Digest{3}
	report := func(member uint64, at consensus.LSN, head consensus.Digest) consensus.StateReport {
		return consensus.StateReport{Member: member, Epoch: 3, At: at, StateHash: head}
	}
	for name, tc := range map[string]struct {
		seg      consensus.Segment
		reports  []consensus.StateReport
		diverged bool
		dissent  map[uint64]consensus.LSN
	}{
		"all agree":                          {spec(4, consensus.CrashFaults), []consensus.StateReport{report(1, 8, own), report(2, 8, own), report(3, 8, own)}, false, map[uint64]consensus.LSN{}},
		"one dissents":                       {spec(4, consensus.CrashFaults), []consensus.StateReport{report(1, 8, own), report(2, 8, other)}, false, map[uint64]consensus.LSN{2: 8}},
		"one dissents often":                 {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(2, 9, other), report(2, 10, other)}, false, map[uint64]consensus.LSN{2: 10}},
		"one comes round":                    {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(2, 9, own)}, false, map[uint64]consensus.LSN{}},
		"half dissent":                       {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(3, 8, other)}, false, map[uint64]consensus.LSN{2: 8, 3: 8}},
		"a majority dissents":                {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(3, 8, other), report(4, 8, other)}, true, map[uint64]consensus.LSN{2: 8, 3: 8, 4: 8}},
		"a majority, not of one mind":        {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(3, 8, third), report(4, 8, other)}, false, map[uint64]consensus.LSN{2: 8, 3: 8, 4: 8}},
		"a majority, of different positions": {spec(4, consensus.CrashFaults), []consensus.StateReport{report(2, 8, other), report(3, 9, other), report(4, 10, other)}, false, map[uint64]consensus.LSN{2: 8, 3: 9, 4: 10}},
		"one may lie":                        {spec(4, consensus.ByzantineFaults), []consensus.StateReport{report(2, 8, other)}, false, map[uint64]consensus.LSN{2: 8}},
		"more than may lie":                  {spec(4, consensus.ByzantineFaults), []consensus.StateReport{report(2, 8, other), report(3, 8, other)}, true, map[uint64]consensus.LSN{2: 8, 3: 8}},
	} {
		var tally tally
		var last error
		for _, c := range tc.reports {
			if _, err := tally.add(tc.seg, c, own); err != nil {
				last = err
			}
		}
		if tc.diverged {
			require.ErrorIs(t, last, consensus.ErrDiverged, name)
		} else {
			require.NoError(t, last, name)
		}
		require.Equal(t, tc.dissent, tally.dissent, name)
	}
}

// TestTallyForgets: what is counted of a member is bounded, and of one epoch.
func TestTallyForgets(t *testing.T) {
	var ty tally
	seg := consensus.Segment{Epoch: 1, Spec: consensus.Spec{Members: []consensus.Member{{ID: 1}, {ID: 2}, {ID: 3}}}}
	for at := consensus.LSN(1); at < 10*maxTally; at++ {
		wrong, err := ty.add(seg, consensus.StateReport{Member: 1, Epoch: 1, At: at, StateHash: consensus.Digest{9}}, consensus.Digest{1})
		require.NoError(t, err)
		require.Equal(t, uint64(at), wrong)
	}
	require.Len(t, ty.reported, 1)
	require.Len(t, ty.reported[1].heads, maxTally)
	require.Len(t, ty.reported[1].lsns, maxTally)
	seg.Epoch = 2
	wrong, err := ty.add(seg, consensus.StateReport{Member: 2, Epoch: 2, At: 1, StateHash: consensus.Digest{9}}, consensus.Digest{1})
	require.NoError(t, err)
	require.Equal(t, uint64(1), wrong)
	require.Len(t, ty.reported, 1)
	require.Len(t, ty.reported[2].heads, 1)
	require.Equal(t, map[uint64]consensus.LSN{2: 1}, ty.dissent)
}

// TestInbox: a member with too many reports loses its own oldest reports only. Reports come out in the
// order of the log once the application has reached them.
func TestInbox(t *testing.T) {
	b := inbox{}
	of := func(member uint64, lsn, at consensus.LSN) consensus.OrderedReport {
		return consensus.OrderedReport{LSN: lsn, Report: consensus.StateReport{Member: member, At: at}}
	}
	b.add(of(1, 10, 5))
	b.add(of(2, 11, 9))
	for lsn := consensus.LSN(100); lsn < 100+3*maxReports; lsn++ {
		b.add(of(3, lsn, 5))
	}
	b.add(of(1, 1000, 6))
	require.Empty(t, b.take(4))
	ready := b.take(8)
	require.Equal(t, 2+maxReports, len(ready))
	require.Equal(t, of(1, 10, 5), ready[0])
	require.Equal(t, of(3, 100+2*maxReports, 5), ready[1])
	require.Equal(t, of(1, 1000, 6), ready[len(ready)-1])
	require.Len(t, b, 1)
	require.Equal(t, []consensus.OrderedReport{of(2, 11, 9)}, b.take(9))
	require.Empty(t, b)
}

// TestFloodOfReports: many false reports of one member neither hide the reports of others nor flood
// the node's messages.
func TestFloodOfReports(t *testing.T) {
	const history, flood = 500, 5 * maxReports
	own, other := consensus.Digest{1}, consensus.Digest{2}
	s, err := store.Open(t.Context(), store.Options{NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "test"}})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	batch := store.Batch{Applied: 1}
	for i := range uint64(history) {
		batch.Items = append(batch.Items, store.Item{Record: consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: i}}})
	}
	replica, err := s.Replica(1)
	require.NoError(t, err)
	_, err = replica.Apply(batch)
	require.NoError(t, err)
	var messages bytes.Buffer
	var halted error
	m, err := newMetrics(nil)
	require.NoError(t, err)
	c := newReports(&Log{
		store: s, halting: make(chan struct{}), metrics: m, logger: slog.New(slog.NewTextHandler(&messages, nil)),
		opts: Options{
			Application: Application{StateHash: func(consensus.LSN) (consensus.Digest, error) { return own, nil }},
			OnHalt:      func(err error) { halted = err },
		},
	})
	seg := consensus.Segment{Epoch: 1, Spec: consensus.Spec{Faults: consensus.ByzantineFaults}}
	for id := range uint64(7) { // two of them may lie
		seg.Spec.Members = append(seg.Spec.Members, consensus.Member{ID: id + 1})
	}
	next := consensus.LSN(history)
	say := func(member uint64, at consensus.LSN, head consensus.Digest) {
		next++
		c.ordered(seg, consensus.Entry{LSN: next, Record: consensus.StateReport{Member: member, Epoch: 1, At: at, StateHash: head}.Record()})
	}
	floods := func() {
		for at := range consensus.LSN(flood) {
			say(7, at, consensus.Digest{7})
			if at%maxReports == 0 {
				c.compareAll()
			}
		}
	}
	floods()
	for member := range uint64(2) { // as many as may lie
		say(member+1, 256, other)
		floods()
		say(member+1, 300, other)
		floods()
	}
	say(4, 300, own)
	floods()
	c.compareAll()
	require.NoError(t, halted)
	require.Equal(t, map[uint64]consensus.LSN{1: 300, 2: 300, 7: flood - 1}, c.dissenters())
	for member, atMost := range map[uint64]int{1: 2, 2: 2, 7: 12} {
		lines := strings.Count(messages.String(), fmt.Sprintf(` member="member %d" `, member))
		require.Positive(t, lines, "member %d", member)
		require.LessOrEqual(t, lines, atMost, "member %d", member)
	}
	floods()
	say(3, 300, other) // one more than may lie
	floods()
	c.compareAll()
	require.ErrorIs(t, halted, consensus.ErrDiverged)
}
