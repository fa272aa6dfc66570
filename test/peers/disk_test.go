package peers

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// fsyncs measures the disk while a run lasts: ten times a second it writes 4 KiB to a file of its
// own and syncs it. stop ends it and returns the times.
func fsyncs(t testing.TB, dir string) (stop func() []time.Duration) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "fsync"))
	require.NoError(t, err)
	t.Cleanup(func() { f.Close() })
	page := make([]byte, 4096)
	return sample(t, 100*time.Millisecond, func() error {
		_, err := f.WriteAt(page, 0)
		return errors.Join(err, f.Sync())
	})
}

// sample times an operation at an interval. stop ends it and returns the times.
func sample(t testing.TB, interval time.Duration, do func() error) (stop func() []time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	var times []time.Duration
	var err error
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(interval); ; {
			begun := time.Now()
			if err = do(); err != nil {
				return
			}
			times = append(times, time.Since(begun))
			select {
			case <-tick:
			case <-ctx.Done():
				return
			}
		}
	})
	return func() []time.Duration {
		cancel()
		wg.Wait()
		require.NoError(t, err)
		return times
	}
}

// neighbour is another process that writes 48 MB and syncs them, again and again, until stop.
func neighbour(t testing.TB, dir string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			_ = exec.CommandContext(ctx, "dd", "if=/dev/zero", "of="+filepath.Join(dir, "neighbour"), "bs=1M", "count=48", "conv=fsync", "status=none").Run()
		}
	})
	return func() { cancel(); wg.Wait() }
}

// groupCommit runs a log that does nothing but sync, for entries that arrive at a fixed rate. Each
// sync covers all entries that arrived before it began. stop ends the log and returns the latencies
// of the entries: the share of the disk in the latency of a node that runs at the same time.
func groupCommit(t testing.TB, dir string, perSecond int) (stop func() []time.Duration) {
	t.Helper()
	f, err := vfs.Default.Create(filepath.Join(dir, "commits"), vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	t.Cleanup(func() { f.Close() })
	page, interval, arrival := make([]byte, 4096), time.Second/time.Duration(perSecond), time.Now()
	var latencies []time.Duration
	end := sample(t, interval, func() error {
		begun := time.Now()
		_, err := f.WriteAt(page, 0)
		err = errors.Join(err, f.SyncData())
		for ; !arrival.After(begun); arrival = arrival.Add(interval) {
			latencies = append(latencies, time.Since(arrival))
		}
		return err
	})
	return func() []time.Duration { end(); return latencies }
}
