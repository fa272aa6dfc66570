package postgres

import (
	"context"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// TestResentWAL: WAL that a standby must get again counts as its progress. A standby that keeps asking for
// the same WAL, or gets new WAL and replays none, makes no progress.
func TestResentWAL(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	for range 5 {
		at := s.end()
		r.accepts("anna", walCommand(1, 1, at, s.record(maxWALBytes*3/4, 0)))
	}
	require.NoError(t, r.sync())
	f := newFeed(r.store)
	stream := func() *walPlace {
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // send returns when it has sent all
		require.ErrorIs(t, f.send(ctx, pgproto3.NewBackend(nil, io.Discard), 1, begin), context.Canceled)
		return f.resent.Load()
	}
	f.shownAt = begin + 100
	require.Equal(t, &walPlace{1, begin}, stream(), "it has not yet found its checkpoint")
	f.replayed.Store(uint64(begin + maxWALBytes + 100))
	first := stream()
	require.Equal(t, &walPlace{1, begin + maxWALBytes}, first)
	require.Same(t, first, stream())
	f.noteSent(walPlace{2, begin})
	require.NotSame(t, first, f.resent.Load(), "a new timeline")
}
