package txpool

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/test/testenv"
)

const journalPath = "/" + journalName

// openFixture opens a pool with a journal at the root of fs.
func openFixture(t testing.TB, chain *fakeChain, fs vfs.FS, opts Options) *fixture {
	t.Helper()
	opts.FS, opts.Dir = fs, "/"
	p, err := Open(chain, opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	checkPool(t, p)
	return &fixture{Pool: p, t: t, chain: chain}
}

// killed returns the files after the end of the process, and powerless those after a power failure.
func killed(fs *vfs.MemFS) *vfs.MemFS {
	return fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
}
func powerless(fs *vfs.MemFS) *vfs.MemFS { return fs.CrashClone(vfs.CrashCloneCfg{}) }

func readJournal(t testing.TB, fs vfs.FS) []byte {
	f, err := fs.Open(journalPath)
	require.NoError(t, err)
	defer f.Close()
	file, err := io.ReadAll(f)
	require.NoError(t, err)
	return file
}

func withJournal(t testing.TB, file []byte) *vfs.MemFS {
	fs := vfs.NewMem()
	f, err := fs.Create(journalPath, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = f.Write(slices.Clone(file))
	require.NoError(t, err)
	require.NoError(t, f.Close())
	return fs
}

func TestJournalKeepsWhatWasPromised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, chain, u := vfs.NewCrashableMem(), newChain(), newUser(1)
		f := openFixture(t, chain, fs, Options{})
		f.add(u.transfer(0), u.transfer(2))
		require.NoError(t, f.Write())
		openFixture(t, chain, killed(fs), Options{}).wantStats(1, 1)
		openFixture(t, chain, powerless(fs), Options{}).wantStats(0, 0)
		time.Sleep(syncDelay)
		synctest.Wait()
		openFixture(t, chain, powerless(fs), Options{}).wantStats(1, 1)

		f.add(u.transfer(3))
		begun := time.Now()
		require.NoError(t, f.Flush(t.Context()))
		require.Zero(t, time.Since(begun))
		openFixture(t, chain, powerless(fs), Options{}).wantStats(1, 2)

		f.add(u.transfer(4))
		require.NoError(t, f.Close())
		openFixture(t, chain, powerless(fs), Options{}).wantStats(1, 3)
		require.ErrorIs(t, f.Flush(t.Context()), errClosed)
	})
}

func TestJournalResurrectsNothing(t *testing.T) {
	fs, chain, u := vfs.NewCrashableMem(), newChain(), newUser(1)
	f := openFixture(t, chain, fs, Options{})
	f.add(u.transfer(0), u.transfer(2), u.transfer(3), u.transfer(4), u.transfer(5))
	require.NoError(t, f.Write())
	f.apply(u.transfer(0))
	replacement := u.transfer(2, gas(30_000))
	f.add(replacement)
	for _, nonce := range []uint64{3, 4} {
		dropped, err := f.DropEverywhere(t.Context(), u.transfer(nonce).Hash())
		require.True(t, dropped, "%v", err)
	}
	f.add(u.transfer(4)) // its client sends it again
	require.NoError(t, f.Write())

	for range 2 { // the second start reads a rewritten file
		fs = killed(fs)
		f = openFixture(t, chain, fs, Options{})
		_, queued := f.ContentFrom(u.address)
		wantNonces(t, "restored", queued, 2, 4, 5)
		require.Equal(t, replacement.Hash(), queued[0].Hash())
		require.Len(t, f.ownVotes(), 2)
	}
}

func TestJournalOfAChainThatRewinds(t *testing.T) {
	fs, u := vfs.NewCrashableMem(), newUser(1)
	f := openFixture(t, newChain(), fs, Options{Rewinds: true})
	f.add(u.transfers(0, 3)...)
	require.NoError(t, f.Write())
	f.apply(u.transfer(0))
	openFixture(t, newChain(), killed(fs), Options{Rewinds: true}).wantStats(0, 2)
	require.True(t, f.Drop(u.transfer(1).Hash()))
	openFixture(t, newChain(), killed(fs), Options{Rewinds: true}).wantStats(0, 1)
}

// A ledger that is rebuilt or restored opens with an old head.
func TestJournalOutlastsAnOlderStateAndLowerLimits(t *testing.T) {
	fs, chain, u := vfs.NewCrashableMem(), newChain(), newUser(1)
	chain.fund(u, 10)
	chain.nonces[u.address] = 1
	f := openFixture(t, chain, fs, Options{})
	f.add(u.transfers(1, 10, value(1))...)
	require.NoError(t, f.Close())

	older := newChain()
	older.restrict(contracts.RestrictSend)
	opts := Options{FS: fs, Dir: "/", MaxTransactions: 4}
	p, err := Open(older, opts)
	require.NoError(t, err)
	defer p.Close()
	require.True(t, p.Restored())
	p.Applied(Applied{Header: older.header, Included: []*types.Transaction{u.transfer(0)}})
	require.EqualValues(t, 11, p.Nonce(u.address))
}

func TestJournalStaysSmall(t *testing.T) {
	testenv.NotShort(t)
	fs, chain, u, waiter := vfs.NewCrashableMem(), newChain(), newUser(1), newUser(2)
	chain.header.GasLimit = 10_000_000
	f := openFixture(t, chain, fs, Options{})
	f.add(waiter.transfer(1))
	for nonce := range uint64(2 * minRewrite / 100_000) {
		tx := u.transfer(nonce, data(100_000), gas(5_000_000))
		f.add(tx)
		require.NoError(t, f.Flush(t.Context()))
		info, err := fs.Stat(journalPath)
		require.NoError(t, err)
		require.LessOrEqual(t, info.Size(), int64(minRewrite))
		f.apply(tx)
	}
	openFixture(t, chain, powerless(fs), Options{}).wantStats(0, 1)
}

func TestFlushesShareASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncs atomic.Int64
		mem := vfs.NewCrashableMem()
		f := openFixture(t, newChain(), errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData {
				syncs.Add(1)
				time.Sleep(time.Millisecond)
			}
			return nil
		})), Options{})
		var clients sync.WaitGroup
		for i := range 50 {
			clients.Go(func() {
				assert.NoError(t, f.Add(newUser(i).transfer(0)))
				assert.NoError(t, f.Flush(t.Context()))
			})
		}
		clients.Wait()
		require.LessOrEqual(t, syncs.Load(), int64(2))
		openFixture(t, f.chain, powerless(mem), Options{}).wantStats(50, 0)
	})
}

// Each operation of the disk fails in turn. The pool then promises nothing more, and has everything
// that it promised before.
func TestJournalOnAFailingDisk(t *testing.T) {
	u := newUser(1)
	for failAt := int64(1); ; failAt++ {
		var ops atomic.Int64
		var fatal atomic.Value
		mem, chain, promised := vfs.NewCrashableMem(), newChain(), 0
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && ops.Add(1) == failAt {
				return errorfs.ErrInjected
			}
			return nil
		}))
		p, err := Open(chain, Options{FS: fs, Dir: "/", Fatal: func(err error) { fatal.Store(err) }})
		if err != nil {
			require.ErrorIs(t, err, errorfs.ErrInjected)
			continue
		}
		for nonce := range 3 {
			require.NoError(t, p.Add(u.transfer(uint64(nonce))))
			if err := p.Flush(t.Context()); err == nil {
				require.Equal(t, nonce, promised, "a promise after a failure")
				promised++
			}
		}
		err = p.Close()
		pending, _ := openFixture(t, chain, powerless(mem), Options{}).Stats()
		require.GreaterOrEqual(t, pending, promised)
		if ops.Load() < failAt {
			require.NoError(t, err)
			require.Greater(t, failAt, int64(12))
			return
		}
		require.ErrorIs(t, err, consensus.ErrFailed)
		require.Equal(t, err, fatal.Load())
	}
}

// journalOf returns a file with the transfers 0 to n-1, and the offset of each frame and of the end.
func journalOf(t testing.TB, n int, persist func(*Pool) error) (file []byte, offsets []int) {
	fs := vfs.NewMem()
	f := openFixture(t, newChain(), fs, Options{})
	offsets = []int{headerBytes}
	for _, tx := range newUser(1).transfers(0, uint64(n)) {
		f.add(tx)
		require.NoError(t, persist(f.Pool))
		offsets = append(offsets, len(readJournal(t, fs)))
	}
	return readJournal(t, fs), offsets
}

func flush(p *Pool) error { return p.Flush(context.Background()) }

func TestCutJournal(t *testing.T) {
	file, offsets := journalOf(t, 3, flush)
	for length := headerBytes; length <= len(file); length++ {
		whole, exact := slices.BinarySearch(offsets, length)
		if !exact {
			whole--
		}
		records, cut, err := parseJournal(file[:length])
		require.NoError(t, err)
		require.Equal(t, []int{whole, length - offsets[whole]}, []int{len(records), cut})
	}
	for _, tail := range [][]byte{file[offsets[0]:][:40], make([]byte, 4096), bytes.Repeat([]byte("garbage"), 100)} {
		var log bytes.Buffer
		fs := withJournal(t, slices.Concat(file, tail))
		openFixture(t, newChain(), fs, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}).wantStats(3, 0)
		require.Contains(t, log.String(), "ends with an incomplete record")
	}
}

func TestDamagedJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // no time passes, so Write causes no sync
		for _, persist := range []func(*Pool) error{flush, (*Pool).Write} {
			file, offsets := journalOf(t, 3, persist)
			for at := range offsets[2] {
				damaged := slices.Clone(file)
				damaged[at] ^= 0x10
				_, _, err := parseJournal(damaged)
				require.ErrorIs(t, err, consensus.ErrCorrupt, "byte %d", at)
			}
			last := slices.Clone(file)
			last[offsets[2]+40]++
			_, _, damage := parseJournal(last)
			require.ErrorContains(t, damage, "the last record")
			file[offsets[1]+20]++
			fs := withJournal(t, file)
			_, err := Open(newChain(), Options{FS: fs, Dir: "/"})
			require.ErrorContains(t, err, journalPath)
			require.ErrorContains(t, err, "is damaged, and good records follow. Remove the file")
			require.Equal(t, file, readJournal(t, fs), "the evidence stays")
		}

		// A sector of zeros is a lost write if it was not synced, and otherwise damage.
		file, offsets := journalOf(t, 12, (*Pool).Write)
		clear(file[sectorBytes : 2*sectorBytes])
		records, _, err := parseJournal(file)
		require.NoError(t, err)
		whole, _ := slices.BinarySearch(offsets, sectorBytes+1)
		require.Len(t, records, whole-1)
		file, _ = journalOf(t, 12, flush)
		clear(file[sectorBytes : 2*sectorBytes])
		_, _, err = parseJournal(file)
		require.ErrorIs(t, err, consensus.ErrCorrupt)
	})
}

func FuzzJournal(f *testing.F) {
	file, offsets := journalOf(f, 2, flush)
	f.Add(file)
	f.Add(file[offsets[0]+frameBytes : offsets[1]])
	f.Fuzz(func(t *testing.T, b []byte) {
		if records, cut, err := parseJournal(b); err == nil {
			require.Equal(t, len(b), headerBytes+len(records)*frameBytes+len(bytes.Join(records, nil))+cut)
		}
		if len(b) == 0 {
			return
		}
		if r, err := decodeRecord(b); err == nil {
			require.Equal(t, b, r.appendTo(nil))
		}
	})
}
