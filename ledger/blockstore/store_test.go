package blockstore

import (
	"context"
	"io"
	"math/big"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/filestore"
	"ledgerd/ledger/blockfile"
	"ledgerd/ledger/chaindb"
	"ledgerd/test/testenv"
)

func open(t *testing.T, fs vfs.FS, fileBytes int) *Store {
	kv, err := chaindb.Open("/db", chaindb.Options{FS: fs, CacheMiB: 32})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, kv.Close()) })
	files, err := filestore.Open("/files/ledger", filestore.Options{FS: fs, Format: *blockfile.Format()})
	require.NoError(t, err)
	s, err := Open(kv, Options{Files: files, First: 1, FileBytes: fileBytes, Needed: func(_, _ *types.Header) bool { return false }})
	require.NoError(t, err)
	return s
}

func header(number int) *types.Header { return &types.Header{Number: big.NewInt(int64(number))} }

func noise(bytes int) []byte {
	data := make([]byte, bytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	data, _ = rlp.EncodeToBytes(data)
	return data
}

// fill stores blocks of about these sizes, and an empty head, which it returns.
func fill(t *testing.T, s *Store, sizes ...int) (head *types.Header) {
	batch := s.kv.NewBatch()
	for i, size := range append(sizes, 0) {
		head = header(i + 1)
		hash, number := head.Hash(), head.Number.Uint64()
		rawdb.WriteHeader(batch, head)
		rawdb.WriteCanonicalHash(batch, hash, number)
		rawdb.WriteBodyRLP(batch, hash, number, noise(size))
		rawdb.WriteRawReceipts(batch, hash, number, rlp.EmptyList)
	}
	require.NoError(t, batch.Write())
	require.NoError(t, s.kv.SyncKeyValue())
	return head
}

func closeAll(t *testing.T, s *Store, head *types.Header) {
	for more := true; more; {
		var err error
		more, err = s.Advance(head)
		require.NoError(t, err)
	}
}

// TestCuts has the real bounds, which all versions must share (invariant 1).
func TestCuts(t *testing.T) {
	const MiB = 1 << 20
	s := open(t, vfs.NewMem(), 0)
	head := fill(t, s, append([]int{7 * MiB, MiB, 100, 15 * MiB}, make([]int, 16_390)...)...)
	closeAll(t, s, header(2))
	require.Zero(t, s.Files())
	closeAll(t, s, head)
	require.Equal(t, []uint64{2, 3, 4 + 16_384}, s.list.Load().lasts)
	require.False(t, s.Has(4))
	require.True(t, rawdb.HasBody(s.db, header(4).Hash(), 4))
	require.NoError(t, s.Check(t.Context(), head))
	require.ErrorContains(t, s.Check(t.Context(), header(3)), "too new")
	require.Zero(t, testing.AllocsPerRun(10, func() { s.Files() }))
}

// An idle chain causes no compactions.
func TestSpaceIsFreed(t *testing.T) {
	s := open(t, vfs.NewMem(), 1<<20)
	head := fill(t, s, slices.Repeat([]int{1 << 18}, 8)...)
	senders := func(number uint64) []byte { return append([]byte{chaindb.Senders}, chaindb.Number(number)...) }
	require.NoError(t, s.kv.Put(senders(4), noise(1<<20)))
	require.NoError(t, s.kv.Put(senders(5), nil))
	require.NoError(t, s.kv.Compact(nil, nil))
	closeAll(t, s, head)
	require.NoError(t, s.opts.Files.Remove(s.Files().Closed[0].Name))
	require.NoError(t, s.dropSenders())
	require.Greater(t, s.garbage.bytes, int64(3<<20))
	s.garbage.bytes, s.garbage.grown = someGarbage, time.Time{}
	require.NoError(t, s.collect(t.Context()))
	left, err := s.kv.DiskUsage([]byte{0}, []byte{0xff})
	require.NoError(t, err)
	require.Less(t, left, uint64(1<<16))
	_, err = s.kv.Get(senders(5))
	require.NoError(t, err, "its file is on the disk")
}

// TestPowerFailure fails before each write of closing and reopening (invariant 2).
func TestPowerFailure(t *testing.T) {
	var mu sync.Mutex
	var crashes []*vfs.MemFS
	fs, rng := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2))
	recording := &errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			crashes = append(crashes, fs.CrashClone(vfs.CrashCloneCfg{}), fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
		}
		return nil
	})}
	s := open(t, errorfs.Wrap(fs, recording), 200)
	head := fill(t, s, 100, 101, 102, 103)
	recording.On()
	closeAll(t, s, head)
	want := s.Files()
	require.Len(t, want.Closed, 2)
	require.Equal(t, s.Durable(), open(t, fs.CrashClone(vfs.CrashCloneCfg{}), 200).Last())
	require.NoError(t, s.Reopen(t.Context(), header(1)))
	require.Zero(t, s.Files())
	recording.Off()
	mu.Lock()
	defer mu.Unlock()
	require.Greater(t, len(crashes), 20)
	for _, left := range crashes {
		s := open(t, left, 200)
		closeAll(t, s, head)
		require.Equal(t, want, s.Files())
		for i := range 4 {
			b, err := s.Read(t.Context(), uint64(i+1))
			require.NoError(t, err)
			require.Equal(t, noise(100+i), b.Body)
		}
	}
}

func TestOnlySequentialReadsPrefetch(t *testing.T) {
	source := open(t, vfs.NewMem(), 4<<16)
	closeAll(t, source, fill(t, source, slices.Repeat([]int{1 << 16}, 20)...))
	for fetches, blocks := range map[int][]uint64{1: {3, 1, 4}, 1 + filesAhead: {1, 2, 3}} {
		fetched := make(chan int64, 5)
		files, err := filestore.Open("/files", filestore.Options{FS: vfs.NewMem(), Fetch: func(_ context.Context, f filestore.File) (data []byte, err error) {
			fetched <- f.ID
			err = source.opts.Files.Peek(f.Name, func(r *io.SectionReader) (err error) { data, err = io.ReadAll(r); return err })
			return data, err
		}})
		require.NoError(t, err)
		s, err := Open(source.kv, Options{Files: files})
		require.NoError(t, err)
		for _, number := range blocks {
			_, err := s.Read(t.Context(), number)
			require.NoError(t, err)
		}
		for range fetches {
			testenv.Receive(t, fetched)
		}
		require.NoError(t, files.Close())
		require.Empty(t, fetched)
	}
}
