package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

var format = Format{Hash: func(data []byte) consensus.Digest { return sha256.Sum256(data) }}

func content(id int64) []byte { return bytes.Repeat([]byte{byte(id)}, leastCachedBytes) }

func file(id int64) File {
	return File{Name: Name{id, format.Hash(content(id))}, Size: leastCachedBytes}
}

// A source has all files, and takes a second for each.
type source struct {
	calls atomic.Int32
	away  atomic.Bool
}

func (s *source) fetch(_ context.Context, f File) ([]byte, error) {
	s.calls.Add(1)
	if time.Sleep(time.Second); s.away.Load() {
		return nil, errors.New("a secret address is away")
	}
	return content(f.ID), nil
}

func open(t *testing.T, opts Options) *Store {
	if opts.Format = format; opts.FS == nil {
		opts.FS = vfs.NewMem()
	}
	s, err := Open("/files/app", opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// read reads a file like an application, which notices damage.
func read(ctx context.Context, s *Store, id int64) error {
	return s.Read(ctx, file(id), func(r *io.SectionReader) error {
		data, err := io.ReadAll(r)
		return errors.Join(err, format.Verify(file(id).Name, data))
	})
}

func damage(t *testing.T, s *Store, path string) {
	f, err := s.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = f.WriteAt([]byte("damage"), 100)
	require.NoError(t, errors.Join(err, f.Close()))
}

func TestPowerFailure(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := open(t, Options{FS: fs})
	require.NoError(t, errors.Join(s.Add(file(1).Name, content(1)), s.Sync(), s.Add(file(2).Name, content(2))))
	s = open(t, Options{FS: fs.CrashClone(vfs.CrashCloneCfg{})})
	require.NoError(t, read(t.Context(), s, 1))
	require.ErrorIs(t, read(t.Context(), s, 2), ErrUnavailable)
}

func TestCacheKeepsTheLastUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var from source
		s := open(t, Options{Fetch: from.fetch, Keep: func(File) bool { return false }, CacheBytes: 2 * leastCachedBytes})
		for _, id := range []int64{1, 2, 1, 3, 1} {
			require.NoError(t, read(t.Context(), s, id))
		}
		require.EqualValues(t, 3, from.calls.Load())
		names, err := s.fs.List(s.cache.dir)
		require.NoError(t, err)
		require.ElementsMatch(t, []string{file(1).String(), file(3).String()}, names)

		damage(t, s, s.cache.path(file(1).Name))
		require.NoError(t, errors.Join(read(t.Context(), s, 1), read(t.Context(), s, 1)))
		require.EqualValues(t, 4, from.calls.Load())
		require.Empty(t, s.All())
	})
}

func TestCacheFitsTheDisk(t *testing.T) {
	s := open(t, Options{CacheBytes: 1 << 30})
	for id := range int64(3) {
		require.NoError(t, s.cache.add(Name{ID: id + 1}, make([]byte, MaxBytes/2)))
	}
	for _, c := range []struct {
		next, spare int64
		files       int
	}{{0, 0, 3}, {0, -1 << 30, 2}, {3, 1 << 30, 1}} {
		s.FitCache(List{Next: c.next}, c.spare)
		names, err := s.fs.List(s.cache.dir)
		require.NoError(t, err)
		require.Len(t, names, c.files)
	}
}

// TestReadAheadYields: the cache has room for the files of three readers, but not for their next ones.
func TestReadAheadYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var from source
		s := open(t, Options{Fetch: from.fetch, Keep: func(File) bool { return false }, CacheBytes: 4 * leastCachedBytes})
		for i := range int64(60) {
			s.Prefetch(file(i%3 + 10))
			require.NoError(t, read(t.Context(), s, i%3))
			time.Sleep(time.Second / 4)
		}
		require.Less(t, from.calls.Load(), int32(15))
	})
}

func TestReadersShareAFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var from source
		s := open(t, Options{Fetch: from.fetch})
		from.away.Store(true)
		for range 3 {
			err := read(t.Context(), s, 1)
			require.ErrorIs(t, err, ErrUnavailable)
			require.NotContains(t, err.Error(), "secret")
		}
		from.away.Store(false)
		time.Sleep(2 * failureAge)
		impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, read(impatient, s, 1), context.DeadlineExceeded)
		require.NoError(t, read(t.Context(), s, 1))
		require.EqualValues(t, 2, from.calls.Load())
	})
}

func TestDamagedFileIsRepairedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var from source
		repairs := 0
		s := open(t, Options{Fetch: from.fetch, Repaired: func() { repairs++ }})
		protected, bare := file(1), file(2)
		require.NoError(t, errors.Join(s.Add(protected.Name, content(1)), s.Protect(protected.Name), s.Add(bare.Name, content(2))))
		damage(t, s, s.path(protected.Name))
		damage(t, s, s.path(bare.Name))
		from.away.Store(true)
		require.NoError(t, read(t.Context(), s, 1))
		require.ErrorIs(t, s.Scrub(t.Context(), bare, disk.Unpaced), consensus.ErrCorrupt)
		require.Equal(t, map[Name]Copy{protected.Name: {Protected: true}, bare.Name: {Damaged: true}}, s.All())
		require.Equal(t, s.All(), open(t, Options{FS: s.fs}).All(), "after a restart")

		from.away.Store(false)
		time.Sleep(2 * failureAge)
		require.NoError(t, s.Scrub(t.Context(), bare, disk.Unpaced))
		require.Equal(t, 2, repairs)
		restarted := open(t, Options{FS: s.fs})
		require.Equal(t, map[Name]Copy{protected.Name: {Protected: true}, bare.Name: {}}, restarted.All())
		require.NoError(t, read(t.Context(), restarted, 2))
	})
}

func TestRetired(t *testing.T) {
	l := List{Closed: []File{file(2)}, Open: []int64{0}, Next: 4}
	for id, want := range []bool{false, true, false, true, false} {
		require.Equal(t, want, l.Retired(file(int64(id)).Name), id)
	}
	require.True(t, l.Retired(Name{ID: 2}), "a file of another history")
}

func FuzzParseName(f *testing.F) {
	f.Add(file(1).String())
	f.Add("../" + file(1).String())
	f.Fuzz(func(t *testing.T, text string) {
		if _, ok := ParseName(text); ok {
			require.Regexp(t, `^\d{12,}-(0x)?[0-9a-f]{64}$`, text)
		}
	})
}

// TestSlowSource: a reader that runs out of time learns that the file is the cause, and that it may try again.
func TestSlowSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, Options{Fetch: new(source).fetch})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, read(ctx, s, 1), ErrUnavailable)
		require.NoError(t, read(t.Context(), s, 1))
	})
}
