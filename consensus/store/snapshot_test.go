package store

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
	"ledgerd/test/testenv"
)

// twoSegments fills a store: entries 1 to 29, the Seal at 30, entries 31 to 50. The dedup window is
// 16.
func twoSegments(t *testing.T, fs vfs.FS) *Store {
	t.Helper()
	s := openStore(t, fs)
	apply(t, replicaOf(t, s), append(items(1, 29), Item{UnixMilli: 30, Record: fixture.New().Seal(2).Record()}))
	apply(t, replicaOf(t, s), items(31, 50))
	require.Equal(t, consensus.LSN(51), s.Next())
	return s
}

func stateAt(t *testing.T, s *Store, lsn consensus.LSN) LogState {
	t.Helper()
	state, err := s.Snapshot(context.Background(), lsn)
	require.NoError(t, err)
	return state
}

// restored returns the store that is made of a state that has been encoded and decoded.
func restored(t *testing.T, fs vfs.FS, state LogState) *Store {
	t.Helper()
	decoded, err := DecodeLogState(state.Encode())
	require.NoError(t, err)
	require.Equal(t, state, decoded)
	require.NoError(t, Restore(context.Background(), storeOptions(fs), decoded))
	s := openStore(t, fs)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func TestSnapshotState(t *testing.T) {
	s := twoSegments(t, vfs.NewMem())
	defer s.Close()
	for lsn := consensus.LSN(1); lsn <= 50; lsn++ {
		state := stateAt(t, s, lsn)
		require.NoError(t, state.Verify(fixture.New().ID, fixture.New().Spec))
		require.Equal(t, uint64(lsn), state.UnixMilli)
		require.Len(t, state.Last, int(min(lsn, 16)))
		want, err := s.DigestAt(lsn)
		require.NoError(t, err)
		require.Equal(t, want, state.Digest())
		segments := 1
		if lsn >= 30 { // its Seal decides where the next entry falls
			segments = 2
		}
		require.Len(t, state.Segments, segments, "lsn %d", lsn)
		require.Len(t, state.Ends, segments-1)
	}
	_, err := s.Snapshot(context.Background(), 0)
	require.ErrorIs(t, err, consensus.ErrInvalid)
	_, err = s.Snapshot(context.Background(), 51)
	require.ErrorIs(t, err, consensus.ErrUnwritten)
	require.NoError(t, s.Close())
	_, err = s.Snapshot(context.Background(), 50)
	require.ErrorIs(t, err, consensus.ErrClosed)
}

func TestSnapshotDigests(t *testing.T) {
	s := twoSegments(t, vfs.NewMem())
	defer s.Close()
	state := stateAt(t, s, 48)
	for lsn := range consensus.LSN(60) {
		d, ok := state.DigestAt(lsn)
		known := lsn == 0 || lsn == 30 || lsn > 32 && lsn <= 48 // the bases, and the window
		require.Equal(t, known, ok, "lsn %d", lsn)
		if ok {
			want, err := s.DigestAt(lsn)
			require.NoError(t, err)
			require.Equal(t, want, d)
		}
	}
}

// TestSnapshotAfterTrim: what a trim leaves is enough W above the trim point, and below that the
// answer is ErrTrimmed.
func TestSnapshotAfterTrim(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	r := replicaOf(t, s)
	apply(t, r, items(1, 100))
	before := make(map[consensus.LSN]LogState)
	for lsn := consensus.LSN(1); lsn <= 100; lsn++ {
		before[lsn] = stateAt(t, s, lsn)
	}
	require.NoError(t, s.Trim(40))
	for lsn := consensus.LSN(1); lsn <= 100; lsn++ {
		state, err := s.Snapshot(context.Background(), lsn)
		if lsn-40 < 16 || lsn < 40 {
			require.ErrorIs(t, err, consensus.ErrTrimmed, "lsn %d", lsn)
			continue
		}
		require.NoError(t, err, "lsn %d", lsn)
		require.Equal(t, before[lsn], state)
	}
}

// mixedHistory has duplicates of before and after any cut, junk, a clock that goes back and forth,
// and a Seal.
func mixedHistory() (history []Item) {
	rng := rand.New(rand.NewPCG(7, 7))
	for n := uint64(1); len(history) < 150; {
		item := Item{UnixMilli: 1000 + uint64(rng.IntN(200)), Record: testRecord(n)}
		switch {
		case n == 40:
			item.Record = fixture.New().Seal(2).Record()
			n++
		case n > 2 && rng.IntN(3) == 0:
			// W is 16, so some of these records have left the window.
			item.Record = testRecord(n - 1 - uint64(rng.IntN(int(min(n-1, 24)))))
		case n > 2 && rng.IntN(10) == 0:
			item.Record.App = "NO"
		default:
			n++
		}
		history = append(history, item)
	}
	return history
}

// TestRestoredTwin: a store restored from a state at any LSN continues like the original, with the
// same verdicts, segment list, position and final state.
func TestRestoredTwin(t *testing.T) {
	testenv.NotShort(t)
	history := mixedHistory()
	original := openStore(t, vfs.NewMem())
	defer original.Close()
	verdicts, states := make([]Verdict, len(history)), make([]LogState, len(history))
	kinds := make(map[VerdictKind]int)
	for i, item := range history {
		verdicts[i] = apply(t, replicaOf(t, original), []Item{item})[0]
		states[i] = stateAt(t, original, original.Next()-1)
		kinds[verdicts[i].Kind]++
	}
	require.Len(t, original.Segments(), 2)
	for _, k := range []VerdictKind{Data, Duplicate, Void} {
		require.Greater(t, kinds[k], 10, "%v", k)
	}
	want := replicaOf(t, original).Position()
	for cut := range history {
		if cut%6 != 0 && verdicts[cut].Next == nil {
			continue
		}
		twin := restored(t, vfs.NewMem(), states[cut])
		at := states[cut].LSN
		require.Equal(t, []consensus.LSN{at, at + 1}, []consensus.LSN{twin.Trimmed(), twin.Next()})
		require.Equal(t, states[cut], stateAt(t, twin, at), "a state can be taken again at once")
		for i := cut + 1; i < len(history); i++ {
			require.Equal(t, verdicts[i], apply(t, replicaOf(t, twin), history[i:i+1])[0], "cut %d, item %d", cut, i)
		}
		require.Equal(t, original.Segments(), twin.Segments())
		require.Equal(t, states[len(states)-1], stateAt(t, twin, twin.Next()-1))
		have := replicaOf(t, twin).Position()
		have.Applied = want.Applied // the engine's own
		require.Equal(t, want, have)
	}
}

// TestRestoredStore: the errors of a restored store for missing entries. Its disk is not vouched
// for.
func TestRestoredStore(t *testing.T) {
	original := twoSegments(t, vfs.NewMem())
	defer original.Close()
	require.NoError(t, original.AllowVoting(1))
	s := restored(t, vfs.NewMem(), stateAt(t, original, 45))
	for _, epoch := range []consensus.Epoch{1, 2, 3} {
		mayVote, err := s.MayVote(epoch)
		require.NoError(t, err)
		require.False(t, mayVote)
	}
	end, ok, err := s.SegmentEnd(1)
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, consensus.LSN(31), end.Tail())
	_, ok, err = s.SegmentEnd(2)
	require.NoError(t, err)
	require.False(t, ok)

	first, err := s.Replica(1)
	require.NoError(t, err)
	defer first.Close()
	require.True(t, first.Position().Sealed)
	_, err = s.Follow(context.Background(), 1, 0)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	// An append to the sealed epoch, ordered in the next one.
	offset, err := first.AnswerSealed(testRecord(45))
	require.NoError(t, err)
	require.Equal(t, consensus.Offset(44), offset)

	last := replicaOf(t, s)
	require.Equal(t, uint64(45), last.Applied())
	require.True(t, last.Started())
	_, err = s.Read(context.Background(), 45, 46)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	for lsn, known := range map[consensus.LSN]bool{0: true, 1: false, 29: false, 30: true, 45: true} {
		d, err := s.DigestAt(lsn)
		if !known {
			require.ErrorIs(t, err, consensus.ErrTrimmed, "lsn %d", lsn)
			continue
		}
		require.NoError(t, err)
		want, err := original.DigestAt(lsn)
		require.NoError(t, err)
		require.Equal(t, want, d)
	}
	// New entries are verified against the restored digest, and the store can be trimmed further.
	apply(t, last, items(46, 80))
	entries, err := s.Read(context.Background(), 46, 81)
	require.NoError(t, err)
	require.Len(t, entries, 35)
	require.NoError(t, s.Trim(71))
	require.Equal(t, consensus.LSN(71), s.Trimmed())
}

func TestRestoreRefuses(t *testing.T) {
	c := fixture.New()
	original := twoSegments(t, vfs.NewMem())
	defer original.Close()
	good := stateAt(t, original, 45)
	for name, tc := range map[string]struct {
		change func(*LogState, *Options)
		err    error
		text   string
	}{
		"another network":        {func(_ *LogState, o *Options) { o.NetworkID[0]++ }, consensus.ErrWrongNetwork, "network"},
		"another genesis":        {func(_ *LogState, o *Options) { o.Genesis.Threshold = 1 }, consensus.ErrInvalid, "segment 1"},
		"another window":         {func(_ *LogState, o *Options) { o.Window = 17 }, consensus.ErrInvalid, "window of 16"},
		"no window":              {func(s *LogState, _ *Options) { s.Window = 0 }, consensus.ErrInvalid, "window of 0"},
		"no entry":               {func(s *LogState, _ *Options) { s.LSN, s.Last = 0, nil }, consensus.ErrInvalid, "no entry"},
		"a key too few":          {func(s *LogState, _ *Options) { s.Last = s.Last[1:] }, consensus.ErrInvalid, "15 record keys"},
		"a key too many":         {func(s *LogState, _ *Options) { s.Last = append(s.Last, PastEntry{Key: consensus.RecordKey{9, 9}}) }, consensus.ErrInvalid, "17 record keys"},
		"a key twice":            {func(s *LogState, _ *Options) { s.Last[3].Key = s.Last[4].Key }, consensus.ErrInvalid, "twice"},
		"no segments":            {func(s *LogState, _ *Options) { s.Segments, s.Ends = nil, nil }, consensus.ErrInvalid, "0 segments"},
		"an end too few":         {func(s *LogState, _ *Options) { s.Ends = nil }, consensus.ErrInvalid, "2 segments, 0"},
		"a segment too few":      {func(s *LogState, _ *Options) { s.Segments = s.Segments[:1] }, consensus.ErrInvalid, "1 segments, 1"},
		"another last segment":   {func(s *LogState, _ *Options) { s.Segments[1].BaseUnixMilli++ }, consensus.ErrInvalid, "segment 2"},
		"the Seal's key differs": {func(s *LogState, _ *Options) { s.Last[0].Key[0]++ }, consensus.ErrInvalid, "another entry"},
		"its digest differs":     {func(s *LogState, _ *Options) { s.Last[0].Digest[0]++ }, consensus.ErrInvalid, "another entry"},
		"the Seal comes later":   {func(s *LogState, _ *Options) { s.LSN = 29 }, consensus.ErrInvalid, "ends at lsn 30"},
		"before its segment":     {func(s *LogState, _ *Options) { s.UnixMilli = 29 }, consensus.ErrInvalid, "begins at lsn 31"},
		"an unsigned Seal": {func(s *LogState, _ *Options) {
			s.Ends[0].Seal.Record = c.Sign(c.Request(2), 1).Record()
		}, consensus.ErrInvalid, "signatures"},
		"a Seal that does not follow": {func(s *LogState, _ *Options) {
			*s = stateAt(t, original, 31)
			s.Last[len(s.Last)-3].Digest[0]++ // lsn 29
		}, consensus.ErrInvalid, "digest"},
	} {
		fs := vfs.NewMem()
		opts := storeOptions(fs)
		state, err := DecodeLogState(good.Encode())
		require.NoError(t, err)
		tc.change(&state, &opts)
		err = Restore(context.Background(), opts, state)
		require.ErrorIs(t, err, tc.err, name)
		require.ErrorContains(t, err, tc.text, name)
		list, err := fs.List("")
		require.NoError(t, err)
		require.Empty(t, list, "%s: nothing is made", name)
	}
}

// TestRestoreIntoUsed: no log is overwritten, not even an empty one, and nobody else's database is
// taken for none.
func TestRestoreIntoUsed(t *testing.T) {
	original := twoSegments(t, vfs.NewMem())
	defer original.Close()
	state := stateAt(t, original, 45)
	fs := vfs.NewMem()
	require.NoError(t, openStore(t, fs).Close())
	require.ErrorIs(t, Restore(context.Background(), storeOptions(fs), state), consensus.ErrInvalid)
	s := openStore(t, fs)
	require.Equal(t, consensus.LSN(1), s.Next())
	require.ErrorIs(t, Restore(context.Background(), storeOptions(fs), state), consensus.ErrLocked)
	require.NoError(t, s.Close())

	fs = vfs.NewMem()
	change(t, fs, func(db *pebble.DB) { require.NoError(t, db.Set([]byte("x"), nil, pebble.Sync)) })
	require.ErrorIs(t, Restore(context.Background(), storeOptions(fs), state), consensus.ErrCorrupt)

	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	require.ErrorIs(t, Restore(ctx, storeOptions(vfs.NewMem()), state), context.Canceled)
}

// TestRestoreCrash cuts the power after each write and sync of a restore: then there is no log, and
// the restore can be repeated, or the whole one.
func TestRestoreCrash(t *testing.T) {
	testenv.NotShort(t)
	original := twoSegments(t, vfs.NewMem())
	defer original.Close()
	state := stateAt(t, original, 45)
	outcomes := make(map[bool]int)
	for stop := int32(1); ; stop++ {
		mem := vfs.NewCrashableMem()
		var clone *vfs.MemFS
		var n atomic.Int32
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && n.Add(1) == stop {
				clone = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(stop), 1))})
			}
			return nil
		}))
		require.NoError(t, Restore(context.Background(), storeOptions(fs), state))
		if clone == nil {
			break
		}
		opts := storeOptions(clone)
		err := Restore(context.Background(), opts, state)
		whole := errors.Is(err, consensus.ErrInvalid)
		if !whole {
			require.NoError(t, err, "write %d", stop)
		}
		outcomes[whole]++
		s := openStore(t, clone)
		require.Equal(t, state, stateAt(t, s, 45))
		require.NoError(t, s.Close())
	}
	require.Positive(t, outcomes[true])
	require.Positive(t, outcomes[false])
}

// TestRestoreFails: a write that fails is an error, and not a log that seems to be there.
func TestRestoreFails(t *testing.T) {
	original := twoSegments(t, vfs.NewMem())
	defer original.Close()
	state := stateAt(t, original, 45)
	boom := errors.New("boom")
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo) && strings.HasSuffix(op.Path, ".log") {
			return boom
		}
		return nil
	}))
	opts := storeOptions(fs)
	opts.OnFatal = func(error) {}
	err := Restore(context.Background(), opts, state)
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, err, boom)
}

// TestLogStateFormat holds the encoding against the drawing in doc.go, byte by byte.
func TestLogStateFormat(t *testing.T) {
	c := fixture.New()
	state := LogState{
		Network: c.ID, Window: 16, LSN: 2, UnixMilli: 3, Segments: []consensus.Segment{c.Segment()},
		Last: []PastEntry{{consensus.RecordKey{4, 5}, consensus.Digest{6}}, {consensus.RecordKey{7, 8}, consensus.Digest{9}}},
	}
	seg := c.Segment().Encode()
	want := "05" + c.ID.String() + "0000000000000010" + "0000000000000002" + "0000000000000003" +
		"00000001" + fmt.Sprintf("%08x", len(seg)) + hex.EncodeToString(seg) + "00000000" +
		"00000002" + consensus.RecordKey{4, 5}.String() + consensus.Digest{6}.String() + consensus.RecordKey{7, 8}.String() + consensus.Digest{9}.String()
	require.Equal(t, want, hex.EncodeToString(state.Encode()))
	decoded, err := DecodeLogState(state.Encode())
	require.NoError(t, err)
	require.Equal(t, state, decoded)
}

func FuzzDecodeLogState(f *testing.F) {
	c := fixture.New()
	end := consensus.SegmentEnd{Seal: consensus.Entry{LSN: 1, Epoch: 1, Record: c.Seal(2).Record()}, Proof: []byte{1}}
	f.Add(LogState{
		Network: c.ID, Window: 16, LSN: 2, UnixMilli: 3, Segments: []consensus.Segment{c.Segment(), c.Segment()}, Ends: []consensus.SegmentEnd{end},
		Last: []PastEntry{{consensus.RecordKey{4, 5}, consensus.Digest{6}}, {consensus.RecordKey{7, 8}, consensus.Digest{9}}},
	}.Encode())
	f.Add(LogState{Window: 1, LSN: 1 << 63}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := DecodeLogState(b)
		if err != nil {
			require.ErrorIs(t, err, consensus.ErrInvalid)
			return
		}
		require.Equal(t, b, s.Encode(), "two encodings of one state")
		_ = s.Verify(c.ID, c.Spec) // whatever it says, without a panic
		s.Digest()
	})
}
