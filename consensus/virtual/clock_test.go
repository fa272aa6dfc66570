package virtual_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/virtual"
)

// TestClock: a node that orders alone does not take its log a year ahead, or back, when its wall
// clock jumps for a moment. It follows a jump that lasts.
func TestClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, jump := range []time.Duration{year, -year} {
		t.Run(jump.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// All is done in one goroutine, except Watch, which begins and ends in between.
				var ahead time.Duration
				clock := engine.NewClock(func() time.Time { return time.Now().Add(ahead) }, slog.New(slog.DiscardHandler))
				v := open(t, func(o *virtual.Options) {
					o.Engines[local.Name] = local.Engine(local.Options{Now: clock.Now})
				})
				n := uint64(0)
				stamp := func() time.Time {
					n++
					lsn, err := v.Append(t.Context(), newRecord(n))
					require.NoError(t, err)
					entries, err := v.Read(t.Context(), lsn, lsn+1)
					require.NoError(t, err)
					return time.UnixMilli(int64(entries[0].UnixMilli))
				}
				right := func() { t.Helper(); require.WithinDuration(t, time.Now(), stamp(), time.Second) }
				right()
				ahead = jump
				right()
				time.Sleep(2 * time.Second)
				right()
				ahead = 0
				right()
				// Without calls of Now, the clock drifts by less than a jump.
				time.Sleep(time.Hour)
				ahead = time.Second / 2
				right()

				ahead = jump
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				clock.Watch(ctx)
				require.WithinDuration(t, time.Now().Add(jump), clock.Now(), time.Second)
			})
		})
	}
}
