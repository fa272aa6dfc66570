package filestore

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"ledgerd/test/testenv"
)

// TestWaitingReadersHoldNoSlot: all readers pass through one slot while the bucket does not answer.
func TestWaitingReadersHoldNoSlot(t *testing.T) {
	answer, one := make(chan struct{}), semaphore.NewWeighted(1)
	s, err := Open("/files/app", Options{FS: vfs.NewMem(), Fetch: func(context.Context, File) ([]byte, error) {
		<-answer
		return []byte("old"), nil
	}})
	require.NoError(t, err)
	hold := func() (context.Context, func()) {
		ctx, release, err := Hold(testenv.Context(t), func(ctx context.Context) (func(), error) {
			return func() { one.Release(1) }, one.Acquire(ctx, 1)
		})
		require.NoError(t, err)
		return ctx, release
	}
	var readers errgroup.Group
	for range maxYielded {
		ctx, release := hold()
		readers.Go(func() error {
			defer release()
			_, err := s.Load(ctx, File{})
			if one.TryAcquire(1) {
				return errors.New("the reader continues without its slot")
			}
			return err
		})
	}
	ctx, release := hold()
	_, err = s.Load(ctx, File{})
	require.ErrorIs(t, err, ErrUnavailable)
	release()

	close(answer)
	require.NoError(t, readers.Wait())
	require.True(t, one.TryAcquire(1))
}
