// Package wait has the pauses of background loops. Each pause ends with its context.
package wait

import (
	"context"
	"iter"
	"sync"
	"time"
)

// Sleep returns after d, or with ctx's error if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Backoff waits for *pause, and then doubles it up to limit. It returns early if ctx ends or if it
// can receive from wake, which may be nil.
func Backoff(ctx context.Context, wake <-chan struct{}, pause *time.Duration, limit time.Duration) {
	select {
	case <-time.After(*pause):
	case <-wake:
	case <-ctx.Done():
	}
	*pause = min(2**pause, limit)
}

// Ticks yields the time after each interval, until ctx ends. Like a time.Ticker, it drops ticks
// while the loop is busy.
func Ticks(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case now := <-ticker.C:
				if !yield(now) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Notify ends the current or the next pause of the loop that receives from c, a channel of capacity
// 1. It never blocks, and several calls may wake the loop only once.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Until returns a context that also ends when closed is closed. The caller must call its cancel,
// after which no goroutine is left.
func Until(parent context.Context, closed <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	var watch sync.WaitGroup
	watch.Go(func() {
		select {
		case <-closed:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel()
		watch.Wait()
	}
}
