package chaindb

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus/wait"
)

// A scheduler starts as many compactions as pebble allows, but none before start is called. With
// the default scheduler, pebble.Open starts a compaction that is due and then waits for its end.
// That takes seconds in a large store.
type scheduler struct {
	db       pebble.DBForCompaction
	running  atomic.Int32
	changed  chan struct{} // holds a token if a compaction may be able to start
	closing  chan struct{}
	granting sync.WaitGroup
}

func newScheduler() *scheduler {
	return &scheduler{changed: make(chan struct{}, 1), closing: make(chan struct{})}
}

// start grants compactions until the store closes.
func (s *scheduler) start() {
	s.granting.Go(func() {
		for tick := time.Tick(time.Second); ; { // pebble does not report every change
			s.grant()
			select {
			case <-s.changed:
			case <-tick:
			case <-s.closing:
				return
			}
		}
	})
}

func (s *scheduler) grant() {
	for int(s.running.Load()) < s.db.GetAllowedWithoutPermission() {
		if waiting, _ := s.db.GetWaitingCompaction(); !waiting || !s.db.Schedule(permit{s}) {
			return
		}
		s.running.Add(1)
	}
}

func (s *scheduler) wake() { wait.Notify(s.changed) }

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) { s.db = db }

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	close(s.closing)
	s.granting.Wait()
}

// TrySchedule implements pebble.CompactionScheduler. It leaves every decision to grant.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.wake()
	return false, nil
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.wake() }

// A permit implements pebble.CompactionGrantHandle for one compaction.
type permit struct{ s *scheduler }

func (permit) Started()                                          {}
func (permit) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (permit) CumulativeStats(pebble.CompactionGrantHandleStats) {}

func (p permit) Done() {
	p.s.running.Add(-1)
	p.s.wake()
}
