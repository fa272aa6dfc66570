package kv

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// filled returns the file and the digest of a store whose keys need branch pages and further pages.
func filled(t *testing.T) ([]byte, consensus.Digest) {
	dir := t.TempDir()
	s, err := Open(dir, Options{CommitInterval: time.Hour})
	require.NoError(t, err)
	perform(t, s, putting("limit", "balance=1000000"), putting("limit", strings.Repeat("v", 10_000)), grant(1, 60))
	for i := range 200 {
		perform(t, s, putting(fmt.Sprint("other", i), "v"))
	}
	require.NoError(t, s.Close())
	file, err := os.ReadFile(filepath.Join(dir, fileName))
	require.NoError(t, err)
	return file, digestOf(t, s)
}

// TestDamageAtStart changes single bits, mostly in the headers and elements of pages. The store reports
// the damage, or the bit did not matter. Damage to the newest meta page leaves the commit before.
func TestDamageAtStart(t *testing.T) {
	testenv.NotShort(t)
	sound, want := filled(t)
	page, rng, dir := os.Getpagesize(), rand.New(rand.NewPCG(1, 2)), t.TempDir()
	used, refused := len(bytes.TrimRight(sound, "\x00")), 0
	for i := range testenv.Size(50, 200, testenv.Full(1000, 20_000)) {
		at := min(rng.IntN(used)/page*page+rng.IntN([]int{16, 64, 512, page}[i%4]), used-1)
		file := bytes.Clone(sound)
		file[at] ^= 1 << rng.IntN(8)
		require.NoError(t, os.WriteFile(filepath.Join(dir, fileName), file, 0o600))
		s, err := Open(dir, Options{Fatal: func(err error) { t.Error(err) }})
		if err != nil {
			require.ErrorIs(t, err, consensus.ErrCorrupt, "byte %d", at)
			refused++
			continue
		}
		require.True(t, digestOf(t, s) == want || at < 2*page && s.Applied() == 0, "byte %d", at)
		require.NoError(t, s.Close())
	}
	require.Greater(t, refused, 10)
	for _, size := range []int{10, page, 3 * page, used / 2} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, fileName), sound[:size], 0o600))
		_, err := Open(dir, Options{})
		require.ErrorIs(t, err, consensus.ErrCorrupt, "a file of %d bytes", size)
	}
}

// TestDamageWhileOpen: each kind of access finds each kind of damage, also in etcd's own goroutines. The
// store reports it, stores nothing more, and makes no snapshot.
func TestDamageWhileOpen(t *testing.T) {
	sound, _ := filled(t)
	page := os.Getpagesize()
	damages := map[string]func(*os.File) error{
		"a value": func(f *os.File) error {
			_, err := f.WriteAt(bytes.ReplaceAll(sound, []byte("balance=1"), []byte("balance=9"))[2*page:], int64(2*page))
			return err
		},
		"all pages": func(f *os.File) error {
			_, err := f.WriteAt(bytes.Repeat([]byte{0xa5}, len(sound)-2*page), int64(2*page))
			return err
		},
		"a fault": func(f *os.File) error { return f.Truncate(int64(2 * page)) },
	}
	accesses := map[string]func(*Store){
		"read": func(s *Store) {
			found, err := s.Keys().Range(t.Context(), []byte("limit"), nil, mvcc.RangeOptions{Rev: 2})
			require.NoError(t, err)
			require.Empty(t, found.KVs[0].Value)
		},
		"watch": func(s *Store) {
			tx := s.Backend().ConcurrentReadTx()
			defer tx.RUnlock()
			found, _ := tx.UnsafeRange(schema.Key, []byte{0}, []byte{0xff}, 0)
			require.Empty(t, found)
		},
		"compaction": func(s *Store) {
			_, _ = s.Apply(t.Context(), record(t, s, &request{Compaction: &etcdserverpb.CompactionRequest{Revision: 100}}))
		},
		"snapshot": func(s *Store) {
			captured, err := s.Capture(t.Context())
			require.NoError(t, err)
			defer captured.Release()
			require.ErrorIs(t, captured.Write(t.Context(), io.Discard), consensus.ErrCorrupt)
		},
		"defragmentation": func(s *Store) {
			if s.Backend().Defrag() == nil { // it copies a value with its seal
				_, _, _ = s.Keys().HashStorage().HashByRev(0)
			}
		},
	}
	for kind, damage := range damages {
		for name, access := range accesses {
			path, fatal := filepath.Join(t.TempDir(), fileName), make(chan error, 1)
			require.NoError(t, os.WriteFile(path, sound, 0o600))
			s, err := Open(filepath.Dir(path), Options{CommitInterval: time.Hour, Fatal: func(err error) { fatal <- err }})
			require.NoError(t, err)
			sound, err = os.ReadFile(path) // the start has committed
			require.NoError(t, err)
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			require.NoError(t, err)
			require.NoError(t, damage(file))
			require.NoError(t, file.Close())

			t.Log(kind, "in a", name)
			access(s)
			require.ErrorIs(t, testenv.Receive(t, fatal), consensus.ErrCorrupt)
			require.True(t, s.Failed())
			_, err = s.Apply(t.Context(), record(t, s, putting("k", "v")))
			require.ErrorIs(t, err, consensus.ErrCorrupt)
			_, err = s.Capture(t.Context())
			require.ErrorIs(t, err, consensus.ErrCorrupt)
			_, err = s.Keys().Range(t.Context(), []byte("limit"), nil, mvcc.RangeOptions{})
			require.NoError(t, err, "a reader waits for ever, or panics")
			require.ErrorIs(t, s.Close(), consensus.ErrCorrupt)
		}
	}
}
