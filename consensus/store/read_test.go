package store

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func recordsOf(entries []consensus.Entry) []consensus.Record {
	records := make([]consensus.Record, len(entries))
	for i, e := range entries {
		records[i] = e.Record
	}
	return records
}

func TestReadRanges(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	read := func(lo, hi consensus.LSN) ([]consensus.Entry, error) { return s.Read(t.Context(), lo, hi) }
	entries, err := read(1, 1)
	require.NoError(t, err)
	require.Empty(t, entries)
	_, err = read(1, 2)
	require.ErrorIs(t, err, consensus.ErrUnwritten)

	apply(t, replicaOf(t, s), items(1, 10))
	var want []consensus.Record
	for n := uint64(1); n <= 10; n++ {
		want = append(want, testRecord(n))
	}
	for _, r := range [][2]consensus.LSN{{1, 11}, {1, 2}, {10, 11}, {4, 8}, {5, 5}, {11, 11}} {
		entries, err := read(r[0], r[1])
		require.NoError(t, err, "%v", r)
		require.Equal(t, want[r[0]-1:r[1]-1], recordsOf(entries), "%v", r)
	}
	for _, r := range [][2]consensus.LSN{{1, 12}, {10, 12}, {11, 12}, {51, 61}} {
		_, err := read(r[0], r[1])
		require.ErrorIs(t, err, consensus.ErrUnwritten, "%v", r)
	}
	for _, r := range [][2]consensus.LSN{{0, 0}, {0, 1}, {6, 5}} {
		_, err = read(r[0], r[1])
		require.ErrorIs(t, err, consensus.ErrInvalid, "%v", r)
	}
	_, err = s.Follow(t.Context(), 0, 0)
	require.ErrorIs(t, err, consensus.ErrInvalid)

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = s.Read(cancelled, 1, 11)
	require.ErrorIs(t, err, context.Canceled)
	_, err = s.Follow(cancelled, 1, 0)
	require.ErrorIs(t, err, context.Canceled)

	entries, err = read(3, 5)
	require.NoError(t, err)
	entries[0], entries[1] = entries[1], entries[0] // the caller owns the slice
	entries, err = read(3, 5)
	require.NoError(t, err)
	require.Equal(t, want[2:4], recordsOf(entries))

	require.NoError(t, s.Close())
	_, err = read(1, 2)
	require.ErrorIs(t, err, consensus.ErrClosed)
	_, err = s.Follow(t.Context(), 1, 0)
	require.ErrorIs(t, err, consensus.ErrClosed)
	require.ErrorIs(t, s.Trim(1), consensus.ErrClosed)
}

// TestFollowBounds: Follow returns at most what fits its bounds, and at least one entry of any
// size.
func TestFollowBounds(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	const n, size = 7, 1000 << 10
	for i := uint64(1); i <= n; i++ {
		r := testRecord(i)
		r.Payload = payload(i, size)
		apply(t, replicaOf(t, s), []Item{{Record: r}})
	}
	for from, limit := consensus.LSN(1), 0; from <= n; limit = 2 - limit { // with and without a limit
		entries, err := s.Follow(t.Context(), from, limit)
		require.NoError(t, err)
		require.NotEmpty(t, entries)
		if limit > 0 {
			require.LessOrEqual(t, len(entries), limit)
		}
		require.LessOrEqual(t, (len(entries)-1)*size, consensus.MaxFollowBytes)
		from += consensus.LSN(len(entries))
	}
}

// TestFollow: blocked readers get the entries that are applied later, also those after a Seal. A
// context or Close ends the wait.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfs.NewMem())
		var readers sync.WaitGroup
		var got [4][]consensus.Entry
		for i := range got {
			readers.Go(func() {
				for len(got[i]) < 40 {
					entries, err := s.Follow(t.Context(), consensus.LSN(len(got[i])+1), 1+3*i)
					if err != nil || len(entries) == 0 || len(entries) > 1+3*i {
						t.Errorf("reader %d got %d entries: %v", i, len(entries), err)
						return
					}
					got[i] = append(got[i], entries...)
				}
			})
		}
		for n := uint64(1); n < 20; n++ {
			synctest.Wait()
			apply(t, replicaOf(t, s), items(n, n))
		}
		seal := fixture.New().Seal(2).Record()
		apply(t, replicaOf(t, s), []Item{{Record: seal}})
		synctest.Wait() // all readers wait after the Seal
		apply(t, replicaOf(t, s), items(21, 40))
		readers.Wait()
		want, err := s.Read(t.Context(), 1, 41)
		require.NoError(t, err)
		require.Equal(t, seal, want[19].Record)
		require.Equal(t, []consensus.Epoch{1, 2}, []consensus.Epoch{want[19].Epoch, want[20].Epoch})
		for i := range got {
			require.Equal(t, want, got[i][:40], "reader %d", i)
		}

		ended := make(chan error, 1)
		ctx, cancel := context.WithCancel(t.Context())
		follow := func() {
			_, err := s.Follow(ctx, 1000, 0)
			ended <- err
		}
		go follow()
		synctest.Wait()
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
		ctx = t.Context()
		go follow()
		synctest.Wait()
		require.NoError(t, s.Close())
		require.ErrorIs(t, <-ended, consensus.ErrClosed)
	})
}
