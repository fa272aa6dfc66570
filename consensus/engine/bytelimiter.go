package engine

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus"
)

// A ByteLimiter bounds the bytes of appends and the like that wait in an engine. Its methods may be called
// concurrently.
type ByteLimiter struct {
	left    *semaphore.Weighted
	closing <-chan struct{}
}

// NewByteLimiter returns a ByteLimiter of that many bytes. Acquire fails once closing is closed.
func NewByteLimiter(bytes int, closing <-chan struct{}) *ByteLimiter {
	return &ByteLimiter{semaphore.NewWeighted(int64(bytes)), closing}
}

// Acquire waits until bytes are free. The error is ErrClosed or ctx's. It is cheap unless the ByteLimiter
// is full.
func (r *ByteLimiter) Acquire(ctx context.Context, bytes int) error {
	if r.left.TryAcquire(int64(bytes)) {
		return nil
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() {
		select {
		case <-r.closing:
			cancel()
		case <-waiting.Done():
		}
	})
	err := r.left.Acquire(waiting, int64(bytes))
	cancel()
	if err != nil && ctx.Err() == nil {
		return consensus.ErrClosed
	}
	return err
}

// Release frees bytes that Acquire has taken.
func (r *ByteLimiter) Release(bytes int) { r.left.Release(int64(bytes)) }
