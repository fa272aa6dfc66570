package scrub

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/node/config"
)

// run scrubs a store of files for some time, and returns when the last pass has ended.
func run(t *testing.T, file string, rate int64, d time.Duration, files int, read func(int, disk.Pace) error) time.Time {
	var checks []disk.Check
	for i := range files {
		checks = append(checks, disk.Check{Name: fmt.Sprint(i), Run: func(p disk.Pace) error { return read(i, p) }})
	}
	s, err := New(Options{
		Stores: func(context.Context) map[string]Store {
			return map[string]Store{"a": func() ([]disk.Check, error) { return checks, nil }}
		},
		Rate: func() int64 { return rate }, File: file, Log: new(store.Damage), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.Run(ctx)
	return time.Unix(s.since.Load(), 0)
}

// TestWeek: by default, a hundredth of 100 GB takes less than a hundredth of a week, with a restart on each
// "day", and no less than the rate allows (invariants 1 and 2).
func TestWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, rate, begin := filepath.Join(t.TempDir(), "scrub"), config.Default().Node.ScrubRate, time.Now()
		var end time.Time
		read := map[int]bool{}
		for range 7 {
			end = run(t, file, rate, 24*time.Hour/100, 100, func(i int, pace disk.Pace) error {
				err := pace(10e6)
				read[i] = read[i] || err == nil
				return err
			})
		}
		require.GreaterOrEqual(t, end.Sub(begin), time.Duration(1e9/rate)*time.Second)
		for i := range 100 {
			require.True(t, read[i], "file %d", i)
		}
	})
}

func TestCompletePass(t *testing.T) {
	for _, c := range []struct {
		rate     int64
		result   error
		complete bool
	}{{1, nil, true}, {1, consensus.ErrCorrupt, true}, {1, io.ErrClosedPipe, false}, {0, nil, false}} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			end := run(t, filepath.Join(t.TempDir(), "scrub"), c.rate, time.Minute, 2, func(int, disk.Pace) error { return c.result })
			require.Equal(t, c.complete, end.After(begin), "%+v", c)
		})
	}
}
