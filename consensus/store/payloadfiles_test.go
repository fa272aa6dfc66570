package store

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// large returns items whose payloads belong into files.
func large(from, to uint64) []Item {
	list := items(from, to)
	for i := range list {
		r := &list[i].Record
		r.Payload = slices.Repeat(r.Payload, FilePayloadBytes/len(r.Payload)+1)
	}
	return list
}

func slotOf(item Item) []byte { return []byte{byte(item.Record.ID.Seq)} }

// vote stores references to the payloads in the area of the last epoch, as an engine does.
func vote(s *Store, list []Item) error {
	return s.EngineArea(consensus.Epoch(len(s.Segments()))).Write(true, func(b *EngineBatch) error {
		for _, item := range list {
			reference, err := b.Refer(slotOf(item), item.Record)
			if err := errors.Join(err, b.Set(slotOf(item), []byte("head"), reference)); err != nil {
				return err
			}
		}
		return nil
	})
}

// unvote deletes the values of vote, without a sync.
func unvote(t *testing.T, s *Store, list []Item) {
	require.NoError(t, s.EngineArea(1).Write(false, func(b *EngineBatch) error {
		return b.DeleteRange(slotOf(list[0]), append(slotOf(list[len(list)-1]), 0))
	}))
}

// voted returns the payload of the vote for an item, or nil.
func voted(s *Store, item Item) ([]byte, error) {
	area := s.EngineArea(consensus.Epoch(len(s.Segments())))
	v, err := area.Get(slotOf(item))
	if v == nil {
		return nil, err
	}
	return area.Resolve(v[len("head"):])
}

func fileNames(t *testing.T, s *Store) []string {
	names, err := s.opts.FS.List(s.payloadPath())
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, err)
	}
	slices.Sort(names)
	return names
}

func numbered(numbers ...fileNumber) (names []string) {
	for _, n := range numbers {
		names = append(names, n.name())
	}
	return names
}

// TestPayloadFiles: an engine and the log share one file, which stays exactly as long as either
// needs it.
func TestPayloadFiles(t *testing.T) {
	mem, list := vfs.NewMem(), large(1, 6)
	s := openStore(t, mem)
	require.NoError(t, vote(s, list[:4]))
	apply(t, replicaOf(t, s), slices.Concat(list[:3], list[4:])) // the engine abandons the fourth
	require.Equal(t, numbered(1, 2, 3, 4, 5, 6), fileNames(t, s))
	unvote(t, s, list[:1])

	s = reopened(t, s, mem)
	entries, err := s.Read(t.Context(), 1, 6)
	require.NoError(t, err)
	for i, item := range slices.Concat(list[:3], list[4:]) {
		require.Equal(t, item.Record, entries[i].Record)
	}
	require.NoError(t, s.DropPayloads(t.Context(), "app", 2))
	require.Equal(t, numbered(2, 3, 4, 5, 6), fileNames(t, s), "the engine holds the second")
	held, err := voted(s, list[1])
	require.NoError(t, err)
	require.Equal(t, list[1].Record.Payload, held)

	unvote(t, s, list)
	require.NoError(t, s.Purge(t.Context(), false))
	require.Equal(t, numbered(3, 5, 6), fileNames(t, s))
	require.NoError(t, s.Trim(3))
	require.Equal(t, numbered(5, 6), fileNames(t, s))
	_, err = s.Recover(recoveryOf(t, fixture.New(), s, 5, 1))
	require.NoError(t, err)
	require.Equal(t, numbered(5), fileNames(t, s))
	require.Equal(t, consensus.LSN(5), reopened(t, s, mem).Next())
}

// TestAbandonedFiles: files that only an engine has used go even if nobody calls Purge.
func TestAbandonedFiles(t *testing.T) {
	s, list := openStore(t, vfs.NewMem()), large(1, 1)
	defer s.Close()
	for range sweepAfter {
		require.NoError(t, vote(s, list))
	}
	require.Equal(t, numbered(sweepAfter), fileNames(t, s))
}

// TestPayloadFilesCrash: after a crash at any write, each stored reference has its file, what was
// synced is there, and no other file remains.
func TestPayloadFilesCrash(t *testing.T) {
	type crash struct {
		disk  vfs.FS
		voted bool          // the votes were acknowledged, and not deleted yet
		next  consensus.LSN // the entries before it were acknowledged
	}
	var (
		mu      sync.Mutex
		now     crash
		crashes []crash
	)
	mem, rng, list := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 1)), large(1, 4)
	note := func(c crash) {
		mu.Lock()
		defer mu.Unlock()
		if now = c; c.next == 0 {
			return
		}
		for _, kept := range []int{0, 50, 100} {
			c.disk = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng})
			crashes = append(crashes, c)
		}
	}
	s := openStore(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && (strings.Contains(op.Path, payloadDir) || op.Kind == errorfs.OpFileSyncData) {
			mu.Lock()
			c := now
			mu.Unlock()
			note(c)
		}
		return nil
	})))
	note(crash{next: 1})
	require.NoError(t, vote(s, list[:2]))
	note(crash{next: 1, voted: true})
	apply(t, replicaOf(t, s), []Item{list[0], list[2], list[3]})
	note(crash{next: 4})
	unvote(t, s, list)
	require.NoError(t, s.DropPayloads(t.Context(), "app", 1))
	require.NoError(t, s.Trim(2))
	note(crash{next: 4})
	note(crash{})
	require.NoError(t, s.Close())

	for _, c := range crashes {
		s := openStore(t, c.disk)
		require.GreaterOrEqual(t, s.Next(), c.next)
		entries, err := s.Read(t.Context(), s.Trimmed()+1, s.Next())
		require.NoError(t, err)
		needed := map[consensus.RecordID]bool{}
		for _, e := range entries {
			if e.Record.Dropped == nil {
				needed[e.Record.ID] = true
			}
		}
		for _, item := range list[:2] {
			held, err := voted(s, item)
			require.NoError(t, err)
			if held != nil || c.voted {
				require.Equal(t, item.Record.Payload, held)
				needed[item.Record.ID] = true
			}
		}
		require.NoError(t, s.Purge(t.Context(), false))
		require.Len(t, fileNames(t, s), len(needed))
		require.NoError(t, s.Close())
	}
}

// TestFailedPayloadFile: each failed step of writing a file ends the store (invariant 10).
func TestFailedPayloadFile(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpMkdirAll, errorfs.OpCreate, errorfs.OpFileWriteAt, errorfs.OpFileSync, errorfs.OpOpenDir} {
		for _, write := range []func(*Store) error{
			func(s *Store) error { return vote(s, large(1, 1)) },
			func(s *Store) error {
				_, err := replicaOf(t, s).Apply(Batch{Applied: 1, Items: large(1, 1)})
				return err
			},
		} {
			opts := storeOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == kind && strings.Contains(op.Path, payloadDir) {
					return syscall.ENOSPC
				}
				return nil
			})))
			opts.OnFatal = func(error) {}
			s, err := Open(t.Context(), opts)
			require.NoError(t, err)
			require.ErrorIs(t, write(s), syscall.ENOSPC)
			require.ErrorIs(t, s.Sync(), consensus.ErrFailed)
			require.Equal(t, consensus.LSN(1), s.Next())
			require.NoError(t, s.Close())
		}
	}
}

// TestDamagedPayloadFile: a damaged or missing file is reported, with the LSN of its entry.
func TestDamagedPayloadFile(t *testing.T) {
	mem, list := vfs.NewMem(), large(1, 3)
	s := openStore(t, mem)
	require.NoError(t, vote(s, list[:1]))
	apply(t, replicaOf(t, s), list)
	s = reopened(t, s, mem)
	requireCorruptAt := func(lsn consensus.LSN, err error) {
		var at *consensus.CorruptError
		require.ErrorAs(t, err, &at)
		require.Equal(t, lsn, at.LSN)
	}
	require.True(t, rot(t, mem, []string{s.payloadPath(fileNumber(1).name())}, list[0].Record.Payload))
	_, err := s.Read(t.Context(), 1, 4)
	requireCorruptAt(1, err)
	held, err := voted(s, list[0])
	require.NoError(t, err, "an engine's file has a parity")
	require.Equal(t, list[0].Record.Payload, held)

	require.NoError(t, mem.Remove(s.payloadPath(fileNumber(2).name())))
	_, err = s.Read(t.Context(), 2, 4)
	requireCorruptAt(2, err)
	s = reopened(t, s, mem)
	requireCorruptAt(2, s.opts.Damage.Err())
	require.NoError(t, s.Close())
}

// TestFileGoesDuringRead: a read that loses its file to a drop or a trim reports no corruption.
func TestFileGoesDuringRead(t *testing.T) {
	mem, before := vfs.NewMem(), func() {}
	watched := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, payloadDir) {
			before()
		}
		return nil
	}))
	s := openStore(t, mem)
	apply(t, replicaOf(t, s), large(1, 3))
	s = reopened(t, s, watched)

	before = func() { require.NoError(t, s.DropPayloads(t.Context(), "app", 1)) }
	entries, err := s.Read(t.Context(), 1, 2)
	require.NoError(t, err)
	require.NotNil(t, entries[0].Record.Dropped)
	before = func() { require.NoError(t, s.Trim(2)) }
	_, err = s.Read(t.Context(), 2, 3)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
}

// TestRejoinWithFiles: the new log of a lagging member takes over the files of its votes.
func TestRejoinWithFiles(t *testing.T) {
	ahead, old, list := storeWith(t, vfs.NewMem(), 20), openStore(t, vfs.NewMem()), large(30, 31)
	defer ahead.Close()
	defer old.Close()
	require.NoError(t, vote(old, list))
	unvote(t, old, list[:1])
	mem := vfs.NewCrashableMem()
	require.NoError(t, Rejoin(t.Context(), storeOptions(mem), stateAt(t, ahead, 20), old, true))

	s := openStore(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	defer s.Close()
	require.Equal(t, numbered(2), fileNames(t, s))
	held, err := voted(s, list[1])
	require.NoError(t, err)
	require.Equal(t, list[1].Record.Payload, held)
}
