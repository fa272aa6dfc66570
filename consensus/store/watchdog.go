package store

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// A disk can hang without an error: while a volume is moved, a controller resets, or a network file
// system has lost its server. The process then looks alive, but its writes never return. So every
// write of the store has a watchdog. If a write takes longer than Options.MaxWrite, the store
// fails as after a failed fsync, and the process ends, which a supervisor notices (after
// CockroachDB, storage.max_sync_duration).

// watchSteps is the number of timers that must expire one after the other before a write has
// failed. If the process was suspended, only one timer is overdue when it continues, so a healthy
// disk does not fail.
const watchSteps = 10

type watch struct {
	store *Store
	steps atomic.Int32 // timers that have expired
	ended atomic.Bool
}

// Watch starts a watchdog for a write to the store's disk. Engines call it too for files of their
// own. The caller calls stop after the write has returned.
func (s *Store) Watch() (stop func()) {
	w := &watch{store: s}
	t := time.AfterFunc(s.opts.MaxWrite/watchSteps, w.step)
	return func() {
		w.ended.Store(true)
		t.Stop()
	}
}

func (w *watch) step() {
	switch {
	case w.ended.Load():
	case w.steps.Add(1) < watchSteps:
		time.AfterFunc(w.store.opts.MaxWrite/watchSteps, w.step)
	default:
		w.store.fatal(fmt.Errorf("the disk hangs: a write has not returned for %v", w.store.opts.MaxWrite))
	}
}

// Probe syncs an empty write, to check that the disk answers. An engine calls it if it syncs files
// of its own and cannot use Watch.
func (s *Store) Probe() error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	return s.write(true, func(b *pebble.Batch) error { return b.LogData(nil, nil) })
}
