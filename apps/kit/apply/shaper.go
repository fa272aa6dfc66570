package apply

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus"
)

// A large record delays all records after it, on the network and on each disk. So while other
// applications write, an application's large commands get only a part of the log's time.
const (
	freeBytes  = 1 << 10   // a smaller command never waits
	largeBytes = 32 << 10  // from here on, a command waits in the second lane
	laneBytes  = 256 << 10 // of the commands in a lane that are in flight or rest
	// After its answer, a command rests in its lane for restFactor times its latency, for each node
	// that sends large records. All nodes together then use a quarter of the time.
	restFactor = 3
	// A huge command rests longer, because the application's flushes outlast its answer.
	hugeBytes      = 512 << 10
	hugeRestFactor = 9
	maxRest        = 2 * time.Second // an election must not slow the commands after it
	// maxSlowRest replaces maxRest if the large command before was slow too.
	maxSlowRest = 4 * time.Second
	// recently is how long an entry shows that its application or its author writes. A slow log adds to
	// it: else the shaping would end just when the others wait longest for their entries.
	recently = 2 * time.Second
)

// A shaper slows down the commands of one application, while other applications write.
type shaper struct {
	lanes [2]*semaphore.Weighted

	mu struct {
		sync.Mutex
		others  time.Time            // of the last command of another application
		senders map[uint64]time.Time // of the last large record, by author
		last    time.Duration        // the latency of the last large command
		steady  time.Duration        // the smaller one of the last two
	}
}

func newShaper() *shaper {
	s := &shaper{lanes: [2]*semaphore.Weighted{semaphore.NewWeighted(laneBytes), semaphore.NewWeighted(laneBytes)}}
	s.mu.senders = make(map[uint64]time.Time)
	return s
}

// observe notes a group that the log has just ordered. app is the shaper's application.
func (s *shaper) observe(app string, group []consensus.Entry, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range group {
		switch r := &group[i].Record; {
		case len(r.Payload) >= largeBytes && consensus.Names(r.App, app):
			s.mu.senders[r.Author] = now
		case !consensus.Names(r.App, app) && r.App != consensus.AppLog && r.App != consensus.AppClock && r.App != consensus.AppAtomic:
			s.mu.others = now
		}
	}
}

// senders returns the number of nodes that share the application's part of the time, or 0 if the
// application has the log to itself.
func (s *shaper) senders() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	window := recently + 2*min(hugeRestFactor*s.mu.steady, maxSlowRest)
	if time.Since(s.mu.others) > window {
		return 0
	}
	for _, last := range s.mu.senders {
		if time.Since(last) <= window {
			n++
		}
	}
	return max(n, 1)
}

// measure notes the latency of a command, and returns the steady latency of large commands.
func (s *shaper) measure(size int, latency time.Duration) time.Duration {
	if size < largeBytes {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.last, s.mu.steady = latency, min(latency, s.mu.last)
	return s.mu.steady
}

// admit waits for the turn of a command with a size in bytes. The caller calls answered afterwards.
func (s *shaper) admit(ctx context.Context, size int) (answered func(), err error) {
	if size < freeBytes {
		return func() {}, nil
	}
	if s.senders() == 0 {
		sent := time.Now()
		return func() { s.measure(size, time.Since(sent)) }, nil
	}
	lane, weight := s.lanes[0], int64(min(size, laneBytes))
	if size >= largeBytes {
		lane = s.lanes[1]
	}
	if err := lane.Acquire(ctx, weight); err != nil {
		return nil, err
	}
	sent := time.Now()
	return func() {
		latency, factor := time.Since(sent), time.Duration(restFactor*s.senders())
		if size >= hugeBytes {
			factor = factor / restFactor * hugeRestFactor
		}
		rest := max(min(latency*factor, maxRest), min(s.measure(size, latency)*factor, maxSlowRest))
		time.AfterFunc(rest, func() { lane.Release(weight) })
	}, nil
}
