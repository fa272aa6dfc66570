package engine

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"ledgerd/consensus/wait"
)

// A Clock is a wall clock that follows a jump only if the jump lasts. The log's time never goes
// back. So one entry stamped during a short jump by a year would put the log a year ahead for good.
// Several members can compare their clocks. A node that orders alone can compare its wall clock
// only with its own monotonic clock, which reveals a jump, but not whether the time before or after
// it is right. So the Clock trusts the time that lasts.
//
// Its methods may be called concurrently.
type Clock struct {
	wall   func() time.Time
	begun  time.Time // origin of both clocks
	logger *slog.Logger

	mu struct {
		sync.Mutex
		ahead time.Duration // of the followed wall time over the monotonic clock
		jump  time.Duration // the same after a jump that is not followed yet
		since time.Duration // when the jump was first seen, after begun; 0: no jump
	}
}

const (
	maxClockStep = time.Second // a smaller jump is followed at once
	jumpLasts    = time.Minute // a larger jump is followed if it lasts this long
)

// NewClock returns a Clock that reads wall; nil: time.Now. It trusts wall's present time.
func NewClock(wall func() time.Time, logger *slog.Logger) *Clock {
	if wall == nil {
		wall = time.Now
	}
	begun := time.Now()
	c := &Clock{wall: wall, begun: begun, logger: logger}
	c.mu.ahead = c.reading(0)
	return c
}

// reading returns how far the wall clock is ahead of the monotonic clock.
func (c *Clock) reading(elapsed time.Duration) time.Duration {
	return c.wall().Round(0).Sub(c.begun.Round(0)) - elapsed // Round(0) strips the monotonic clock
}

// Now returns the time.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := time.Since(c.begun)
	ahead := c.reading(elapsed)
	switch {
	case (ahead - c.mu.ahead).Abs() <= maxClockStep:
		c.mu.ahead, c.mu.since = ahead, 0
	case c.mu.since == 0 || (ahead-c.mu.jump).Abs() > maxClockStep:
		c.mu.jump, c.mu.since = ahead, max(1, elapsed)
		c.logger.Warn("the wall clock has jumped; the log follows only if the jump lasts", "by", ahead-c.mu.ahead, "wait", jumpLasts)
	case elapsed-c.mu.since >= jumpLasts:
		c.mu.ahead, c.mu.since = ahead, 0
		c.logger.Warn("the wall clock's jump has lasted; the log follows it")
	}
	return c.begun.Round(0).Add(elapsed + c.mu.ahead)
}

// Watch reads the wall clock regularly until ctx ends, so that a jump is seen soon after it
// happens, and not at the next call of Now.
func (c *Clock) Watch(ctx context.Context) {
	for range wait.Ticks(ctx, jumpLasts/12) {
		c.Now()
	}
}
