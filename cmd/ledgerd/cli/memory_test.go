package cli

import (
	"log/slog"
	"math"
	"runtime/debug"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/node/config"
)

func TestHeapLimit(t *testing.T) {
	for _, c := range []struct {
		live, limit int64 // MiB
		over        bool
	}{{0, 768, false}, {500, 768, false}, {600, 900, true}} {
		limit, over := heapLimit(config.Default(), c.live<<20)
		require.Equal(t, c.limit<<20, limit)
		require.Equal(t, c.over, over)
	}
}

func TestKeepBudget(t *testing.T) {
	defer keepBudget(config.Default(), slog.New(slog.DiscardHandler))()
	require.Eventually(t, func() bool { return debug.SetMemoryLimit(-1) < math.MaxInt64 }, time.Minute, time.Millisecond)
}
