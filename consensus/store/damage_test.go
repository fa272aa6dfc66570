package store

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/disk/disktest"
	"ledgerd/test/testenv"
)

func edit(t *testing.T, fs vfs.FS, path string, f func([]byte) []byte) {
	t.Helper()
	data := f(readFile(t, fs, path))
	w, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = w.Write(data)
	require.NoError(t, errors.Join(err, w.Sync(), w.Close()))
}

func scrubbed(t *testing.T, s *Store) error {
	t.Helper()
	checks, err := s.Checks()
	require.NoError(t, err)
	for _, c := range checks {
		err = errors.Join(err, c.Run(disk.Unpaced))
	}
	return err
}

func requireItems(t *testing.T, s *Store, want []Item, about ...any) {
	t.Helper()
	entries, err := s.Read(t.Context(), 1, s.Next())
	require.NoError(t, err, about...)
	require.True(t, slices.EqualFunc(entries, want, func(e consensus.Entry, i Item) bool { return bytes.Equal(e.Record.Payload, i.Record.Payload) }), about...)
}

func powerCut(fs *vfs.MemFS) *vfs.MemFS { return fs.CrashClone(vfs.CrashCloneCfg{}) }

// busyDisk returns the disk of a running store with a table, and 100 writes in its write-ahead log.
func busyDisk(t *testing.T) (*vfs.MemFS, []Item) {
	fs, list := vfs.NewCrashableMem(), items(1, 600)
	s := openStore(t, fs)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	r := replicaOf(t, s)
	apply(t, r, list[:500])
	require.NoError(t, s.db.Flush())
	for i := range list[500:] {
		s.Promise(r.seg, 501+uint64(i))
		apply(t, r, list[500+i:][:1])
	}
	return fs, list
}

// TestOneDamagedPlace: after a power cut, no fault in any one file loses a synced write. The scrub
// restores the redundancy, so the next fault loses nothing either.
func TestOneDamagedPlace(t *testing.T) {
	running, list := busyDisk(t)
	for seed := range testenv.Size[uint64](25, 300, 2000) {
		fs, rng := running, rand.New(rand.NewPCG(seed, 0))
		for range 2 {
			fs = powerCut(fs)
			all := slices.Sorted(slices.Values(files(t, fs, "")))
			path, fault := all[rng.IntN(len(all))], disktest.Fault(rng.IntN(int(disktest.Faults)))
			edit(t, fs, path, func(b []byte) []byte { fault.Inflict(b, rng); return b })
			s, err := Open(t.Context(), storeOptions(fs))
			require.NoError(t, err, "seed %d: %v in %s", seed, fault, path)
			requireItems(t, s, list, "seed %d: %v in %s", seed, fault, path)
			require.NoError(t, errors.Join(scrubbed(t, s), s.opts.Damage.Err(), s.Close()), "seed %d: %v in %s", seed, fault, path)
		}
	}
}

// TestShortOrMissingFile: the store either has everything, or asks for a Reset and knows its last promise.
func TestShortOrMissingFile(t *testing.T) {
	running, list := busyDisk(t)
	running = powerCut(running) // pebble deletes old files at any time
	for _, path := range files(t, running, "") {
		for _, missing := range []bool{false, true} {
			fs := powerCut(running)
			if edit(t, fs, path, func(b []byte) []byte { return b[:max(0, len(b)-5000)] }); missing {
				require.NoError(t, fs.Remove(path))
			}
			opts := storeOptions(fs)
			opts.Damage = new(Damage)
			if s, err := Open(t.Context(), opts); err == nil {
				requireItems(t, s, list, path)
				require.NoError(t, s.Close())
			} else {
				require.True(t, missing && (strings.HasSuffix(path, ".sst") || strings.Contains(path, "marker")), "%s: %v", path, err)
				require.True(t, opts.Damage.NeedsReset(), "%s: %v", path, err)
				require.Equal(t, []uint64{600}, fenceAfterReset(t, fs), path)
			}
		}
	}
}

// fenceAfterReset returns nil if the new store may not vote.
func fenceAfterReset(t *testing.T, fs vfs.FS) []uint64 {
	require.NoError(t, Reset(t.Context(), storeOptions(fs), nil))
	s := openStore(t, fs)
	defer s.Close()
	require.Equal(t, consensus.LSN(1), s.Next())
	bound, err1 := s.Fence(s.Segments()[0])
	mayVote, err2 := s.MayVote(1)
	require.NoError(t, errors.Join(err1, err2))
	require.Equal(t, bound != nil, mayVote)
	return bound
}

// TestBothCopiesDamaged: a synced write that both copies lack is not taken for a torn one.
func TestBothCopiesDamaged(t *testing.T) {
	running, _ := busyDisk(t)
	open := func(fs vfs.FS, lsn uint64) (*Damage, error) {
		for _, suffix := range []string{".log", ".mirror"} {
			require.True(t, rot(t, fs, files(t, fs, suffix), testRecord(lsn).Payload))
		}
		opts := storeOptions(fs)
		opts.Damage = new(Damage)
		_, err := Open(t.Context(), opts)
		return opts.Damage, err
	}
	fs := powerCut(running)
	damage, err := open(fs, 599)
	require.ErrorContains(t, err, "both damaged")
	require.True(t, damage.NeedsReset())
	for range 2 { // a second loss must not lower the fence
		require.Equal(t, []uint64{600}, fenceAfterReset(t, fs))
	}

	// Only the sync marker knows of the last write.
	damage, err = open(running.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}), 600)
	require.ErrorContains(t, err, "lsn 600: corrupt")
	require.False(t, damage.NeedsReset())
}

// TestDamagedObsoleteLog: a power cut brings back a deleted write-ahead log, with or without its mirror.
// Nobody needs it, so its damage does no harm.
func TestDamagedObsoleteLog(t *testing.T) {
	running, list := busyDisk(t)
	for _, suffixes := range [][]string{{".log"}, {".log", ".mirror"}} {
		fs := powerCut(running)
		before := powerCut(fs)
		require.NoError(t, openStore(t, fs).Close())
		for _, suffix := range suffixes {
			require.True(t, rot(t, before, files(t, before, suffix), testRecord(550).Payload))
			for _, path := range files(t, before, suffix) {
				require.NoError(t, vfs.CopyAcrossFS(before, path, fs, path))
			}
		}
		s := openStore(t, fs)
		requireItems(t, s, list)
		require.NoError(t, errors.Join(scrubbed(t, s), s.opts.Damage.Err(), s.Close()))
	}
}

// TestWithoutMirror: version 1.0 has crashed. Damage before its last few writes is not taken for a torn write,
// and the mirrors from before its run raise no alarm.
func TestWithoutMirror(t *testing.T) {
	running, list := busyDisk(t)
	fs := powerCut(running)
	for _, path := range files(t, fs, ".mirror") {
		require.NoError(t, fs.Remove(path))
	}
	require.True(t, rot(t, fs, files(t, fs, ".log"), testRecord(590).Payload)) // pebble may note a sync one write late
	_, err := Open(t.Context(), storeOptions(fs))
	require.ErrorContains(t, err, "has no mirror")
	require.Nil(t, fenceAfterReset(t, fs))

	fs = powerCut(running)
	old, err := pebble.Open(testDir, disk.PebbleOptions(fs, nil))
	require.NoError(t, err)
	for range 100 {
		require.NoError(t, old.LogData(payload(1, 1000), pebble.Sync))
	}
	require.NoError(t, old.LogData(payload(2, 40_000), pebble.Sync)) // pebble does not count a full block as synced
	for n := range uint64(10) {
		require.NoError(t, old.LogData(payload(1000+n, 100), pebble.Sync))
	}
	long := powerCut(fs)
	require.True(t, rot(t, long, files(t, long, ".log"), payload(1000, 100)))
	_, err = Open(t.Context(), storeOptions(long))
	require.ErrorContains(t, err, "has no mirror")

	require.NoError(t, old.Close())
	s := openStore(t, fs)
	requireItems(t, s, list)
	require.Zero(t, s.opts.Damage.Repairs())
	require.NoError(t, s.Close())
}

// TestOldBoundIsNoFence: a store that may have promised more than its mirror says does not vote.
func TestOldBoundIsNoFence(t *testing.T) {
	running, _ := busyDisk(t)
	for _, keep := range []int{0, 5000} {
		fs := powerCut(running)
		for _, path := range files(t, fs, ".mirror") {
			edit(t, fs, path, func(b []byte) []byte { return b[:min(keep, len(b))] })
		}
		require.Nil(t, fenceAfterReset(t, fs))
	}
}

// TestFenceHasItsOwnVersion: version 1.0 refuses the store exactly while it has a fence.
func TestFenceHasItsOwnVersion(t *testing.T) {
	running, _ := busyDisk(t)
	fs := powerCut(running)
	fenceAfterReset(t, fs)
	require.NoError(t, errors.Join(fs.Rename(testDir, testDir+resetSuffix), FinishReset(storeOptions(fs))))
	s := openStore(t, fs)
	for _, want := range []byte{11, 10} {
		format, err := s.get([]byte{keyFormat})
		require.NoError(t, err)
		require.Equal(t, want, format[0])
		require.Equal(t, want == 11, s.Fenced(s.Segments()[0]))
		require.NoError(t, s.EngineArea(1).Write(true, (*EngineBatch).LiftFence))
	}
	require.NoError(t, s.Close())
}

func sourceOf(s *Store) Source {
	return func(ctx context.Context, from, end consensus.LSN) ([]consensus.Entry, error) {
		return s.Read(ctx, from, min(end, from+7))
	}
}

// TestRepairFromOtherCopies: two stores with large damage in different entries repair each other. A copy
// with the same damage, or of another log, changes nothing.
func TestRepairFromOtherCopies(t *testing.T) {
	for _, size := range []int{500, 2000, 90_000, FilePayloadBytes} { // in the entry, apart, in a large block, in a file
		list := items(1, uint64(2<<20/size))
		for i := range list {
			list[i].Record.Payload = payload(uint64(i), size)
		}
		damagedAt := func(list []Item, at int) *Store {
			fs := vfs.NewMem()
			s := openStore(t, fs)
			apply(t, replicaOf(t, s), list)
			require.NoError(t, s.Close())
			for _, path := range files(t, fs, ".sst") {
				edit(t, fs, path, func(b []byte) []byte {
					if i := bytes.Index(b, list[at].Record.Payload[100:120]); i >= 0 {
						clear(b[i:][:100<<10])
					}
					return b
				})
			}
			if size == FilePayloadBytes {
				require.NoError(t, fs.Remove(s.payloadPath(fileNumber(at+1).name())))
			}
			s = openStore(t, fs)
			t.Cleanup(func() { require.NoError(t, s.Close()) })
			require.ErrorIs(t, scrubbed(t, s), consensus.ErrCorrupt)
			return s
		}
		early, late := len(list)/4, len(list)/2
		forged := slices.Clone(list)
		forged[early].Record.Payload = payload(0, size)
		a, b, same, liar := damagedAt(list, early), damagedAt(list, late), damagedAt(list, early), damagedAt(forged, late)

		require.ErrorContains(t, a.Repair(t.Context(), []Source{sourceOf(same)}), "sound copy of lsn")
		require.ErrorIs(t, a.Repair(t.Context(), []Source{sourceOf(liar)}), consensus.ErrDiverged)
		require.ErrorContains(t, a.opts.Damage.Err(), "lsn ")

		require.NoError(t, a.Repair(t.Context(), []Source{sourceOf(liar), sourceOf(same), sourceOf(b)}))
		require.NoError(t, b.Repair(t.Context(), []Source{sourceOf(same)}))
		for _, s := range []*Store{a, b} {
			require.NoError(t, errors.Join(scrubbed(t, s), s.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false)))
			// A read of pebble from before the repair may report the old damage late.
			require.NoError(t, s.Repair(t.Context(), nil))
			s = reopened(t, s, s.opts.FS)
			requireItems(t, s, list)
			require.NoError(t, s.Close())
		}
	}
}
