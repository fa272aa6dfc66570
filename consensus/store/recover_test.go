package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
	"ledgerd/test/testenv"
)

// recoveryOf returns a recovery of a store's last segment that keeps the log up to a base.
func recoveryOf(t *testing.T, c fixture.Network, s *Store, base consensus.LSN, count uint64) consensus.SignedRecovery {
	t.Helper()
	segments := s.Segments()
	seg := segments[len(segments)-1]
	r := consensus.Recovery{NetworkID: c.ID, Epoch: seg.Epoch + 1, Count: count, Base: base, Digest: seg.BaseDigest, UnixMilli: seg.BaseUnixMilli, Spec: c.Spec}
	if base > seg.Base {
		entries, err := s.Read(context.Background(), base-1, base)
		require.NoError(t, err)
		r.Digest, r.UnixMilli = entries[0].Digest, entries[0].UnixMilli
	}
	return c.Recover(r)
}

// storeWith returns a store that holds n records.
func storeWith(t *testing.T, fs vfs.FS, n uint64) *Store {
	t.Helper()
	s := openStore(t, fs)
	apply(t, replicaOf(t, s), items(1, n))
	return s
}

// reopened closes a store and opens it again.
func reopened(t *testing.T, s *Store, fs vfs.FS) *Store {
	t.Helper()
	require.NoError(t, s.Close())
	s = openStore(t, fs)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// TestRecover: after a recovery, and after missing entries have arrived, all disks have the same
// log, whatever they held of the dead segment.
func TestRecover(t *testing.T) {
	c := fixture.New()
	survivor := storeWith(t, vfs.NewMem(), 10)
	defer survivor.Close()
	r := recoveryOf(t, c, survivor, 11, 1)
	seal := Item{UnixMilli: 20, Record: c.Seal(2).Record()}
	for _, tt := range []struct {
		name     string
		fill     func(*testing.T, *Store)
		cut      consensus.LSN
		segments int // that are cut off
		pending  bool
	}{
		{name: "equal", fill: func(t *testing.T, s *Store) { apply(t, replicaOf(t, s), items(1, 10)) }},
		{name: "shorter", fill: func(t *testing.T, s *Store) { apply(t, replicaOf(t, s), items(1, 4)) }, pending: true},
		{name: "empty", fill: func(*testing.T, *Store) {}, pending: true},
		{name: "longer", fill: func(t *testing.T, s *Store) { apply(t, replicaOf(t, s), items(1, 30)) }, cut: 11},
		{name: "sealed", fill: func(t *testing.T, s *Store) { apply(t, replicaOf(t, s), append(items(1, 10), seal)) }, cut: 11, segments: 1},
		{name: "recovered shorter", fill: func(t *testing.T, s *Store) {
			apply(t, replicaOf(t, s), items(1, 4))
			first := recoveryOf(t, c, s, 5, 1)
			first.Spec.Apps = map[string][]byte{"app": []byte("first")}
			_, err := s.Recover(c.Recover(first.Recovery))
			require.NoError(t, err)
			apply(t, replicaOf(t, s), items(21, 24))
		}, cut: 5, segments: 1, pending: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := r
			if tt.name == "recovered shorter" {
				r = recoveryOf(t, c, survivor, 11, 2)
			}
			fs := vfs.NewMem()
			s := openStore(t, fs)
			tt.fill(t, s)
			held := s.Next()
			plan, err := s.PlanRecovery(r)
			require.NoError(t, err)
			require.Equal(t, held, s.Next(), "a plan is no deed")
			require.Equal(t, held, plan.Held)
			require.Equal(t, []any{tt.pending, tt.segments}, []any{plan.Pending, len(plan.Segments)})
			if tt.cut == 0 {
				require.Equal(t, held, plan.Cut)
				require.Empty(t, plan.File)
			} else {
				require.Equal(t, tt.cut, plan.Cut)
				require.ErrorIs(t, s.AcceptRecovery(r), consensus.ErrCutOff)
				require.Equal(t, held, s.Next())
			}
			var want []consensus.Entry
			if tt.cut > 0 {
				want, err = s.read(context.Background(), plan.Cut, held, 1000, 0, "")
				require.NoError(t, err)
			}
			done, err := s.Recover(r)
			require.NoError(t, err)
			require.Equal(t, plan, done)
			checkCut(t, fs, plan, want)

			for range 2 { // as it is, and opened again
				again, err := s.Recover(r)
				require.NoError(t, err)
				require.True(t, again.Done)
				require.Equal(t, tt.pending, again.Pending)
				p, pending := s.Pending()
				require.Equal(t, tt.pending, pending)
				if pending {
					require.Equal(t, r.Hash(), p.Hash())
					require.Len(t, s.Segments(), 1)
					require.Equal(t, consensus.LSN(11), replicaOf(t, s).Limit())
				}
				s = reopened(t, s, fs)
			}
			if tt.pending { // the rest comes, and what the dead segment went on with
				old := replicaOf(t, s)
				verdicts := apply(t, old, items(uint64(s.Next()), 13))
				require.ErrorIs(t, verdicts[len(verdicts)-3].Err, consensus.ErrSealed)
				require.ErrorIs(t, verdicts[len(verdicts)-1].Err, consensus.ErrSealed)
				require.Equal(t, Data, verdicts[len(verdicts)-4].Kind)
				tail, err := old.Tail()
				require.NoError(t, err)
				require.Equal(t, consensus.Tail{Offset: 10, Sealed: true}, tail)
				_, pending := s.Pending()
				require.False(t, pending)
			}
			require.Equal(t, consensus.LSN(11), s.Next())
			segments := s.Segments()
			require.Equal(t, []consensus.Segment{c.Segment(), r.Segment()}, segments)
			end, ok, err := s.SegmentEnd(1)
			require.NoError(t, err)
			require.True(t, ok)
			require.Equal(t, r.Hash(), end.Recovery.Hash())
			require.NoError(t, end.Verify(c.Segment()))

			// What was cut off is forgotten, and what is before it is not.
			verdicts := apply(t, replicaOf(t, s), append(items(5, 5), items(11, 14)...))
			require.Equal(t, Duplicate, verdicts[0].Kind)
			require.Equal(t, consensus.LSN(11), verdicts[1].LSN)
			require.Equal(t, uint64(11), verdicts[1].Entry.UnixMilli)
			s = reopened(t, s, fs)
			digest, err := s.DigestAt(14)
			require.NoError(t, err)
			require.Equal(t, verdicts[4].Entry.Digest, digest)
			require.Equal(t, consensus.LSN(15), s.Next())
		})
	}
}

// checkCut reads a plan's file.
func checkCut(t *testing.T, fs vfs.FS, p RecoveryPlan, want []consensus.Entry) {
	t.Helper()
	if len(want) == 0 {
		require.Empty(t, p.File)
		return
	}
	var have []consensus.Entry
	file := readFile(t, fs, p.File)
	require.NoError(t, ReadCut(bytes.NewReader(file), func(e consensus.Entry) error { have = append(have, e); return nil }))
	require.Equal(t, want, have)
	require.Equal(t, p.Segment.Identity[:], file[33:65])
}

func readFile(t *testing.T, fs vfs.FS, name string) []byte {
	t.Helper()
	f, err := fs.Open(name)
	require.NoError(t, err)
	defer f.Close()
	b, err := io.ReadAll(f)
	require.NoError(t, err)
	return b
}

// TestRecoverEmpty: a segment that never began is recovered as an empty segment.
func TestRecoverEmpty(t *testing.T) {
	c, fs := fixture.New(), vfs.NewMem()
	s := openStore(t, fs)
	apply(t, replicaOf(t, s), append(items(1, 3), Item{UnixMilli: 9, Record: c.Seal(2).Record()}))
	r := recoveryOf(t, c, s, 5, 1)
	plan, err := s.Recover(r)
	require.NoError(t, err)
	require.False(t, plan.Cuts())
	s = reopened(t, s, fs)
	require.Len(t, s.Segments(), 3)
	require.Equal(t, uint64(1), s.Segments()[2].Recovery)
	verdicts := apply(t, replicaOf(t, s), items(3, 4))
	require.Equal(t, []consensus.LSN{3, 5}, []consensus.LSN{verdicts[0].LSN, verdicts[1].LSN})
	require.Equal(t, uint64(9), verdicts[1].Entry.UnixMilli)
}

// TestRecoveryRefused: what is not this segment's, not signed, or not this node's log changes
// nothing.
func TestRecoveryRefused(t *testing.T) {
	c, fs := fixture.New(), vfs.NewMem()
	s := storeWith(t, fs, 10)
	good := recoveryOf(t, c, s, 8, 1).Recovery
	change := func(f func(*consensus.Recovery)) consensus.SignedRecovery { r := good; f(&r); return c.Recover(r) }
	for name, tt := range map[string]struct {
		r    consensus.SignedRecovery
		want error
	}{
		"unsigned":       {consensus.SignedRecovery{Recovery: good}, consensus.ErrInvalid},
		"under-signed":   {consensus.SignedRecovery{Recovery: good, Signatures: []consensus.Signature{good.Sign(c.Keys[1])}}, consensus.ErrInvalid},
		"signed twice":   {consensus.SignedRecovery{Recovery: good, Signatures: []consensus.Signature{good.Sign(c.Keys[1]), good.Sign(c.Keys[1])}}, consensus.ErrInvalid},
		"stranger":       {consensus.SignedRecovery{Recovery: good, Signatures: []consensus.Signature{good.Sign(c.Keys[1]), good.Sign(c.Keys[3])}}, consensus.ErrInvalid},
		"other's":        {consensus.SignedRecovery{Recovery: good, Signatures: change(func(r *consensus.Recovery) { r.Base-- }).Signatures}, consensus.ErrInvalid},
		"network":        {change(func(r *consensus.Recovery) { r.NetworkID[0]++ }), consensus.ErrInvalid},
		"first epoch":    {change(func(r *consensus.Recovery) { r.Epoch = 1 }), consensus.ErrInvalid},
		"unknown epoch":  {change(func(r *consensus.Recovery) { r.Epoch = 3 }), consensus.ErrInvalid},
		"no count":       {change(func(r *consensus.Recovery) { r.Count = 0 }), consensus.ErrInvalid},
		"before the log": {change(func(r *consensus.Recovery) { r.Base = 0 }), consensus.ErrInvalid},
		"other spec":     {change(func(r *consensus.Recovery) { r.Before[0]++ }), consensus.ErrInvalid},
		"no members":     {change(func(r *consensus.Recovery) { r.Spec.Members = nil }), consensus.ErrInvalid},
		"other log":      {change(func(r *consensus.Recovery) { r.Digest[0]++ }), consensus.ErrDiverged},
		"other time":     {change(func(r *consensus.Recovery) { r.UnixMilli++ }), consensus.ErrDiverged},
		"other length":   {change(func(r *consensus.Recovery) { r.Base++ }), consensus.ErrDiverged},
	} {
		_, err := s.PlanRecovery(tt.r)
		require.ErrorIs(t, err, tt.want, name)
		_, err = s.Recover(tt.r)
		require.ErrorIs(t, err, tt.want, name)
		require.ErrorIs(t, s.AcceptRecovery(tt.r), tt.want, name)
	}
	require.Equal(t, consensus.LSN(11), s.Next())
	s = reopened(t, s, fs)
	require.Len(t, s.Segments(), 1)

	// Nor does another one of the same count, or of a segment that was sealed before.
	_, err := s.Recover(c.Recover(good))
	require.NoError(t, err)
	_, err = s.Recover(change(func(r *consensus.Recovery) { r.Spec.Apps = nil }))
	require.ErrorIs(t, err, consensus.ErrInvalid)
	require.ErrorContains(t, err, "recovered already")
	sealed := openStore(t, vfs.NewMem())
	defer sealed.Close()
	apply(t, replicaOf(t, sealed), append(items(1, 5), Item{UnixMilli: 7, Record: c.Seal(2).Record()}))
	_, err = sealed.Recover(c.Recover(good))
	require.ErrorIs(t, err, consensus.ErrInvalid)
	require.ErrorContains(t, err, "segment to recover is epoch 2")
}

// TestRecoveryOfFinishedSegment: the administrators of a sealed segment can recover it only until
// the next segment has begun. Until then, they can also replace a recovery by another.
func TestRecoveryOfFinishedSegment(t *testing.T) {
	c := fixture.New()
	base := func(s *Store) Item { return Item{Record: consensus.SegmentStart(s.Segments()[len(s.Segments())-1])} }
	begin := func(s *Store) {
		_, err := replicaOf(t, s).Apply(Batch{Applied: 1, Items: []Item{base(s)}, Sync: true})
		require.NoError(t, err)
	}
	refused := func(s *Store, r consensus.SignedRecovery) {
		t.Helper()
		before := s.Segments()
		_, err := s.PlanRecovery(r)
		require.ErrorIs(t, err, consensus.ErrInvalid)
		_, err = s.Recover(r)
		require.ErrorIs(t, err, consensus.ErrInvalid)
		require.ErrorContains(t, err, "has begun")
		require.ErrorIs(t, s.AcceptRecovery(r), consensus.ErrInvalid, "a node that is told of it goes on")
		require.Equal(t, before, s.Segments())
	}
	fs := vfs.NewMem()
	s := storeWith(t, fs, 10)
	early, late := recoveryOf(t, c, s, 5, 9), recoveryOf(t, c, s, 11, 9)
	apply(t, replicaOf(t, s), []Item{{UnixMilli: 11, Record: c.Seal(2).Record()}})
	for _, r := range []consensus.SignedRecovery{early, late} {
		plan, err := s.PlanRecovery(r)
		require.NoError(t, err, "the segment that the Seal names has not begun")
		require.Len(t, plan.Segments, 1)
	}
	begin(s)
	refused(s, early)
	s = reopened(t, s, fs)
	refused(s, late)

	// The new segment can be recovered, and that recovery replaced, until a segment begins by a
	// Seal.
	first := recoveryOf(t, c, s, 12, 1)
	_, err := s.Recover(first)
	require.NoError(t, err)
	begin(s)
	second := first.Recovery
	second.Count, second.Spec.Apps = 2, map[string][]byte{"app": []byte("second")}
	_, err = s.PlanRecovery(c.Recover(second))
	require.NoError(t, err)
	refused(s, early)
	sealed := replicaOf(t, s)
	apply(t, sealed, []Item{{UnixMilli: 12, Record: c.Seal(4).Record()}})
	apply(t, sealed, items(20, 21))
	require.True(t, sealed.Started(), "void items after the Seal leave the segment begun")
	_, err = s.PlanRecovery(c.Recover(second))
	require.NoError(t, err)
	begin(s)
	refused(s, c.Recover(second))
}

// TestRecoverOtherLog: a node stops before the base of a recovery if its log is not the recovered
// one.
func TestRecoverOtherLog(t *testing.T) {
	c, fs := fixture.New(), vfs.NewMem()
	survivor, s := storeWith(t, vfs.NewMem(), 10), storeWith(t, fs, 4)
	defer survivor.Close()
	require.NoError(t, s.AcceptRecovery(recoveryOf(t, c, survivor, 11, 1)))
	r := replicaOf(t, s)
	_, err := r.Apply(Batch{Applied: 20, Items: items(21, 30), Sync: true})
	require.ErrorIs(t, err, consensus.ErrDiverged)
	s = reopened(t, s, fs)
	require.Equal(t, consensus.LSN(5), s.Next())
	r = replicaOf(t, s)
	_, err = r.Apply(Batch{Applied: 20, Items: append(items(5, 6), Item{Record: c.Seal(2).Record()}), Sync: true})
	require.ErrorIs(t, err, consensus.ErrDiverged)
	require.ErrorContains(t, err, "sealed")
	s = reopened(t, s, fs)
	apply(t, replicaOf(t, s), items(5, 10))
	require.Len(t, s.Segments(), 2)
}

// TestRecoverTrimmed: a log is not cut back so far that the dedup window before the cut has a hole.
func TestRecoverTrimmed(t *testing.T) {
	c := fixture.New()
	survivor := storeWith(t, vfs.NewMem(), 100)
	defer survivor.Close()
	for _, tt := range []struct {
		trim, base consensus.LSN
		want       error
	}{
		{trim: 50, base: 50, want: consensus.ErrTrimmed},
		{trim: 50, base: 51, want: consensus.ErrTrimmed}, // keys from 35 on are needed, and 51 is the first
		{trim: 50, base: 66, want: consensus.ErrTrimmed},
		{trim: 50, base: 67},
		{trim: 50, base: 101},
		{trim: 100, base: 101},
		{trim: 100, base: 100, want: consensus.ErrTrimmed},
		{trim: 5, base: 6, want: consensus.ErrTrimmed},
		{trim: 5, base: 5, want: consensus.ErrTrimmed},
		{trim: 0, base: 2},
		{trim: 0, base: 1},
	} {
		t.Run(fmt.Sprint(tt.trim, " ", tt.base), func(t *testing.T) {
			fs := vfs.NewMem()
			s := storeWith(t, fs, 100)
			if tt.trim > 0 {
				require.NoError(t, s.Trim(tt.trim))
			}
			_, err := s.Recover(recoveryOf(t, c, survivor, tt.base, 1))
			require.ErrorIs(t, err, tt.want)
			s = reopened(t, s, fs)
			require.Equal(t, tt.want == nil, s.Next() == tt.base)
			apply(t, replicaOf(t, s), items(200, 201))
		})
	}
}

// TestRecoverAllowsVoting: a disk that voted in a segment which was cut off may vote in the new segment.
// A new disk of a member that lost its own may not.
func TestRecoverAllowsVoting(t *testing.T) {
	c := fixture.New()
	for _, tt := range []struct {
		entered consensus.Epoch // the last epoch that the disk entered; 0: it may not vote
		want    bool
	}{{0, false}, {1, true}, {2, true}} {
		fs := vfs.NewMem()
		s := storeWith(t, fs, 3)
		r := recoveryOf(t, c, s, 3, 1)
		// Epoch 2 never begins, though this disk may have voted in it.
		apply(t, replicaOf(t, s), []Item{{Record: c.Seal(2).Record()}})
		if tt.entered > 0 {
			require.NoError(t, s.AllowVoting(1))
			require.NoError(t, s.EngineArea(tt.entered).Write(true, func(b *EngineBatch) error {
				return errors.Join(b.Set([]byte("identity"), []byte("of the epoch")), b.Enter())
			}))
		}
		_, err := s.Recover(r)
		require.NoError(t, err)
		s = reopened(t, s, fs)
		mayVote, err := s.MayVote(2)
		require.NoError(t, err)
		require.Equal(t, tt.want, mayVote, "entered %d", tt.entered)
		for epoch := consensus.Epoch(1); epoch <= 2; epoch++ {
			v, err := s.EngineArea(epoch).Get([]byte("identity"))
			require.NoError(t, err)
			require.Equal(t, epoch == 1 && tt.entered == 1, v != nil, "what an engine kept goes with its epoch")
		}
	}
}

// TestRecoverCrash: a crash at any write, sync or rename of a recovery, whatever of the unsynced is
// lost, leaves the log as it was or as it is to be, and the recovery can be repeated.
func TestRecoverCrash(t *testing.T) {
	testenv.NotShort(t)
	c := fixture.New()
	survivor := storeWith(t, vfs.NewMem(), 10)
	defer survivor.Close()
	for _, n := range []uint64{4, 10, 40} {
		r := recoveryOf(t, c, survivor, 11, 1)
		mem := vfs.NewCrashableMem()
		var clones []vfs.FS
		rng, watching := rand.New(rand.NewPCG(n, 1)), false
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if watching && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				for _, kept := range []int{0, 50, 100} {
					clones = append(clones, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng}))
				}
			}
			return nil
		}))
		s := storeWith(t, fs, n)
		require.NoError(t, s.synced.file.Sync()) // as the kernel does after a while
		watching = true
		_, err := s.Recover(r)
		require.NoError(t, err)
		watching = false
		clones = append(clones, mem.CrashClone(vfs.CrashCloneCfg{}))
		require.NoError(t, s.Close())
		want := min(consensus.LSN(n+1), 11)
		old, recovered := 0, 0
		for i, clone := range clones {
			s := openStore(t, clone)
			_, pending := s.Pending()
			if pending || len(s.Segments()) == 2 {
				require.Equal(t, want, s.Next())
				recovered++
				if n > 10 {
					_, err := clone.Stat("a/b/cut-epoch-2-recovery-1-lsn-11-40")
					require.NoError(t, err, "clone %d: what is cut off is in the file before it is cut off", i)
				}
			} else {
				require.Equal(t, consensus.LSN(n+1), s.Next())
				old++
			}
			plan, err := s.Recover(r)
			require.NoError(t, err)
			if plan.File != "" {
				entries := 0
				require.NoError(t, ReadCut(bytes.NewReader(readFile(t, clone, plan.File)), func(consensus.Entry) error { entries++; return nil }))
				require.Equal(t, int(n-10), entries)
			}
			s = reopened(t, s, clone)
			require.Equal(t, want, s.Next())
		}
		require.Positive(t, old)
		require.Positive(t, recovered)
	}
}

// TestReadCut: a file that was changed or cut off anywhere is not taken for what was written.
func TestReadCut(t *testing.T) {
	fs := vfs.NewMem()
	s := storeWith(t, fs, 12)
	plan, err := s.Recover(recoveryOf(t, fixture.New(), s, 11, 1))
	require.NoError(t, err)
	require.NoError(t, s.Close())
	good := readFile(t, fs, plan.File)
	read := func(b []byte) error { return ReadCut(bytes.NewReader(b), func(consensus.Entry) error { return nil }) }
	require.NoError(t, read(good))
	for i := range len(good) - 1 { // the first byte is the version
		damaged := bytes.Clone(good)
		damaged[i+1] ^= 1
		require.ErrorIs(t, read(damaged), consensus.ErrCorrupt, "byte %d", i+1)
		require.ErrorIs(t, read(good[:i]), consensus.ErrCorrupt, "%d bytes", i)
	}
	require.ErrorIs(t, read(append(good, 0)), consensus.ErrCorrupt)
	stop := errors.New("stop")
	require.Equal(t, stop, ReadCut(bytes.NewReader(good), func(consensus.Entry) error { return stop }))
}

// TestRecoveredSnapshot: a node that is made of a snapshot has the recovery in its segment list, and goes
// on as the original.
func TestRecoveredSnapshot(t *testing.T) {
	c := fixture.New()
	s := storeWith(t, vfs.NewMem(), 30)
	defer s.Close()
	_, err := s.Recover(recoveryOf(t, c, s, 21, 1))
	require.NoError(t, err)
	for _, lsn := range []consensus.LSN{20, 25} {
		apply(t, replicaOf(t, s), items(uint64(s.Next())+100, uint64(lsn)+100))
		state, err := s.Snapshot(context.Background(), lsn)
		require.NoError(t, err)
		state, err = DecodeLogState(state.Encode())
		require.NoError(t, err)
		fs := vfs.NewMem()
		require.NoError(t, Restore(context.Background(), storeOptions(fs), state))
		restored := openStore(t, fs)
		require.Equal(t, s.Segments(), restored.Segments())
		require.Equal(t, apply(t, replicaOf(t, s), items(200+uint64(lsn), 202+uint64(lsn))), apply(t, replicaOf(t, restored), items(200+uint64(lsn), 202+uint64(lsn))))
		require.NoError(t, restored.Close())

		bad := state
		bad.Ends = []consensus.SegmentEnd{{Recovery: &consensus.SignedRecovery{Recovery: state.Ends[0].Recovery.Recovery}}}
		require.ErrorIs(t, bad.Verify(c.ID, c.Spec), consensus.ErrInvalid, "unsigned")
		other := state.Ends[0].Recovery.Recovery
		other.Digest[0]++
		signed := c.Recover(other)
		bad.Ends, bad.Segments = []consensus.SegmentEnd{{Recovery: &signed}}, []consensus.Segment{state.Segments[0], other.Segment()}
		require.ErrorIs(t, bad.Verify(c.ID, c.Spec), consensus.ErrInvalid, "another log than the ids'")
	}
}

func TestPendingChecked(t *testing.T) {
	c := fixture.New()
	survivor := storeWith(t, vfs.NewMem(), 10)
	defer survivor.Close()
	for name, v := range map[string][]byte{
		"nothing":    {},
		"unsigned":   consensus.SignedRecovery{Recovery: recoveryOf(t, c, survivor, 11, 1).Recovery}.Encode(),
		"not behind": recoveryOf(t, c, survivor, 5, 1).Encode(),
	} {
		fs := vfs.NewMem()
		require.NoError(t, storeWith(t, fs, 4).Close())
		change(t, fs, func(db *pebble.DB) { require.NoError(t, db.Set([]byte{keyPending}, v, pebble.Sync)) })
		_, err := Open(context.Background(), storeOptions(fs))
		require.ErrorIs(t, err, consensus.ErrCorrupt, name)
	}
}

// TestExpiryByRecovery: a record that was stamped before a recovery has expired for good, also
// where the log is so much shorter now that its NotAfter lies more than the window ahead. Outcome
// returns the record's fate.
func TestExpiryByRecovery(t *testing.T) {
	c, fs := fixture.New(), vfs.NewMem()
	s := openStore(t, fs)
	record := func(seq uint64) consensus.Record {
		return s.Stamp(consensus.Record{App: "app", ID: consensus.RecordID{Session: 7, Seq: seq}, Payload: []byte("x")})
	}
	apply(t, replicaOf(t, s), items(1, 9))
	kept := record(1)
	apply(t, replicaOf(t, s), append([]Item{{UnixMilli: 10, Record: kept}}, items(11, 30)...))
	r := recoveryOf(t, c, s, 11, 1)
	far, near := record(2), record(3) // stamped at lsn 30
	near.NotAfter = 20
	require.False(t, s.Expired(far))
	_, err := s.Recover(r)
	require.NoError(t, err)
	for _, reopen := range []bool{false, true} {
		if reopen {
			s = reopened(t, s, fs)
		}
		for _, old := range []consensus.Record{far, near} {
			require.True(t, s.Expired(old))
			_, err = s.Outcome(old)
			require.ErrorIs(t, err, consensus.ErrExpired)
			require.NotErrorIs(t, err, consensus.ErrUnknownFate)
			require.ErrorIs(t, apply(t, replicaOf(t, s), []Item{{Record: old}})[0].Err, consensus.ErrExpired)
		}
		lsn, err := s.Outcome(kept)
		require.NoError(t, err)
		require.Equal(t, consensus.LSN(10), lsn)
	}
	apply(t, replicaOf(t, s), items(31, 50)) // the NotAfter of the first one comes within reach
	verdicts := apply(t, replicaOf(t, s), []Item{{Record: far}, {Record: record(2)}})
	require.ErrorIs(t, verdicts[0].Err, consensus.ErrExpired, "a late copy does not get in")
	require.Equal(t, Data, verdicts[1].Kind)

	// The next recovery has a higher count than this one, also of a later segment.
	again := recoveryOf(t, c, s, s.Next(), 1)
	_, err = s.PlanRecovery(again)
	require.ErrorIs(t, err, consensus.ErrInvalid)
	require.ErrorContains(t, err, "the count must be higher")
	again.Count = 2
	_, err = s.PlanRecovery(c.Recover(again.Recovery))
	require.NoError(t, err)
}

// TestLastDataAfterRestart: a node finds the newest application entry after a restart and after a
// recovery. Members of a quiet log report this entry, which may not be the log's last.
func TestLastDataAfterRestart(t *testing.T) {
	c, fs := fixture.New(), vfs.NewMem()
	s := openStore(t, fs)
	require.Zero(t, s.LastData())
	apply(t, replicaOf(t, s), append(items(1, 20), Item{UnixMilli: 21, Record: c.Seal(2).Record()}))
	require.Equal(t, consensus.LSN(20), s.LastData())
	s = reopened(t, s, fs)
	require.Equal(t, consensus.LSN(20), s.LastData())

	survivor := storeWith(t, vfs.NewMem(), 10)
	defer survivor.Close()
	_, err := s.Recover(recoveryOf(t, c, survivor, 11, 1))
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(10), s.LastData())
}
