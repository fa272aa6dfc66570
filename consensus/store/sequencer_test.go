package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestSequencer plays the dialogues in testdata/sequencer. Commands:
//
//	new window=N [epoch=E base=B millis=M]
//	next t=MILLIS id=N [app=A] [notafter=L]   one item; app=seal is a valid Seal for the next epoch,
//	                                          app=badseal a Seal with too few signatures
//	group                                     items that were ordered together, one a line, as after next
//	state
//	segment                                   continue in the segment that the last Seal opened
func TestSequencer(t *testing.T) {
	datadriven.Walk(t, "testdata/sequencer", func(t *testing.T, path string) {
		c := fixture.New()
		var s *sequencer
		var opened *consensus.Segment
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "new":
				var window int
				d.ScanArgs(t, "window", &window)
				seg := c.Segment()
				s = newSequencer(seg, sequencerState{Next: seg.Base, Digest: seg.BaseDigest, Window: newWindow(window, seg.Base)})
			case "next":
				return describe(next(t, d, c, s, &opened))
			case "group":
				return group(t, d, c, s, &opened)
			case "state":
				st := s.State()
				return fmt.Sprintf("next=%d millis=%d sealed=%v window=[%d,%d) digest=%v", st.Next, st.UnixMilli, st.Sealed, st.Window.first, st.Window.next, st.Digest)
			case "segment":
				st := s.State()
				st.Sealed, st.Started = false, false
				s = newSequencer(*opened, st)
				return fmt.Sprintf("epoch=%d base=%d millis=%d", opened.Epoch, opened.Base, opened.BaseUnixMilli)
			default:
				d.Fatalf(t, "unknown command")
			}
			return ""
		})
	})
}

func group(t *testing.T, d *datadriven.TestData, c fixture.Network, s *sequencer, opened **consensus.Segment) string {
	lines := strings.Split(d.Input, "\n")
	items := make([]Item, len(lines))
	for i, line := range lines {
		_, args, err := datadriven.ParseLine("item " + line)
		require.NoError(t, err)
		items[i].UnixMilli, items[i].Record = itemOf(t, &datadriven.TestData{CmdArgs: args, Pos: d.Pos}, c, s)
		items[i].More = i < len(lines)-1
	}
	digest := s.State().Digest
	var out []string
	for _, v := range s.Batch(items) {
		line := describe(v)
		if v.Kind == Data {
			require.NoError(t, v.Entry.Verify(digest))
			digest = v.Entry.Digest
		}
		if v.Next != nil {
			*opened = v.Next
		}
		if v.Entry.More {
			line += " more"
		}
		out = append(out, line)
	}
	require.Equal(t, digest, s.State().Digest)
	return strings.Join(out, "\n")
}

func next(t *testing.T, d *datadriven.TestData, c fixture.Network, s *sequencer, opened **consensus.Segment) Verdict {
	millis, r := itemOf(t, d, c, s)
	before := s.State()
	v := s.Next(millis, r)
	if v.Kind == Data {
		require.NoError(t, v.Entry.Verify(before.Digest))
		require.Equal(t, before.Next, v.LSN)
		require.Equal(t, r, v.Entry.Record)
	} else {
		before.Started = before.Started || v.Kind == Started
		require.Equal(t, before, s.State(), "void items leave no trace")
	}
	if v.Next != nil {
		*opened = v.Next
	}
	return v
}

// itemOf makes an item of the arguments of a command.
func itemOf(t *testing.T, d *datadriven.TestData, c fixture.Network, s *sequencer) (uint64, consensus.Record) {
	var millis, id uint64
	app := "app"
	d.ScanArgs(t, "t", &millis)
	d.ScanArgs(t, "id", &id)
	d.MaybeScanArgs(t, "app", &app)
	r := consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: id}, Payload: []byte("x")}
	var notAfter uint64
	d.MaybeScanArgs(t, "notafter", &notAfter)
	r.NotAfter = consensus.LSN(notAfter)
	if id == 0 {
		r.ID = consensus.RecordID{}
	}
	switch app {
	case "seal":
		r = c.Seal(s.seg.Epoch + 1).Record()
	case "base":
		r = consensus.SegmentStart(s.seg)
	case "otherbase":
		other := s.seg
		other.BaseDigest[0]++
		r = consensus.SegmentStart(other)
	case "claim", "falseclaim":
		report := consensus.SignStateReport(c.Keys[3], s.seg, 1, s.State().Next-1, consensus.Digest{9})
		if app == "falseclaim" {
			report.At++
		}
		r = report.Record()
	case "badseal":
		r = c.Sign(c.Request(s.seg.Epoch+1), 0).Record()
	}
	return millis, r
}

func describe(v Verdict) string {
	var b strings.Builder
	fmt.Fprint(&b, v.Kind)
	if v.LSN != 0 {
		fmt.Fprintf(&b, " lsn=%d", v.LSN)
	}
	if v.Kind == Data {
		fmt.Fprintf(&b, " epoch=%d millis=%d", v.Entry.Epoch, v.Entry.UnixMilli)
	}
	if v.Next != nil {
		fmt.Fprintf(&b, " opens epoch=%d base=%d", v.Next.Epoch, v.Next.Base)
	}
	if v.Err != nil {
		fmt.Fprintf(&b, ": %v", v.Err)
	}
	return b.String()
}

// TestSequencersAgree: replicas that get the same items, cut into other batches and restarted at
// other places, are the same.
func TestSequencersAgree(t *testing.T) {
	c := fixture.New()
	seg := c.Segment()
	fresh := func() *sequencer {
		return newSequencer(seg, sequencerState{Next: 1, Digest: seg.BaseDigest, Window: newWindow(5, 1)})
	}
	item := func(i int) (uint64, consensus.Record) {
		r := consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: uint64(i*i%17) + 1}}
		if i == 70 {
			r = c.Seal(2).Record()
		}
		return uint64(i * 37 % 100), r
	}
	whole := fresh()
	var entries []consensus.Entry
	for i := range 100 {
		if v := whole.Next(item(i)); v.Kind == Data {
			entries = append(entries, v.Entry)
		}
	}
	require.True(t, whole.State().Sealed)
	require.Equal(t, consensus.AppLog, entries[len(entries)-1].Record.App)

	for cut := range 100 {
		first := fresh()
		for i := range cut {
			first.Next(item(i))
		}
		// What a restart has is the entries: the state is rebuilt from them alone.
		st := first.State()
		w := newWindow(5, max(1, st.Next-min(st.Next-1, 5)))
		for _, e := range entries[w.next-1 : st.Next-1] {
			w.add(e.LSN, e.Record.Key())
		}
		second := newSequencer(seg, sequencerState{Next: st.Next, Digest: st.Digest, UnixMilli: st.UnixMilli, Window: w, Sealed: st.Sealed})
		for i := cut; i < 100; i++ {
			second.Next(item(i))
		}
		want, got := whole.State(), second.State()
		require.Equal(t, want.Window.lsn, got.Window.lsn, "cut at %d", cut)
		want.Window, got.Window = nil, nil
		require.Equal(t, want, got, "cut at %d", cut)
	}
}

// TestForeignIDs: a record with another record's id does not make the other record void.
func TestForeignIDs(t *testing.T) {
	c := fixture.New()
	seg := c.Segment()
	s := newSequencer(seg, sequencerState{Next: 1, Digest: seg.BaseDigest, Window: newWindow(64, 1)})
	kind := func(want VerdictKind, lsn consensus.LSN, r consensus.Record) {
		t.Helper()
		v := s.Next(1, r)
		require.Equal(t, want, v.Kind, "%v", v.Err)
		require.Equal(t, lsn, v.LSN)
	}
	mine := consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: []byte("mine")}
	his := consensus.Record{App: "app", ID: mine.ID, Payload: []byte("his")}
	kind(Data, 1, his)
	kind(Data, 2, mine)
	kind(Duplicate, 1, his)
	kind(Duplicate, 2, mine)
	kind(Data, 3, consensus.Record{App: "ap", ID: mine.ID, Payload: mine.Payload})

	seal := c.Seal(2).Record()
	kind(Data, 4, consensus.Record{App: "app", ID: seal.ID, Payload: seal.Payload})
	report := consensus.SignStateReport(c.Keys[3], seg, 1, 4, consensus.Digest{9}).Record()
	report.ID = seal.ID
	kind(Void, 0, report)
	next, err := consensus.NextSegment(seg, consensus.Entry{LSN: 6, Epoch: 1, Record: seal})
	require.NoError(t, err)
	kind(Data, 5, consensus.Record{App: "app", ID: consensus.SegmentStart(next).ID})
	v := s.Next(1, seal)
	require.Equal(t, Data, v.Kind)
	s = newSequencer(*v.Next, sequencerState{Next: v.LSN + 1, Digest: v.Entry.Digest, UnixMilli: v.Entry.UnixMilli, Window: s.State().Window})
	require.Equal(t, consensus.SegmentStart(next).ID, consensus.SegmentStart(*v.Next).ID, "what will be the SegmentStart's id is known before the Seal")
	kind(Started, 0, consensus.SegmentStart(*v.Next))
}

// TestRequestExpires: a request is void once the log has passed its last LSN or its last time.
func TestRequestExpires(t *testing.T) {
	c := fixture.New()
	for _, tc := range []struct {
		name     string
		notAfter consensus.LSN
		expires  uint64
		lsn      consensus.LSN
		millis   uint64
		valid    bool
	}{
		{"no limit", 0, 0, 1 << 40, 1 << 40, true},
		{"at the last time", 0, 5000, 1 << 40, 5000, true},
		{"a millisecond later", 0, 5000, 1, 5001, false},
		{"in time, too many entries", 10, 5000, 11, 1, false},
		{"in time, few entries", 10, 5000, 10, 5000, true},
	} {
		q := c.Request(2)
		q.NotAfter, q.Expires = tc.notAfter, tc.expires
		r := c.Sign(q, 0, 1).Record()
		err := consensus.ValidSeal(c.Segment(), tc.lsn, tc.millis, r)
		if tc.valid {
			require.NoError(t, err, tc.name)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, tc.name)
		}
	}

	// The entry's time decides, because the last entry of a quiet log may be years old.
	q := c.Request(2)
	q.Expires = 5000
	s := newSequencer(c.Segment(), sequencerState{Next: 1, Digest: c.Segment().BaseDigest, Window: newWindow(8, 1)})
	require.Equal(t, Data, s.Next(1000, testRecord(1)).Kind)
	require.Equal(t, Void, s.Next(5001, c.Sign(q, 0, 1).Record()).Kind)
	v := s.Next(4000, c.Sign(q, 0, 1).Record())
	require.Equal(t, Data, v.Kind, "a Seal that comes in time is good, %v", v.Err)
	require.NoError(t, consensus.SegmentEnd{Seal: v.Entry}.Verify(c.Segment()))
}
