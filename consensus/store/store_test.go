package store

import (
	"bytes"
	"context"
	"errors"
	"io"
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

const testDir = "a/b/log"

func storeOptions(fs vfs.FS) Options {
	c := fixture.New()
	return Options{FS: fs, Dir: testDir, NetworkID: c.ID, Genesis: c.Spec, Window: 16}
}

func openStore(t *testing.T, fs vfs.FS) *Store {
	t.Helper()
	s, err := Open(context.Background(), storeOptions(fs))
	require.NoError(t, err)
	return s
}

// replicaOf returns the replica of the last segment.
func replicaOf(t *testing.T, s *Store) *Replica {
	t.Helper()
	segments := s.Segments()
	r, err := s.Replica(segments[len(segments)-1].Epoch)
	require.NoError(t, err)
	t.Cleanup(r.Close)
	return r
}

// payload is incompressible, so that tables contain it unchanged.
func payload(seed uint64, n int) []byte {
	p := make([]byte, n)
	for i, rng := 0, rand.New(rand.NewPCG(seed, 1)); i < n; i++ {
		p[i] = byte(rng.Uint32())
	}
	return p
}

func testRecord(n uint64) consensus.Record {
	return consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: n}, Payload: payload(n, 200)}
}

func items(from, to uint64) (list []Item) {
	for n := from; n <= to; n++ {
		list = append(list, Item{UnixMilli: n, Record: testRecord(n)})
	}
	return list
}

// apply applies items as if the SegmentStart lay before them.
func apply(t *testing.T, r *Replica, list []Item) []Verdict {
	t.Helper()
	v, err := r.Apply(Batch{Started: true, Applied: r.Applied() + uint64(len(list)), Items: list, Sync: true})
	require.NoError(t, err)
	return v
}

func TestStoreOpen(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs)
	require.Equal(t, consensus.LSN(1), s.Next())
	require.Equal(t, []consensus.Segment{fixture.New().Segment()}, s.Segments())
	d, err := s.DigestAt(0)
	require.NoError(t, err)
	require.Equal(t, consensus.Digest(fixture.New().ID), d)

	_, err = Open(context.Background(), storeOptions(fs))
	require.ErrorIs(t, err, consensus.ErrLocked)
	require.ErrorContains(t, err, "another ledgerd")
	require.NoError(t, s.Close())
	require.NoError(t, s.Close())
	_, err = s.DigestAt(0)
	require.ErrorIs(t, err, consensus.ErrClosed)
	_, err = s.Replica(1)
	require.ErrorIs(t, err, consensus.ErrClosed)

	other := storeOptions(fs)
	other.NetworkID[0]++
	_, err = Open(context.Background(), other)
	require.ErrorIs(t, err, consensus.ErrWrongNetwork)
	require.ErrorContains(t, err, other.NetworkID.String())
	require.ErrorContains(t, err, fixture.New().ID.String())
	other = storeOptions(fs)
	other.Window++
	_, err = Open(context.Background(), other)
	require.ErrorIs(t, err, consensus.ErrInvalid)
	other = storeOptions(fs)
	other.Genesis.Engine = "another"
	s, err = Open(context.Background(), other)
	require.NoError(t, err)
	require.Equal(t, []consensus.Segment{fixture.New().Segment()}, s.Segments(), "the stored chain counts, not the genesis of the options")
	require.NoError(t, s.Close())

	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err = Open(ctx, storeOptions(fs))
	require.ErrorIs(t, err, context.Canceled)
	_, err = Open(context.Background(), Options{FS: fs, Window: -1})
	require.ErrorIs(t, err, consensus.ErrInvalid)
	for _, what := range []string{"directory", "network id", "window", "engine"} {
		require.ErrorContains(t, err, what, "all problems at once")
	}
}

// TestStoreLockedOnDisk: the same with the operating system's locks.
func TestStoreLockedOnDisk(t *testing.T) {
	opts := storeOptions(nil)
	opts.Dir = t.TempDir() + "/home/log"
	s, err := Open(context.Background(), opts)
	require.NoError(t, err)
	_, err = Open(context.Background(), opts)
	require.ErrorIs(t, err, consensus.ErrLocked)
	require.NoError(t, s.Close())
	s, err = Open(context.Background(), opts)
	require.NoError(t, err)
	require.NoError(t, s.Close())
}

// TestStoreForeignDirectory: another pebble database is not taken for an empty log.
func TestStoreForeignDirectory(t *testing.T) {
	fs := vfs.NewMem()
	change(t, fs, func(db *pebble.DB) { require.NoError(t, db.Set([]byte("x"), nil, pebble.Sync)) })
	_, err := Open(context.Background(), storeOptions(fs))
	require.ErrorIs(t, err, consensus.ErrCorrupt)
}

// change opens the database of a closed store.
func change(t *testing.T, fs vfs.FS, f func(*pebble.DB)) {
	t.Helper()
	opts := Options{FS: fs, Dir: testDir}
	opts.ensureDefaults()
	s := newStore(opts)
	db, err := pebble.Open(testDir, s.pebbleOptions())
	require.NoError(t, err)
	f(db)
	require.NoError(t, db.Close())
}

// TestApply: the verdicts and the stored entries of a batch with all kinds of items.
func TestApply(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs)
	r := replicaOf(t, s)
	extended := s.Extended()
	c := fixture.New()
	seal, second := c.Seal(2).Record(), c.Sign(c.Other(2), 0, 1).Record()
	bad := c.Sign(c.Request(2), 0).Record()
	at := func(n uint64, r consensus.Record) Item { return Item{UnixMilli: n, Record: r} }
	list := []Item{
		at(5, testRecord(1)), at(6, bad), at(4, testRecord(2)), at(9, testRecord(1)), at(7, seal),
		at(10, testRecord(3)), at(10, second), at(10, testRecord(2)), at(10, seal),
	}
	verdicts := apply(t, r, list)
	for i, want := range []struct {
		kind   VerdictKind
		offset consensus.Offset
		err    error
	}{
		{Data, 0, nil}, {Void, 0, consensus.ErrInvalid}, {Data, 1, nil}, {Duplicate, 0, nil}, {Data, 2, nil},
		{Void, 0, consensus.ErrSealed}, {Void, 0, consensus.ErrSealed}, {Duplicate, 1, nil}, {Duplicate, 2, nil},
	} {
		require.Equal(t, want.kind, verdicts[i].Kind, "item %d", i)
		offset, err := verdicts[i].Answer(r.Segment())
		require.Equal(t, want.offset, offset, "item %d", i)
		require.ErrorIs(t, err, want.err, "item %d", i)
	}
	<-extended
	check := func(s *Store, r *Replica) {
		tail, err := r.Tail()
		require.NoError(t, err)
		require.Equal(t, consensus.Tail{Offset: 3, Sealed: true}, tail)
		require.Equal(t, uint64(9), r.Applied())
		entries, err := s.Read(context.Background(), 1, 4)
		require.NoError(t, err)
		require.Equal(t, []uint64{5, 5, 7}, []uint64{entries[0].UnixMilli, entries[1].UnixMilli, entries[2].UnixMilli})
		require.Equal(t, seal, entries[2].Record)
		segments := s.Segments()
		require.Len(t, segments, 2)
		require.Equal(t, consensus.LSN(4), segments[1].Base)
		require.Equal(t, consensus.EpochIdentity(c.ID, 2, c.Request(2).Hash(), 0), segments[1].Identity)
	}
	check(s, r)

	// What the engine goes on to order is void, and moves its position only.
	require.Equal(t, Void, apply(t, r, []Item{at(20, testRecord(4))})[0].Kind)
	require.Equal(t, uint64(10), r.Applied())
	require.Equal(t, consensus.LSN(4), s.Next())

	// The next segment knows the ids of this one.
	r2 := replicaOf(t, s)
	require.Equal(t, uint64(0), r2.Applied())
	verdicts = apply(t, r2, []Item{at(1, testRecord(2)), at(1, testRecord(4))})
	_, err := verdicts[0].Answer(r2.Segment())
	require.Equal(t, consensus.DuplicateError{LSN: 2}, err)
	require.Equal(t, consensus.LSN(4), verdicts[1].LSN)
	require.Equal(t, uint64(7), verdicts[1].Entry.UnixMilli)
	require.NoError(t, s.Close())

	s = openStore(t, fs)
	require.Equal(t, consensus.LSN(5), s.Next())
	r, err = s.Replica(1)
	require.NoError(t, err)
	require.Equal(t, uint64(10), r.Applied())
	verdicts = apply(t, replicaOf(t, s), []Item{at(1, testRecord(1)), at(1, testRecord(4))})
	require.Equal(t, []consensus.LSN{1, 4}, []consensus.LSN{verdicts[0].LSN, verdicts[1].LSN})
	_, err = s.Replica(3)
	require.ErrorIs(t, err, consensus.ErrInvalid)
	require.NoError(t, s.Close())
}

func TestApplyBackwards(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	r := replicaOf(t, s)
	apply(t, r, items(1, 3))
	require.PanicsWithValue(t, "consensus: epoch 1 is applied up to 3, and is given a batch up to 2", func() {
		_, _ = r.Apply(Batch{Applied: 2})
	})
}

// TestUnsyncedApply: an engine that is durable elsewhere loses its unsynced batches in a crash,
// mark and entries together; the Seal's never.
func TestUnsyncedApply(t *testing.T) {
	for _, seal := range []bool{false, true} {
		fs := vfs.NewCrashableMem()
		s := openStore(t, fs)
		r := replicaOf(t, s)
		apply(t, r, items(1, 3))
		list := items(4, 6)
		if seal {
			list = append(list, Item{Record: fixture.New().Seal(2).Record()})
		}
		_, err := r.Apply(Batch{Applied: 3 + uint64(len(list)), Items: list})
		require.NoError(t, err)
		clone := fs.CrashClone(vfs.CrashCloneCfg{})
		require.NoError(t, s.Close())

		s = openStore(t, clone)
		r, err = s.Replica(1)
		require.NoError(t, err)
		if seal {
			require.Equal(t, uint64(7), r.Applied())
			require.Equal(t, consensus.LSN(8), s.Next())
			require.Len(t, s.Segments(), 2)
		} else {
			require.Equal(t, uint64(3), r.Applied())
			require.Equal(t, consensus.LSN(4), s.Next())
			verdicts := apply(t, r, items(4, 6)) // the engine repeats them
			require.Equal(t, consensus.LSN(6), verdicts[2].LSN)
		}
		require.NoError(t, s.Close())
	}
}

// TestApplyCrash: a crash before any write or fsync of Apply, or after the last, whatever of the
// unsynced is lost, leaves a batch whole or not at all: entries, position and, with the Seal, the next
// segment.
func TestApplyCrash(t *testing.T) {
	c, mem := fixture.New(), vfs.NewCrashableMem()
	var clones []vfs.FS
	rng, watching := rand.New(rand.NewPCG(1, 1)), false
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if watching && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			for _, kept := range []int{50, 100} {
				clones = append(clones, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng}))
			}
		}
		return nil
	}))
	s := openStore(t, fs)
	r := replicaOf(t, s)
	_, err := r.Apply(Batch{Applied: 3, Items: items(1, 3), Sync: true, Observed: true})
	require.NoError(t, err)
	list := append(items(4, 99), Item{UnixMilli: 500, Record: c.Seal(2).Record()})
	for i := range 96 {
		list[i].Record.Payload = payload(uint64(i), 2000) // several writes to the write-ahead log
	}
	watching = true
	apply(t, r, list)
	watching = false
	clones = append(clones, mem.CrashClone(vfs.CrashCloneCfg{}))
	require.NoError(t, s.Close())
	before, after := 0, 0
	for _, clone := range clones {
		s := openStore(t, clone)
		position := replicaOfEpoch(s, 1).Position()
		require.True(t, position.Observed, "it stays so, whoever brings the next entries")
		if len(s.Segments()) == 1 {
			require.Equal(t, []uint64{3, 4}, []uint64{position.Applied, uint64(position.Next)})
			before++
		} else {
			require.Equal(t, []uint64{100, 101}, []uint64{position.Applied, uint64(position.Next)})
			verdicts := apply(t, replicaOf(t, s), items(101, 101))
			require.Equal(t, uint64(500), verdicts[0].Entry.UnixMilli, "the log's time does not go back")
			after++
		}
		require.NoError(t, s.Close())
	}
	require.Positive(t, before)
	require.Positive(t, after)
}

// TestFailedSync: after an fsync that fails nothing is acknowledged, nothing more is written, and
// the hook has been told.
func TestFailedSync(t *testing.T) {
	var fail atomic.Bool
	boom := errors.New("boom")
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if fail.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo) && strings.HasSuffix(op.Path, ".log") {
			return boom
		}
		return nil
	}))
	var told []error
	opts := storeOptions(fs)
	opts.OnFatal = func(err error) { told = append(told, err) }
	s, err := Open(context.Background(), opts)
	require.NoError(t, err)
	r := replicaOf(t, s)
	apply(t, r, items(1, 3))
	fail.Store(true)
	_, err = r.Apply(Batch{Applied: 4, Items: items(4, 4), Sync: true})
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, err, boom)
	require.Len(t, told, 1)
	require.ErrorIs(t, told[0], boom)
	fail.Store(false)
	_, err = r.Apply(Batch{Applied: 4, Items: items(4, 4), Sync: true})
	require.ErrorIs(t, err, consensus.ErrFailed, "a retry would lie")
	require.ErrorIs(t, s.Trim(2), consensus.ErrFailed)
	require.Len(t, told, 1)
	entries, err := s.Read(context.Background(), 1, 4)
	require.NoError(t, err, "what is there can be read")
	require.Len(t, entries, 3)
	_, err = s.Read(context.Background(), 4, 5)
	require.ErrorIs(t, err, consensus.ErrUnwritten)
	require.NoError(t, s.Close())
}

// TestCheckedAtOpen: what is wrong near the end is found when the log is opened, with its LSN.
func TestCheckedAtOpen(t *testing.T) {
	testenv.NotShort(t)
	const n = 40
	for name, c := range map[string]struct {
		damage func(t *testing.T, db *pebble.DB)
		lsn    consensus.LSN // 0: the error has no place
	}{
		"last entry lost":    {del(key(keyEntry, consensus.LSN(n))), n},
		"an entry lost":      {del(key(keyEntry, consensus.LSN(n-10))), n - 10},
		"first entry lost":   {del(key(keyEntry, consensus.LSN(1))), 1},
		"last entry changed": {flip(key(keyEntry, consensus.LSN(n)), -1), n},
		"last entry cut off": {set(key(keyEntry, consensus.LSN(n)), []byte{1, 2}), n},
		"entry past the end": {set(key(keyEntry, consensus.LSN(n+1)), []byte{1, 2}), n},
		"id lost":            {del(key(keyRecord, consensus.LSN(n-3))), n - 3},
		"last id lost":       {del(key(keyRecord, consensus.LSN(n))), n},
		"id cut off":         {set(key(keyRecord, consensus.LSN(n-3)), []byte{1}), n - 3},
		"last digest":        {flip(key(keyRecord, consensus.LSN(n)), -1), n},
		"mark lost":          {del(key(keyApplied, consensus.Epoch(1))), 0},
		"mark cut off":       {set(key(keyApplied, consensus.Epoch(1)), []byte{positionVersion}), 0},
		"mark's digest":      {flip(key(keyApplied, consensus.Epoch(1)), -2), n},
		"segment lost":       {del(key(keySegment, consensus.Epoch(1))), 0},
		"segment changed":    {flip(key(keySegment, consensus.Epoch(1)), 1), 0},
		"a segment too many": {set(key(keySegment, consensus.Epoch(2)), fixture.New().Segment().Encode()), 0},
		"trim point":         {set([]byte{keyTrim}, []byte{1}), 0},
		"trimmed too far":    {set([]byte{keyTrim}, append(key(0, consensus.LSN(n+1))[1:], make([]byte, 32)...)), 0},
		"format":             {set([]byte{keyFormat}, []byte{storeVersion, 1}), 0},
		"another history":    {set(key(keyRecord, consensus.LSN(n-1)), nil), n - 1},
		"strange key":        {set([]byte{keyEntry, 0, 1}, nil), 0},
	} {
		t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
			fs := vfs.NewMem()
			s := openStore(t, fs)
			apply(t, replicaOf(t, s), items(1, n))
			require.NoError(t, s.Close())
			change(t, fs, func(db *pebble.DB) { c.damage(t, db) })
			s, err := Open(context.Background(), storeOptions(fs))
			if s != nil {
				require.NoError(t, s.Close())
			}
			require.ErrorIs(t, err, consensus.ErrCorrupt)
			var at *consensus.CorruptError
			if errors.As(err, &at); c.lsn != 0 {
				require.NotNil(t, at, "%v", err)
				require.Equal(t, c.lsn, at.LSN, "%v", err)
			}
		})
	}
}

func del(k []byte) func(*testing.T, *pebble.DB) {
	return func(t *testing.T, db *pebble.DB) { require.NoError(t, db.Delete(k, pebble.Sync)) }
}

func set(k, v []byte) func(*testing.T, *pebble.DB) {
	return func(t *testing.T, db *pebble.DB) { require.NoError(t, db.Set(k, v, pebble.Sync)) }
}

// flip changes a bit of the i-th byte of a value, from the end if i is negative.
func flip(k []byte, i int) func(*testing.T, *pebble.DB) {
	return func(t *testing.T, db *pebble.DB) {
		v, closer, err := db.Get(k)
		require.NoError(t, err)
		v = bytes.Clone(v)
		require.NoError(t, closer.Close())
		if i < 0 {
			i += len(v)
		}
		v[i] ^= 8
		require.NoError(t, db.Set(k, v, pebble.Sync))
	}
}

// files returns the log's files with a suffix.
func files(t *testing.T, fs vfs.FS, suffix string) (paths []string) {
	t.Helper()
	names, err := fs.List(testDir)
	require.NoError(t, err)
	for _, n := range names {
		if strings.HasSuffix(n, suffix) {
			paths = append(paths, fs.PathJoin(testDir, n))
		}
	}
	return paths
}

// rot flips a bit where one of the files contains what, and reports whether it was found.
func rot(t *testing.T, fs vfs.FS, paths []string, what []byte) bool {
	t.Helper()
	for _, path := range paths {
		f, err := fs.Open(path)
		require.NoError(t, err)
		data, err := io.ReadAll(f)
		require.NoError(t, err)
		require.NoError(t, f.Close())
		if i := bytes.Index(data, what); i >= 0 {
			data[i] ^= 1
			w, err := fs.Create(path, vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			_, err = w.Write(data)
			require.NoError(t, err)
			require.NoError(t, errors.Join(w.Sync(), w.Close()))
			return true
		}
	}
	return false
}

// TestRotInTable: if a block fails its checksum in a table without parity, as of version 1.0,
// the error has the LSN at which reading
// ended, and the process keeps running.
func TestRotInTable(t *testing.T) {
	fs := vfs.NewMem()
	opts := storeOptions(fs)
	opts.OnFatal = func(err error) { t.Errorf("fatal: %v", err) }
	s, err := Open(context.Background(), opts)
	require.NoError(t, err)
	apply(t, replicaOf(t, s), items(1, 2000)) // 400 KB, in many blocks
	require.NoError(t, s.Close())
	require.True(t, rot(t, fs, files(t, fs, ".sst"), testRecord(1000).Payload[:50]))
	for _, path := range files(t, fs, ".parity") {
		require.NoError(t, fs.Remove(path))
	}

	s, err = Open(context.Background(), opts)
	require.NoError(t, err)
	for _, read := range []func() ([]consensus.Entry, error){
		func() ([]consensus.Entry, error) { return s.Read(context.Background(), 1, 2001) },
		func() ([]consensus.Entry, error) { return s.Read(context.Background(), 1000, 1001) },
		func() ([]consensus.Entry, error) { return s.Follow(context.Background(), 1000, 1) },
	} {
		_, err = read()
		require.ErrorIs(t, err, consensus.ErrCorrupt)
		var at *consensus.CorruptError
		require.True(t, errors.As(err, &at))
		require.LessOrEqual(t, at.LSN, consensus.LSN(1000))
		require.Greater(t, at.LSN, consensus.LSN(900), "in its block")
	}
	entries, err := s.Read(context.Background(), 1501, 2001)
	require.NoError(t, err)
	require.Len(t, entries, 500)
	require.NoError(t, s.Close())
}

// TestTrimKeepsWindow: what a trim leaves is what the dedup window needs, and nothing else.
func TestTrimKeepsWindow(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs) // W is 16
	r := replicaOf(t, s)
	apply(t, r, items(1, 100))
	require.NoError(t, s.Trim(99))
	count := func(what byte) (n int) {
		require.NoError(t, s.scan(what, 0, func(uint64, []byte) error { n++; return nil }))
		return n
	}
	require.Equal(t, 1, count(keyEntry))
	require.Equal(t, 16, count(keyRecord))
	require.NoError(t, s.Trim(91))
	require.Equal(t, consensus.LSN(99), s.Trimmed(), "the trim point does not move back")
	require.NoError(t, s.Close())
	s = openStore(t, fs)
	verdicts := apply(t, replicaOf(t, s), items(85, 100))
	for i, v := range verdicts {
		require.Equal(t, Duplicate, v.Kind)
		require.Equal(t, consensus.LSN(85+i), v.LSN)
	}
	require.NoError(t, s.Close())
}

// TestTrimWhileReading: a reader sees an entry or ErrTrimmed, never a gap.
func TestTrimWhileReading(t *testing.T) {
	opts := storeOptions(vfs.NewMem())
	opts.CacheBytes = 1 // from the disk
	s, err := Open(context.Background(), opts)
	require.NoError(t, err)
	defer s.Close()
	r := replicaOf(t, s)
	const n = 120
	apply(t, r, items(1, n))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for lsn := consensus.LSN(1); lsn < n; lsn++ {
			if err := s.Trim(lsn); err != nil {
				t.Errorf("trim: %v", err)
			}
		}
	}()
	for at := consensus.LSN(1); at < n; {
		entries, err := s.Read(context.Background(), at, n+1)
		switch {
		case errors.Is(err, consensus.ErrTrimmed):
			at++
		case err != nil:
			t.Fatalf("read from lsn %d: %v", at, err)
		default:
			require.Len(t, entries, int(n+1-at))
		}
	}
	<-done
}

// TestRecentCache: the cache stays within its bound, and equals the entries on the disk.
func TestRecentCache(t *testing.T) {
	opts := storeOptions(vfs.NewMem())
	opts.CacheBytes = 1000 // five payloads
	s, err := Open(context.Background(), opts)
	require.NoError(t, err)
	defer s.Close()
	r := replicaOf(t, s)
	for i := uint64(1); i <= 50; i++ {
		apply(t, r, items(i, i))
		require.LessOrEqual(t, s.mu.recent.bytes, opts.CacheBytes)
		require.Equal(t, s.mu.next, s.mu.recent.first+consensus.LSN(len(s.mu.recent.entries)))
	}
	require.Len(t, s.mu.recent.entries, 5)
	whole, err := s.Read(context.Background(), 1, 51)
	require.NoError(t, err)
	cached, err := s.Read(context.Background(), 46, 51)
	require.NoError(t, err)
	require.Equal(t, whole[45:], cached)
	require.NoError(t, s.Trim(48))
	require.Len(t, s.mu.recent.entries, 2)
	require.Equal(t, int64(400), s.mu.recent.bytes)
}

// TestApplyOtherBase: if the members begin a segment from another log than this node's, nothing of
// the batch is applied.
func TestApplyOtherBase(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	r := replicaOf(t, s)
	apply(t, r, items(1, 3))
	before := r.Position()
	other := r.Segment()
	other.BaseDigest[0]++
	_, err := r.Apply(Batch{Applied: 9, Items: append(items(4, 6), Item{Record: consensus.SegmentStart(other)})})
	require.ErrorIs(t, err, consensus.ErrDiverged)
	require.Equal(t, before, r.Position())
	stale := r.Segment()
	stale.Identity[0]++
	verdicts, err := r.Apply(Batch{Applied: 10, Items: append(items(4, 6), Item{Record: consensus.SegmentStart(stale)}, Item{Record: consensus.SegmentStart(r.Segment())})})
	require.NoError(t, err)
	require.ErrorIs(t, verdicts[3].Err, consensus.ErrInvalid)
	require.Equal(t, Started, verdicts[4].Kind)
	require.Equal(t, before.Next+3, r.Position().Next)
}

func FuzzDecodePosition(f *testing.F) {
	f.Add(storedPosition{applied: 1, next: 2, unixMilli: 3, digest: consensus.Digest{4}, sealed: true}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := decodePosition(b); err == nil {
			require.Equal(t, b, m.encode(), "two encodings of one mark")
		}
	})
}
