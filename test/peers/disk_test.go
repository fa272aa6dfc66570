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

// neighbour is another process that writes 48 MB and syncs them, again and again, until stop. A
// shell runs the loop, so that the client does not start processes while it measures.
func neighbour(t testing.TB, dir string) (stop func()) {
	t.Helper()
	running := filepath.Join(dir, "running")
	require.NoError(t, os.WriteFile(running, nil, 0o600))
	loop := exec.Command("sh", "-ec", `while [ -e running ] && kill -0 $PPID; do dd if=/dev/zero of=neighbour bs=1M count=48 conv=fsync status=none; done`)
	loop.Dir, loop.Stderr = dir, os.Stderr
	require.NoError(t, loop.Start())
	return func() {
		require.NoError(t, os.Remove(running))
		require.NoError(t, loop.Wait(), "the neighbour")
	}
}
