package wait_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
)

func TestPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()
		begin, wake, pause := time.Now(), make(chan struct{}, 1), time.Second
		wait.Notify(wake)
		wait.Notify(wake)
		for range 3 { // woken once, then 2 s and 3 s
			wait.Backoff(ctx, wake, &pause, 3*time.Second)
		}
		require.NoError(t, wait.Sleep(ctx, time.Second))
		var ticks []float64
		for now := range wait.Ticks(ctx, 7*time.Second) {
			ticks = append(ticks, now.Sub(begin).Seconds())
		}
		require.Equal(t, []float64{13, 20}, ticks)
		require.ErrorIs(t, wait.Sleep(ctx, time.Hour), context.DeadlineExceeded)
	})
}
