package store

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestWatchdog: if a write does not return in time, the store fails, whatever writes.
func TestWatchdog(t *testing.T) {
	for name, write := range map[string]func(*Store) error{
		"entries": func(s *Store) error {
			r, err := s.Replica(1)
			if err != nil {
				return err
			}
			defer r.Close()
			_, err = r.Apply(Batch{Applied: 1, Items: []Item{{Record: consensus.Record{App: "test"}}}, Sync: true})
			return err
		},
		"an engine's": func(s *Store) error {
			return s.EngineArea(1).Write(true, func(b *EngineBatch) error { return b.Set([]byte("k"), []byte("v")) })
		},
		"a probe": (*Store).Probe,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var held atomic.Pointer[chan struct{}]
				disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if c := held.Load(); c != nil && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo) {
						<-*c
					}
					return nil
				}))
				told := make(chan error, 1)
				s, err := Open(context.Background(), Options{
					FS: disk, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "test"}, MaxWrite: 20 * time.Second, OnFatal: func(err error) { told <- err },
				})
				require.NoError(t, err)
				hang := func() (release func(), answer chan error) {
					c := make(chan struct{})
					held.Store(&c)
					answer = make(chan error, 1)
					go func() { answer <- write(s) }()
					return func() { held.Store(nil); close(c) }, answer
				}
				release, answer := hang()
				time.Sleep(19 * time.Second)
				release()
				require.NoError(t, <-answer)
				time.Sleep(time.Minute)
				require.Empty(t, told)

				release, answer = hang()
				begun := time.Now()
				err = <-told
				require.ErrorIs(t, err, consensus.ErrFailed)
				require.ErrorContains(t, err, "hangs")
				require.Equal(t, 20*time.Second, time.Since(begun))
				release()
				// The write must not be acknowledged, although it has succeeded by now.
				require.ErrorIs(t, <-answer, consensus.ErrFailed)
				require.NoError(t, s.Close())
			})
		})
	}
}

// TestWatchdogPause: a process that was suspended in the middle of a write goes on, though the
// watchdog's timer is long overdue.
func TestWatchdogPause(t *testing.T) {
	s := &Store{opts: Options{MaxWrite: time.Hour, OnFatal: func(err error) { t.Error(err) }}}
	s.opts.ensureDefaults()
	w := &watch{store: s}
	w.step()
	w.ended.Store(true)
	for range watchSteps {
		w.step()
	}
	require.NoError(t, s.failure())
}
